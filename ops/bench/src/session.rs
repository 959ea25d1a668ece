//! An SMTP session that sends one message after the other.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::tls;

const EHLO: &[u8] = b"EHLO load.elsewhere.example\r\n";

/// A server that is silent for so long has failed.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(120);

trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

pub(crate) struct Session {
    server: SocketAddr,
    stream: BufReader<Box<dyn Stream>>,
}

impl Session {
    /// Waits for the greeting, and introduces the client.
    pub(crate) fn begin(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;
        let mut session = Self {
            server: stream.peer_addr()?,
            stream: BufReader::new(Box::new(stream)),
        };
        session.ask(b"", "220")?;
        session.ask(EHLO, "250")?;
        Ok(session)
    }

    pub(crate) fn start_tls(mut self) -> io::Result<Self> {
        self.ask(b"STARTTLS\r\n", "220")?;
        let stream = rustls::StreamOwned::new(tls::client(self.server)?, self.stream.into_inner());
        self.stream = BufReader::new(Box::new(stream));
        self.ask(EHLO, "250")?;
        Ok(self)
    }

    /// Sends a message. `data` ends with the final dot. Returns the time from its first byte to the 250.
    pub(crate) fn send_to(&mut self, sender: &str, to: &str, data: &[u8]) -> io::Result<Duration> {
        self.ask(format!("MAIL FROM:<{sender}>\r\n").as_bytes(), "250")?;
        self.ask(format!("RCPT TO:<{to}>\r\n").as_bytes(), "250")?;
        self.ask(b"DATA\r\n", "354")?;
        self.ask(data, "250")
    }

    pub(crate) fn quit(mut self) -> io::Result<()> {
        self.ask(b"QUIT\r\n", "221").map(drop)
    }

    fn ask(&mut self, bytes: &[u8], code: &str) -> io::Result<Duration> {
        let begin = Instant::now();
        self.stream.get_mut().write_all(bytes)?;
        loop {
            let mut line = String::new();
            if self.stream.read_line(&mut line)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if line.as_bytes().get(3) == Some(&b'-') {
                continue;
            }
            if !line.starts_with(code) {
                return Err(io::Error::other(format!("{} said {line}", self.server)));
            }
            return Ok(begin.elapsed());
        }
    }
}

/// A message of this size with these header fields, without the final dot.
pub(crate) fn message(header: &str, bytes: usize) -> String {
    let mut text = format!("{header}\r\n");
    while text.len() < bytes {
        text.push_str(&"x".repeat(76));
        text.push_str("\r\n");
    }
    text
}
