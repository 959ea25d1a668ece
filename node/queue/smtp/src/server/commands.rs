//! Handles commands: checks their order, and answers those that need no decision of the caller.

use holdfast_mail::{Recipient, mutant};

use super::content::too_large;
use super::{AfterData, Named, Question, Service, Session, State};
use crate::greeting;
use crate::limits::{
    DEFERRED_RECIPIENTS_MAX, ERRORS_MAX, EXCUSED_COMMANDS_MAX, IDLE_COMMANDS_MAX, MESSAGES_MAX,
    RECIPIENTS_MAX, REJECTED_RECIPIENTS_MAX, SURPLUS_RECIPIENTS_MAX,
};
use crate::line::Line;
use crate::reply::Reply;
use crate::request::{Mail, Request, invalid_character};

fn sequence(text: &str) -> Reply {
    Reply::new(503, 5, 1, text)
}

impl Session {
    pub(super) fn greet(&mut self) {
        self.state = State::Command;
        self.say(Reply::plain(220, greeting(&self.options.name)));
    }

    /// Handles one command line. `false` if no complete line has arrived.
    pub(super) fn command(&mut self) -> bool {
        if self.after_data == AfterData::EarlyInput {
            self.reject_early_input();
            return true;
        }
        let line = match self.input.line() {
            Line::Incomplete => return false,
            Line::Whole(line) => line,
            Line::TooLong => {
                // The end of the line is unknown, so the start of the next command is too.
                self.say(Reply::new(500, 5, 2, "the line is too long").and_close());
                return true;
            }
            Line::Broken => {
                let text = "a command contains a NUL or a bare CR";
                self.say(invalid_character(self.input.rest(), text).and_close());
                return true;
            }
        };
        self.turn += 1;
        self.block_bytes = 0;
        // A browser or proxy that an attacker uses to reach this port. Its commands are not the client's own.
        if self.helo.is_none() && is_http(&line) {
            self.say(Reply::new(500, 5, 1, "this is SMTP, not HTTP").and_close());
            return true;
        }
        match Request::parse(&line, &self.options.name) {
            Ok(request) => {
                self.after_data = AfterData::Settled;
                self.named = Named::in_request(&request);
                self.request(request);
            }
            Err(_) if self.after_data == AfterData::Suspicious => self.reject_early_input(),
            // Without a length it is unknown where the chunk ends and the next command begins.
            Err(rejection) if starts_with(&line, b"BDAT") => self.say(rejection.and_close()),
            Err(rejection) if starts_with(&line, b"DATA") => self.reject_data(rejection),
            Err(rejection) => {
                self.flush = true;
                self.named = Named::in_invalid_line(&line);
                self.error(rejection);
                if starts_with(&line, b"MAIL") || starts_with(&line, b"RCPT") {
                    self.excused = EXCUSED_COMMANDS_MAX;
                }
            }
        }
        true
    }

