//! Watchers. They regularly ask every node for the hash of its rows, the lease holders, its health and the colours of
//! the domains, and record the answers.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use super::is_alone;
use super::sandbox::{Node, binary};
use crate::history::{Event, Recorder};

/// The pause between two questions. Each question is a process, which costs more than the answer.
const ASK_EVERY: Duration = Duration::from_millis(700);

/// The pause for the nodes' state beside other tests, where health is judged only after a minute.
const ASK_NODES_EVERY_BESIDE_OTHERS: Duration = Duration::from_secs(2);

const ANSWER_SECONDS_MAX: f64 = 1.0;

/// Stops the watchers when it is dropped. A watcher of a stopped node ends only when the node ends.
#[derive(Debug)]
pub(crate) struct Watch {
    ended: Arc<AtomicBool>,
}

impl Watch {
    pub(crate) fn of_nodes(nodes: &[Node], recorder: &Arc<Recorder>) -> Self {
        let pause = if is_alone() {
            ASK_EVERY
        } else {
            ASK_NODES_EVERY_BESIDE_OTHERS
        };
        Self::start(nodes, recorder, pause, |node, recorder| {
            look(&node.name, &node.config, recorder);
            if let Ok(page) = node.get("/readyz") {
                record_health(&node.name, "/readyz", page.is_ok, recorder);
            }
        })
    }

    pub(crate) fn of_domains(nodes: &[Node], recorder: &Arc<Recorder>) -> Self {
        Self::start(nodes, recorder, ASK_EVERY, record_colours)
    }

    fn start(
        nodes: &[Node],
        recorder: &Arc<Recorder>,
        pause: Duration,
        look_at: fn(&Node, &Recorder),
    ) -> Self {
        let ended = Arc::new(AtomicBool::new(false));
        for node in nodes {
            let node = node.clone();
            let ended = ended.clone();
            let recorder = recorder.clone();
            thread::spawn(move || {
                while !ended.load(Ordering::Relaxed) {
                    look_at(&node, &recorder);
                    thread::sleep(pause);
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

/// The lines that a command prints.
fn lines(config: &PathBuf, arguments: &[&str]) -> Vec<Value> {
    let mut command = Command::new(binary());
    command
        .args(arguments)
        .args(["--json", "--config"])
        .arg(config);
    let said = command.output().map(|ran| ran.stdout).unwrap_or_default();
    let lines = serde_json::Deserializer::from_slice(&said).into_iter();
    lines.map_while(Result::ok).collect()
}

fn ask(config: &PathBuf, arguments: &[&str]) -> Option<Value> {
    lines(config, arguments).pop()
}

fn record_colours(node: &Node, recorder: &Recorder) {
    let asked = recorder.now();
    let lines = lines(&node.config, &["domain", "list"]);
    // The answer of a node that was stopped meanwhile may be about any moment.
    if recorder.now() - asked > ANSWER_SECONDS_MAX {
        return;
    }
    for line in lines {
        recorder.record(Event::Colour {
            node: node.name.clone(),
            domain: line["name"].as_str().expect("a name").to_owned(),
            is_green: line["colour"].as_str().expect("a colour") == "green",
        });
    }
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
