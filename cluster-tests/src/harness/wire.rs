//! SMTP lines over a blocking connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Longer than a node waits for a quorum.
const SILENCE_MAX: Duration = Duration::from_secs(90);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Wire {
    input: Box<dyn BufRead + Send>,
    output: Box<dyn Write + Send>,
    /// The last reply with all its lines.
    pub(crate) said: String,
}

impl Wire {
    pub(crate) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;
        stream.set_write_timeout(Some(SILENCE_MAX))?;
        Ok(Self::over(BufReader::new(stream.try_clone()?), stream))
    }

    pub(crate) fn over(
        input: impl BufRead + Send + 'static,
        output: impl Write + Send + 'static,
    ) -> Self {
        Self {
            input: Box::new(input),
            output: Box::new(output),
            said: String::new(),
        }
    }

    pub(crate) fn connect(address: SocketAddr) -> io::Result<Self> {
        Self::new(TcpStream::connect_timeout(&address, CONNECT_TIME_MAX)?)
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.output.write_all(bytes)
    }

    /// A line with its end. The end of the stream is an error.
    pub(crate) fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        self.input.read_until(b'\n', &mut line)?;
        match line.last() {
            None => Err(io::ErrorKind::UnexpectedEof.into()),
            Some(b'\n') => Ok(line),
            Some(_) => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    pub(crate) fn exact(&mut self, count: usize, into: &mut Vec<u8>) -> io::Result<()> {
        let start = into.len();
        into.resize(start + count, 0);
        self.input.read_exact(&mut into[start..])
    }

    /// Reads a reply and returns its code.
    pub(crate) fn reply(&mut self) -> io::Result<u16> {
        self.said.clear();
        loop {
            let line = self.line()?;
            let code = std::str::from_utf8(line.get(..3).unwrap_or_default())
                .ok()
                .and_then(|code| code.parse().ok())
                .ok_or(io::ErrorKind::InvalidData)?;
            self.said += &String::from_utf8_lossy(&line);
            if line.get(3) != Some(&b'-') {
                return Ok(code);
            }
        }
    }
}

/// Adds a dot before each line that begins with one, and the final dot (RFC 5321 section 4.5.2).
pub(crate) fn stuffed(text: &[u8]) -> Vec<u8> {
    let mut stuffed = Vec::with_capacity(text.len() + text.len() / 64 + 3);
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(b".") {
            stuffed.push(b'.');
        }
        stuffed.extend_from_slice(line);
    }
    stuffed.extend_from_slice(b".\r\n");
    stuffed
}
