//! What a node's data directory shows of its segment files, and of the move of its bodies from RocksDB into them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};

/// A chunk in a segment begins at a multiple of this, and so does a hole.
const BLOCK_BYTES: usize = 4096;

/// What a node must not change while it waits for its cluster's conversion.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BodyFiles {
    digests: BTreeMap<String, blake3::Hash>,
    ledger_families: BTreeSet<String>,
}

impl BodyFiles {
    pub(super) fn read(sandbox: &Sandbox, node: &str) -> Self {
        let data_dir = &sandbox.node(node).data_dir;
        let bodies = data_dir.join("bodies");
        let with_digest = |name: String| {
            let content = fs::read(bodies.join(&name)).expect("a file");
            (name, blake3::hash(&content))
        };
        Self {
            digests: file_names(&bodies).into_iter().map(with_digest).collect(),
            ledger_families: column_families(&data_dir.join("ledger")),
        }
    }
}

/// Waits for the end of the move, which must leave only segment files.
pub(super) fn wait_until_moved(sandbox: &Sandbox, node: &str) {
    wait_for(&format!("{node} to move its bodies"), || {
        let log = sandbox.log(node);
        log.contains("all bodies are in segment files")
            .then_some(())
    });
    assert_only_segments(sandbox, node);
}

/// The node has several segments. In one of them, the hole of a deleted body is before a body that has stayed.
pub(super) fn assert_segments_with_hole(sandbox: &Sandbox, node: &str) {
    assert_only_segments(sandbox, node);
    let bodies = sandbox.node(node).data_dir.join("bodies");
    let is_hole = |block: &[u8]| block.iter().all(|byte| *byte == 0);
    let has_hole = |name: &String| {
        let content = fs::read(bodies.join(name)).expect("a segment");
        let mut from_hole = content
            .chunks(BLOCK_BYTES)
            .skip_while(|block| !is_hole(block));
        from_hole.any(|block| !is_hole(block))
    };
    let names = file_names(&bodies);
    assert!(
        names.len() > 1 && names.iter().any(has_hole),
        "{node}: {names:?}"
    );
}

fn assert_only_segments(sandbox: &Sandbox, node: &str) {
    let names = file_names(&sandbox.node(node).data_dir.join("bodies"));
    let has_only_segments = names.iter().all(|name| name.ends_with(".segment"));
    assert!(has_only_segments && !names.is_empty(), "{node}: {names:?}");
}

fn file_names(dir: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(dir).expect("a folder");
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    names
        .map(|name| name.into_string().expect("a name"))
        .collect()
}

/// RocksDB writes a new file of options whenever it opens a database, or creates a column family.
fn column_families(database: &Path) -> BTreeSet<String> {
    let mut names = file_names(database).into_iter();
    let newest = names.rfind(|name| name.starts_with("OPTIONS-") && !name.contains('.'));
    let options = fs::read_to_string(database.join(newest.expect("options"))).expect("options");
    let families = options
        .lines()
        .filter(|line| line.starts_with("[CFOptions"));
    families.map(str::to_owned).collect()
}
