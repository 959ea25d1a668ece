//! A reader finds the way: folders are short, and each file that a comment names exists.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::{files, read};

const ENTRIES_MAX: usize = 22;

/// Links and alerts name the pages by their paths, and only a program reads the corpus.
const LONG_FOLDERS: [&str; 3] = ["ops/manual", "ops/runbooks", "node/tests/fuzz/corpus"];

fn all_files() -> Vec<String> {
    ["node", "ops", "cluster-tests", "proto"]
        .map(files)
        .concat()
}

#[test]
fn no_folder_is_too_long_to_see_at_once() {
    let files = all_files();
    let paths: BTreeSet<_> = files
        .iter()
        .flat_map(|file| Path::new(file).ancestors())
        .collect();
    let mut entries = BTreeMap::new();
    for folder in paths.into_iter().filter_map(Path::parent) {
        *entries.entry(folder).or_insert(0) += 1;
    }
    entries.retain(|folder, count| {
        *count > ENTRIES_MAX && !LONG_FOLDERS.iter().any(|long| folder.starts_with(long))
    });
    assert!(entries.is_empty(), "sort these by noun: {entries:?}");
}

#[test]
fn each_source_file_that_a_text_names_exists() {
    let files = all_files();
    let known: BTreeSet<&str> = files.iter().flat_map(|file| endings(file)).collect();
    let mut faults = Vec::new();
    for file in files.iter().filter(|file| {
        [".rs", ".md", ".proto"]
            .iter()
            .any(|kind| file.ends_with(kind))
    }) {
        for name in read(file).split('`') {
            if name.ends_with(".rs")
                && !name.contains([' ', '*'])
                && !known.contains(name.trim_start_matches("../"))
            {
                faults.push(format!("{file} names {name}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// The path, and each shorter form without its first folders.
fn endings(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |rest| Some(rest.split_once('/')?.1))
}
