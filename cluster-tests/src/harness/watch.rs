//! Watchers. They regularly ask every node for the hash of its rows, for the lease holders and for its health, and record
//! the answers.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use super::sandbox::{Node, binary};
use crate::history::{Event, Recorder};

/// The pause between two questions. Each question is a process, which costs more than the answer.
const ASK_EVERY: Duration = Duration::from_millis(700);

/// Stops the watchers when it is dropped. A watcher of a stopped node ends only when the node ends.
#[derive(Debug)]
pub(crate) struct Watch {
    ended: Arc<AtomicBool>,
}

impl Watch {
    pub(crate) fn start(nodes: &[Node], recorder: &Arc<Recorder>) -> Self {
        let ended = Arc::new(AtomicBool::new(false));
        for node in nodes {
            let node = node.clone();
            let (ended, recorder) = (ended.clone(), recorder.clone());
            thread::spawn(move || {
                while !ended.load(Ordering::Relaxed) {
                    look(&node.name, &node.config, &recorder);
                    if let Ok(page) = node.get("/readyz") {
                        record_health(&node.name, "/readyz", page.is_ok, &recorder);
                    }
                    thread::sleep(ASK_EVERY);
                }
            });
        }
        Self { ended }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
    }
}

fn ask(config: &PathBuf, arguments: &[&str]) -> Option<Value> {
    let ran = Command::new(binary())
        .args(arguments)
        .arg("--json")
        .arg("--config")
        .arg(config)
        .output()
        .ok()?;
    serde_json::from_slice(&ran.stdout).ok()
}

/// Asks one node once, and records its answers, if any. Returns the last entry in its rows.
pub(crate) fn look(name: &str, config: &PathBuf, recorder: &Recorder) -> Option<u64> {
    let applied = record_rows(name, config, recorder);
    record_leases(name, config, recorder);
    applied
}

fn record_rows(name: &str, config: &PathBuf, recorder: &Recorder) -> Option<u64> {
    let state = ask(config, &["status", "--state-hash"])?;
    let applied = state["applied"].as_u64()?;
    recorder.record(Event::State {
        node: name.to_owned(),
        applied,
        hash: state["hash"].as_str()?.to_owned(),
    });
    Some(applied)
}

fn record_health(name: &str, view: &'static str, is_green: bool, recorder: &Recorder) {
    recorder.record(Event::Health {
        node: name.to_owned(),
        view,
        is_green,
    });
}

fn record_leases(name: &str, config: &PathBuf, recorder: &Recorder) {
    let Some(status) = ask(config, &["status"]) else {
        return;
    };
    record_health(name, "status", status["healthy"] == true, recorder);
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let names: Vec<(u64, &str)> = nodes
        .filter_map(|node| Some((node["id"].as_u64()?, node["name"].as_str()?)))
        .collect();
    for domain in status["domains"].as_array().into_iter().flatten() {
        let holder = names.iter().find(|(id, _)| domain["lease_node"] == *id);
        if let (Some((_, holder)), Some(domain_name), Some(epoch @ 1..)) = (
            holder,
            domain["domain"].as_str(),
            domain["lease_epoch"].as_u64(),
        ) {
            recorder.record(Event::Lease {
                told_by: name.to_owned(),
                domain: domain_name.to_owned(),
                holder: (*holder).to_owned(),
                epoch,
            });
        }
    }
}
