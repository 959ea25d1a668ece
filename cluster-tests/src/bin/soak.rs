//! `soak` repeats the tests with real nodes, the simulated clusters and the fuzz targets, each time with a new
//! seed, and writes a report. Each core has one run at a time. Tests that must be alone come at the end of a round.
//!
//! It judges nothing itself. A run has failed if its test has failed, and the figures come from the test.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::thread::{available_parallelism, sleep};
use std::time::{Duration, Instant};

use holdfast_cluster_tests::figures::{FIGURES_VARIABLE, Figures, percentile};
use holdfast_cluster_tests::harness::{BESIDE_VARIABLE, MUST_BE_ALONE};
use holdfast_cluster_tests::random::{Random, SEED_VARIABLE};

/// How long faults continue in one run, seconds. The value is random for each run.
const FAULT_SECONDS: (u64, u64) = (20, 90);
/// A run that takes longer hangs, and counts as failed. The longest test cuts the power 170 times, and needs up to
/// 12 s for each cut on a busy machine.
const RUN_TIME_MAX: Duration = Duration::from_secs(2400);
/// The output of `ops/mutants`, if it was run. Its last line is the summary.
const MUTANTS: &str = "mutants.txt";
/// The output of `ops/ignored`: tests that cannot run on this machine, each with a blank and the reason.
const IGNORED: &str = "ignored.txt";
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Simulated clusters in one run, which takes a minute or two.
const SIMULATED_SEEDS: u64 = 16;
const SIMULATION: &str = "no_seed_loses_mail";
const HALF_WELL: &str = "half_well::seeds";
/// The executable of the tests with real nodes.
const TESTS: &str = "tests";

/// The arguments from the shell script.
struct Task {
    time: Duration,
    /// The folder that has the executables, and gets the outputs and the report.
    folder: PathBuf,
    seed: u64,
    /// Only jobs whose names contain this text are run.
    filter: String,
}

/// The kinds of runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    /// A test with real nodes, by its name.
    Test(String),
    /// Simulated clusters with a short loop in place of the delivery.
    Simulation,
    /// Simulated clusters with the real delivery.
    SimulatedDelivery,
    /// The same with nodes that are half well, and people who stop mail.
    SimulatedHalfWell,
    Fuzz,
}

impl Job {
    fn name(&self) -> &str {
        match self {
            Self::Test(name) => name,
            Self::Simulation => "simulated clusters",
            Self::SimulatedDelivery => "simulated clusters with delivery",
            Self::SimulatedHalfWell => "simulated clusters with half-well nodes",
            Self::Fuzz => "fuzz targets",
        }
    }

    /// The name that `ops/soak` gives to its executable.
    fn executable(&self) -> &'static str {
        match self {
            Self::Test(_) => TESTS,
            Self::Simulation => "simulation",
            Self::SimulatedDelivery | Self::SimulatedHalfWell => "simulated-delivery",
            Self::Fuzz => "fuzz",
        }
    }
}

/// A run that has begun.
struct Running<'a> {
    job: &'a Job,
    seed: u64,
    child: Child,
    begun: Instant,
    output: PathBuf,
    figures: PathBuf,
}

/// All runs of one test.
#[derive(Default)]
struct Tally {
    runs: usize,
    /// The seeds of failed runs.
    failed: Vec<u64>,
    seconds: f64,
    figures: Figures,
    /// The number of simulated clusters, and their simulated seconds.
    seeds: u64,
    simulated: f64,
    /// The number of inputs of the fuzz targets.
    inputs: u64,
}

fn main() -> ExitCode {
    let Some(task) = Task::from_arguments() else {
        eprintln!("usage: soak HOURS FOLDER SEED [FILTER]");
        return ExitCode::from(2);
    };
    match task.run() {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("soak: {error}");
            ExitCode::FAILURE
        }
    }
}

impl Task {
    fn from_arguments() -> Option<Self> {
        let mut words = std::env::args().skip(1);
        let hours: f64 = words.next()?.parse().ok()?;
        let folder = words.next()?.into();
        let seed = words.next()?.parse().ok()?;
        Some(Self {
            time: Duration::try_from_secs_f64(hours * 3600.0).ok()?,
            folder,
            seed,
            filter: words.next().unwrap_or_default(),
        })
    }

