//! An SMTP session that sends one message after the other.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::{DOMAIN, MESSAGE_BYTES};

pub(crate) struct Session {
    server: SocketAddr,
    stream: TcpStream,
    replies: BufReader<TcpStream>,
}

impl Session {
    /// Waits for the greeting, and introduces the client.
    pub(crate) fn begin(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let mut session = Self {
            server: stream.peer_addr()?,
            replies: BufReader::new(stream.try_clone()?),
            stream,
        };
        session.ask(b"", "220")?;
        session.ask(b"EHLO load.elsewhere.example\r\n", "250")?;
        Ok(session)
    }

    /// Sends a message. `data` ends with the final dot. Returns the time from there to the 250.
    pub(crate) fn send(&mut self, sender: &str, data: &[u8]) -> io::Result<Duration> {
        self.send_to(sender, &format!("user@{DOMAIN}"), data)
    }

    /// The same, to this recipient.
    pub(crate) fn send_to(&mut self, sender: &str, to: &str, data: &[u8]) -> io::Result<Duration> {
        self.ask(format!("MAIL FROM:<{sender}>\r\n").as_bytes(), "250")?;
        self.ask(format!("RCPT TO:<{to}>\r\n").as_bytes(), "250")?;
        self.ask(b"DATA\r\n", "354")?;
        self.ask(data, "250")
    }

    fn ask(&mut self, bytes: &[u8], code: &str) -> io::Result<Duration> {
        let begin = Instant::now();
        self.stream.write_all(bytes)?;
        loop {
            let mut line = String::new();
            if self.replies.read_line(&mut line)? == 0 {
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

/// A message of the usual size with these header fields, without the final dot.
pub(crate) fn message(header: &str) -> String {
    let mut text = format!("{header}\r\n");
    while text.len() < MESSAGE_BYTES {
        text.push_str(&"x".repeat(76));
        text.push_str("\r\n");
    }
    text
}
