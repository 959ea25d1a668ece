//! What the web servers of the stories share: they accept connections, read a request, and write an answer.

use std::io::{self, BufRead};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use http::{HeaderMap, HeaderName};

/// Gives each connection to `serve`, in one thread, until `state` is dropped.
pub(super) fn listen<T: Send + Sync + 'static>(
    listener: TcpListener,
    state: Weak<T>,
    serve: impl Fn(TcpStream, Arc<T>) + Send + 'static,
) {
    listener.set_nonblocking(true).expect("a socket");
    thread::spawn(move || {
        while let Some(state) = state.upgrade() {
            match listener.accept() {
                Ok((stream, _)) => serve(stream, state),
                Err(_) => thread::sleep(Duration::from_millis(5)),
            }
        }
    });
}

/// `head` is the status, and more lines if need be.
pub(super) fn answer(version: &str, head: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/{version} {head}\r\ncontent-length: {length}\r\n\r\n{body}")
}

/// The path, the header and the body.
pub(super) fn read_request(from: &mut impl BufRead) -> io::Result<(String, HeaderMap, String)> {
    let mut lines = from.lines();
    let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let path = first.split(' ').nth(1).unwrap_or_default().to_owned();
    let mut headers = HeaderMap::new();
    let mut length = first.starts_with("GET ").then_some(0);
    for line in lines {
        let line = line?;
        let Some((name, value)) = line.split_once(": ") else {
            break;
        };
        let name: HeaderName = name.parse().map_err(io::Error::other)?;
        if name == http::header::CONTENT_LENGTH {
            length = value.parse().ok();
        }
        headers.append(name, value.parse().map_err(io::Error::other)?);
    }
    let mut body = vec![0; length.ok_or(io::ErrorKind::UnexpectedEof)?];
    from.read_exact(&mut body)?;
    Ok((
        path,
        headers,
        String::from_utf8(body).map_err(io::Error::other)?,
    ))
}
