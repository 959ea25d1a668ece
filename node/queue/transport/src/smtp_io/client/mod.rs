//! Drives a [`holdfast_smtp::client::Session`] over a connection to a primary: bytes, timeouts, TLS.
//!
//! This code only decides how long to wait. A [`Connection`] that is dropped is closed: if the end of a message was
//! not written yet, the message is not delivered.

mod chunking;
mod opening;
mod prompt_acks;

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use holdfast_ledger::query::Clearance;
use holdfast_mail::Envelope;
use holdfast_smtp::client::{Closed, Mail, Options, OriginalClient, Outcome, Session, Step, Tls};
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
const LAST_WORDS_TIMEOUT: Duration = Duration::from_secs(1);

/// Bytes read at a time. The longest replies, to EHLO, have about 1 KiB.
const INPUT_BYTES: usize = 4096;

/// The content of a message, piece by piece. `Err` says why it ends before its end.
pub trait Content: Send {
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, String>> + Send;
}

/// A session that got as far as EHLO, and the connection under it.
pub struct Connection {
    line: Line,
    stream: Box<dyn Duplex>,
    address: SocketAddr,
    /// The name by which it was found. Empty if the customer made the connection.
    host: String,
    /// The session is for mail of this client.
    client: Option<OriginalClient>,
    client_known: ClientKnown,
    /// The mail could also go to another host or address.
    pub has_others: bool,
    /// Those of the node, once the connection is meant for mail.
    pub(crate) chunking_failures: Arc<ChunkingFailures>,
    /// Where it is returned instead of a QUIT.
    home: Option<oneshot::Sender<Self>>,
}

impl Connection {
    /// On a stream that the other side connected, after the roles changed: the other side greets (RFC 2645 section
    /// 5.2.1).
    ///
    /// # Errors
    /// The session does not open.
    pub async fn reversed(
        mut stream: Box<dyn Duplex>,
        address: SocketAddr,
        dialing: &Dialing,
        chunking_failures: Arc<ChunkingFailures>,
    ) -> Result<Self, Unavailable> {
        let session = Session::new(Options::new(&dialing.helo, Tls::Never));
        let mut line = Line::new(session, dialing.opening_wait_max);
        let step = line.drive(&mut *stream, &mut NoContent).await;
        Ok(Self {
            chunking_failures,
            ..line.opened(step, stream, address)?
        })
    }

    /// Sends all further messages with DATA.
    pub fn avoid_chunking(&mut self) {
        self.line.session.avoid_chunking();
    }

    /// The connection is returned there, and gets no QUIT.
    pub fn returns_to(&mut self, home: oneshot::Sender<Self>) {
        self.home = Some(home);
    }

