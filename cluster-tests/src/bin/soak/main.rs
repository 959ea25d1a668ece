//! `soak` runs one part of a soak, in the folder that `ops/soak` has prepared. It first repeats what has failed there.
//! Then groups of runs take turns until the time is over, each run with a new seed.
//!
//! It judges nothing itself. A run has failed if its test has failed, and the figures come from the test.

mod job;
mod journal;
mod plan;
mod process;
mod report;

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::MUST_BE_ALONE;
use holdfast_cluster_tests::random::Random;

use job::{Group, Job, Trial};
use journal::{Journal, Line, Part};
use plan::Plan;
use process::{Process, next_to_end};

struct Soak {
    folder: PathBuf,
    part: Part,
    /// Cargo's profile for the tests.
    profile: String,
    begun: Instant,
    /// Also those that the filter leaves out.
    all_jobs: Vec<Job>,
    plan: Plan,
    random: Random,
    journal: Journal,
    journal_file: File,
}

fn main() -> ExitCode {
    let Some((time, folder, part, profile)) = arguments() else {
        eprintln!("usage: soak HOURS FOLDER SEED VERSION BUILD FILTER PROFILE");
        return ExitCode::from(2);
    };
    match Soak::open(time, folder, part, profile).and_then(Soak::run) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("soak: {error}");
            ExitCode::from(2)
        }
    }
}

fn arguments() -> Option<(Duration, PathBuf, Part, String)> {
    let words = Vec::from_iter(std::env::args().skip(1));
    let [hours, folder, seed, version, build, filter, profile] = words.try_into().ok()?;
    let time = Duration::try_from_secs_f64(hours.parse::<f64>().ok()? * 3600.0).ok()?;
    let part = Part {
        version,
        build,
        seed: seed.parse().ok()?,
        filter,
    };
    Some((time, folder.into(), part, profile))
}

impl Soak {
    fn open(time: Duration, folder: PathBuf, part: Part, profile: String) -> io::Result<Self> {
        let all_jobs = Job::all(&folder)?;
        let mut jobs = all_jobs.clone();
        jobs.retain(|job| job.name().contains(&part.filter));
        if jobs.is_empty() {
            let why = format!("no test has {:?} in its name", part.filter);
            return Err(io::Error::other(why));
        }
        let (journal, journal_file) = Journal::open(&folder.join("journal.jsonl"))?;
        // Parts with the same seed differ too, and short soaks do not all begin with the same jobs.
        let mut random = Random::new(part.seed.wrapping_add(journal.parts.len() as u64));
        random.shuffle(&mut jobs);
        let plan = Plan {
            jobs,
            seconds: (!time.is_zero()).then_some(time.as_secs_f64()),
            cores: available_parallelism()?.get(),
        };
        Ok(Self {
            folder,
            part,
            profile,
            begun: Instant::now(),
            all_jobs,
            plan,
            random,
            journal,
            journal_file,
        })
    }

    /// Returns whether all failures of all parts are fixed.
    fn run(mut self) -> io::Result<bool> {
        self.record(Line::Part(self.part.clone()))?;
        let (alone, together) = (self.journal.to_repeat().into_iter()).partition(|it| it.is_alone);
        self.run_list(true, alone)?;
        self.run_list(false, together)?;
        while let Some(turn) = self.plan.next_turn(&self.journal) {
            self.run_all(turn.is_alone(), &mut |soak, begun| {
                let job = soak.plan.next_job(&soak.journal, &turn, begun)?;
                Some(Trial::new(job.clone(), turn.is_alone(), &mut soak.random))
            })?;
        }
        Ok(self.journal.to_repeat().is_empty())
    }

    /// Leaves out the jobs that are not in the plan. A test that no longer exists would seem to pass.
    fn run_list(&mut self, is_alone: bool, trials: Vec<Trial>) -> io::Result<()> {
        let mut trials = trials.into_iter();
        self.run_all(is_alone, &mut |soak, _| {
            let trial = trials.find(|trial| soak.plan.jobs.contains(&trial.job))?;
            Some(Trial { is_alone, ..trial })
        })
    }

    /// Runs the trials that `next` gives, and returns when all have ended. `next` gets the jobs that have begun.
    fn run_all(&mut self, is_alone: bool, next: &mut Next<'_>) -> io::Result<()> {
        let part = self.journal.parts.len() - 1;
        let (mut running, mut must_be_alone) = (Vec::<Process>::new(), Vec::<Trial>::new());
        loop {
            while running.len() < self.plan.at_once(is_alone) {
                let begun = running.iter().map(|it| &it.trial).chain(&must_be_alone);
                let Some(trial) = next(self, &Vec::from_iter(begun.map(|it| &it.job))) else {
                    break;
                };
                running.push(Process::begin(trial, part, &self.folder, &self.profile)?);
            }
            let Some((process, how)) = next_to_end(&mut running)? else {
                break;
            };
            if !is_alone && how.code() == Some(MUST_BE_ALONE) {
                must_be_alone.push(process.discard()?);
                continue;
            }
            let run = process.finish(how.success(), self.begun)?;
            let verdict = if run.passed { "ok" } else { "FAILED" };
            let name = run.trial.job.name();
            let seed = run.trial.seed;
            eprintln!("{name}: {verdict}, seed {seed}, {:.0} s", run.seconds);
            self.record(Line::Run(run))?;
        }
        if must_be_alone.is_empty() {
            return Ok(());
        }
        self.run_list(true, must_be_alone)
    }

    fn record(&mut self, line: Line) -> io::Result<()> {
        line.append_to(&mut self.journal_file)?;
        self.journal.add(line);
        let ignored = fs::read_to_string(self.folder.join("ignored.txt"))?;
        let report = report::report(&self.journal, &self.all_jobs, &ignored);
        fs::write(self.folder.join("report.md"), report)?;
        self.check_work_tree()
    }

    /// Jobs that cargo runs from the work tree stay open if that is no longer the part's version.
    fn check_work_tree(&mut self) -> io::Result<()> {
        let needs_tree = |job: &Job| job.group() == Group::Once;
        if !self.plan.jobs.iter().any(needs_tree) {
            return Ok(());
        }
        let described = Command::new("git")
            .args(["describe", "--always", "--dirty", "--exclude=*"])
            .output()?;
        if described.stdout.trim_ascii() != self.part.version.as_bytes() {
            eprintln!(
                "soak: the work tree has changed; mutants and tests that run once wait for the next part"
            );
            self.plan.jobs.retain(|job| !needs_tree(job));
        }
        Ok(())
    }
}

type Next<'a> = dyn FnMut(&mut Soak, &[&Job]) -> Option<Trial> + 'a;
