//! Drives a [`holdfast_smtp::client::Session`] over a connection to a primary: bytes, timeouts, TLS.
//!
//! This code only decides how long to wait. Dropping a [`Connection`] closes it. If the end of a message was not
//! written yet, the message is not delivered.

mod chunking;
mod opening;
mod prompt_acks;
#[cfg(test)]
mod tests;

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_ledger::query::Clearance;
use holdfast_mail::Envelope;
use holdfast_smtp::client::{
    Closed, Mail, Options, OriginalClient, Session, SmtpResult, Step, Tls,
};
use holdfast_smtp::limits::PIECE_BYTES;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

pub use chunking::ChunkingFailures;
use opening::ClientKnown;
pub use opening::{ClientInfo, Dialing, Security, Unavailable, open};

/// How long the next piece of a message may take to come from this node's disk or another node, while the primary
/// waits with an open transaction. Below the five minutes that a server has to wait (RFC 5321 section 4.5.3.2.7).
pub(crate) const CONTENT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to read after a write failed: a server that closes the connection says why (421) before, and that reply
/// may still be on its way.
const FINAL_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Bytes read at a time. The longest replies, to EHLO, have about 1 KiB.
const INPUT_BYTES: usize = 4096;

/// The content of a message, piece by piece. `Err` says why the rest cannot be read.
pub trait Content: Send {
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, String>> + Send;
}

/// Content that is in memory.
impl Content for Option<Bytes> {
    async fn next(&mut self) -> Result<Self, String> {
        Ok(self.take())
    }
}

/// A session that got as far as EHLO, and the connection under it.
pub struct Connection {
    driver: Driver,
    stream: Box<dyn Duplex>,
    address: SocketAddr,
    /// The server's host name. Empty for an ATRN connection.
    host: String,
    /// The session is for mail of this client.
    client: Option<OriginalClient>,
    client_known: ClientKnown,
    /// The route names the client only if the primary offers that.
    pub(crate) is_client_optional: bool,
    round_trip: Duration,
    /// Another host or address is left to try.
    pub has_others: bool,
    /// The node's shared list of the servers at which BDAT has failed.
    pub(crate) chunking_failures: Arc<ChunkingFailures>,
    /// For ATRN: [`Self::quit`] sends the connection here instead of closing it.
    return_to: Option<oneshot::Sender<Self>>,
}

