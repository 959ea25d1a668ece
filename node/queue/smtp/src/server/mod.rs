//! The server side of SMTP (RFC 5321): one session with a client that sends mail, as a pure state machine.
//!
//! ```text
//! caller:  receive(bytes) ─┐            ┌─▶ Write     bytes for the client
//!          answer(reply)  ─┼─▶ Session ─┼─▶ Ask       what the caller must decide
//!          tls_started()  ─┘            ├─▶ Body      a piece of content
//!                                       ├─▶ Rejected  a rejection that the client gets, for log and counters
//!                                       ├─▶ Reset     forget the transaction
//!                                       └─▶ StartTls, Close, NeedInput
//! ```
//! The session checks syntax and the order of commands. The caller answers its questions, and so decides who may
//! send what, and where it goes.
//!
//! The meaning of the input does not depend on how it is split into reads. There is one exception, on the safe
//! side: bytes that come too early (after DATA or STARTTLS) are noticed only if they have already arrived. After a
//! fault that leaves the start of the next command unclear, the session ends. So nothing that follows is taken for
//! a command.

mod auth;
mod body;
mod commands;
mod content;
mod named;

use std::collections::VecDeque;
use std::time::Duration;

use auth::Exchange;
use body::Content;
use holdfast_mail::{Domain, Recipient, mutant};
pub use named::Named;

use crate::limits::{
    COMMAND_TIME_MAX, CONTENT_TIME_MAX, EXCUSED_COMMANDS_MAX, PIECE_BYTES, READ_BYTES,
    TIMED_BLOCK_BYTES, TLS_TIME_MAX,
};
use crate::line::Input;
use crate::login::{Login, Proof};
use crate::reply::Reply;
use crate::request::{Etrn, Mail};

#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the server in its greeting and its reply to EHLO.
    pub name: String,
    /// The largest message, bytes. Announced as SIZE.
    pub message_bytes_max: u64,
    /// Whether STARTTLS is offered.
    pub tls: bool,
    /// Whether the connection uses implicit TLS (RFC 8314).
    pub secure: bool,
    pub service: Service,
    /// The challenge for CRAM-MD5, different for each session. `None`: CRAM-MD5 is not offered.
    pub challenge: Option<String>,
}

impl Options {
    /// Settings for a mail exchanger.
    pub fn new(name: &str, message_bytes_max: u64, tls: bool) -> Self {
        Self {
            name: name.to_owned(),
            message_bytes_max,
            tls,
            secure: false,
            service: Service::Exchange,
            challenge: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Any client may send mail to the cluster's domains.
    Exchange,
    /// A customer who has logged in may send mail to any address (RFC 6409).
    Submission,
    /// A customer who has logged in gets queued mail over this connection (RFC 2645).
    OnDemand,
}

/// What the caller must do next.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Write(Vec<u8>),
    /// Decide, and call [`Session::answer`].
    Ask(Question),
    /// A piece of the content, in order and without dot-stuffing. At most [`PIECE_BYTES`].
    Body(Vec<u8>),
    /// The client gets this rejection, from the caller or from the session. This step comes before its
    /// [`Step::Reset`], so that a log line can still name the message.
    Rejected(Reply),
    /// The transaction ended without a message. Drop what belongs to it. At the end of the session, this step comes
    /// only if there is content.
    Reset,
    /// The roles change: the client is now the server, greets, and gets mail (RFC 2645 section 5). Everything has
    /// been written, and nothing more was read.
    Turn,
    /// Do a TLS handshake, then call [`Session::tls_started`]. Read nothing in between.
    StartTls,
    /// Read from the client and call [`Session::receive`].
    NeedInput,
    /// Close the connection. Everything has been written.
    Close,
}

/// A question for the caller. After a positive answer the session continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    Mail(Mail),
    Rcpt(Recipient),
    /// May content begin? A positive answer is not sent: the client gets 354 after DATA, and no reply before a
    /// chunk of BDAT.
    Content,
    /// The content is complete. The client gets the answer as the result of its message.
    Message,
    Etrn(Etrn),
    /// Are this name and secret valid?
    Login(Login),
    /// Is this CRAM-MD5 response valid?
    Proof(Proof),
    /// May the roles change, and is there mail for these domains? Empty: all domains of the client.
    Atrn(Vec<Domain>),
}

/// What the session waits for. The time runs from the first call that returned this `turn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timer {
    pub what: &'static str,
    pub time_max: Duration,
    /// A counter of the commands and blocks of content that have arrived. Single bytes do not change it, so a
    /// client cannot extend the wait with them.
    pub turn: u64,
}

