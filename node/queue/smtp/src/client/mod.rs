//! The client side of SMTP as a pure state machine: bytes from the primary go in, steps for the caller come out.
//!
//! ```text
//!            receive(bytes)  disconnected()  timed_out()      from the primary
//!                  │
//!   send(mail) ─►┌─▼───────┐
//!   body(chunk) ─►│ Session │─► next() ─► Write, NeedInput, StartTls, NeedBody, Idle,
//!   body_end() ──►└─────────┘             Outcome, Closed
//! ```
//!
//! A session is one connection, and sends one message after another. The caller calls [`Session::next`] until it
//! returns a step that needs I/O, does that step, and calls it again. [`Session::wait`] says how long each wait may
//! last.
//!
//! A session must never:
//!
//! - report a recipient as delivered without a 2yz reply to the end of the complete message,
//! - end a message if a byte is missing,
//! - let the refusal of one recipient or message affect another.

mod closing;
mod command;
mod content;
mod extensions;
mod mail_limit;
mod obstacle;
mod one_flight;
mod opening;
mod original_client;
mod reply;
mod sending;
mod timeout;
mod transaction;

use std::collections::VecDeque;

use content::Content;
use extensions::Extensions;
use holdfast_mail::mutant;
use reply::{Replies, Reply};
use transaction::Transaction;

use crate::login::Login;
use crate::smtputf8;

pub use closing::{Closed, Loss, Violation};
pub use extensions::RECIPIENTS_MAX;
pub use original_client::{ClientNames, HostName, OriginalClient, ProxyHeader, Xclient};
pub use reply::{RECORDED_BYTES_MAX, REPLY_BYTES_MAX, REPLY_LINE_BYTES_MAX};
pub use timeout::{Timeout, Wait};
pub use transaction::{Mail, RcptStatus, RecipientResult, SmtpResult};

/// How much of a message may be read before it is sent, to see whether its header section is ASCII. The rest is
/// assumed to be ASCII.
const HEADER_BYTES_MAX: usize = 256 << 10;

/// Content is collected up to this size before it is written, bytes. A smaller value costs system calls, a larger
/// one costs memory on every connection.
pub const WRITE_BYTES_MIN: usize = 64 * 1024;

#[derive(Clone, Debug)]
pub struct Options {
    /// The name of this host in EHLO.
    pub helo: String,
    pub tls: Tls,
    /// The login for AUTH. It is only sent under TLS.
    pub login: Option<Login>,
    pub protocol: Protocol,
    /// Written before the primary's greeting.
    pub proxy: Option<ProxyHeader>,
    /// The client that the messages of this session came from, if the primary is to be told with XCLIENT.
    pub xclient: Option<Xclient>,
    /// The primary has opened the connection (ATRN), so no other session can follow this one.
    pub is_reversed: bool,
}

impl Options {
    pub fn new(helo: &str, tls: Tls) -> Self {
        Self {
            helo: helo.to_owned(),
            tls,
            login: None,
            protocol: Protocol::Smtp,
            proxy: None,
            xclient: None,
            is_reversed: false,
        }
    }
}

/// Whether to use TLS if the primary offers it (RFC 7435: some protection most of the time).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tls {
    Opportunistic,
    /// For a new connection after a failed handshake: mail in clear text is better than no mail.
    Never,
    /// No mail is sent without TLS.
    Required,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    #[default]
    Smtp,
    /// RFC 2033: after the end of the content, each recipient gets a reply of its own.
    Lmtp,
}

/// What the caller has to do next.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Write(Vec<u8>),
    /// Read from the primary, then call `receive`, `disconnected` or `timed_out`.
    NeedInput,
    /// Call `body` with the next piece of the content, or `body_end` after the last piece. Then call `next` again.
    /// Bytes from the primary may be given to `receive` at any time.
    NeedBody,
    /// Do a TLS handshake on the connection, then call `tls_started`.
    StartTls,
    /// Ready for `send` or `quit`.
    Idle,
    /// The result of the mail that was last given to `send`.
    Outcome(SmtpResult),
    /// The caller closes the connection.
    Closed(Closed),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the session is not ready for a message; nothing was sent")]
pub struct NotIdle;

