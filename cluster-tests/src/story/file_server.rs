//! A web server with HTTPS that sends the answers of a test: `openssl s_server`.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use super::programs::debian::{Running, folder};
use super::{Certificate, http_server};
use crate::harness::free_port;

pub struct FileServer {
    folder: TempDir,
    certificate: Certificate,
    address: SocketAddr,
    _running: Running,
}

impl FileServer {
    pub fn start() -> Self {
        Self::start_with(None, &[])
    }

    /// Its certificate is from `authority`. `options` are those of `s_server`.
    pub fn start_with(authority: Option<&Certificate>, options: &[&str]) -> Self {
        let folder = folder("https");
        let certificate = Certificate::make(folder.path(), "www.example.test", authority);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let mut command = Command::new("openssl");
        command.args([
            "s_server",
            "-HTTP",
            "-cert",
            &certificate.all,
            "-accept",
            &address.to_string(),
        ]);
        Self {
            _running: Running::start(command.args(options).current_dir(folder.path()), &[address]),
            folder,
            certificate,
            address,
        }
    }

    /// Sets the answer for a file's name. `head` is the status, and more lines if need be.
    pub fn answers(&self, name: &str, head: &str, body: &str) {
        let answer = http_server::answer("1.0", head, body);
        fs::write(self.folder.path().join(name), answer).expect("a file");
    }

    pub fn url(&self, name: &str) -> String {
        format!("https://{}/{name}", self.address)
    }

    pub fn pin(&self) -> String {
        self.certificate.pin()
    }
}
