//! A stand-in for rspamd. It finds nothing wrong with any message, and answers at once: only what the question costs
//! the node is measured.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;

const RESULT: &str = r#"{"action":"no action","score":0.0}"#;

/// Starts the server, which runs until the benchmark ends.
pub(crate) fn start() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || answer(stream));
        }
    });
    Ok(address)
}

/// Reads and answers one question. rspamd closes the connection after it too.
fn answer(stream: TcpStream) -> io::Result<()> {
    let mut question = BufReader::new(stream);
    let mut length = 0_u64;
    loop {
        let mut line = String::new();
        question.read_line(&mut line)?;
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.trim().parse().map_err(io::Error::other)?;
        }
        if line.trim().is_empty() {
            break;
        }
    }
    io::copy(&mut question.by_ref().take(length), &mut io::sink())?;
    let reply = format!(
        "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{RESULT}",
        RESULT.len()
    );
    question.get_mut().write_all(reply.as_bytes())
}