/// One connection to a primary.
#[derive(Debug)]
pub struct Session {
    options: Options,
    phase: Phase,
    replies: Replies,
    /// The first line of the primary's greeting.
    greeting: String,
    offered: Extensions,
    encrypted: bool,
    logged_in: bool,
    xclient_sent: bool,
    /// Commands that were written and have no reply yet, in order.
    awaited: VecDeque<Awaited>,
    /// Commands of this transaction that were not written yet.
    unsent: VecDeque<Awaited>,
    out: Vec<u8>,
    transaction: Option<Transaction>,
    content: Option<Content>,
    /// Content that was read before the transaction began.
    read_ahead: Vec<u8>,
    outcome: Option<SmtpResult>,
    /// The primary still has an old transaction open, so RSET comes first.
    needs_rset: bool,
    /// `quit` was called, or the limit of messages is reached.
    leaving: bool,
    /// The next reply began before everything was written, so it cannot be the answer to the end of a message.
    premature: bool,
    /// See [`Self::is_chunk_unconfirmed`].
    chunk_unconfirmed: bool,
    has_chunk_worked: bool,
    /// The last messages in a row that the primary has accepted after BDAT.
    chunks_accepted: u32,
    /// Transactions begun in this session.
    mails: u64,
    wait_number: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    /// Before the first mail: banner, EHLO, STARTTLS, XCLIENT, AUTH.
    Opening,
    Upgrading,
    Idle,
    /// Waits for the header section, which decides whether the message can be sent.
    Header,
    /// Waits for the whole content, which may go together with the commands (`one_flight.rs`).
    Preview,
    /// MAIL, RCPT and DATA are under way.
    Envelope,
    Body,
    /// The end of the data is written. After one flight, the commands' replies are still to come.
    Ending,
    Quitting,
    Closed(Closed),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Banner,
    Ehlo,
    Helo,
    StartTls,
    Xclient,
    /// The reply that accepts or refuses the login.
    Auth,
    /// The prompts of AUTH LOGIN: first for the name, then for the secret.
    AuthName,
    AuthSecret,
    Rset,
    Mail,
    /// The index in the mail's recipients.
    Rcpt(usize),
    Data,
    /// The end of the content.
    End,
    /// The end of the content under LMTP, for the recipient at this index.
    EndFor(usize),
    /// The end of an empty message without recipients (RFC 2920 section 3.1).
    EmptyEnd,
    Quit,
}

impl Awaited {
    fn timeout(self) -> Timeout {
        match self {
            Self::Banner => Timeout::Banner,
            Self::Ehlo
            | Self::Helo
            | Self::StartTls
            | Self::Xclient
            | Self::Auth
            | Self::AuthName
            | Self::AuthSecret => Timeout::Hello,
            Self::Rset | Self::Mail => Timeout::Mail,
            Self::Rcpt(_) => Timeout::Rcpt,
            Self::Data => Timeout::DataInitiation,
            Self::End | Self::EndFor(_) | Self::EmptyEnd => Timeout::DataTermination,
            Self::Quit => Timeout::Quit,
        }
    }
}

impl Session {
    /// A session on a new connection. The primary speaks first.
    pub fn new(options: Options) -> Self {
        let out = options.proxy.as_ref().map(ProxyHeader::to_bytes);
        Self {
            options,
            phase: Phase::Opening,
            replies: Replies::default(),
            greeting: String::new(),
            offered: Extensions::default(),
            encrypted: false,
            logged_in: false,
            xclient_sent: false,
            awaited: VecDeque::from([Awaited::Banner]),
            unsent: VecDeque::new(),
            out: out.unwrap_or_default(),
            transaction: None,
            content: None,
            read_ahead: Vec::new(),
            outcome: None,
            needs_rset: false,
            leaving: false,
            premature: false,
            chunk_unconfirmed: false,
            has_chunk_worked: false,
            chunks_accepted: 0,
            mails: 0,
            wait_number: 0,
        }
    }