    fn request(&mut self, request: Request) {
        // RFC 2920 section 3.2 wants replies to these commands at once. The others may share a write.
        self.flush |= !matches!(
            request,
            Request::Rset
                | Request::Mail(_)
                | Request::Rcpt(_)
                | Request::Data
                | Request::Bdat { .. }
        );
        if let Some(rejection) = self.service_rejection(&request) {
            return self.reject_for_service(&request, rejection);
        }
        if self.count_idle_command(&request) {
            let text = "too many commands and no mail, closing";
            self.say(Reply::new(421, 7, 0, text));
            return;
        }
        match request {
            Request::Helo(name) => {
                self.begin(name, false);
                self.say(Reply::plain(250, self.options.name.clone()));
            }
            Request::Ehlo(name) => {
                self.begin(name, true);
                let reply = self.extensions();
                self.say(reply);
            }
            Request::Rset => {
                self.abandon();
                self.excused = 0;
                self.say(Reply::new(250, 0, 0, "Ok"));
            }
            Request::Noop => self.say(Reply::new(250, 0, 0, "Ok")),
            Request::Help => {
                let text = "see RFC 5321 and https://www.rfc-editor.org/";
                self.say(Reply::new(214, 0, 0, text));
            }
            // RFC 5321 section 3.5.3: 252 if an address cannot be verified but mail for it is tried.
            Request::Vrfy => {
                let text = "cannot verify, send some mail and see";
                self.say(Reply::new(252, 1, 5, text));
            }
            Request::Expn => self.error(Reply::new(502, 7, 0, "mailing lists are not disclosed")),
            Request::Quit => {
                self.say(Reply::new(221, 0, 0, "Bye").and_close());
            }
            Request::StartTls => self.start_tls(),
            Request::Etrn(_) if self.transaction.mail => {
                // RFC 1985 section 4: not during a transaction.
                self.error(sequence("ETRN is not allowed in a transaction"));
            }
            Request::Etrn(_) if self.helo.is_none() => self.error(sequence("say EHLO first")),
            Request::Etrn(etrn) => self.ask(Question::Etrn(etrn)),
            Request::Auth { mechanism, initial } => self.auth(&mechanism, initial.as_deref()),
            // RFC 2645 section 5.2.1: after ATRN, the next bytes belong to the reversed session.
            Request::Atrn(_) if !self.input.is_empty() => {
                self.say(sequence("nothing may be sent after ATRN").and_close());
            }
            Request::Atrn(domains) => self.ask(Question::Atrn(domains)),
            Request::Mail(mail) => self.mail(mail),
            Request::Rcpt(recipient) => self.rcpt(recipient),
            Request::Data => self.begin_data(),
            Request::Bdat { len, last } => self.begin_chunk(len, last),
        }
    }

    /// Why the command is not allowed on this service, or not yet.
    fn service_rejection(&self, request: &Request) -> Option<Reply> {
        let mail = matches!(
            request,
            Request::Mail(_) | Request::Rcpt(_) | Request::Data | Request::Bdat { .. }
        );
        let not_here = |text| Some(Reply::new(502, 5, 1, text));
        // RFC 4954 section 6 and RFC 2645 section 5.2: 530.
        let log_in = || Some(Reply::new(530, 7, 0, "log in first (AUTH)"));
        match (self.options.service, request) {
            (Service::Exchange | Service::Submission, Request::Atrn(_)) => {
                not_here("ATRN is for the port of on-demand mail relay, 366 (RFC 2645)")
            }
            (Service::Submission | Service::OnDemand, Request::Etrn(_)) => {
                not_here("ETRN is for port 25")
            }
            (Service::OnDemand, _) if mail => {
                not_here("this port is for fetching mail (ATRN, RFC 2645); send mail to port 25")
            }
            (Service::Submission, _) if mail && self.user.is_none() => log_in(),
            (Service::OnDemand, Request::Atrn(_)) if self.user.is_none() => log_in(),
            _ => None,
        }
    }

    fn reject_for_service(&mut self, request: &Request, rejection: Reply) {
        match request {
            Request::Data => self.reject_data(rejection),
            // The bytes of the chunk follow in any case (RFC 3030 section 2).
            Request::Bdat { len, .. } => {
                self.state = State::DropChunk {
                    left: *len,
                    rejection,
                }
            }
            _ => self.error(rejection),
        }
    }

    /// Counts a command that carries no mail. Returns whether the session has had too many.
    fn count_idle_command(&mut self, request: &Request) -> bool {
        let carries_mail = matches!(
            request,
            Request::Mail(_)
                | Request::Rcpt(_)
                | Request::Data
                | Request::Bdat { len: 1.., .. }
                | Request::Bdat { last: true, .. }
                | Request::Quit
        );
        self.idle_commands += usize::from(!carries_mail);
        self.idle_commands > IDLE_COMMANDS_MAX
    }

    /// Rejects a command, and counts it as the client's error.
    pub(super) fn error(&mut self, rejection: Reply) {
        self.errors += 1;
        self.say(rejection);
        if self.errors >= ERRORS_MAX && !matches!(self.state, State::Closed) {
            self.say(Reply::new(421, 7, 0, "too many errors, closing"));
        }
    }