    /// Runs until the time is over, but each test at least once. Returns the number of failures.
    fn run(&self) -> io::Result<usize> {
        let jobs = self.jobs()?;
        let mut random = Random::new(self.seed);
        let mut tallies: BTreeMap<&Job, Tally> = BTreeMap::new();
        let begun = Instant::now();
        let cores = available_parallelism()?.get();
        for round in 0.. {
            let is_over = || round > 0 && begun.elapsed() > self.time;
            if is_over() {
                break;
            }
            let mut waiting: VecDeque<&Job> = jobs.iter().collect();
            for at_once in [cores, 1] {
                let (mut running, mut later) = (VecDeque::new(), VecDeque::new());
                loop {
                    while running.len() < at_once
                        && !is_over()
                        && let Some(job) = waiting.pop_front()
                    {
                        running.push_back(self.begin(job, &mut random, at_once > 1)?);
                    }
                    let Some((run, how)) = next_to_end(&mut running)? else {
                        break;
                    };
                    if at_once > 1 && how.code() == Some(MUST_BE_ALONE) {
                        run.remove_files()?;
                        later.push_back(run.job);
                        continue;
                    }
                    tallies
                        .entry(run.job)
                        .or_default()
                        .add(&run, how.success())?;
                    let mutants = fs::read_to_string(self.folder.join(MUTANTS)).unwrap_or_default();
                    let report = report(&tallies, begun.elapsed(), self.seed, &mutants);
                    fs::write(self.folder.join("report.md"), report)?;
                }
                waiting = later;
            }
        }
        Ok(tallies.values().map(|tally| tally.failed.len()).sum())
    }

    fn jobs(&self) -> io::Result<Vec<Job>> {
        let listed = Command::new(self.folder.join(TESTS))
            .args(["--list", "--format", "terse"])
            .output()?;
        let ignored = fs::read_to_string(self.folder.join(IGNORED))?;
        let is_ignored = |name: &str| ignored.lines().any(|it| it.split(' ').next() == Some(name));
        let mut jobs: Vec<Job> = String::from_utf8_lossy(&listed.stdout)
            .lines()
            .filter_map(|line| line.strip_suffix(": test"))
            .filter(|name| !is_ignored(name))
            .map(|name| Job::Test(name.to_owned()))
            .collect();
        if jobs.is_empty() {
            return Err(io::Error::other(
                "the tests with real nodes cannot be listed",
            ));
        }
        jobs.extend([
            Job::Simulation,
            Job::SimulatedDelivery,
            Job::SimulatedHalfWell,
            Job::Fuzz,
        ]);
        jobs.retain(|job| job.name().contains(&self.filter));
        if jobs.is_empty() {
            return Err(io::Error::other(format!(
                "no test has {:?} in its name",
                self.filter
            )));
        }
        Ok(jobs)
    }

    fn command(&self, job: &Job, seed: u64) -> Command {
        let mut command = Command::new(self.folder.join(job.executable()));
        let seeds = format!("{seed}..{}", seed + SIMULATED_SEEDS);
        match job {
            Job::Test(name) => command.args([name, "--exact", "--include-ignored"]),
            Job::Simulation | Job::SimulatedDelivery => {
                command.arg(SIMULATION).env("HOLDFAST_SEEDS", seeds)
            }
            Job::SimulatedHalfWell => command
                .arg(HALF_WELL)
                .env("HOLDFAST_HALF_WELL_SEEDS", seeds),
            Job::Fuzz => command.env("HOLDFAST_FUZZ_SEED", seed.to_string()),
        };
        command
    }

    fn begin<'a>(
        &self,
        job: &'a Job,
        random: &mut Random,
        is_beside_others: bool,
    ) -> io::Result<Running<'a>> {
        let seed = random.draw() >> 16;
        let seconds = random.between(FAULT_SECONDS.0, FAULT_SECONDS.1);
        let name = job.name().replace("::", ".").replace(' ', "-");
        let output = self.folder.join(format!("{name}.{seed}.log"));
        let figures = output.with_extension("jsonl");
        File::create(&figures)?;
        let file = File::create(&output)?;
        let child = self
            .command(job, seed)
            .args(["--nocapture", "--test-threads=1"])
            .env(SEED_VARIABLE, seed.to_string())
            .env("HOLDFAST_TEST_SECONDS", seconds.to_string())
            .env(FIGURES_VARIABLE, &figures)
            .envs(is_beside_others.then_some((BESIDE_VARIABLE, "yes")))
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()?;
        Ok(Running {
            job,
            seed,
            child,
            begun: Instant::now(),
            output,
            figures,
        })
    }
}

impl Running<'_> {
    fn remove_files(&self) -> io::Result<()> {
        fs::remove_file(&self.output)?;
        fs::remove_file(&self.figures)
    }
}

impl Tally {
    /// Adds a run that has ended. Its files stay if it has failed.
    fn add(&mut self, run: &Running<'_>, passed: bool) -> io::Result<()> {
        let took = run.begun.elapsed().as_secs_f64();
        let said = fs::read_to_string(&run.output).unwrap_or_default();
        self.seconds += took;
        self.count(&said);
        self.runs += 1;
        for line in fs::read_to_string(&run.figures)?.lines() {
            self.figures.add(&serde_json::from_str(line)?);
        }
        if passed {
            run.remove_files()?;
        } else {
            self.failed.push(run.seed);
        }
        let verdict = if passed { "ok" } else { "FAILED" };
        eprintln!(
            "{}: {verdict}, seed {}, {took:.0} s",
            run.job.name(),
            run.seed
        );
        Ok(())
    }

