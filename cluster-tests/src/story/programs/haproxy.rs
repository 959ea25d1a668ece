//! A real HAProxy.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use tempfile::TempDir;

use super::debian::{Running, folder, must};

const DEFAULTS: &str = "global
  maxconn 64
defaults
  timeout connect 5s
  timeout client 1m
  timeout server 1m
";

/// It stops when this is dropped.
pub struct Haproxy {
    _running: Running,
    _folder: TempDir,
}

impl Haproxy {
    /// Starts it with these sections, and waits until it listens at all these addresses.
    pub fn start(sections: &str, listens: &[SocketAddr]) -> Self {
        let folder = folder("haproxy");
        let file = folder.path().join("haproxy.cfg");
        fs::write(&file, format!("{DEFAULTS}{sections}\n")).expect("haproxy.cfg");
        must("haproxy", &["-c".as_ref(), "-f".as_ref(), file.as_os_str()]);
        let mut command = Command::new("haproxy");
        Self {
            _running: Running::start(command.arg("-f").arg(file), listens),
            _folder: folder,
        }
    }
}
