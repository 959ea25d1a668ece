//! A run in progress: its process and its files.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::figures::Figures;

use crate::job::Trial;
use crate::journal::Run;

/// A run that takes longer hangs, and counts as failed. The longest test cuts the power 170 times, and needs up to
/// 12 s for each cut on a busy machine.
const RUN_TIME_MAX: Duration = Duration::from_secs(2400);
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(crate) struct Process {
    pub(crate) trial: Trial,
    part: usize,
    child: Child,
    begun: Instant,
    output: PathBuf,
    figures: PathBuf,
}

/// The file with the output of a run. A repetition has its own.
pub(crate) fn log_name(trial: &Trial, part: usize) -> String {
    let name = trial.job.name().replace("::", ".").replace(' ', "-");
    format!("{name}.{}.part-{}.log", trial.seed, part + 1)
}

impl Process {
    pub(crate) fn begin(
        trial: Trial,
        part: usize,
        folder: &Path,
        profile: &str,
    ) -> io::Result<Self> {
        let output = folder.join(log_name(&trial, part));
        let figures = output.with_extension("jsonl");
        File::create(&figures)?;
        let file = File::create(&output)?;
        let child = trial
            .command(folder, profile, &figures)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()?;
        Ok(Self {
            trial,
            part,
            child,
            begun: Instant::now(),
            output,
            figures,
        })
    }

    /// For a process that has ended without running its test.
    pub(crate) fn discard(self) -> io::Result<Trial> {
        fs::remove_file(&self.output)?;
        fs::remove_file(&self.figures)?;
        Ok(self.trial)
    }

    /// The output stays if the run has failed. That of a mutant stays too: it says which test has found the bug.
    pub(crate) fn finish(self, passed: bool, part_begun: Instant) -> io::Result<Run> {
        let mut figures = Figures::printed(&String::from_utf8_lossy(&fs::read(&self.output)?));
        for line in fs::read_to_string(&self.figures)?.lines() {
            figures.add(&serde_json::from_str(line)?);
        }
        fs::remove_file(&self.figures)?;
        if passed && !self.trial.job.is_mutant() {
            fs::remove_file(&self.output)?;
        }
        Ok(Run {
            trial: self.trial,
            part: self.part,
            passed,
            seconds: self.begun.elapsed().as_secs_f64(),
            ended_at: part_begun.elapsed().as_secs_f64(),
            figures,
        })
    }
}

/// Waits until one of the processes has ended. One that takes too long is killed. `None`: there are none.
pub(crate) fn next_to_end(running: &mut Vec<Process>) -> io::Result<Option<(Process, ExitStatus)>> {
    while !running.is_empty() {
        for (at, process) in running.iter_mut().enumerate() {
            if let Some(how) = process.child.try_wait()? {
                return Ok(Some((running.remove(at), how)));
            }
            if process.begun.elapsed() > RUN_TIME_MAX {
                process.child.kill()?;
            }
        }
        sleep(LOOK_EVERY);
    }
    Ok(None)
}
