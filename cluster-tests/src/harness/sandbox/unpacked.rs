//! The folder of a sandbox with one node, from an archive.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use tempfile::TempDir;

use super::{Sandbox, binary, new_folder, on_other_ports};
use crate::harness::network::ports;
use crate::harness::world::must;

/// The node keeps the ports that it had. Unpack it before the test makes its servers, so that they get other ports.
pub struct Unpacked {
    folder: TempDir,
}

impl Unpacked {
    /// `tar` has packed the folder into `archive`.
    pub fn from_archive(archive: &Path) -> Self {
        let folder = new_folder();
        let unpack = [
            "--extract".as_ref(),
            "--no-same-owner".as_ref(),
            "--file".as_ref(),
            archive.as_os_str(),
            "--directory".as_ref(),
            folder.path().as_os_str(),
        ];
        must("tar", &unpack);
        let config = fs::read_to_string(folder.path().join("n1.toml")).expect("a node's file");
        let (_, its_ports) = on_other_ports(&config, 0);
        its_ports.into_iter().for_each(ports::reserve);
        // The node's time goes on from when it last wrote.
        let log = fs::metadata(folder.path().join("n1.log")).expect("a node's log");
        let age = log
            .modified()
            .expect("a time")
            .elapsed()
            .unwrap_or_default();
        let behind_ms = format!("-{}", age.as_millis());
        fs::write(folder.path().join("clock"), behind_ms).expect("a clock's file");
        Self { folder }
    }

    pub fn start(self, domain: &str, primary: SocketAddr) -> Sandbox {
        Sandbox::start_in(self.folder, &binary(), domain, primary, &[])
    }
}
