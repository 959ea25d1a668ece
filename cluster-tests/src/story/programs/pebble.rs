//! A real ACME authority: Pebble, which Let's Encrypt makes for tests.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use super::debian::{Running, curl, folder, must};
use crate::harness::free_port;

const MAKE_CERTIFICATE: &str = r#"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
    -subj /CN=localhost -out "$0" -keyout "$1" \
    -addext basicConstraints=critical,CA:FALSE -addext "subjectAltName=DNS:localhost,IP:$2""#;

/// It stops when this is dropped.
pub struct Pebble {
    /// The file with Pebble's own certificate, which is for its address and for localhost.
    pub authority: String,
    port: u16,
    management_port: u16,
    _running: Running,
    _folder: TempDir,
}

impl Pebble {
    /// It looks names up at `dns`, and checks them at `http_port`. Its certificates are valid for `life`.
    pub fn start(address: SocketAddr, dns: SocketAddr, http_port: u16, life: Duration) -> Self {
        let folder = folder("pebble");
        let [authority, key, file] =
            ["pem", "key", "json"].map(|end| format!("{}/pebble.{end}", folder.path().display()));
        let ip = address.ip().to_string();
        must("sh", &["-c", MAKE_CERTIFICATE, &authority, &key, &ip]);
        let management = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let settings = serde_json::json!({"pebble": {
            "listenAddress": address.to_string(),
            "managementListenAddress": management.to_string(),
            "certificate": authority,
            "privateKey": key,
            "httpPort": http_port,
            "tlsPort": free_port(),
            "certificateValidityPeriod": life.as_secs(),
        }});
        fs::write(&file, settings.to_string()).expect("pebble.json");
        let mut command = Command::new("pebble");
        command.args(["-config", &file, "-dnsserver", &dns.to_string()]);
        command.env("PEBBLE_VA_NOSLEEP", "1");
        Self {
            authority,
            port: address.port(),
            management_port: management.port(),
            _running: Running::start(&mut command, &[address, management]),
            _folder: folder,
        }
    }

    pub fn directory(&self, host: &str) -> String {
        format!("https://{host}:{}/dir", self.port)
    }

    /// The root of the certificates that it issues, as PEM.
    pub fn root(&self) -> String {
        let url = format!("https://localhost:{}/roots/0", self.management_port);
        curl(&["--cacert", &self.authority, &url]).expect("Pebble's root")
    }
}
