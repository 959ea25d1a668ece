//! `holdfast dev --tour`, as a program sees it.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

use serde_json::Value;

use crate::harness::{PATIENCE, node_binary};

/// Ends with its nodes when dropped.
pub struct Tour {
    dev: Child,
    said: mpsc::Receiver<Value>,
}

impl Tour {
    pub fn start(folder: &Path) -> Self {
        let mut dev = Command::new(node_binary())
            .args(["dev", "--tour", "--json", "--dir"])
            .arg(folder)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary starts");
        let lines = BufReader::new(dev.stdout.take().expect("a pipe")).lines();
        let (tell, said) = mpsc::channel();
        std::thread::spawn(move || {
            lines
                .map_while(Result::ok)
                .try_for_each(|line| tell.send(serde_json::from_str(&line).expect("JSON")))
        });
        Self { dev, said }
    }

    /// The next line, which must be of this kind.
    pub fn next(&self, kind: &str) -> Value {
        let line = self.said.recv_timeout(PATIENCE).expect(kind);
        assert_eq!(line["schema"], format!("holdfast.{kind}/v1"), "{line}");
        line
    }
}

impl Drop for Tour {
    fn drop(&mut self) {
        let pid = self.dev.id().to_string();
        drop(Command::new("kill").arg(pid).status());
        drop(self.dev.wait());
    }
}
