//! Drives an [`smtp::server::Session`](holdfast_smtp::server::Session) over a connection.

mod final_answer;
#[cfg(test)]
pub(crate) mod tests;

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_cluster::Replica;
use holdfast_net::TcpConnection;
use holdfast_net::tls::SmtpServer;
use holdfast_smtp::limits::TLS_TIME_MAX;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::{Named, Question, Session, Step};
use holdfast_system::failpoint;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_rustls::server::TlsStream;

use crate::smtp_io::client::Duplex;
use final_answer::FinalAnswers;

/// How long a client may take to read a reply. The five minutes of RFC 5321 section 4.5.3.2.7 are for its next command.
const WRITE_TIME_MAX: Duration = Duration::from_secs(60);

/// After the last reply, input is read and dropped for this long, or up to this many bytes. A socket that is closed
/// with unread input is reset (RFC 9293 section 3.6.1), and a client that is still sending would not see the reply.
const LINGER_TIME_MAX: Duration = Duration::from_secs(2);
const LINGER_BYTES_MAX: usize = 1 << 20;

/// How long to wait for the TCP reset of a client that has disconnected, and how often the socket is checked for it.
/// The time is longer than any round trip.
const RESET_WAIT_MAX: Duration = Duration::from_secs(1);
const RESET_POLL: Duration = Duration::from_millis(25);

/// Decides for a session: answers its questions and takes the content.
pub trait SessionHandler: Send {
    /// The cluster on whose state the answers rest, if they do. MAIL and RCPT may then be asked twice, and a 5xx may be
    /// replaced (`final_answer.rs`).
    fn replica(&self) -> Option<Replica>;
    /// The last answer is replaced by a 4xx, because the state was old.
    fn on_old_state(&mut self) {}
    /// The session waits for the client. `helo` is the name that the client has greeted with.
    fn waits(&mut self, helo: Option<&str>) {
        let _ = helo;
    }
    /// `None` closes the connection without an answer, because the outcome of the message is unknown.
    fn ask(
        &mut self,
        question: Question,
        session: &Session,
    ) -> impl Future<Output = Option<Reply>> + Send;
    /// Takes a piece of the content. If that fails, the answer to [`Question::Message`] says so.
    fn body(&mut self, bytes: Vec<u8>) -> impl Future<Output = ()> + Send;
    /// A flag that is set if the client closes its side of the connection while [`Question::Message`] is open. The
    /// client may have left.
    fn silence(&self) -> Arc<AtomicBool> {
        Arc::default()
    }
    /// Called after a positive answer to [`Question::Message`]. `heard`: the answer was written, and the client seems
    /// to be there to read it.
    fn answered(&mut self, heard: bool) -> impl Future<Output = ()> + Send {
        let _ = heard;
        async {}
    }
    /// The client gets this rejection next, from the handler or from the session. `named` is the address in the
    /// rejected command.
    fn rejected(&mut self, reply: &Reply, named: Option<Named>);
    /// The transaction has ended without a message.
    fn reset(&mut self);
}

/// Why a client's TLS handshake has failed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct HandshakeFailure(io::Error);

