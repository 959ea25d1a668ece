//! An operator's command line. Nodes may be down, so a command is tried at one node after the other.

use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::Value;

use crate::books::Row;
use crate::harness::Node;
use crate::harness::command::{ask, complaint, insist, is_done, set_up};
use crate::history::Recorder;

pub struct Desk {
    pub(super) nodes: Vec<Node>,
    pub(super) recorder: Arc<Recorder>,
    turn: AtomicUsize,
}

impl Desk {
    pub fn new(nodes: Vec<Node>, recorder: &Arc<Recorder>) -> Self {
        Self {
            nodes,
            recorder: Arc::clone(recorder),
            turn: AtomicUsize::new(0),
        }
    }

    pub(super) fn next_node(&self) -> &Node {
        &self.nodes[self.turn.fetch_add(1, Ordering::Relaxed) % self.nodes.len()]
    }

    /// The lines of JSON that a command prints. `None`: it is not possible, and the record says why.
    pub fn ask(&self, command: &[&str]) -> Option<Vec<Value>> {
        let ran = insist(command, |command| self.attempt(command));
        let lines = serde_json::Deserializer::from_slice(&ran.stdout).into_iter();
        is_done(&ran).then(|| lines.collect::<Result<_, _>>().ok())?
    }

    /// Does what [`Sandbox::set_up`](crate::harness::Sandbox::set_up) does, at any node. Returns the first line.
    pub fn set_up(&self, command: &[&str]) -> Value {
        set_up(command, |command| self.attempt(command))
    }

    /// Sets up a token. If the answer with its secret is lost, another label makes another token.
    pub(super) fn token(&self, account: &str, scopes: &str) -> String {
        let secret = (0..u8::MAX).find_map(|attempt| {
            let add = format!("account token add {account} --scope {scopes} --label {attempt}");
            let made = self.set_up(&Vec::from_iter(add.split(' ')));
            made["token"].as_str().map(str::to_owned)
        });
        secret.expect("a token")
    }

    fn attempt(&self, command: &[&str]) -> Output {
        let ran = ask(self.next_node(), command);
        if !is_done(&ran) {
            self.recorder
                .note(format!("{command:?} ended with {}", complaint(&ran)));
        }
        ran
    }

    /// The first line of a command that must succeed.
    pub fn must(&self, command: &[&str]) -> Value {
        let lines = self
            .ask(command)
            .unwrap_or_else(|| panic!("{command:?} is not possible"));
        lines.into_iter().next().unwrap_or_default()
    }

    /// The number of notices that are written, and wait for their delivery.
    pub fn notices(&self) -> usize {
        let lines = self.ask(&["mail", "list"]).unwrap_or_default();
        lines
            .iter()
            .filter(|it| it["status"] == "notification")
            .count()
    }

    /// Whether a domain shows that its bounces wait for their turn.
    pub fn bounces_wait(&self, domain: &str) -> bool {
        let problems = self.must(&["domain", "show", domain])["problems"].to_string();
        problems.contains("The last bounce waits")
    }

    /// All listed mail, according to one node.
    ///
    /// # Panics
    /// A row is not as the manual describes it.
    pub fn rows(&self) -> Vec<Row> {
        let all = [
            "mail",
            "list",
            "--queued",
            "--refused",
            "--on-hold",
            "--deleted",
            "--finished",
        ];
        let row = |line: Value| {
            serde_json::from_value(line.clone()).unwrap_or_else(|why| panic!("{why}: {line}"))
        };
        // The list also has the notices that wait for their delivery.
        let lines = self.ask(&all).expect("a list of mail").into_iter();
        lines
            .filter(|line| line["status"] != "notification")
            .map(row)
            .collect()
    }
}