impl Connection {
    /// Opens a session on a customer's connection after ATRN. The customer's server greets (RFC 2645 section 5.2.1).
    pub fn reversed(
        mut stream: Box<dyn Duplex>,
        address: SocketAddr,
        dialing: &Dialing,
        chunking_failures: Arc<ChunkingFailures>,
    ) -> BoxFuture<'_, Result<Self, Unavailable>> {
        Box::pin(async move {
            let session = Session::new(Options {
                is_reversed: true,
                ..Options::new(&dialing.helo, Tls::Never)
            });
            let mut driver = Driver::new(session, dialing.opening_wait_max);
            let step = driver.drive(&mut *stream, &mut NoContent).await;
            Ok(Self {
                chunking_failures,
                ..driver.opened(step, stream, address)?
            })
        })
    }

    /// Sends all further messages with DATA.
    pub fn avoid_chunking(&mut self) {
        self.driver.session.avoid_chunking();
    }

    /// See [`Session::avoid_one_flight`].
    pub fn avoid_one_flight(&mut self) {
        self.driver.session.avoid_one_flight();
    }

    /// Makes [`Self::quit`] send the connection to `return_to` instead of closing it.
    pub fn returns_to(&mut self, return_to: oneshot::Sender<Self>) {
        self.return_to = Some(return_to);
    }

    pub fn cancel_return(&mut self) {
        self.return_to = None;
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The time of the server's fastest reply while the session was opened. Unlike TCP's figure, it includes proxies.
    pub fn round_trip(&self) -> Duration {
        self.round_trip
    }

    pub fn greeting(&self) -> &str {
        self.driver.session.greeting()
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    /// Whether mail of this original client may use the session. XCLIENT and the PROXY header name one client for a
    /// whole session. If the primary supports neither, any mail may use it.
    pub fn is_for(&self, client: Option<&OriginalClient>) -> bool {
        match self.client_known {
            ClientKnown::AsWanted | ClientKnown::Unnamed => self.client.as_ref() == client,
            ClientKnown::Unsupported(_) => true,
            // The primary must be asked about the client again for the next message.
            ClientKnown::Denied(_) => false,
        }
    }

    /// Whether the primary knows the original client, and judges its mail by that.
    pub fn has_named_client(&self) -> bool {
        self.client.is_some() && self.client_known == ClientKnown::AsWanted
    }

    /// Why the primary learns no original client from this node, although it should.
    pub fn client_refusal(&self) -> Option<&str> {
        match &self.client_known {
            ClientKnown::AsWanted | ClientKnown::Unnamed | ClientKnown::Denied(_) => None,
            ClientKnown::Unsupported(why) => (!self.is_client_optional).then_some(why),
        }
    }

    /// Whether the connection was lost, and not closed by either side.
    pub fn is_lost(&self) -> bool {
        self.driver.session.is_lost()
    }

    pub fn is_encrypted(&self) -> bool {
        self.driver.session.is_encrypted()
    }

    /// Whether the primary offers the DSN extension (RFC 3461).
    pub fn has_dsn(&self) -> bool {
        self.driver.session.has_dsn()
    }

    /// The limit of recipients in one transaction.
    pub fn recipients_max(&self) -> usize {
        self.driver.session.recipients_max()
    }

    /// Whether another message may be sent.
    pub fn is_ready(&self) -> bool {
        self.driver.session.is_idle()
    }

    /// Sends one message. `None`: the session was not ready, nothing was tried.
    pub async fn deliver(
        &mut self,
        _: Clearance,
        mail: Mail,
        content: &mut impl Content,
    ) -> Option<SmtpResult> {
        self.send(mail, content).await
    }

    async fn send(&mut self, mail: Mail, content: &mut impl Content) -> Option<SmtpResult> {
        if let ClientKnown::Denied(reply) = &self.client_known {
            return Some(SmtpResult::of_denied_client(&mail, reply));
        }
        // An ATRN client has a different source port each time.
        let port = if self.host.is_empty() {
            0
        } else {
            self.address.port()
        };
        let server = SocketAddr::new(self.address.ip(), port);
        let watched = self.chunking_failures.watch(server, &mut self.driver);
        watched.driver.session.send(mail).ok()?;
        match watched.driver.drive(&mut *self.stream, content).await {
            Step::Outcome(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// A callout: sends MAIL and RCPT, but no content. `None`: the session was not ready.
    pub fn ask(&mut self, envelope: Envelope) -> BoxFuture<'_, Option<SmtpResult>> {
        Box::pin(async move {
            let recipients = (0..).take(envelope.recipients.len()).collect();
            let mail = Mail {
                envelope: Arc::new(envelope),
                recipients,
                only_ask: true,
            };
            self.send(mail, &mut NoContent).await
        })
    }

    /// Reads from an idle session until the primary closes it. Cancel-safe.
    pub async fn until_closed(&mut self) -> Closed {
        loop {
            if let Step::Closed(why) = self.driver.session.next() {
                return why;
            }
            self.driver.read_until(&mut *self.stream, None).await;
        }
    }

    /// Sends QUIT and waits briefly for the reply (RFC 5321 section 4.1.1.10), unless [`Self::returns_to`] applies.
    pub fn quit(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Some(return_to) = self.return_to.take() {
                // If the receiver is gone, the connection is closed.
                let _gone = return_to.send(self);
                return;
            }
            self.driver.session.quit();
            let _ = self.driver.drive(&mut *self.stream, &mut NoContent).await;
        })
    }
}

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Does the I/O and keeps the deadlines for a session.
struct Driver {
    session: Session,
    input: Box<[u8]>,
    /// The number of the session's current wait, and its deadline.
    deadline: Option<(u64, Instant)>,
    wait_max: Duration,
    /// The shortest time from a write to the next read.
    fastest_reply: Duration,
}

enum Progress {
    Wrote(usize),
    Flushed,
    Read(usize),
}

struct NoContent;

impl Content for NoContent {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        Err("no message is under way".to_owned())
    }
}

impl Driver {
    fn new(session: Session, wait_max: Duration) -> Self {
        Self {
            session,
            input: vec![0; INPUT_BYTES].into(),
            deadline: None,
            wait_max,
            fastest_reply: Duration::MAX,
        }
    }

    /// Turns the last step of the opening into a connection that is ready for mail, or into the error.
    fn opened(
        mut self,
        step: Step,
        stream: Box<dyn Duplex>,
        address: SocketAddr,
    ) -> Result<Connection, Unavailable> {
        match step {
            Step::Idle => {
                self.wait_max = Duration::MAX;
                Ok(Connection {
                    round_trip: self.fastest_reply,
                    driver: self,
                    stream,
                    address,
                    host: String::new(),
                    client: None,
                    client_known: ClientKnown::AsWanted,
                    is_client_optional: false,
                    has_others: false,
                    chunking_failures: Arc::default(),
                    return_to: None,
                })
            }
            Step::Closed(why) => Err(Unavailable::Session { address, why }),
            _ => {
                let why = Closed::Abandoned("the session did not open".to_owned());
                Err(Unavailable::Session { address, why })
            }
        }
    }

