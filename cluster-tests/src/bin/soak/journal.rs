//! What has run in a folder. Each start of the soak is a *part*. The file has a line for each part and for each run.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use holdfast_cluster_tests::figures::Figures;
use serde::{Deserialize, Serialize};

use crate::job::{Group, Job, Trial};

/// What `git describe` appends to the commit of a tree with changes.
const DIRTY: &str = "-dirty";

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Part {
    /// As `git describe --dirty` names it.
    pub(crate) version: String,
    /// Cargo's profile for the nodes.
    pub(crate) build: String,
    pub(crate) seed: u64,
    /// Only jobs whose names contain this text are run.
    pub(crate) filter: String,
}

/// A run that has ended.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Run {
    pub(crate) trial: Trial,
    /// The index of its part.
    pub(crate) part: usize,
    pub(crate) passed: bool,
    pub(crate) seconds: f64,
    /// Seconds since the start of its part.
    pub(crate) ended_at: f64,
    pub(crate) figures: Figures,
}

#[derive(Deserialize, Serialize)]
pub(crate) enum Line {
    Part(Part),
    Run(Run),
}

#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) parts: Vec<Part>,
    pub(crate) runs: Vec<Run>,
}

/// A trial that has failed at least once.
pub(crate) struct Failure<'a> {
    /// The first run that failed, and all repetitions.
    pub(crate) runs: Vec<&'a Run>,
    /// The last run has passed, on a commit on which none has failed.
    pub(crate) is_fixed: bool,
}

impl Part {
    pub(crate) fn commit(&self) -> &str {
        self.version.trim_end_matches(DIRTY)
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.version.ends_with(DIRTY)
    }
}

impl Line {
    pub(crate) fn append_to(&self, file: &mut File) -> io::Result<()> {
        file.write_all((serde_json::to_string(self)? + "\n").as_bytes())?;
        file.sync_data()
    }
}

impl Journal {
    /// Also returns the file, for more lines. A last line that was written only in part is cut off.
    pub(crate) fn open(path: &Path) -> io::Result<(Self, File)> {
        let mut options = File::options();
        let mut file = options.read(true).append(true).create(true).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let last_end = bytes.iter().rposition(|byte| *byte == b'\n');
        let whole = last_end.map_or(0, |at| at + 1);
        file.set_len(whole as u64)?;
        let mut journal = Self::default();
        for line in serde_json::Deserializer::from_slice(&bytes[..whole]).into_iter() {
            journal.add(line.map_err(|error| {
                io::Error::other(format!("{}: {error}; use a new folder", path.display()))
            })?);
        }
        Ok((journal, file))
    }

    pub(crate) fn add(&mut self, line: Line) {
        match line {
            Line::Part(part) => self.parts.push(part),
            Line::Run(run) => self.runs.push(run),
        }
    }

    /// A run that was alone also counts for `Together`, because some tests refuse to run beside others.
    pub(crate) fn runs_of(&self, job: &Job, group: Group) -> usize {
        let runs = self.runs.iter().filter(|run| run.trial.job == *job);
        runs.filter(|run| run.trial.is_alone || !group.is_alone())
            .count()
    }

    pub(crate) fn is_open(&self, job: &Job) -> bool {
        self.runs_of(job, job.group()) == 0
    }

    /// A part counts until the end of its last run.
    pub(crate) fn seconds_of(&self, part: usize) -> f64 {
        let last = self.runs.iter().rfind(|run| run.part == part);
        last.map_or(0.0, |run| run.ended_at)
    }

    pub(crate) fn seconds(&self) -> f64 {
        (0..self.parts.len()).fold(0.0, |sum, part| sum + self.seconds_of(part))
    }

    pub(crate) fn failures(&self) -> Vec<Failure<'_>> {
        let mut all: Vec<Vec<&Run>> = Vec::new();
        for run in &self.runs {
            let is_repeated =
                |first: &Trial| first.job == run.trial.job && first.seed == run.trial.seed;
            match all.iter_mut().find(|runs| is_repeated(&runs[0].trial)) {
                Some(runs) => runs.push(run),
                None if run.passed => {}
                None => all.push(vec![run]),
            }
        }
        let commit = |run: &Run| self.parts[run.part].commit();
        let failures = all.into_iter().map(|runs| {
            let last = commit(runs[runs.len() - 1]);
            let is_fixed = runs.iter().all(|run| run.passed || commit(run) != last);
            Failure { runs, is_fixed }
        });
        failures.collect()
    }

    /// The trials that have failed and are not fixed.
    pub(crate) fn to_repeat(&self) -> Vec<Trial> {
        let open = self.failures().into_iter().filter(|it| !it.is_fixed);
        open.map(|failure| failure.runs[0].trial.clone()).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn test(name: &str) -> Job {
        Job::Test(name.to_owned())
    }

    impl Journal {
        pub(crate) fn begin(&mut self, version: &str) {
            self.add(Line::Part(Part {
                version: version.to_owned(),
                build: "test".to_owned(),
                seed: 1,
                filter: String::new(),
            }));
        }

        /// Adds a run that takes three minutes and acknowledges ten messages.
        pub(crate) fn ran(&mut self, job: &Job, seed: u64, passed: bool) {
            let part = self.parts.len() - 1;
            self.add(Line::Run(Run {
                trial: Trial {
                    job: job.clone(),
                    seed,
                    fault_seconds: 30,
                    is_alone: true,
                },
                part,
                passed,
                seconds: 180.0,
                ended_at: self.seconds_of(part) + 180.0,
                figures: Figures {
                    acknowledged: 10,
                    ..Figures::default()
                },
            }));
        }
    }

    #[test]
    fn only_a_pass_with_the_same_seed_on_another_commit_mends_a_failure() {
        let mut journal = Journal::default();
        let job = test("kills::a");
        journal.begin("aaa");
        journal.ran(&job, 7, false);
        let failed = [journal.runs[0].trial.clone()];
        for (version, seed, passed) in [
            ("aaa", 7, true),
            ("aaa-dirty", 7, true),
            ("bbb", 8, true),
            ("bbb", 7, false),
            ("bbb", 7, true),
            ("aaa", 7, true),
        ] {
            journal.begin(version);
            journal.ran(&job, seed, passed);
            assert_eq!(journal.to_repeat(), failed, "{version} {seed} {passed}");
        }
        journal.begin("ccc");
        journal.ran(&job, 7, true);
        assert_eq!(journal.to_repeat(), []);
        assert_eq!(journal.failures().len(), 1);
    }

    #[test]
    fn a_kill_loses_only_the_line_that_was_being_written() {
        let mut played = Journal::default();
        played.begin("aaa");
        played.ran(&Job::Fuzz, 7, true);
        let part = Line::Part(played.parts.remove(0));
        let run = Line::Run(played.runs.remove(0));
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");

        let (_, mut file) = Journal::open(&path).unwrap();
        part.append_to(&mut file).unwrap();
        run.append_to(&mut file).unwrap();
        file.write_all(br#"{"Run":{"tri"#).unwrap();
        let (_, mut file) = Journal::open(&path).unwrap();
        part.append_to(&mut file).unwrap();

        let (journal, mut file) = Journal::open(&path).unwrap();
        assert_eq!((journal.parts.len(), journal.runs.len()), (2, 1));
        assert_eq!(journal.seconds(), 180.0);
        file.write_all(b"damaged\n").unwrap();
        assert!(Journal::open(&path).is_err());
    }
}
