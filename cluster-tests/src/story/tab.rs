//! A browser's connection to a portal: HTTP/1.1, kept open between requests. It needs no process, so a test can have
//! hundreds.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme, StreamOwned};
use socket2::{Domain, Socket, Type};

use super::Reply;
use super::web::{FORM, encoded, line};
use crate::harness::PATIENCE;

/// A body moves in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;
/// The kernel's buffers are small, so that the node notices a slow line.
const BUFFER_BYTES: usize = 128 << 10;

type Connection = BufReader<StreamOwned<ClientConnection, TcpStream>>;

/// Is called before each piece of a body, with the bytes that have moved so far. A slow line waits in it.
type Pace<'a> = &'a mut dyn FnMut(usize);

pub(crate) struct Tab {
    from: IpAddr,
    to: SocketAddr,
    cookie: String,
    /// The cookie that the last form has set for the next page.
    confirmation: String,
    idle: Option<Connection>,
}

impl Tab {
    pub(crate) fn new(from: IpAddr, to: SocketAddr) -> Self {
        Self {
            from,
            to,
            cookie: String::new(),
            confirmation: String::new(),
            idle: None,
        }
    }

    /// A tab with the same session, and a connection of its own.
    pub(crate) fn another(&self) -> Self {
        Self {
            cookie: self.cookie.clone(),
            ..Self::new(self.from, self.to)
        }
    }

    pub(crate) fn get(&mut self, path: &str) -> io::Result<Reply> {
        Ok(self.download(path, &mut |_| ())?.0)
    }

    /// Returns the reply, and the bytes of its body if that is no page.
    pub(crate) fn download(&mut self, path: &str, pace: Pace<'_>) -> io::Result<(Reply, Vec<u8>)> {
        let connection = self.send(&format!("GET {path} HTTP/1.1"), &[], &mut |_| ())?;
        self.receive(connection, pace)
    }

    pub(crate) fn send_form(&mut self, path: &str, fields: &[(&str, &str)]) -> io::Result<Reply> {
        self.post(path, FORM, &[encoded(fields).as_bytes()], &mut |_| ())
    }

    /// The body consists of these parts.
    pub(crate) fn post(
        &mut self,
        path: &str,
        kind: &str,
        body: &[&[u8]],
        pace: Pace<'_>,
    ) -> io::Result<Reply> {
        let length: usize = body.iter().map(|part| part.len()).sum();
        let head =
            format!("POST {path} HTTP/1.1\r\nContent-Type: {kind}\r\nContent-Length: {length}");
        let connection = self.send(&head, body, pace)?;
        Ok(self.receive(connection, &mut |_| ())?.0)
    }

    /// Returns when the answer begins. Like a browser, it repeats a request only if the node has closed an idle
    /// connection.
    fn send(&mut self, head: &str, body: &[&[u8]], pace: Pace<'_>) -> io::Result<Connection> {
        let (to, cookie, confirmation) = (self.to, &self.cookie, &self.confirmation);
        let head = format!("{head}\r\nHost: {to}\r\nCookie: {cookie}; {confirmation}\r\n\r\n");
        let mut send_over = |mut connection: Connection| -> io::Result<Connection> {
            let out = connection.get_mut();
            out.write_all(head.as_bytes())?;
            let mut sent = 0;
            for piece in body.iter().flat_map(|part| part.chunks(PIECE_BYTES)) {
                pace(sent);
                out.write_all(piece)?;
                sent += piece.len();
            }
            out.flush()?;
            if connection.fill_buf()?.is_empty() {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            Ok(connection)
        };
        match self.idle.take().map(&mut send_over) {
            Some(Ok(connection)) => Ok(connection),
            Some(Err(timeout)) if timeout.kind() == ErrorKind::WouldBlock => Err(timeout),
            _ => send_over(self.connect()?),
        }
    }

    fn receive(&mut self, mut from: Connection, pace: Pace<'_>) -> io::Result<(Reply, Vec<u8>)> {
        let mut reply = Reply::read_head(&mut from)?;
        let mut content = Vec::new();
        if let Some(length) = reply.header("content-length") {
            let length = length.parse().map_err(io::Error::other)?;
            append(&mut from, length, &mut content, pace)?;
        } else {
            append_chunks(&mut from, &mut content, pace)?;
        }
        let kind = reply.header("content-type").unwrap_or_default();
        if kind.starts_with("text/") {
            reply.body = String::from_utf8_lossy(&content).into_owned();
            content.clear();
        }
        if let Some(cookie) = reply.cookie() {
            cookie.clone_into(&mut self.cookie);
        }
        if let Some(cookie) = reply.confirmation() {
            cookie.clone_into(&mut self.confirmation);
        }
        self.idle = Some(from);
        Ok((reply, content))
    }

    fn connect(&self) -> io::Result<Connection> {
        let socket = Socket::new(Domain::for_address(self.to), Type::STREAM, None)?;
        socket.set_recv_buffer_size(BUFFER_BYTES)?;
        socket.set_send_buffer_size(BUFFER_BYTES)?;
        // Large requests wait for each other at the node.
        socket.set_read_timeout(Some(3 * PATIENCE))?;
        socket.set_write_timeout(Some(3 * PATIENCE))?;
        socket.bind(&SocketAddr::new(self.from, 0).into())?;
        socket.connect(&self.to.into())?;
        let stream = TcpStream::from(socket);
        stream.set_nodelay(true)?;
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate))
            .with_no_client_auth();
        let tls = ClientConnection::new(Arc::new(config), self.to.ip().into());
        let tls = tls.map_err(io::Error::other)?;
        Ok(BufReader::new(StreamOwned::new(tls, stream)))
    }
}

fn append(
    from: &mut Connection,
    length: usize,
    to: &mut Vec<u8>,
    pace: Pace<'_>,
) -> io::Result<()> {
    let mut buffer = [0; PIECE_BYTES];
    for done in (0..length).step_by(PIECE_BYTES) {
        pace(to.len());
        let piece = &mut buffer[..PIECE_BYTES.min(length - done)];
        from.read_exact(piece)?;
        to.extend_from_slice(piece);
    }
    Ok(())
}

fn append_chunks(from: &mut Connection, to: &mut Vec<u8>, pace: Pace<'_>) -> io::Result<()> {
    loop {
        let length = usize::from_str_radix(line(from)?.trim(), 16).map_err(io::Error::other)?;
        append(from, length, to, pace)?;
        line(from)?;
        if length == 0 {
            return Ok(());
        }
    }
}

/// The nodes of a test make their own certificates.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = default_provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
