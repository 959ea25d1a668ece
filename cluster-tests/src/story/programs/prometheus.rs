//! A real Prometheus, with the files of `ops/alerts`.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::debian::{Running, curl, folder, must};
use crate::harness::{free_port, wait_while_moving};

/// It stops when this is dropped.
pub struct Prometheus {
    address: SocketAddr,
    _running: Running,
    _folder: TempDir,
}

impl Prometheus {
    /// Has `promtool` check the shipped files, and starts with copies of them that have passed `change`.
    pub fn start(change: impl Fn(&str) -> String) -> Self {
        let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/../ops/alerts");
        let settings = format!("{shipped}/prometheus.yml");
        must("promtool", &["check", "config", "--lint-fatal", &settings]);
        let folder = folder("prometheus");
        for name in ["prometheus.yml", "holdfast.rules.yml"] {
            let text = fs::read_to_string(Path::new(shipped).join(name)).expect(name);
            fs::write(folder.path().join(name), change(&text)).expect(name);
        }
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let mut command = Command::new("prometheus");
        command.current_dir(folder.path());
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address={address}"));
        Self {
            address,
            _running: Running::start(&mut command, &[address]),
            _folder: folder,
        }
    }

    /// Waits until the answer to a query has this many series.
    pub fn wait_for_series(&self, count: usize, query: &str) {
        let url = format!("http://{}/api/v1/query", self.address);
        wait_while_moving(&format!("{count} series of {query}"), || {
            let answer = curl(&["--data-urlencode", &format!("query={query}"), &url])?;
            let answer: Value = serde_json::from_str(&answer).expect("JSON");
            let series = answer["data"]["result"].as_array().expect("series");
            if series.len() == count {
                return Ok(());
            }
            Err(String::from_iter(
                series.iter().map(|one| one["metric"].to_string()),
            ))
        });
    }
}
