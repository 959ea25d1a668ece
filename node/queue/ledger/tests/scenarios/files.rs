//! Finds the files of the scenarios.

use std::path::PathBuf;

/// All files below `scenarios/`, sorted.
pub(crate) fn scenarios() -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("scenarios")];
    while let Some(at) = paths.iter().position(|path| path.is_dir()) {
        let entries = paths.swap_remove(at).read_dir().unwrap();
        paths.extend(entries.map(|entry| entry.unwrap().path()));
    }
    assert!(paths.len() >= 100, "scenarios are missing");
    paths.sort();
    paths
}
