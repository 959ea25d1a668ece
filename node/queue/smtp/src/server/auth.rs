//! AUTH (RFC 4954) with the mechanisms that send a name and a secret: PLAIN (RFC 4616) and LOGIN. LOGIN has no RFC,
//! but old programs support nothing else. Both need TLS, because they send the secret itself.
//!
//! CRAM-MD5 (RFC 2195) is for on-demand mail relay, whose programs support nothing else (RFC 2645 section 5.1.2).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::{Question, Service, Session, State};
use crate::line::Line;
use crate::login::{Login, Proof};
use crate::reply::Reply;

/// What the client sends in the next line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Exchange {
    Plain,
    LoginName,
    LoginSecret { user: String },
    Digest { challenge: String },
}

/// RFC 4954 section 6: 501 5.5.2, the response cannot be decoded.
fn undecodable() -> Reply {
    Reply::new(501, 5, 2, "the answer to AUTH cannot be decoded")
}

impl Session {
    pub(super) fn auth(&mut self, mechanism: &str, initial: Option<&str>) {
        let rejection = if self.options.service == Service::Exchange {
            Reply::new(502, 5, 1, "AUTH is not offered here")
        } else if self.helo.is_none() {
            Reply::new(503, 5, 1, "say EHLO first")
        } else if !self.secure {
            // RFC 4954 section 4: 530 if the client must start TLS first.
            Reply::new(
                530,
                7,
                0,
                "start TLS first: passwords are not accepted in clear text",
            )
        } else if self.user.is_some() || self.transaction.mail {
            Reply::new(503, 5, 1, "AUTH is allowed once, before MAIL")
        } else {
            let exchange = match (mechanism, &self.options.challenge) {
                ("PLAIN", _) => Exchange::Plain,
                ("LOGIN", _) => Exchange::LoginName,
                // With CRAM-MD5 the server speaks first (RFC 4954 section 4).
                ("CRAM-MD5", Some(_)) if initial.is_some() => return self.error(undecodable()),
                ("CRAM-MD5", Some(challenge)) => Exchange::Digest {
                    challenge: challenge.clone(),
                },
                _ => {
                    let text = "only AUTH PLAIN and AUTH LOGIN are supported";
                    return self.error(Reply::new(504, 5, 4, text));
                }
            };
            return match initial {
                // RFC 4954 section 4: `=` is a response without bytes.
                Some("=") => self.proceed(exchange, ""),
                Some(word) => self.proceed(exchange, word),
                None => self.prompt(exchange),
            };
        };
        self.error(rejection);
    }

    /// Asks the client for the next line.
    fn prompt(&mut self, exchange: Exchange) {
        let text = match exchange {
            Exchange::Plain => String::new(),
            Exchange::LoginName => BASE64.encode("Username:"),
            Exchange::LoginSecret { .. } => BASE64.encode("Password:"),
            Exchange::Digest { ref challenge } => BASE64.encode(challenge),
        };
        self.flush = true;
        self.say(Reply::plain(334, text));
        self.state = State::Auth(exchange);
    }

    /// Reads the next line. `false` if no complete line has arrived.
    pub(super) fn auth_line(&mut self, exchange: Exchange) -> bool {
        let line = match self.input.line() {
            Line::Incomplete => return false,
            Line::Whole(line) => line,
            Line::TooLong | Line::Broken => {
                let text = "the answer to AUTH is not a line of base64";
                self.say(Reply::new(500, 5, 2, text).and_close());
                return true;
            }
        };
        self.turn += 1;
        self.state = State::Command;
        match std::str::from_utf8(&line) {
            Ok("*") => self.error(Reply::new(501, 0, 0, "AUTH is cancelled")),
            Ok(word) => self.proceed(exchange, word),
            Err(_) => self.error(undecodable()),
        }
        true
    }

    fn proceed(&mut self, exchange: Exchange, word: &str) {
        let text = BASE64.decode(word).ok();
        let text = text.and_then(|bytes| String::from_utf8(bytes).ok());
        let (user, secret) = match (exchange, text) {
            (_, None) => return self.error(undecodable()),
            (Exchange::LoginName, Some(user)) => {
                return self.prompt(Exchange::LoginSecret { user });
            }
            (Exchange::LoginSecret { user }, Some(secret)) => (user, secret),
            (Exchange::Digest { challenge }, Some(text)) => {
                // The name may contain spaces.
                let Some((user, digest)) = text.rsplit_once(' ') else {
                    return self.error(undecodable());
                };
                self.flush = true;
                return self.ask(Question::Proof(Proof {
                    user: user.to_owned(),
                    challenge,
                    digest: digest.to_owned(),
                }));
            }
            (Exchange::Plain, Some(text)) => {
                match text.split('\0').collect::<Vec<_>>()[..] {
                    // The authorization identity must be empty or the user's own.
                    [identity, user, secret] if identity.is_empty() || identity == user => {
                        (user.to_owned(), secret.to_owned())
                    }
                    _ => return self.error(undecodable()),
                }
            }
        };
        self.flush = true;
        self.ask(Question::Login(Login { user, secret }));
    }
}
