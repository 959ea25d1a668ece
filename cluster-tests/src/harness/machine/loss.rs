//! A node's body store loses data while the node is stopped, and the nodes' bodies are compared.

use std::fs::{self, File};
use std::path::Path;

use serde_json::Value;

use super::data_files::segment_files;
use crate::harness::run::Run;
use crate::history::{Event, Fault};

const PAGE_BYTES: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// All but the first page of the newest segment reads as zeros.
    SegmentEndsInZeros,
    /// The second half of that segment is gone.
    SegmentIsCut,
    /// That segment is gone. Each start begins a new one.
    SegmentIsGone,
    AllSegmentsAreGone,
}

impl Loss {
    pub const ALL: [Self; 4] = [
        Self::SegmentEndsInZeros,
        Self::SegmentIsCut,
        Self::SegmentIsGone,
        Self::AllSegmentsAreGone,
    ];

    /// Returns whether the node has a segment.
    pub fn strike(self, data_dir: &Path) -> bool {
        let segments = segment_files(data_dir);
        let Some(newest) = segments.last() else {
            return false;
        };
        let file = File::options().write(true).open(newest).expect("a file");
        let length = file.metadata().expect("a file's length").len();
        // None of these needs free space.
        let struck = match self {
            Self::SegmentEndsInZeros => {
                file.set_len(PAGE_BYTES).and_then(|()| file.set_len(length))
            }
            Self::SegmentIsCut => file.set_len(length / 2),
            Self::SegmentIsGone => fs::remove_file(newest),
            Self::AllSegmentsAreGone => segments.iter().try_for_each(fs::remove_file),
        };
        struck.expect("a damaged body store");
        true
    }
}

impl Run {
    /// Damages the body store of a node that was killed. Returns whether it has a segment.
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