    /// Does the steps of the session that need only I/O. Returns the next one that needs more.
    async fn drive(&mut self, stream: &mut dyn Duplex, content: &mut impl Content) -> Step {
        let mut written_at = None;
        loop {
            match self.session.next() {
                Step::Write(bytes) => {
                    written_at = Some(Instant::now());
                    self.write(stream, &bytes).await;
                }
                Step::NeedInput => {
                    let deadline = self.deadline();
                    self.read_until(stream, deadline).await;
                    if let Some(at) = written_at.take() {
                        self.fastest_reply = self.fastest_reply.min(at.elapsed());
                    }
                }
                Step::NeedBody => match timeout(CONTENT_TIMEOUT, content.next()).await {
                    Ok(Ok(Some(chunk))) => {
                        self.session.body(&chunk);
                        if chunk.len() >= PIECE_BYTES {
                            // A fast primary never makes this task wait, and the conversion to 7 bits can be slow.
                            tokio::task::yield_now().await;
                        }
                    }
                    Ok(Ok(None)) => self.session.body_end(),
                    Ok(Err(why)) => self.session.abandon(&why),
                    Err(_) => self.session.abandon("reading it took too long"),
                },
                step => return step,
            }
        }
    }

    /// Writes, and reads what comes meanwhile: a server that answers a long group of commands
    /// may stop reading until its answers are taken (RFC 2920 section 3.1), and one that
    /// refuses in the middle of a message says so before its end.
    async fn write(&mut self, stream: &mut dyn Duplex, bytes: &[u8]) {
        let mut written = 0;
        let mut is_flushed = false;
        while !is_flushed && !self.session.is_closed() {
            let deadline = self.deadline();
            let progress = write_or_read(stream, &bytes[written..], &mut self.input);
            match until(deadline, progress).await {
                Some(Ok(Progress::Wrote(count))) if count > 0 => written += count,
                Some(Ok(Progress::Flushed)) => is_flushed = true,
                Some(Ok(Progress::Read(count))) if count > 0 => {
                    self.session.receive_while_writing(&self.input[..count]);
                }
                Some(Ok(_)) => self.session.disconnected(),
                Some(Err(_)) => self.read_final_reply(stream).await,
                None => self.session.timed_out(),
            }
        }
    }

    async fn read_until(&mut self, stream: &mut dyn Duplex, deadline: Option<Instant>) {
        match until(deadline, stream.read(&mut self.input)).await {
            Some(Ok(count)) if count > 0 => self.session.receive(&self.input[..count]),
            // The kernel has given up on a silent peer.
            Some(Err(error)) if error.kind() == io::ErrorKind::TimedOut => self.session.timed_out(),
            Some(_) => self.session.disconnected(),
            None => self.session.timed_out(),
        }
    }

    async fn read_final_reply(&mut self, stream: &mut dyn Duplex) {
        let deadline = Instant::now() + FINAL_REPLY_TIMEOUT;
        while !self.session.is_closed() {
            match timeout_at(deadline, stream.read(&mut self.input)).await {
                Ok(Ok(count)) if count > 0 => self.session.receive(&self.input[..count]),
                _ => self.session.disconnected(),
            }
        }
    }

    /// The deadline of the current wait. It is set once, so a primary that sends a byte a minute gains no time.
    fn deadline(&mut self) -> Option<Instant> {
        let wait = self.session.wait()?;
        match self.deadline {
            Some((number, at)) if number == wait.number => Some(at),
            _ => {
                let at = Instant::now() + wait.timeout.duration().min(self.wait_max);
                self.deadline = Some((wait.number, at));
                Some(at)
            }
        }
    }
}

/// Writes what can be written now, or reads what has come while nothing can. Without `bytes` it flushes: under TLS, the
/// last ones may wait in a buffer until the server reads again.
async fn write_or_read(
    stream: &mut dyn Duplex,
    bytes: &[u8],
    input: &mut [u8],
) -> io::Result<Progress> {
    poll_fn(|context| {
        let to = Pin::new(&mut *stream);
        let written = match bytes {
            [] => to.poll_flush(context).map_ok(|()| Progress::Flushed),
            _ => to.poll_write(context, bytes).map_ok(Progress::Wrote),
        };
        if written.is_ready() {
            return written;
        }
        let mut buffer = ReadBuf::new(input);
        let read = Pin::new(&mut *stream).poll_read(context, &mut buffer);
        read.map_ok(|()| Progress::Read(buffer.filled().len()))
    })
    .await
}

/// `None` once `deadline` has passed.
async fn until<T>(deadline: Option<Instant>, what: impl Future<Output = T>) -> Option<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, what).await.ok(),
        None => Some(what.await),
    }
}