    /// Rejects a command that is out of order. It counts as the client's error, unless the client could not know
    /// yet that an earlier command was rejected.
    pub(super) fn reject_sequence(&mut self, rejection: Reply) {
        match self.excused.checked_sub(1) {
            Some(left) => {
                self.excused = left;
                self.say(rejection);
            }
            None => self.error(rejection),
        }
    }

    fn begin(&mut self, name: String, extended: bool) {
        self.abandon();
        self.excused = 0;
        self.helo = Some(name);
        self.extended = extended;
    }

    fn extensions(&self) -> Reply {
        let mut lines = vec![
            self.options.name.clone(),
            "PIPELINING".into(),
            format!("SIZE {}", self.options.message_bytes_max),
        ];
        let service = self.options.service;
        if service == Service::OnDemand {
            lines.truncate(1);
            lines.extend(["ENHANCEDSTATUSCODES", "ATRN", "HELP"].map(String::from));
        } else {
            let mail = [
                "8BITMIME",
                "SMTPUTF8",
                "ENHANCEDSTATUSCODES",
                "CHUNKING",
                "DSN",
            ];
            lines.extend(mail.map(String::from));
            lines.extend((service == Service::Exchange).then(|| "ETRN".to_owned()));
            lines.push("HELP".to_owned());
            lines.push(format!(
                "LIMITS MAILMAX={MESSAGES_MAX} RCPTMAX={RECIPIENTS_MAX}"
            ));
        }
        // RFC 4954 section 4: AUTH is offered only if secrets may be sent.
        if service != Service::Exchange && self.secure && self.user.is_none() {
            let more = self.options.challenge.as_ref().map_or("", |_| " CRAM-MD5");
            lines.push(format!("AUTH PLAIN LOGIN{more}"));
        }
        if self.options.tls && !self.secure {
            lines.push("STARTTLS".into());
        }
        Reply {
            code: 250,
            status: None,
            lines,
            close: false,
        }
    }

    fn start_tls(&mut self) {
        if self.secure {
            self.error(sequence("TLS is active already"));
        } else if !self.options.tls {
            self.error(Reply::new(502, 5, 1, "STARTTLS is not offered"));
        } else if !self.input.is_empty() && !mutant("buffer-kept-at-starttls") {
            // RFC 3207 section 6 and CVE-2011-0411: bytes in clear text after STARTTLS would count as sent under
            // TLS.
            let text = "nothing may be sent between STARTTLS and the handshake";
            self.say(Reply::new(554, 5, 0, text).and_close());
        } else {
            self.abandon();
            self.say(Reply::new(220, 0, 0, "Ready to start TLS"));
            self.state = State::StartTls;
        }
    }

    fn mail(&mut self, mail: Mail) {
        if self.helo.is_none() {
            self.error(sequence("say EHLO first"));
        } else if self.transaction.mail {
            self.error(sequence("a transaction is open; RSET ends it"));
        } else if self.messages >= MESSAGES_MAX {
            let text = "too many messages in one session; please connect again";
            self.say(Reply::new(421, 5, 3, text));
        } else if mail
            .size
            .is_some_and(|size| size > self.options.message_bytes_max)
        {
            self.error(too_large());
            self.excused = EXCUSED_COMMANDS_MAX;
        } else {
            self.ask(Question::Mail(mail));
        }
    }

    fn rcpt(&mut self, mut recipient: Recipient) {
        if !self.transaction.mail {
            self.reject_sequence(sequence("MAIL comes first"));
        } else if self.transaction.content.is_some() {
            self.error(sequence("content has begun"));
        } else if self.transaction.recipients >= RECIPIENTS_MAX {
            let text = "too many recipients, send the others separately";
            self.answer_rcpt(Reply::new(452, 5, 3, text));
        } else if !self.transaction.smtputf8 && !recipient.address.as_str().is_ascii() {
            self.answer_rcpt(Reply::new(553, 6, 7, "the address needs SMTPUTF8 at MAIL"));
        } else {
            // ORCPT only matters for a notification, and an ORCPT in UTF-8 needs SMTPUTF8 too. So it is dropped,
            // and not the mail.
            let smtputf8 = self.transaction.smtputf8;
            recipient
                .orcpt
                .take_if(|orcpt| !smtputf8 && !orcpt.is_ascii());
            self.ask(Question::Rcpt(recipient));
        }
    }

