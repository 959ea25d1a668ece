//! Asks a node's listener for metrics and readiness.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::sandbox::Node;

const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct Page {
    /// The status is 200.
    pub is_ok: bool,
    /// With the head.
    pub text: String,
}

impl Node {
    /// # Errors
    /// The node does not answer.
    pub fn get(&self, path: &str) -> io::Result<Page> {
        let config = fs::read_to_string(&self.config)?;
        let listen = config
            .split_once("[metrics]")
            .and_then(|(_, it)| it.split('"').nth(1));
        let listen = listen.and_then(|address| address.parse::<SocketAddr>().ok());
        let mut address = listen.ok_or_else(|| io::Error::other("it has no such listener"))?;
        if address.ip().is_unspecified() {
            address.set_ip(self.smtp.ip());
        }
        let mut stream = TcpStream::connect_timeout(&address, WAIT_MAX)?;
        stream.set_read_timeout(Some(WAIT_MAX))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        let is_ok = text.split(' ').nth(1) == Some("200");
        Ok(Page { is_ok, text })
    }
}
