//! Drives the client session of the `smtp` crate over TCP, for the senders of the demo and of the tour.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_mail::{Address, BodyRef, BodyType, Envelope, MessageId, Recipient, ReversePath};
use holdfast_smtp::client::{Mail, Options, RecipientResult, Session, SmtpResult, Step, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The limit for one read or write. The timeouts of RFC 5321 are minutes, which is too long for a demo.
const IO_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Connection {
    stream: TcpStream,
    pub(super) session: Session,
    /// The number of messages that were tried on this connection.
    pub(super) sent: u32,
}

impl Connection {
    /// Waits for the greeting, and sends EHLO.
    pub(crate) async fn open(stream: TcpStream, helo: &str) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let mut connection = Self {
            stream,
            session: Session::new(Options::new(helo, Tls::Never)),
            sent: 0,
        };
        connection.drive(&[]).await?;
        Ok(connection)
    }

    pub(crate) async fn send(
        &mut self,
        from: &str,
        to: &[String],
        text: &[u8],
    ) -> io::Result<Vec<RecipientResult>> {
        let address = |text: &str| Address::parse(text, false).map_err(io::Error::other);
        let recipients = to.iter().map(|to| address(to).map(Recipient::new));
        // The session reads only the length.
        let body = BodyRef {
            id: MessageId(0),
            len: text.len() as u64,
            digest: [0; 32],
        };
        let mut envelope = Envelope::new(body, recipients.collect::<io::Result<_>>()?);
        envelope.reverse_path = ReversePath::Mailbox(address(from)?);
        envelope.body_type = BodyType::EightBitMime;
        let mail = Mail {
            envelope: Arc::new(envelope),
            recipients: (0..).take(to.len()).collect(),
            only_ask: false,
        };
        self.sent += 1;
        self.session.send(mail).map_err(io::Error::other)?;
        let outcome = self.drive(text).await?;
        Ok(outcome.ok_or(io::ErrorKind::UnexpectedEof)?.results)
    }

    pub(crate) async fn quit(mut self) {
        self.session.quit();
        // Every message has its result, so an error does not matter.
        let _closed = self.drive(&[]).await;
    }

    /// Runs the session until it is idle, or has the outcome of the message whose content is `text`.
    async fn drive(&mut self, text: &[u8]) -> io::Result<Option<SmtpResult>> {
        let mut input = [0; 1024];
        loop {
            match self.session.next() {
                Step::Write(bytes) => timeout(IO_TIMEOUT, self.stream.write_all(&bytes)).await??,
                Step::NeedInput => {
                    match timeout(IO_TIMEOUT, self.stream.read(&mut input)).await?? {
                        0 => self.session.disconnected(),
                        length => self.session.receive(&input[..length]),
                    }
                }
                Step::NeedBody => {
                    self.session.body(text);
                    self.session.body_end();
                }
                Step::Idle => return Ok(None),
                Step::Outcome(outcome) => return Ok(Some(outcome)),
                Step::Closed(why) => return Err(io::Error::other(why)),
                Step::StartTls => return Err(io::ErrorKind::Unsupported.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn dots_at_the_beginning_of_lines_are_doubled() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = async {
            let stream = TcpStream::connect(address).await?;
            let mut connection = Connection::open(stream, "a.test").await?;
            let to = ["b@b.test".to_owned()];
            connection
                .send("a@a.test", &to, b"a\r\n.\r\n..b.\r\n")
                .await
        };
        let server = async {
            let (mut stream, _) = listener.accept().await?;
            for reply in [b"220\r\n", b"250\r\n", b"250\r\n", b"250\r\n"] {
                stream.write_all(reply).await?;
                while stream.read_u8().await? != b'\n' {}
            }
            stream.write_all(b"354\r\n").await?;
            let mut content = [0; 17];
            stream.read_exact(&mut content).await.map(|_| content)
        };
        let (_, content) = tokio::join!(client, server);
        assert_eq!(&content.unwrap(), b"a\r\n..\r\n...b.\r\n.\r\n");
    }
}