    /// RFC 5321 section 4.5.3.1.10: after this 452 the client sends the other recipients in another transaction. A
    /// client that continues for ever would occupy a connection slot.
    fn answer_surplus(&mut self, reply: Reply) {
        self.surplus_recipients += 1;
        if self.surplus_recipients > SURPLUS_RECIPIENTS_MAX {
            let text = "far too many recipients, closing; send them in several messages";
            self.say(Reply::new(421, 7, 0, text));
        } else {
            self.say(reply);
        }
    }

    pub(super) fn answer_rcpt(&mut self, reply: Reply) {
        if reply.is_too_many_recipients() {
            return self.answer_surplus(reply);
        }
        self.rejected_recipients += usize::from(reply.code >= 500);
        self.deferred_recipients += usize::from((400..500).contains(&reply.code));
        self.say(reply);
        let enough = if self.rejected_recipients >= REJECTED_RECIPIENTS_MAX {
            "too many refused recipients, closing"
        } else if self.deferred_recipients >= DEFERRED_RECIPIENTS_MAX {
            "too many deferred recipients, closing; please try again later"
        } else {
            return;
        };
        if !matches!(self.state, State::Closed) {
            self.say(Reply::new(421, 7, 0, enough));
        }
    }

    fn begin_data(&mut self) {
        if !self.transaction.mail {
            self.reject_data(sequence("MAIL comes first"));
        } else if self.transaction.chunking {
            self.reject_data(sequence("BDAT has begun; DATA and BDAT do not mix"));
        } else if self.transaction.recipients == 0 {
            self.reject_data(Reply::new(554, 5, 1, "no valid recipients"));
        } else if self.input.is_empty() || mutant("data-does-not-wait") {
            self.ask(Question::Content);
        } else {
            self.reject_early_input();
        }
    }

    /// Rejects DATA. The session continues only if the client's next line shows that it has read the rejection.
    pub(super) fn reject_data(&mut self, rejection: Reply) {
        self.reject_sequence(rejection);
        self.after_data = if self.input.is_empty() {
            AfterData::Suspicious
        } else {
            AfterData::EarlyInput
        };
    }

    /// RFC 2920 section 3.1: DATA is the last command of a group. If bytes follow it before the reply, it is
    /// unclear whether they are content or commands.
    fn reject_early_input(&mut self) {
        self.say(Reply::new(554, 5, 0, "wait for the reply to DATA").and_close());
    }

    fn begin_chunk(&mut self, len: u64, last: bool) {
        let rejection = if !self.transaction.mail {
            Some(sequence("MAIL comes first"))
        } else if self.transaction.recipients == 0 {
            Some(Reply::new(554, 5, 1, "no valid recipients"))
        } else {
            None
        };
        match rejection {
            // RFC 3030 section 2: the bytes of the chunk follow, even after a rejection.
            Some(rejection) => {
                self.state = State::DropChunk {
                    left: len,
                    rejection,
                }
            }
            None if self.transaction.content.is_some() => {
                self.state = State::Chunk { left: len, last }
            }
            None => {
                self.transaction.chunking = true;
                self.pending_chunk = Some((len, last));
                self.ask(Question::Content);
            }
        }
    }
}

pub(super) fn starts_with(line: &[u8], word: &[u8]) -> bool {
    line.len() >= word.len() && line[..word.len()].eq_ignore_ascii_case(word)
}

fn is_http(line: &[u8]) -> bool {
    [
        &b"GET "[..],
        b"POST ",
        b"HEAD ",
        b"PUT ",
        b"CONNECT ",
        b"OPTIONS ",
        b"Host:",
    ]
    .iter()
    .any(|word| starts_with(line, word))
}