#[derive(Debug)]
enum State {
    /// The greeting was not written yet.
    Greeting,
    Command,
    Auth(Exchange),
    /// A question waits for its answer.
    Asking(Question),
    Data,
    /// In a chunk of BDAT.
    Chunk {
        left: u64,
        last: bool,
    },
    /// Drops a rejected chunk. The rejection is sent after it.
    DropChunk {
        left: u64,
        rejection: Reply,
    },
    StartTls,
    /// ATRN was accepted.
    Reversed,
    Closed,
}

#[derive(Debug, Default)]
struct Transaction {
    mail: bool,
    smtputf8: bool,
    recipients: usize,
    /// The content, after DATA or the first BDAT.
    content: Option<Content>,
    /// BDAT was used, so DATA is not allowed.
    chunking: bool,
    bytes: u64,
    /// The message is too large, so its content is dropped.
    too_large: bool,
}

/// What may follow a rejected DATA. It may be content from a client that did not wait, and content must never be
/// read as commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterData {
    /// DATA was not rejected, or a valid SMTP command has followed.
    Settled,
    /// If the next line is not a command, the session ends.
    Suspicious,
    /// Bytes had arrived before the rejection was sent.
    EarlyInput,
}

pub struct Session {
    options: Options,
    state: State,
    input: Input,
    output: Vec<u8>,
    /// The output must be written now, without waiting for replies to further commands.
    flush: bool,
    piece: Vec<u8>,
    rejections: VecDeque<Reply>,
    /// The address in the last command, unless that was accepted.
    named: Option<Named>,
    reset: bool,
    secure: bool,
    /// The user who has logged in.
    user: Option<String>,
    /// The argument of EHLO or HELO. `None` before the command.
    helo: Option<String>,
    extended: bool,
    transaction: Transaction,
    after_data: AfterData,
    /// The chunk that waits for the answer to [`Question::Content`].
    pending_chunk: Option<(u64, bool)>,
    messages: usize,
    errors: usize,
    /// How many commands out of order are excused. The client sent them after a rejected one before it read the
    /// rejection (RFC 2920).
    excused: usize,
    rejected_recipients: usize,
    deferred_recipients: usize,
    surplus_recipients: usize,
    /// Commands without mail since the last message.
    idle_commands: usize,
    turn: u64,
    /// Bytes of content since `turn` changed.
    block_bytes: u64,
}

impl Session {
    pub fn new(options: Options) -> Self {
        Self {
            secure: options.secure,
            options,
            state: State::Greeting,
            input: Input::default(),
            output: Vec::new(),
            flush: false,
            piece: Vec::new(),
            rejections: VecDeque::new(),
            named: None,
            reset: false,
            user: None,
            helo: None,
            extended: false,
            transaction: Transaction::default(),
            after_data: AfterData::Settled,
            pending_chunk: None,
            messages: 0,
            errors: 0,
            excused: 0,
            rejected_recipients: 0,
            deferred_recipients: 0,
            surplus_recipients: 0,
            idle_commands: 0,
            turn: 0,
            block_bytes: 0,
        }
    }

    /// The client's name in EHLO or HELO, for the trace line.
    pub fn helo(&self) -> &str {
        self.greeted_as().unwrap_or("unknown")
    }

    /// `None` before HELO or EHLO.
    pub fn greeted_as(&self) -> Option<&str> {
        self.helo.as_deref()
    }

    /// After [`Step::Rejected`]: the address in the rejected command.
    pub fn take_named(&mut self) -> Option<Named> {
        self.named.take()
    }

    /// Whether a bare CR or a NUL in the current message was replaced. That breaks its signatures.
    pub fn is_content_repaired(&self) -> bool {
        let content = self.transaction.content.as_ref();
        content.is_some_and(|content| content.is_repaired)
    }

