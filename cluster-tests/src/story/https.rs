//! A server of JSON over HTTPS, for stand-ins. It answers one request on each connection.

use std::io::{self, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;

use super::{Certificate, http_server};

/// The status with any further header lines, and the body.
pub(super) type Answer = (&'static str, Value);

pub(super) trait Service: Send + 'static {
    /// `login` is the header Authorization, and `form` the body.
    fn answer(&mut self, target: &str, login: &str, form: &str) -> Answer;
}

/// Listens until the service is dropped.
pub(super) fn start(
    listener: TcpListener,
    certificate: &Certificate,
    service: Weak<Mutex<impl Service>>,
) {
    let chain = vec![CertificateDer::from_pem_file(&certificate.file).expect("PEM")];
    let key = PrivateKeyDer::from_pem_file(&certificate.key).expect("PEM");
    let tls = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|it| it.with_no_client_auth().with_single_cert(chain, key));
    let tls = Arc::new(tls.expect("a certificate with its key"));
    http_server::listen(listener, service, move |stream, service| {
        // A node may end a connection at any time.
        drop(serve(stream, Arc::clone(&tls), &service));
    });
}

fn serve(
    stream: TcpStream,
    tls: Arc<ServerConfig>,
    service: &Mutex<impl Service>,
) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let connection = ServerConnection::new(tls).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(connection, stream);
    let (target, headers, form) = http_server::read_request(&mut BufReader::new(&mut stream))?;
    let login = headers.get("authorization").and_then(|it| it.to_str().ok());
    let (status, body) = service
        .lock()
        .answer(&target, login.unwrap_or_default(), &form);
    let head = format!("{status}\r\ncontent-type: application/json; charset=utf-8");
    let answer = http_server::answer("1.1", &head, &body.to_string());
    stream.write_all(answer.as_bytes())?;
    stream.conn.send_close_notify();
    stream.flush()
}

/// The value as it was sent, with its escapes.
pub(super) fn parameter<'a>(query: &'a str, name: &str) -> &'a str {
    let mut pairs = query.split('&').filter_map(|it| it.split_once('='));
    pairs.find(|it| it.0 == name).map_or("", |it| it.1)
}