    pub fn cancel_return(&mut self) {
        self.home = None;
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// How the host greeted.
    #[must_use]
    pub fn greeting(&self) -> &str {
        self.line.session.greeting()
    }

    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Whether mail of this client may go through the session. The primary takes all mail of a session for one
    /// client's, unless this node can name none.
    #[must_use]
    pub fn is_for(&self, client: Option<&OriginalClient>) -> bool {
        match self.client_known {
            ClientKnown::AsWanted | ClientKnown::Unnamed => self.client.as_ref() == client,
            ClientKnown::Unsupported(_) => true,
            // The next message needs a new answer.
            ClientKnown::Denied(_) => false,
        }
    }

    /// Whether the primary knows the original client, and judges its mail by that.
    #[must_use]
    pub fn has_named_client(&self) -> bool {
        self.client.is_some() && self.client_known == ClientKnown::AsWanted
    }

    /// Why the primary learns no original client from this node, although it should.
    #[must_use]
    pub fn client_refusal(&self) -> Option<&str> {
        match &self.client_known {
            ClientKnown::AsWanted | ClientKnown::Unnamed | ClientKnown::Denied(_) => None,
            ClientKnown::Unsupported(why) => Some(why),
        }
    }

    /// Whether the connection was lost, and not closed by either side.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.line.session.is_lost()
    }

    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.line.session.is_encrypted()
    }

    /// Whether the primary sends the notifications that senders asked for.
    #[must_use]
    pub fn has_dsn(&self) -> bool {
        self.line.session.has_dsn()
    }

    /// How many recipients one message may be sent to.
    #[must_use]
    pub fn recipients_max(&self) -> usize {
        self.line.session.recipients_max()
    }

    /// Whether another message may be sent.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.line.session.is_idle()
    }

    /// Sends one message. `None`: the session was not ready, nothing was tried.
    pub async fn deliver(
        &mut self,
        _: Clearance,
        mail: Mail,
        content: &mut impl Content,
    ) -> Option<Outcome> {
        self.send(mail, content).await
    }

    async fn send(&mut self, mail: Mail, content: &mut impl Content) -> Option<Outcome> {
        if let ClientKnown::Denied(reply) = &self.client_known {
            return Some(Outcome::of_denied_client(&mail, reply));
        }
        // A customer who makes the connection comes from another port each time.
        let port = if self.host.is_empty() {
            0
        } else {
            self.address.port()
        };
        let server = SocketAddr::new(self.address.ip(), port);
        let watched = self.chunking_failures.watch(server, &mut self.line);
        watched.line.session.send(mail).ok()?;
        match watched.line.drive(&mut *self.stream, content).await {
            Step::Outcome(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Asks whether the recipients would be taken; nothing is sent. `None`: the session was not
    /// ready.
    pub async fn ask(&mut self, envelope: Envelope) -> Option<Outcome> {
        let recipients = (0..).take(envelope.recipients.len()).collect();
        let mail = Mail {
            envelope: Arc::new(envelope),
            recipients,
            only_ask: true,
        };
        self.send(mail, &mut NoContent).await
    }

    /// Listens to a session without work until the primary ends it. May be dropped at any
    /// time.
    pub async fn until_closed(&mut self) -> Closed {
        loop {
            if let Step::Closed(why) = self.line.session.next() {
                return why;
            }
            self.line.read_until(&mut *self.stream, None).await;
        }
    }

    /// Says QUIT and waits a moment for the answer (RFC 5321 section 4.1.1.10).
    pub async fn quit(mut self) {
        if let Some(home) = self.home.take() {
            // If the receiver is gone, the connection is closed.
            let _gone = home.send(self);
            return;
        }
        self.line.session.quit();
        let _ = self.line.drive(&mut *self.stream, &mut NoContent).await;
    }
}

/// What a session can be driven over.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A session, and what it takes to serve it.
struct Line {
    session: Session,
    input: Box<[u8]>,
    /// The number of the wait under way, and when it is over.
    deadline: Option<(u64, Instant)>,
    wait_max: Duration,
}

/// One turn of a connection.
enum Turn {
    Wrote(usize),
    /// All that was written is on its way.
    Flushed,
    Read(usize),
}

/// For steps that need no content.
struct NoContent;

impl Content for NoContent {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        Err("no message is under way".to_owned())
    }
}

impl Line {
    fn new(session: Session, wait_max: Duration) -> Self {
        Self {
            session,
            input: vec![0; INPUT_BYTES].into(),
            deadline: None,
            wait_max,
        }
    }

    /// The end of the opening: ready for mail, or not.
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
                    line: self,
                    stream,
                    address,
                    host: String::new(),
                    client: None,
                    client_known: ClientKnown::AsWanted,
                    has_others: false,
                    chunking_failures: Arc::default(),
                    home: None,
                })
            }
            Step::Closed(why) => Err(Unavailable::Session { address, why }),
            Step::Write(_)
            | Step::NeedInput
            | Step::NeedBody
            | Step::StartTls
            | Step::Outcome(_) => {
                let why = Closed::Abandoned("the session did not open".to_owned());
                Err(Unavailable::Session { address, why })
            }
        }
    }

    /// Does the steps of the session that need only I/O. Returns the next one that needs more.
    async fn drive(&mut self, stream: &mut dyn Duplex, content: &mut impl Content) -> Step {
        loop {
            match self.session.next() {
                Step::Write(bytes) => self.write(stream, &bytes).await,
                Step::NeedInput => {
                    let deadline = self.deadline();
                    self.read_until(stream, deadline).await;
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
            let turn = turn(stream, &bytes[written..], &mut self.input);
            match until(deadline, turn).await {
                Some(Ok(Turn::Wrote(count))) if count > 0 => written += count,
                Some(Ok(Turn::Flushed)) => is_flushed = true,
                Some(Ok(Turn::Read(count))) if count > 0 => {
                    self.session.receive_while_writing(&self.input[..count]);
                }
                Some(Ok(_)) => self.session.disconnected(),
                Some(Err(_)) => self.last_words(stream).await,
                None => self.session.timed_out(),
            }
        }
    }

    async fn read_until(&mut self, stream: &mut dyn Duplex, deadline: Option<Instant>) {
        match until(deadline, stream.read(&mut self.input)).await {
            Some(Ok(count)) if count > 0 => self.session.receive(&self.input[..count]),
            Some(_) => self.session.disconnected(),
            None => self.session.timed_out(),
        }
    }

    async fn last_words(&mut self, stream: &mut dyn Duplex) {
        let deadline = Instant::now() + LAST_WORDS_TIMEOUT;
        while !self.session.is_closed() {
            match timeout_at(deadline, stream.read(&mut self.input)).await {
                Ok(Ok(count)) if count > 0 => self.session.receive(&self.input[..count]),
                _ => self.session.disconnected(),
            }
        }
    }

    /// When the wait under way is over. Set once for each wait: a primary that sends a byte a
    /// minute does not get more time by it.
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
async fn turn(stream: &mut dyn Duplex, bytes: &[u8], input: &mut [u8]) -> io::Result<Turn> {
    poll_fn(|context| {
        let to = Pin::new(&mut *stream);
        let written = match bytes {
            [] => to.poll_flush(context).map_ok(|()| Turn::Flushed),
            _ => to.poll_write(context, bytes).map_ok(Turn::Wrote),
        };
        if written.is_ready() {
            return written;
        }
        let mut buffer = ReadBuf::new(input);
        match Pin::new(&mut *stream).poll_read(context, &mut buffer) {
            Poll::Ready(done) => Poll::Ready(done.map(|()| Turn::Read(buffer.filled().len()))),
            Poll::Pending => Poll::Pending,
        }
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_mail::{Address, BodyRef, Envelope, MessageId, Recipient, Timestamp};
    use holdfast_net::listen::Listener;
    use holdfast_net::tls;
    use holdfast_net::tls::Trust;
    use holdfast_smtp::client::{Fate, Protocol};
    use holdfast_smtp::login::Login;
    use parking_lot::Mutex;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    struct Pieces(Vec<Result<Bytes, String>>);

    impl Content for Pieces {
        async fn next(&mut self) -> Result<Option<Bytes>, String> {
            if self.0.is_empty() {
                return Ok(None);
            }
            self.0.remove(0).map(Some)
        }
    }

    fn mail(len: u64) -> Mail {
        let body = BodyRef {
            id: MessageId::new(Timestamp(1), 1),
            len,
            digest: [0; 32],
        };
        let to = Address::parse("a@x.y", false).unwrap();
        Mail {
            envelope: Arc::new(Envelope::new(body, vec![Recipient::new(to)])),
            recipients: vec![0],
            only_ask: false,
        }
    }

    fn connection(stream: DuplexStream, wait_max: Duration) -> Connection {
        let session = Session::new(Options::new("mx.example", Tls::Never));
        Connection {
            line: Line::new(session, wait_max),
            stream: Box::new(stream),
            address: SocketAddr::from(([127, 0, 0, 1], 25)),
            host: String::new(),
            client: None,
            client_known: ClientKnown::AsWanted,
            has_others: false,
            chunking_failures: Arc::default(),
            home: None,
        }
    }

    /// A primary that says each reply once it has read the text before it. Returns the stream, which stays open.
    async fn primary<S: AsyncRead + AsyncWrite + Unpin>(
        mut stream: S,
        script: Vec<(&'static str, &'static str)>,
    ) -> S {
        let mut seen = Vec::new();
        for (until, reply) in script {
            while !seen.ends_with(until.as_bytes()) {
                let mut byte = [0];
                if stream.read(&mut byte).await.unwrap() == 0 {
                    return stream;
                }
                seen.push(byte[0]);
            }
            stream.write_all(reply.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        }
        stream
    }

    async fn deliver(
        script: Vec<(&'static str, &'static str)>,
        buffer: usize,
        content: Vec<Result<Bytes, String>>,
    ) -> Outcome {
        deliver_within(Duration::MAX, script, buffer, content).await
    }

    async fn deliver_within(
        wait_max: Duration,
        script: Vec<(&'static str, &'static str)>,
        buffer: usize,
        content: Vec<Result<Bytes, String>>,
    ) -> Outcome {
        let (ours, theirs) = tokio::io::duplex(buffer);
        tokio::spawn(primary(theirs, script));
        let mut connection = connection(ours, wait_max);
        let Connection { line, stream, .. } = &mut connection;
        assert_eq!(line.drive(&mut **stream, &mut NoContent).await, Step::Idle);
        let len = content
            .iter()
            .flatten()
            .map(|piece| piece.len() as u64)
            .sum();
        connection
            .send(mail(len), &mut Pieces(content))
            .await
            .unwrap()
    }

    const OPENING: [(&str, &str); 2] = [
        ("", "220 hi\r\n"),
        ("EHLO mx.example\r\n", "250-hi\r\n250 PIPELINING\r\n"),
    ];

    #[tokio::test]
    async fn a_message_goes_through_a_narrow_connection() {
        let mut script = OPENING.to_vec();
        script.push(("DATA\r\n", "250 ok\r\n250 ok\r\n354 ok\r\n"));
        script.push(("\r\n.\r\n", "250 taken\r\n"));
        let content = vec![Ok(Bytes::from(vec![b'x'; 100_000])), Ok("\r\n".into())];
        let outcome = deliver(script, 16, content).await;
        assert_eq!(outcome.results[0].fate, Fate::Delivered);
        assert_eq!(outcome.results[0].reply, "250 taken");
    }

    #[tokio::test]
    async fn a_primary_that_says_nothing_after_the_dot_leaves_doubt() {
        let mut script = OPENING.to_vec();
        script.push(("DATA\r\n", "250 ok\r\n250 ok\r\n354 ok\r\n"));
        script.push(("\r\n.\r\n", "25"));
        script.push(("never", ""));
        let wait_max = Duration::from_millis(200);
        let outcome = deliver_within(wait_max, script, 4096, vec![Ok("x\r\n".into())]).await;
        assert!(outcome.in_doubt && outcome.connection_failed);
    }

    #[tokio::test]
    async fn content_that_ends_with_an_error_never_gets_its_dot() {
        let mut script = OPENING.to_vec();
        script.push(("DATA\r\n", "250 ok\r\n250 ok\r\n354 ok\r\n"));
        script.push(("\r\n.\r\n", "250 taken\r\n"));
        let content = vec![Ok("x\r\n".into()), Err("damaged".to_owned())];
        let outcome = deliver(script, 4096, content).await;
        assert_eq!(outcome.results[0].fate, Fate::Deferred);
        assert!(!outcome.in_doubt && outcome.connection_failed);
    }

    #[tokio::test]
    async fn a_refusal_in_the_middle_of_a_message_is_heard() {
        let mut script = OPENING.to_vec();
        script.push(("DATA\r\n", "250 ok\r\n250 ok\r\n354 ok\r\n"));
        script.push(("xxx", "552 too big\r\n"));
        script.push(("never", ""));
        let content = vec![Ok(Bytes::from(vec![b'x'; 1_000_000]))];
        let outcome = deliver(script, 64, content).await;
        assert_eq!(outcome.results[0].fate, Fate::Refused);
        assert_eq!(outcome.results[0].reply, "552 too big");
    }

    /// Under TLS, a part of what was written waits in a buffer of this node.
    #[tokio::test]
    async fn a_primary_that_stops_reading_under_tls_is_heard_and_keeps_no_worker() {
        let identity = tls::Identity::self_signed("mail.example").unwrap();
        let server = tls::smtp_server(identity).unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address().unwrap();
        let wait_max = Duration::from_secs(20);
        for (answer, fate) in [
            ("552 5.3.4 too big\r\n", Fate::Refused),
            ("", Fate::Deferred),
        ] {
            let in_clear = vec![
                ("", "220 hi\r\n"),
                ("EHLO mx.example\r\n", "250-hi\r\n250 STARTTLS\r\n"),
                ("STARTTLS\r\n", "220 go on\r\n"),
            ];
            let under_tls = vec![
                OPENING[1],
                ("DATA\r\n", "250 ok\r\n250 ok\r\n354 ok\r\n"),
                ("xxx", answer),
            ];
            let serving = async {
                let (plain, _) = listener.accept().await;
                let plain = primary(plain, in_clear).await;
                primary(server.accept(plain).await.unwrap(), under_tls).await
            };
            let delivering = async {
                let dialing = Dialing::new("mx.example", wait_max, wait_max);
                let mut connection = open(&dialing, address, "mail.example").await.unwrap();
                connection.line.wait_max = Duration::from_secs(3);
                let piece = Bytes::from(vec![b'x'; 1 << 20]);
                let content = Pieces(vec![Ok(piece); 32]);
                connection.send(mail(32 << 20), &mut { content }).await
            };
            let both = async { tokio::join!(serving, delivering) };
            let (_open, outcome) = timeout(wait_max, both).await.expect("the session ends");
            assert_eq!(outcome.unwrap().results[0].fate, fate, "{answer}");
        }
    }

    /// Serves one connection under STARTTLS after another, and says what it heard in clear and
    /// under TLS. Ends with the listener's owner.
    async fn tls_primary(
        listener: Listener,
        server: tls::SmtpServer,
        heard: Arc<Mutex<Vec<(bool, String)>>>,
    ) {
        loop {
            let (plain, _) = listener.accept().await;
            let server = server.clone();
            let heard = heard.clone();
            tokio::spawn(async move {
                let mut plain = plain;
                if talk(&mut plain, false, &heard).await {
                    // A client that does not trust the certificate goes.
                    if let Ok(mut encrypted) = server.accept(plain).await {
                        talk(&mut encrypted, true, &heard).await;
                    }
                }
            });
        }
    }

    /// Whether TLS is to begin.
    async fn talk(
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        encrypted: bool,
        heard: &Mutex<Vec<(bool, String)>>,
    ) -> bool {
        let mut stream = tokio::io::BufReader::new(stream);
        if !encrypted {
            let _gone = stream.write_all(b"220 hi\r\n").await;
        }
        loop {
            let mut line = String::new();
            if !matches!(stream.read_line(&mut line).await, Ok(1..)) {
                return false;
            }
            let line = line.trim_end().to_owned();
            heard.lock().push((encrypted, line.clone()));
            let reply = match line.as_str() {
                "STARTTLS" => "220 go on",
                "DATA" => "354 go on",
                line if line.contains("HLO") && encrypted => "250-hi\r\n250 AUTH PLAIN",
                line if line.contains("HLO") => "250-hi\r\n250 STARTTLS",
                line if line.starts_with("AUTH") => "235 welcome",
                "hi" => continue,
                _ => "250 ok",
            };
            let _gone = stream.write_all(format!("{reply}\r\n").as_bytes()).await;
            let _gone = stream.flush().await;
            if line == "STARTTLS" {
                return true;
            }
        }
    }

    #[tokio::test]
    async fn mail_and_secrets_go_only_to_the_key_that_was_pinned() {
        let identity = tls::Identity::self_signed("mail.example").unwrap();
        let key = identity.key().unwrap();
        let server = tls::smtp_server(identity).unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address().unwrap();
        let heard = Arc::new(Mutex::new(Vec::new()));
        let primary = tokio::spawn(tls_primary(listener, server, heard.clone()));
        let wait_max = Duration::from_secs(10);
        let dialing = |security| Dialing {
            security,
            protocol: Protocol::Lmtp,
            login: Some(Login {
                user: "us".to_owned(),
                secret: "secret".to_owned(),
            }),
            ..Dialing::new("mx.example", wait_max, wait_max)
        };
        for trust in [Trust::Key([7; 32]), Trust::Roots] {
            let opened = open(
                &dialing(Security::Required(trust.clone())),
                address,
                "mail.example",
            )
            .await;
            let Err(why) = opened else {
                panic!("{trust:?} was trusted")
            };
            assert!(matches!(why, Unavailable::Handshake { .. }), "{why}");
        }
        let said = |word: &str| {
            let heard = heard.lock();
            heard.iter().filter(|(_, line)| line.contains(word)).count()
        };
        assert_eq!((said("AUTH"), said("MAIL")), (0, 0), "{heard:?}");

        let right = dialing(Security::Required(Trust::Key(key)));
        let mut connection = open(&right, address, "mail.example").await.unwrap();
        let content = Pieces(vec![Ok("hi\r\n".into())]);
        let outcome = connection.send(mail(4), &mut { content }).await.unwrap();
        assert_eq!(outcome.results[0].fate, Fate::Delivered);
        connection.quit().await;
        primary.abort();
        let heard = heard.lock();
        let auth = "AUTH PLAIN AHVzAHNlY3JldA==".to_owned();
        assert!(heard.contains(&(true, auth)), "{heard:?}");
        assert!(heard.contains(&(true, "LHLO mx.example".to_owned())));
    }

    #[tokio::test]
    async fn a_server_that_hangs_up_as_soon_as_tls_works_gets_mail_in_clear() {
        let identity = tls::Identity::self_signed("mail.example").unwrap();
        let server = tls::smtp_server(identity).unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address().unwrap();
        let primary = tokio::spawn(async move {
            let heard = Mutex::default();
            loop {
                let (mut plain, _) = listener.accept().await;
                if talk(&mut plain, false, &heard).await {
                    drop(server.accept(plain).await);
                }
            }
        });
        let wait_max = Duration::from_secs(10);
        let dialing = Dialing::new("mx.example", wait_max, wait_max);
        let connection = open(&dialing, address, "mail.example").await.unwrap();
        assert!(!connection.is_encrypted());
        connection.quit().await;
        primary.abort();
    }

    /// The first line of the header is empty, so an ordinary server reads and refuses an empty command.
    #[tokio::test]
    async fn a_server_that_does_not_expect_a_proxy_header_gets_mail_without_it() {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address().unwrap();
        let primary = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await;
                let _gone = stream.write_all(b"220 hi\r\n").await;
                let mut begin = [0; 4];
                let _gone = stream.read_exact(&mut begin).await;
                let reply: &[u8] = match &begin {
                    b"EHLO" => b"250 hi\r\n",
                    _ => b"500 bad syntax\r\n500 bad syntax\r\n",
                };
                let _gone = stream.write_all(reply).await;
                tokio::spawn(async move { stream.read_to_end(&mut Vec::new()).await });
            }
        });
        let wait_max = Duration::from_secs(10);
        let client = OriginalClient {
            address: "203.0.113.9".parse().unwrap(),
            helo: "client.example".to_owned(),
        };
        let dialing = Dialing {
            client_info: ClientInfo::Proxy(Some(client)),
            ..Dialing::new("mx.example", wait_max, wait_max)
        };
        let connection = open(&dialing, address, "mail.example").await.unwrap();
        assert!(connection.is_ready() && !connection.has_named_client());
        let why = connection.client_refusal().unwrap();
        assert!(why.contains("500 bad syntax"), "{why}");
        assert!(connection.is_for(None), "no other session would say more");
        primary.abort();
    }

    #[tokio::test]
    async fn whatever_letters_a_host_has_in_its_name_it_gets_tls() {
        let identity = tls::Identity::self_signed("mail.example").unwrap();
        let server = tls::smtp_server(identity).unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address().unwrap();
        let primary = tokio::spawn(tls_primary(listener, server, Arc::default()));
        let wait_max = Duration::from_secs(10);
        let dialing = Dialing::new("mx.example", wait_max, wait_max);
        for host in [
            "mail.bücher.example",
            "mail.xn--bcher-kva.example",
            "my_host.example",
            "127.0.0.1",
        ] {
            let connection = open(&dialing, address, host).await.unwrap();
            assert!(connection.is_encrypted(), "{host}");
            connection.quit().await;
        }
        primary.abort();
    }

    /// Offers a message to a server with CHUNKING, which then plays `rest`. `None`: the caller has stopped waiting.
    async fn offer_chunk(
        failures: &Arc<ChunkingFailures>,
        rest: &[(&'static str, &'static str)],
    ) -> Option<Outcome> {
        let envelope = [
            OPENING[0],
            ("EHLO mx.example\r\n", "250-hi\r\n250 CHUNKING\r\n"),
            ("<>\r\n", "250 ok\r\n"),
            ("<a@x.y>\r\n", "250 ok\r\n"),
        ];
        let (ours, theirs) = tokio::io::duplex(1_024);
        tokio::spawn(primary(theirs, [&envelope[..], rest].concat()));
        let wait_max = Duration::from_secs(10);
        let dialing = Dialing::new("mx.example", wait_max, wait_max);
        let address = SocketAddr::from(([127, 0, 0, 1], 25));
        let opening = Connection::reversed(Box::new(ours), address, &dialing, failures.clone());
        let mut connection = opening.await.unwrap();
        let mut content = Pieces(vec![Ok("hi\r\n".into())]);
        timeout(wait_max, connection.send(mail(4), &mut content))
            .await
            .ok()?
    }

    const CHUNK: &str = "BDAT 4 LAST\r\nhi\r\n";

    #[tokio::test(start_paused = true)]
    async fn after_a_firewall_has_masked_cut_or_swallowed_bdat_the_server_gets_data() {
        for (firewall, in_doubt) in [
            (
                (CHUNK, "500 5.3.3 what?\r\n500 5.3.3 what?\r\n"),
                Some(false),
            ),
            ((CHUNK, "504 5.6.0 no such content\r\n"), Some(false)),
            ((CHUNK, ""), Some(true)),
            (("never", ""), None),
        ] {
            let failures = Arc::default();
            let first = offer_chunk(&failures, &[firewall]).await;
            assert_eq!(first.as_ref().map(|it| it.in_doubt), in_doubt, "{first:?}");
            if let Some(first) = first {
                assert_eq!(first.results[0].fate, Fate::Deferred);
                assert_eq!(first.is_untried, !first.in_doubt);
            }
            let data = [("DATA\r\n", "354 go on\r\n"), ("\r\n.\r\n", "250 ok\r\n")];
            let second = offer_chunk(&failures, &data).await.expect("DATA");
            assert_eq!(second.results[0].fate, Fate::Delivered);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_answers_about_the_message_keeps_getting_bdat() {
        let failures = Arc::default();
        for (reply, fate) in [
            ("554 spam\r\n", Fate::Refused),
            ("451 later\r\n", Fate::Deferred),
            ("250 ok\r\n", Fate::Delivered),
        ] {
            let outcome = offer_chunk(&failures, &[(CHUNK, reply)]).await;
            assert_eq!(outcome.expect("BDAT").results[0].fate, fate);
        }
    }
}