    /// The next step. Returns the same step until it is done; only `Write` and `Outcome` are returned once.
    #[must_use = "a session stands still until the step it asked for is done"]
    #[expect(
        clippy::should_implement_trait,
        reason = "no iterator: the same step comes again until it is done"
    )]
    pub fn next(&mut self) -> Step {
        if let Some(outcome) = self.outcome.take() {
            return Step::Outcome(outcome);
        }
        if let Phase::Closed(why) = &self.phase {
            return Step::Closed(why.clone());
        }
        // Header, content and final dot of a small message leave in one write.
        let gathering = self.phase == Phase::Body && self.out.len() < WRITE_BYTES_MIN;
        if !self.out.is_empty() && !gathering {
            return Step::Write(std::mem::take(&mut self.out));
        }
        match self.phase {
            Phase::Upgrading => Step::StartTls,
            Phase::Idle => Step::Idle,
            Phase::Header | Phase::Preview | Phase::Body => Step::NeedBody,
            _ => Step::NeedInput,
        }
    }

    pub fn wait(&self) -> Option<Wait> {
        let timeout = match &self.phase {
            Phase::Body => Timeout::DataBlock,
            Phase::Closed(_) => return None,
            _ => self.awaited.front()?.timeout(),
        };
        Some(Wait {
            timeout,
            number: self.wait_number,
        })
    }

    /// The primary's greeting. Empty until it has arrived.
    pub fn greeting(&self) -> &str {
        &self.greeting
    }

    /// How many recipients the next mail may have. Known when the session is idle.
    pub fn recipients_max(&self) -> usize {
        self.offered.recipients_in_one_mail()
    }

    /// Whether the primary sends the notifications that senders request (RFC 3461).
    pub fn has_dsn(&self) -> bool {
        self.offered.dsn
    }

    /// Whether the primary was told the original client of the mail with XCLIENT.
    pub fn has_named_client(&self) -> bool {
        self.xclient_sent
    }

    /// Whether the primary offers XCLIENT to this host. Known when the session is idle and has not used it.
    pub fn offers_xclient(&self) -> bool {
        !self.offered.xclient.is_empty()
    }

    pub fn is_encrypted(&self) -> bool {
        self.encrypted
    }

    pub fn is_idle(&self) -> bool {
        self.phase == Phase::Idle
    }

    pub fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed(_))
    }

    /// Whether the connection was lost, and not closed by either side in good order.
    pub fn is_lost(&self) -> bool {
        matches!(self.phase, Phase::Closed(Closed::Lost { .. }))
    }

    /// Whether BDAT was sent, and no reply in this session has shown that the primary understands it. If that is so after
    /// the result of the message, the primary should get DATA in the next sessions.
    pub fn is_chunk_unconfirmed(&self) -> bool {
        self.chunk_unconfirmed
    }

    /// Sends all further messages with DATA. To be called when the session is idle.
    pub fn avoid_chunking(&mut self) {
        self.offered.chunking = false;
    }

    /// Takes bytes from the primary, in pieces of any size.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.read_replies(bytes, false);
        self.premature &= !self.replies.is_empty();
    }

    /// Takes bytes that arrive before all bytes of [`Step::Write`] are written. They cannot answer the end of the
    /// message.
    pub fn receive_while_writing(&mut self, bytes: &[u8]) {
        self.read_replies(bytes, true);
        self.premature &= !self.replies.is_empty();
    }

    fn read_replies(&mut self, bytes: &[u8], is_writing: bool) {
        if self.is_closed() {
            return;
        }
        let are_early = is_writing || self.phase != Phase::Ending || !self.out.is_empty();
        self.premature |= are_early;
        self.replies.push(bytes);
        while !self.is_closed() {
            if self.phase == Phase::Upgrading {
                // RFC 3207 section 6 and CVE-2011-0411: bytes that an attacker adds after the 220 would count as an
                // answer under TLS.
                if !self.replies.is_empty() && !mutant("replies-kept-at-starttls") {
                    self.fail(Violation::Injected.into());
                }
                return;
            }
            match self.replies.next() {
                Ok(Some(reply)) => {
                    self.answer(&reply);
                    // The next reply begins in these bytes, or later.
                    self.premature = are_early;
                }
                Ok(None) => return,
                Err(violation) => self.fail(violation.into()),
            }
        }
    }

    /// Declares that the connection uses implicit TLS (RFC 8314). To be called before the greeting arrives.
    pub fn tls_at_once(&mut self) {
        self.encrypted = true;
    }

    /// The handshake is done. RFC 3207 section 4.2: "The client MUST discard any knowledge obtained from the
    /// server, such as the list of SMTP service extensions, which was not obtained from the TLS negotiation
    /// itself."
    pub fn tls_started(&mut self) {
        if self.phase == Phase::Upgrading {
            self.encrypted = true;
            self.offered = Extensions::default();
            if !mutant("replies-kept-at-starttls") {
                self.replies = Replies::default();
            }
            self.phase = Phase::Opening;
            self.ehlo();
        }
    }

    /// Starts a message. The result always comes as [`Step::Outcome`].
    pub fn send(&mut self, mail: Mail) -> Result<(), NotIdle> {
        if self.phase != Phase::Idle || self.leaving {
            return Err(NotIdle);
        }
        let mut transaction = Transaction::new(mail, self.recipients_max(), self.logged_in);
        obstacle::settle(&mut transaction, &self.offered);
        if !transaction.is_any_to_ask() {
            self.begin(transaction);
        } else if obstacle::needs_header_check(&transaction, &self.offered) {
            self.transaction = Some(transaction);
            self.phase = Phase::Header;
        } else if self.may_use_one_flight(&transaction) {
            self.transaction = Some(transaction);
            self.phase = Phase::Preview;
        } else {
            self.begin(transaction);
        }
        Ok(())
    }

    /// Takes the next piece of the content, after [`Step::NeedBody`].
    pub fn body(&mut self, chunk: &[u8]) {
        if self.phase == Phase::Preview {
            self.read_ahead.extend_from_slice(chunk);
            let len = self
                .transaction
                .as_ref()
                .map(|it| it.mail.envelope.body.len);
            if len <= Some(self.read_ahead.len() as u64) {
                self.content_read();
            }
            return;
        }
        if self.phase == Phase::Header {
            self.read_ahead.extend_from_slice(chunk);
            let is_ascii = smtputf8::has_ascii_header(&self.read_ahead);
            let is_enough = self.read_ahead.len() >= HEADER_BYTES_MAX;
            if let Some(is_ascii) = is_ascii.or(is_enough.then_some(true)) {
                self.header_read(is_ascii);
            }
        }
        if self.phase != Phase::Body {
            return;
        }
        self.wait_number += 1;
        let Some(content) = &mut self.content else {
            return;
        };
        if let Err(fault) = content.push(chunk, &mut self.out) {
            self.abandon(&fault.to_string());
        } else if content.is_complete() {
            self.end();
        }
    }

    /// Ends the content. After BDAT the content ends with its last byte already.
    pub fn body_end(&mut self) {
        if self.phase == Phase::Header {
            return self.header_read(true);
        }
        if self.phase == Phase::Preview {
            return self.content_read();
        }
        if self.phase != Phase::Body {
            return;
        }
        let Some(content) = &mut self.content else {
            return;
        };
        if let Err(fault) = content.end(&mut self.out) {
            self.abandon(&fault.to_string());
        } else {
            self.end();
        }
    }

    /// Stops a message whose content cannot be read completely.
    pub fn abandon(&mut self, why: &str) {
        self.chunk_unconfirmed = false;
        self.fail(Closed::Abandoned(why.to_owned()));
    }

    /// Ends the session with QUIT, after the result of the current mail.
    pub fn quit(&mut self) {
        self.leaving = true;
        if self.phase == Phase::Idle {
            self.send_quit();
        }
    }

    pub fn disconnected(&mut self) {
        self.connection_lost(Loss::Disconnected);
    }

    /// The time limit of [`Session::wait`] has passed.
    pub fn timed_out(&mut self) {
        self.connection_lost(Loss::TimedOut);
    }
}