impl HandshakeFailure {
    /// Finds the failure in an error of [`serve`] or [`Stream::secured`].
    pub fn in_error(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

pub enum Stream {
    Plain(TcpConnection),
    Tls(Box<TlsStream<TcpConnection>>),
}

impl From<TcpConnection> for Stream {
    fn from(stream: TcpConnection) -> Self {
        Self::Plain(stream)
    }
}

impl Stream {
    /// Runs the server's TLS handshake, for implicit TLS (RFC 8314) or after STARTTLS.
    pub async fn secured(stream: TcpConnection, tls: &SmtpServer) -> io::Result<Self> {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake took too long");
        let secured = timeout(TLS_TIME_MAX, Box::pin(tls.accept(stream))).await;
        let failed = |error: io::Error| io::Error::new(error.kind(), HandshakeFailure(error));
        let secured = secured.map_err(late).flatten().map_err(failed)?;
        Ok(Self::Tls(Box::new(secured)))
    }

    fn io(&mut self) -> &mut dyn Duplex {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream,
        }
    }

    /// Replaces the content of `buffer` by the next bytes, up to its capacity. Returns their number.
    async fn read(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        buffer.clear();
        self.io().read_buf(buffer).await
    }

    /// Like [`Self::read`]. `None`: the timer has expired first.
    async fn read_until(
        &mut self,
        buffer: &mut Vec<u8>,
        timer: Pin<&mut Sleep>,
    ) -> Option<io::Result<usize>> {
        tokio::select! {
            biased;
            read = self.read(buffer) => Some(read),
            () = timer => None,
        }
    }

    fn into_caller(self) -> Caller {
        match self {
            Self::Plain(stream) => Box::new(stream),
            Self::Tls(stream) => stream,
        }
    }

    fn tcp(&self) -> &TcpConnection {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Whether the client has closed the whole connection, and not only its own side. Then its host answers the last
    /// write with a TCP reset.
    async fn is_reset(&self) -> bool {
        let deadline = Instant::now() + RESET_WAIT_MAX;
        while Instant::now() < deadline {
            if self.tcp().has_failed() {
                return true;
            }
            sleep(RESET_POLL).await;
        }
        false
    }
}

/// A connection after ATRN, on which the former client is the server.
pub type Caller = Box<dyn Duplex>;

/// Serves one connection to its end, or until ATRN reverses it. `stop` ends it between transactions.
pub async fn serve(
    stream: impl Into<Stream>,
    mut session: Session,
    tls: Option<SmtpServer>,
    handler: &mut impl SessionHandler,
    mut stop: watch::Receiver<bool>,
) -> io::Result<Option<Caller>> {
    let mut stream = stream.into();
    // One timer serves all reads, because moving it costs less than starting another.
    let mut timer = Box::pin(sleep(session.timer().time_max));
    let mut waiting = Waiting::new(&session);
    let mut final_answers = FinalAnswers::default();
    let mut is_half_closed = false;
    // The next write says that a message is accepted.
    let mut is_acceptance = false;
    loop {
        match session.next() {
            Step::Write(bytes) => {
                let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the client does not read");
                let written = async {
                    stream.io().write_all(&bytes).await?;
                    stream.io().flush().await
                };
                let written = timeout(WRITE_TIME_MAX, written).await;
                let written = written.map_err(late).flatten();
                if std::mem::take(&mut is_acceptance) {
                    let heard = written.is_ok() && !(is_half_closed && stream.is_reset().await);
                    handler.answered(heard).await;
                }
                written?;
                failpoint::reach("reply-written");
                waiting.restart();
            }
            Step::Ask(question) => {
                let is_message = question == Question::Message;
                let silence = handler.silence();
                let mut early = if is_message {
                    session.take_buffer()
                } else {
                    Vec::new()
                };
                let reply = {
                    let mut asked = pin!(final_answers.ask(handler, question, &session));
                    tokio::select! {
                        reply = &mut asked => reply,
                        read = stream.read(&mut early), if is_message => {
                            is_half_closed = !matches!(read, Ok(1..));
                            silence.store(is_half_closed, Ordering::Relaxed);
                            asked.as_mut().await
                        }
                    }
                };
                if is_message {
                    session.receive_buffer(early);
                }
                let Some(reply) = reply else {
                    return Ok(None);
                };
                is_acceptance = is_message && reply.is_positive();
                session.answer(reply);
                waiting.restart();
            }
            Step::Body(bytes) => {
                let begin = Instant::now();
                handler.body(bytes).await;
                waiting.since += begin.elapsed();
            }
            Step::Rejected(reply) => handler.rejected(&reply, session.take_named()),
            Step::Reset => handler.reset(),
            Step::StartTls => {
                let (Stream::Plain(plain), Some(tls)) = (stream, &tls) else {
                    return Err(io::Error::other("STARTTLS twice"));
                };
                stream = Stream::secured(plain, tls).await?;
                session.tls_started();
            }
            Step::NeedInput => {
                handler.waits(session.greeted_as());
                if session.is_idle() && *stop.borrow() {
                    session.shut_down(
                        "this server is shutting down; the other mail exchangers take your mail",
                    );
                    continue;
                }
                let mut buffer = session.take_buffer();
                timer.as_mut().reset(waiting.deadline(&session));
                let read = tokio::select! {
                    read = stream.read_until(&mut buffer, timer.as_mut()) => read,
                    changed = stop.changed(), if session.is_idle() => {
                        if changed.is_err() {
                            session.shut_down("this server is shutting down");
                        }
                        continue;
                    }
                };
                match read {
                    Some(Ok(0)) => return Ok(None),
                    Some(Ok(_)) => session.receive_buffer(buffer),
                    Some(Err(error)) => return Err(error),
                    None => session.timed_out(),
                }
            }
            Step::Turn => return Ok(Some(stream.into_caller())),
            Step::Close => {
                linger_and_close(stream, &mut session.take_buffer()).await;
                return Ok(None);
            }
        }
    }
}

/// When the session's current timer started.
struct Waiting {
    turn: u64,
    since: Instant,
}

impl Waiting {
    fn new(session: &Session) -> Self {
        Self {
            turn: session.timer().turn,
            since: Instant::now(),
        }
    }

    /// Restarts the client's timeout, because the client had to wait for this server.
    fn restart(&mut self) {
        self.since = Instant::now();
    }

    fn deadline(&mut self, session: &Session) -> Instant {
        let timer = session.timer();
        if timer.turn != self.turn {
            self.turn = timer.turn;
            self.since = Instant::now();
        }
        self.since + timer.time_max
    }
}

/// Closes the connection so that the client can read the last reply. The client may have closed it already.
async fn linger_and_close(mut stream: Stream, buffer: &mut Vec<u8>) {
    let listen = async {
        stream.io().shutdown().await?;
        let mut heard = 0;
        while heard < LINGER_BYTES_MAX {
            match stream.read(buffer).await? {
                0 => break,
                count => heard += count,
            }
        }
        io::Result::Ok(())
    };
    let _gone = timeout(LINGER_TIME_MAX, listen).await;
}
