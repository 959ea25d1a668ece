//! Chooses the files for an event. Most events share one set. The records of who has read a domain's mail (readings)
//! are evidence, so each domain has its own set for them, and other traffic cannot evict them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use holdfast_cluster_proto::TraceEvent;

use super::files::Files;

const READINGS: &str = "readings";

/// The limit for one domain, enough for some 200,000 readings.
const READINGS_BYTES_MAX: u64 = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileSet {
    Common,
    OfDomain,
}

pub(super) struct FileSets {
    dir: PathBuf,
    keep: Duration,
    pub(super) common: Files,
    /// By folder.
    readings: BTreeMap<PathBuf, Files>,
    unflushed: BTreeSet<PathBuf>,
}

/// The folder with the readings of a domain. It is named by a hash, because a domain can be too long for a file name.
pub(super) fn readings_dir(dir: &Path, domain: &str) -> PathBuf {
    dir.join(READINGS)
        .join(&blake3::hash(domain.as_bytes()).to_hex()[..32])
}

pub(super) fn all_readings_dirs(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(dir.join(READINGS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

impl FileSets {
    pub(super) fn new(dir: &Path, keep: Duration) -> Self {
        Self {
            dir: dir.to_owned(),
            keep,
            common: Files::new(dir, keep),
            readings: BTreeMap::new(),
            unflushed: BTreeSet::new(),
        }
    }

    fn readings_in(&mut self, folder: PathBuf) -> &mut Files {
        let new =
            |folder: &PathBuf| Files::new(folder, self.keep).with_bytes_max(READINGS_BYTES_MAX);
        self.readings.entry(folder).or_insert_with_key(new)
    }

    pub(super) fn add(&mut self, file_set: FileSet, trace_event: &TraceEvent) -> io::Result<()> {
        if file_set == FileSet::Common {
            return self.common.add(trace_event);
        }
        let folder = readings_dir(&self.dir, &trace_event.domain);
        self.unflushed.insert(folder.clone());
        self.readings_in(folder).add(trace_event)
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        while let Some(folder) = self.unflushed.pop_first() {
            self.readings_in(folder).release_descriptor()?;
        }
        self.common.flush()
    }

    /// After an error: the next events begin new files.
    pub(super) fn close(&mut self) {
        self.common.close();
        self.readings.values_mut().for_each(Files::close);
    }

    /// As [`Files::finish`].
    pub(super) fn finish(&mut self) -> io::Result<Vec<PathBuf>> {
        let mut paths = self.common.finish()?;
        for folder in all_readings_dirs(&self.dir)? {
            paths.extend(self.readings_in(folder).finish()?);
        }
        Ok(paths)
    }

    pub(super) fn prune(&mut self) {
        self.common.prune();
        for folder in all_readings_dirs(&self.dir).unwrap_or_default() {
            let files = self.readings_in(folder.clone());
            files.prune();
            if files.remove_if_empty() {
                self.readings.remove(&folder);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_config::HISTORY_KEEP_DEFAULT;

    use super::super::{READ, files, trace_event};
    use super::*;

    #[test]
    fn a_domain_that_reads_without_end_loses_only_its_own_record_and_that_is_known() {
        let dir = tempfile::tempdir().unwrap();
        let mut file_sets = FileSets::new(dir.path(), HISTORY_KEEP_DEFAULT);
        let mut read = |domain: &str, bytes| {
            let event = TraceEvent {
                domain: domain.to_owned(),
                text: "x".repeat(bytes),
                ..trace_event(READ)
            };
            file_sets
                .add(FileSet::OfDomain, &event)
                .and_then(|()| file_sets.flush())
                .unwrap();
        };
        read("quiet.example", 1);
        (0..80).for_each(|_| read("loud.example", 1 << 19));
        read("quiet.example", 1);
        let kept = |domain| {
            let folder = readings_dir(dir.path(), domain);
            let mut events = 0;
            files::read(&folder, 0, 0, |_| true, |_| events += 1).unwrap();
            (events, files::evicted_until_ms(&folder) > 0)
        };
        assert_eq!(kept("quiet.example"), (2, false));
        assert!(
            matches!(kept("loud.example"), (56..=68, true)),
            "{:?}",
            kept("loud.example")
        );
    }
}