impl Session {
    fn answer(&mut self, reply: &Reply) {
        self.wait_number += 1;
        if self.chunk_unconfirmed && reply.is_about_syntax() {
            return self.chunk_refused(reply);
        }
        if self.reports_mail_limit(reply) {
            return self.mail_limit_reported(reply);
        }
        let Some(awaited) = self.awaited.pop_front() else {
            return self.answer_unasked(reply);
        };
        // RFC 5321 section 4.2.3: 421 "may be a reply to any command if the service knows it
        // must shut down".
        if reply.code == 421 && awaited != Awaited::Quit {
            return self.closed_by_primary(awaited, reply);
        }
        match awaited {
            Awaited::Banner
            | Awaited::Ehlo
            | Awaited::Helo
            | Awaited::StartTls
            | Awaited::Xclient => self.answer_opening(awaited, reply),
            Awaited::Auth | Awaited::AuthName | Awaited::AuthSecret => {
                self.answer_auth(awaited, reply);
            }
            Awaited::Quit => self.phase = Phase::Closed(Closed::Quit),
            Awaited::End => self.answer_end(None, reply),
            Awaited::EndFor(at) => self.answer_end(Some(at), reply),
            // A message without recipients. Its reply has no effect.
            Awaited::EmptyEnd => self.finish(),
            Awaited::Rset | Awaited::Mail | Awaited::Rcpt(_) | Awaited::Data => {
                self.answer_envelope(awaited, reply);
            }
        }
    }

    fn expect(&mut self, awaited: Awaited) {
        if self.awaited.is_empty() {
            self.wait_number += 1;
        }
        self.awaited.push_back(awaited);
    }
}