    /// The user who has logged in.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The `with` value of the trace line: RFC 3848 and RFC 6531 section 3.7.3.
    pub fn protocol(&self) -> &'static str {
        if self.user.is_some() {
            // A login always needs TLS.
            return if self.transaction.smtputf8 {
                "UTF8SMTPSA"
            } else {
                "ESMTPSA"
            };
        }
        match (self.transaction.smtputf8, self.extended, self.secure) {
            (true, _, false) => "UTF8SMTP",
            (true, _, true) => "UTF8SMTPS",
            (false, true, false) => "ESMTP",
            (false, true, true) => "ESMTPS",
            (false, false, _) => "SMTP",
        }
    }

    /// What the session waits for, and how long it may take.
    pub fn timer(&self) -> Timer {
        let (what, time_max) = match self.state {
            State::Data | State::Chunk { .. } | State::DropChunk { .. } => {
                ("content", CONTENT_TIME_MAX)
            }
            State::StartTls => ("the TLS handshake", TLS_TIME_MAX),
            _ => ("a command", COMMAND_TIME_MAX),
        };
        Timer {
            what,
            time_max,
            turn: self.turn,
        }
    }

    /// Whether no transaction is open, so that a 421 interrupts nothing.
    pub fn is_idle(&self) -> bool {
        matches!(self.state, State::Command | State::Greeting) && !self.transaction.mail
    }

    /// Ends the session with 421 (RFC 5321 section 3.8).
    pub fn shut_down(&mut self, text: &str) {
        self.end(Reply::new(421, 3, 2, text));
    }

    /// The time limit of [`Self::timer`] has passed.
    pub fn timed_out(&mut self) {
        let text = format!("timeout: {} did not come, closing", self.timer().what);
        self.end(Reply::new(421, 4, 2, text));
    }

    fn end(&mut self, reply: Reply) {
        match self.state {
            // While the result of a message is open, nothing may be sent. A 421 instead of the answer would promise
            // that the message is never delivered (RFC 5321 section 4.2.5). During a handshake nothing may be sent
            // either.
            State::Asking(Question::Message)
            | State::StartTls
            | State::Reversed
            | State::Closed => self.close(),
            _ => self.say(reply.and_close()),
        }
    }

    /// An empty buffer for the next read, which goes to [`Self::receive_buffer`]. It is large only while long content
    /// arrives, so that an idle session needs little memory.
    pub fn take_buffer(&mut self) -> Vec<u8> {
        let is_long = self.transaction.bytes >= READ_BYTES as u64;
        let is_arriving = !matches!(self.state, State::Asking(_));
        let capacity = if is_long && is_arriving {
            PIECE_BYTES
        } else {
            READ_BYTES
        };
        self.input.take_buffer(capacity)
    }

    pub fn receive(&mut self, bytes: &[u8]) {
        self.receive_buffer(bytes.to_vec());
    }

    pub fn receive_buffer(&mut self, bytes: Vec<u8>) {
        match self.state {
            State::Closed => {}
            // The caller must not read here, so that no input in clear text is used after this point.
            State::StartTls | State::Reversed => self.close(),
            _ => self.input.push_buffer(bytes),
        }
    }

    /// The TLS handshake is done. RFC 3207 section 4.2: "Upon completion of the TLS handshake, the SMTP protocol is
    /// reset to the initial state". Earlier commands have no effect any more.
    pub fn tls_started(&mut self) {
        if !matches!(self.state, State::StartTls) {
            return;
        }
        if !mutant("buffer-kept-at-starttls") {
            self.input.clear();
        }
        self.secure = true;
        self.user = None;
        self.helo = None;
        self.extended = false;
        self.transaction = Transaction::default();
        self.turn += 1;
        self.state = State::Command;
    }

    pub fn answer(&mut self, reply: Reply) {
        let State::Asking(question) = std::mem::replace(&mut self.state, State::Command) else {
            return;
        };
        let positive = reply.is_positive();
        if matches!(question, Question::Mail(_) | Question::Content) && !positive {
            self.idle_commands += 1;
        }
        if matches!(
            question,
            Question::Mail(_) | Question::Rcpt(_) | Question::Content
        ) && !positive
        {
            self.excused = EXCUSED_COMMANDS_MAX;
        }
        match question {
            Question::Mail(mail) => {
                if positive {
                    self.excused = 0;
                    self.transaction = Transaction {
                        mail: true,
                        smtputf8: mail.smtputf8,
                        ..Transaction::default()
                    };
                }
                self.say(reply);
            }
            Question::Rcpt(_) => {
                if positive {
                    self.transaction.recipients += 1;
                }
                self.answer_rcpt(reply);
            }
            Question::Content if positive => self.begin_content(),
            Question::Content => self.reject_content(reply),
            Question::Message => {
                if positive {
                    self.messages += 1;
                    self.idle_commands = 0;
                    self.transaction = Transaction::default();
                } else {
                    self.abandon();
                }
                self.flush = true;
                self.say(reply);
            }
            Question::Etrn(_) => {
                self.flush = true;
                self.say(reply);
            }
            Question::Login(Login { user, .. }) | Question::Proof(Proof { user, .. }) => {
                self.flush = true;
                if positive {
                    self.user = Some(user);
                    self.say(reply);
                } else {
                    self.error(reply);
                }
            }
            // Input that came too early would be taken for the greeting of the other side.
            Question::Atrn(_) if positive && !self.input.is_empty() => {
                self.flush = true;
                self.say(Reply::new(503, 5, 1, "nothing may be sent after ATRN").and_close());
            }
            Question::Atrn(_) => {
                self.flush = true;
                self.say(reply);
                if positive {
                    self.state = State::Reversed;
                }
            }
        }
    }

    #[must_use = "a session stands still until the step it asked for is done"]
    #[expect(
        clippy::should_implement_trait,
        reason = "no iterator: a question comes again until it is answered"
    )]
    pub fn next(&mut self) -> Step {
        loop {
            if let Some(reply) = self.rejections.pop_front() {
                return Step::Rejected(reply);
            }
            // The rejection of a chunk comes after its bytes, and before the reset.
            let is_rejecting = matches!(self.state, State::DropChunk { .. });
            if self.reset && !is_rejecting {
                self.reset = false;
                return Step::Reset;
            }
            if self.flush && !self.output.is_empty() {
                return self.write();
            }
            if self.piece.len() >= PIECE_BYTES {
                let rest = self.piece.split_off(PIECE_BYTES);
                // Repaired line ends can have doubled the buffer, and the caller may keep it.
                self.piece.shrink_to_fit();
                return Step::Body(std::mem::replace(&mut self.piece, rest));
            }
            let progressed = match &self.state {
                State::Greeting => {
                    self.greet();
                    true
                }
                State::Asking(Question::Message) if !self.piece.is_empty() => {
                    return Step::Body(std::mem::take(&mut self.piece));
                }
                // The answer may take long, so earlier replies are written first.
                State::Asking(Question::Message) if !self.output.is_empty() => return self.write(),
                State::Asking(question) => return Step::Ask(question.clone()),
                State::StartTls if self.output.is_empty() => return Step::StartTls,
                State::Reversed if self.output.is_empty() => return Step::Turn,
                State::Closed if self.output.is_empty() => return Step::Close,
                State::StartTls | State::Reversed | State::Closed => return self.write(),
                State::Command => self.command(),
                State::Auth(exchange) => self.auth_line(exchange.clone()),
                State::Data => self.data(),
                State::Chunk { left, last } => self.chunk(*left, *last),
                State::DropChunk { .. } => self.drop_chunk(),
            };
            if !progressed {
                // Replies that were collected so far are sent in one write (RFC 2920 section 3.2).
                return if self.output.is_empty() {
                    Step::NeedInput
                } else {
                    self.write()
                };
            }
        }
    }

    fn write(&mut self) -> Step {
        self.flush = false;
        Step::Write(std::mem::take(&mut self.output))
    }

    /// Writes a reply. Closes the session if the reply says so.
    fn say(&mut self, reply: Reply) {
        self.output.extend_from_slice(&reply.to_bytes());
        let ends = reply.close || reply.code == 421;
        if reply.is_positive() {
            self.named = None;
        } else {
            self.rejections.push_back(reply);
        }
        if ends {
            self.close();
        }
    }

    fn close(&mut self) {
        // Without content, the caller finds the transaction open at the end of the session, and can say so.
        self.reset |= self.transaction.content.is_some();
        self.clear_transaction();
        self.input.clear();
        self.state = State::Closed;
    }

    /// Ends the open transaction without a message. The caller gets [`Step::Reset`].
    fn abandon(&mut self) {
        self.reset |= self.transaction.mail;
        self.clear_transaction();
    }

    fn clear_transaction(&mut self) {
        self.piece = Vec::new();
        self.transaction = Transaction::default();
    }

    fn ask(&mut self, question: Question) {
        self.state = State::Asking(question);
    }

    /// Restarts the timer after each full block of content, whether that is kept or dropped.
    fn advance_timer(&mut self, bytes: usize) {
        self.block_bytes += bytes as u64;
        if self.block_bytes >= TIMED_BLOCK_BYTES {
            self.block_bytes = 0;
            self.turn += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Accepts everything. Returns the size of the next read.
    fn send(session: &mut Session, bytes: &[u8]) -> usize {
        session.receive(bytes);
        loop {
            match session.next() {
                Step::Ask(_) => session.answer(Reply::new(250, 0, 0, "ok")),
                Step::NeedInput => return session.take_buffer().capacity(),
                Step::Write(_) | Step::Body(_) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn reads_are_large_only_while_long_content_arrives() {
        let mut session = Session::new(Options::new("mx.example", 1 << 20, false));
        send(&mut session, b"");
        send(&mut session, b"EHLO c.example\r\n");
        for (begin, end) in [
            (&b"DATA\r\n"[..], &b"\r\n.\r\n"[..]),
            (b"BDAT 32002 LAST\r\n", b"\r\n"),
        ] {
            send(&mut session, b"MAIL FROM:<>\r\nRCPT TO:<a@b.example>\r\n");
            assert_eq!(send(&mut session, begin), READ_BYTES);
            assert_eq!(send(&mut session, &[b'x'; 16_000]), READ_BYTES);
            assert_eq!(send(&mut session, &[b'x'; 16_000]), PIECE_BYTES);
            assert_eq!(send(&mut session, end), READ_BYTES);
        }
    }
}
