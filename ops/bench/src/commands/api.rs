//! A client of the HTTP API. Each request has its own connection.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::session::SILENCE_MAX;
use crate::tls;

/// Returns the body of the answer. A status other than 2xx is an error.
pub(super) fn request(
    portal: SocketAddr,
    token: &str,
    method: &str,
    path: &str,
    body: &str,
) -> io::Result<String> {
    let socket = TcpStream::connect(portal)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(SILENCE_MAX))?;
    let mut stream = rustls::StreamOwned::new(tls::client(portal)?, socket);
    // An answer to HTTP/1.0 has no chunks, and ends with the connection.
    let request = format!(
        "{method} /api/v1{path} HTTP/1.0\r\nHost: {portal}\r\nAuthorization: Bearer {token}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let answer = String::from_utf8_lossy(&answer);
    let status = answer.split(' ').nth(1).unwrap_or_default();
    let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    if !status.starts_with('2') {
        return Err(io::Error::other(format!("{status} {body}")));
    }
    Ok(body.to_owned())
}