    /// Adds the figures that a simulation or a fuzz target has printed.
    fn count(&mut self, said: &str) {
        for line in said.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            // The first result is on the line with the name of the test.
            for words in words.windows(4) {
                match words {
                    ["seed", _, "trace", _] => self.seeds += 1,
                    ["seed", _, seconds, "s,"] => {
                        self.seeds += 1;
                        self.simulated += seconds.parse().unwrap_or(0.0);
                    }
                    _ => {}
                }
            }
            match words[..] {
                [seconds, "simulated", "seconds", ..] => {
                    self.simulated += seconds.parse().unwrap_or(0.0);
                }
                [.., inputs, "inputs", "in", _] => self.inputs += inputs.parse().unwrap_or(0),
                _ => {}
            }
        }
    }
}

/// Waits until one of the runs has ended. A run that takes too long is killed. `None`: there are no runs.
fn next_to_end<'a>(
    running: &mut VecDeque<Running<'a>>,
) -> io::Result<Option<(Running<'a>, ExitStatus)>> {
    while let Some(mut run) = running.pop_front() {
        if let Some(how) = run.child.try_wait()? {
            return Ok(Some((run, how)));
        }
        if run.begun.elapsed() > RUN_TIME_MAX {
            run.child.kill()?;
        }
        running.push_back(run);
        sleep(LOOK_EVERY);
    }
    Ok(None)
}

fn report(tallies: &BTreeMap<&Job, Tally>, time: Duration, seed: u64, mutants: &str) -> String {
    let mut all = Figures::default();
    let (mut runs, mut failed) = (0, 0);
    let mut table =
        String::from("| test | runs | failed | messages | s a run |\n|---|---|---|---|---|\n");
    let mut failures = String::new();
    for (job, tally) in tallies {
        let name = job.name();
        all.add(&tally.figures);
        runs += tally.runs;
        failed += tally.failed.len();
        let count = tally.runs.max(1);
        table += &format!(
            "| {} | {} | {} | {} | {:.0} |\n",
            name.replace('_', " "),
            tally.runs,
            tally.failed.len(),
            tally.figures.acknowledged,
            tally.seconds / count as f64,
        );
        for seed in &tally.failed {
            failures += &format!("- `{SEED_VARIABLE}={seed}` {name}\n");
        }
    }
    let mut text = format!(
        "# Soak of {:.2} h, first seed {seed}\n\n{runs} runs, {failed} failed. {} messages \
         acknowledged, {} deliveries, {} recipients got a copy twice (each with a cause), {} \
         comparisons of replicas at the same entry. {} simulated clusters, {:.1} hours in all; {} inputs of fuzz \
         targets. {}.\n\n{table}\n",
        time.as_secs_f64() / 3600.0,
        all.acknowledged,
        all.delivered,
        all.duplicates,
        all.states_compared,
        tallies.values().map(|tally| tally.seeds).sum::<u64>(),
        tallies.values().map(|tally| tally.simulated).sum::<f64>() / 3600.0,
        tallies.values().map(|tally| tally.inputs).sum::<u64>(),
        mutants.lines().last().unwrap_or("Mutants were not run"),
    );
    text += "| fault | times | mail again after, p50 | p99 | max |\n|---|---|---|---|---|\n";
    let every: Vec<f64> = all.recoveries.values().flatten().copied().collect();
    let sum = ("all".to_owned(), all.faults.values().sum());
    for (fault, count) in all.faults.iter().chain([(&sum.0, &sum.1)]) {
        let times = match all.recoveries.get(fault) {
            Some(times) => times,
            None if *fault == sum.0 => &every,
            None => &Vec::new(),
        };
        let seconds = |percent| {
            if times.is_empty() {
                "-".to_owned()
            } else {
                format!("{:.1} s", percentile(times, percent))
            }
        };
        text += &format!(
            "| {fault} | {count} | {} | {} | {} |\n",
            seconds(50),
            seconds(99),
            seconds(100)
        );
    }
    if !failures.is_empty() {
        text += &format!("\nFailed, with what repeats them:\n\n{failures}");
    }
    for broken in &all.broken {
        text += &format!("- {broken}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_simulations_and_fuzz_targets_say_is_counted() {
        let mut tally = Tally::default();
        tally.count(
            "test no_seed_loses_mail ... seed 7 trace 0a accepted 3 delivered 3 snapshots 1\nseed 8 trace 0b accepted 1 delivered 1 \
             snapshots 0\n200 simulated seconds in 4.0 s: 50 a second\nbdat: 150013 inputs in 2.1s\n\
             test no_panic ... dsn: 12 inputs in 1.0s\nseed 9: 100 s, 5 letters, 5 arrived\n",
        );
        assert_eq!((tally.seeds, tally.inputs), (3, 150_025));
        assert!((tally.simulated - 300.0).abs() < 0.1);
    }
}
