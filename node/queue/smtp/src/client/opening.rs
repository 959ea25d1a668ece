//! The steps before the first message: greeting, EHLO, STARTTLS, XCLIENT and AUTH.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::extensions::Extensions;
use super::reply::{Reply, Severity};
use super::{Awaited, Closed, OriginalClient, Phase, Protocol, Session, Tls};

impl Session {
    pub(super) fn answer_opening(&mut self, awaited: Awaited, reply: &Reply) {
        match (awaited, reply.severity()) {
            (Awaited::StartTls, Severity::Done) => self.phase = Phase::Upgrading,
            // RFC 3207 section 4.1: after 454 the client decides. Opportunistic TLS continues without it.
            (Awaited::StartTls, Severity::Later | Severity::Never) => self.continue_without_tls(),
            (_, Severity::GoOn) => self.unexpected(awaited, reply),
            (Awaited::Banner, Severity::Done) => {
                self.greeting = reply.lines.first().cloned().unwrap_or_default();
                self.ehlo();
            }
            // XCLIENT_README: the server resets the session, and sends a new greeting.
            (Awaited::Xclient, Severity::Done) => {
                self.offered = Extensions::default();
                self.ehlo();
            }
            // XCLIENT_README: 550 says that this host is not authorized to use the command.
            (Awaited::Xclient, _) if reply.code == 550 || reply.is_about_syntax() => {
                self.fail(Closed::ClientRefused(reply.recorded()));
            }
            (Awaited::Ehlo, Severity::Done) => self.answer_ehlo(reply),
            (Awaited::Helo, Severity::Done) if self.encrypted => self.log_in(),
            (Awaited::Helo, Severity::Done) => self.continue_without_tls(),
            // RFC 5321 section 3.2: "older systems which did not support extended SMTP" get
            // HELO.
            (Awaited::Ehlo, Severity::Never) if self.options.protocol == Protocol::Smtp => {
                let helo = format!("HELO {}\r\n", self.greeting_name());
                self.out.extend_from_slice(helo.as_bytes());
                self.expect(Awaited::Helo);
            }
            _ if self.named_client().is_some() && !reply.is_about_syntax() => {
                self.fail(Closed::ClientDenied(reply.recorded()));
            }
            _ => self.fail_busy(reply),
        }
        if self.phase == Phase::Idle && self.leaving {
            self.send_quit();
        }
    }

    pub(super) fn ehlo(&mut self) {
        let verb = match self.options.protocol {
            Protocol::Smtp => "EHLO",
            Protocol::Lmtp => "LHLO",
        };
        let ehlo = format!("{verb} {}\r\n", self.greeting_name());
        self.out.extend_from_slice(ehlo.as_bytes());
        self.expect(Awaited::Ehlo);
    }

    /// The original client, once XCLIENT or the PROXY header has named it to the primary.
    fn named_client(&self) -> Option<&OriginalClient> {
        let xclient = self.options.xclient.as_ref().filter(|_| self.xclient_sent);
        let proxied = || self.options.proxy.as_ref()?.client.as_ref();
        xclient.map(|xclient| &xclient.client).or_else(proxied)
    }

    /// The name in EHLO must fit the address that the primary sees, because SPF checks one against the other.
    fn greeting_name(&self) -> String {
        let client = self.named_client();
        client.map_or_else(|| self.options.helo.clone(), OriginalClient::greeting_name)
    }

    fn answer_ehlo(&mut self, reply: &Reply) {
        self.offered = Extensions::read(reply);
        if self.encrypted {
            self.send_xclient();
        } else if self.offered.starttls && self.options.tls != Tls::Never && !self.xclient_sent {
            self.out.extend_from_slice(b"STARTTLS\r\n");
            self.expect(Awaited::StartTls);
        } else {
            self.continue_without_tls();
        }
    }

    /// Fails the session if TLS is required, or if there is a login to send.
    fn continue_without_tls(&mut self) {
        if self.options.tls == Tls::Required || self.options.login.is_some() {
            self.fail(Closed::Unfit(
                "the primary does not offer STARTTLS, but TLS is required",
            ));
        } else {
            self.send_xclient();
        }
    }

    /// Sends XCLIENT once, if there is a client to name and the primary offers it. A login comes after it, because the
    /// primary forgets an earlier one.
    fn send_xclient(&mut self) {
        let accepted = &self.offered.xclient;
        let wanted = !self.xclient_sent && !accepted.is_empty();
        let Some(xclient) = self.options.xclient.as_ref().filter(|_| wanted) else {
            return self.log_in();
        };
        let command = xclient.command(accepted);
        self.out.extend_from_slice(command.as_bytes());
        self.xclient_sent = true;
        self.expect(Awaited::Xclient);
    }

    /// Uses AUTH PLAIN (RFC 4954 section 4), or AUTH LOGIN, which has no RFC, if the primary offers nothing else.
    fn log_in(&mut self) {
        let Some(login) = self.options.login.as_ref().filter(|_| !self.logged_in) else {
            self.phase = Phase::Idle;
            return;
        };
        if self.offered.auth_plain {
            let word = BASE64.encode(format!("\0{}\0{}", login.user, login.secret));
            let line = format!("AUTH PLAIN {word}\r\n");
            self.out.extend_from_slice(line.as_bytes());
            self.expect(Awaited::Auth);
        } else if self.offered.auth_login {
            self.out.extend_from_slice(b"AUTH LOGIN\r\n");
            self.expect(Awaited::AuthName);
        } else {
            self.fail(Closed::NoLogin);
        }
    }

    pub(super) fn answer_auth(&mut self, awaited: Awaited, reply: &Reply) {
        let Some(login) = &self.options.login else {
            return;
        };
        let (word, next) = match (awaited, reply.severity()) {
            (Awaited::Auth, Severity::Done) => {
                self.logged_in = true;
                self.phase = Phase::Idle;
                if self.leaving {
                    self.send_quit();
                }
                return;
            }
            (Awaited::AuthName, Severity::GoOn) => (&login.user, Awaited::AuthSecret),
            (Awaited::AuthSecret, Severity::GoOn) => (&login.secret, Awaited::Auth),
            (_, Severity::Later | Severity::Never) => {
                return self.fail(Closed::LoginRefused(reply.recorded()));
            }
            _ => return self.unexpected(awaited, reply),
        };
        let line = BASE64.encode(word) + "\r\n";
        self.out.extend_from_slice(line.as_bytes());
        self.expect(next);
    }
}
