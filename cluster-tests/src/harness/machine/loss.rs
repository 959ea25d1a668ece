//! A node's body store loses data while the node is stopped, and the nodes' bodies are compared.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::harness::run::Run;
use crate::history::{Event, Fault};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// All but the first page of the newest write-ahead log reads as zeros.
    LogEndsInZeros,
    /// The second half of that log is gone.
    LogIsCut,
    LogIsGone,
    /// The same for the newest file with bodies.
    BlobsAreCut,
    BlobsAreGone,
    /// The newest file with their keys.
    TableIsGone,
}

impl Loss {
    pub const ALL: [Self; 6] = [
        Self::LogEndsInZeros,
        Self::LogIsCut,
        Self::LogIsGone,
        Self::BlobsAreCut,
        Self::BlobsAreGone,
        Self::TableIsGone,
    ];

    /// Returns whether the node has such a file.
    pub fn strike(self, data_dir: &Path) -> bool {
        let extension = match self {
            Self::LogEndsInZeros | Self::LogIsCut | Self::LogIsGone => "log",
            Self::BlobsAreCut | Self::BlobsAreGone => "blob",
            Self::TableIsGone => "sst",
        };
        let files = fs::read_dir(data_dir.join("bodies")).expect("a body store");
        let files = files.flatten().map(|file| file.path());
        let is_one = |file: &PathBuf| file.extension().is_some_and(|it| it == extension);
        let Some(file) = files.filter(is_one).max() else {
            return false;
        };
        let mut bytes = fs::read(&file).expect("a file");
        match self {
            Self::LogEndsInZeros => bytes.iter_mut().skip(4096).for_each(|byte| *byte = 0),
            Self::LogIsCut | Self::BlobsAreCut => bytes.truncate(bytes.len() / 2),
            Self::LogIsGone | Self::BlobsAreGone | Self::TableIsGone => {
                fs::remove_file(&file).expect("a file removed");
                return true;
            }
        }
        fs::write(&file, bytes).expect("a file changed");
        true
    }
}

impl Run {
    /// Damages the body store of a node that was killed. Returns whether it has such a file.
    pub fn lose_bodies(&self, node: &str, loss: Loss) -> bool {
        let nodes = [node.to_owned()];
        self.began(Fault::BitRot, &nodes);
        let is_struck = loss.strike(&self.sandbox.node(node).data_dir);
        self.recorder.note(format!("{node}: {loss:?}, {is_struck}"));
        self.ended(Fault::BitRot, &nodes);
        is_struck
    }

    /// Waits until `status` says that all is well. Then has every node read all its bodies, and records the results.
    pub fn compare_bodies(&self) {
        self.sandbox.wait_until_healthy();
        for node in self.sandbox.alive() {
            let said = self.sandbox.ask(&node, &["status", "--check-bodies"]);
            let result: Value = serde_json::from_slice(&said.stdout).unwrap_or_default();
            let number = |name| {
                result[name]
                    .as_u64()
                    .unwrap_or_else(|| panic!("{node}: {said:?}"))
            };
            let (applied, good, bad) = (number("applied"), number("good"), number("bad"));
            self.recorder.record(Event::Bodies {
                node,
                applied,
                hash: result["hash"].to_string(),
                good,
                bad,
            });
        }
    }
}
