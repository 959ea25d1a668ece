//! Runs seeds, and looks for the fewest episodes with which one fails.
//!
//! Each run is a process of its own with `fixed_random.c`. So the product needs no care to be repeatable, and a run
//! inherits nothing from the one before. `ops/dev/simulate` sets the variables.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use holdfast_cluster::simulation::scratch;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::plan::{EpisodeKind, RunPlan, WorkKind};
use super::run;

/// `17`, `0..100` or `100..`. Without it, the seeds of `seeds.txt` run.
const SEEDS: &str = "HOLDFAST_SEEDS";
/// Only the episodes with these numbers happen, as in `0,3`. A failure is then not shrunk.
const EPISODES: &str = "HOLDFAST_EPISODES";
/// Only seeds run whose printed plan has each of these texts, as in `Clone;nodes: 5`.
const WITH: &str = "HOLDFAST_SEARCH_WITH";
/// No seed begins after so many real seconds.
const SECONDS: &str = "HOLDFAST_SEARCH_SECONDS";
/// How many seeds run at a time.
const JOBS: &str = "HOLDFAST_SEARCH_JOBS";
/// A filter such as `info`: the nodes' logs are printed, with the simulated time.
pub(super) const LOG: &str = "HOLDFAST_SIMULATED_LOG";

/// These two tell a child process what to run, and where its disks and its result go.
const CHILD_SEED: &str = "HOLDFAST_SIMULATED_SEED";
const CHILD_FOLDER: &str = "HOLDFAST_SIMULATED_FOLDER";

/// A run that takes more real time has a task that never waits.
const RUN_TIME_MAX: Duration = Duration::from_secs(600);

struct RunResult {
    trace: String,
    simulated_ms: u64,
    accepted: u64,
    broken: Vec<String>,
}

/// Starts the processes of runs.
struct Runner(tempfile::TempDir);

impl Runner {
    fn new() -> Self {
        // A folder in memory may forbid code.
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("it.c"), include_str!("fixed_random.c")).unwrap();
        let mut compiler = Command::new("cc");
        compiler.args(["-O2", "-shared", "-fPIC", "-o", "it.so", "it.c"]);
        assert!(compiler.current_dir(&folder).status().unwrap().success());
        Self(folder)
    }

    fn run(&self, plan: &RunPlan) -> RunResult {
        let folder = scratch();
        let test = concat!(module_path!(), "::no_seed_breaks_a_rule");
        let mut child = Command::new(env::current_exe().unwrap())
            .args([test.split_once("::").unwrap().1, "--exact", "--nocapture"])
            .env("LD_PRELOAD", self.0.path().join("it.so"))
            .env(CHILD_SEED, plan.seed.to_string())
            .env(CHILD_FOLDER, folder.path())
            .env(EPISODES, plan.episode_numbers())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let begun = Instant::now();
        while child.try_wait().unwrap().is_none() && begun.elapsed() < RUN_TIME_MAX {
            thread::sleep(Duration::from_millis(10));
        }
        child.kill().unwrap();
        let status = child.wait().unwrap();
        let result = fs::read(folder.path().join("result.json")).unwrap_or_default();
        let result: Value = serde_json::from_slice(&result)
            .unwrap_or_else(|_| json!({ "broken": [format!("the run hung or died: {status}")] }));
        RunResult {
            trace: result["trace"].as_str().unwrap_or_default().to_owned(),
            simulated_ms: result["simulated_ms"].as_u64().unwrap_or_default(),
            accepted: result["accepted"].as_u64().unwrap_or_default(),
            broken: serde_json::from_value(result["broken"].clone()).unwrap(),
        }
    }

    /// Leaves out each episode without which the plan still fails. Returns the rest, and its result.
    fn shrink(&self, mut plan: RunPlan, mut result: RunResult) -> (RunPlan, RunResult) {
        for number in Vec::from_iter(plan.episodes.iter().rev().map(|it| it.number)) {
            let fewer = plan.with_episodes(|other| other != number);
            if fewer.episodes.len() < plan.episodes.len() {
                let without = self.run(&fewer);
                if !without.broken.is_empty() {
                    (plan, result) = (fewer, without);
                }
            }
        }
        (plan, result)
    }
}

fn requested_plan(seed: u64) -> RunPlan {
    let plan = RunPlan::from_seed(seed);
    match env::var(EPISODES) {
        Ok(numbers) => plan.with_episodes(|it| numbers.split(',').any(|n| n.parse() == Ok(it))),
        Err(_) => plan,
    }
}

fn fixed_seeds() -> impl Iterator<Item = u64> + Send {
    let lines = include_str!("seeds.txt").lines();
    lines.filter_map(|line| line.split('#').next()?.trim().parse().ok())
}

fn requested_seeds() -> Box<dyn Iterator<Item = u64> + Send> {
    let Ok(text) = env::var(SEEDS) else {
        return Box::new(fixed_seeds());
    };
    let number = |text: &str| text.parse().expect("seeds such as 17, 0..100 or 100..");
    let seeds = match text.split_once("..") {
        Some((from, "")) => number(from)..u64::MAX,
        Some((from, to)) => number(from)..number(to),
        None => number(&text)..number(&text) + 1,
    };
    let wanted = env::var(WITH).unwrap_or_default();
    // A text that no plan has must not keep the search busy for ever.
    Box::new(seeds.take(10_000_000).filter(move |seed| {
        let plan = RunPlan::from_seed(*seed).to_string();
        wanted.split(';').all(|text| plan.contains(text))
    }))
}

fn requested_number(variable: &str) -> Option<u64> {
    Some(env::var(variable).ok()?.parse().expect("a number"))
}

/// Any panic fails the run, also that of a task whose end a node would survive.
fn run_as_child(seed: u64, folder: &Path) -> ! {
    let file = folder.join("result.json");
    let finish = move |result: Value| -> ! {
        fs::write(&file, result.to_string()).unwrap();
        // RocksDB's threads still run, and would use what `exit` destroys.
        let process = rustix::process::getpid();
        rustix::process::kill_process(process, rustix::process::Signal::KILL).unwrap();
        unreachable!()
    };
    let at_panic = finish.clone();
    std::panic::set_hook(Box::new(move |panic| {
        at_panic(json!({ "broken": [panic.to_string()] }))
    }));
    let run = run::run(&requested_plan(seed), folder);
    finish(json!({
        "trace": run.trace,
        "simulated_ms": run.simulated.as_millis(),
        "accepted": run.accepted,
        "broken": run.broken,
    }))
}

#[derive(Default)]
struct SearchTotals {
    seeds: u64,
    episodes: usize,
    accepted: u64,
    simulated_ms: u64,
    real: Duration,
    failures: Vec<String>,
}

fn failure(runner: &Runner, plan: RunPlan, result: RunResult) -> String {
    let (plan, result) = match env::var_os(EPISODES).or(env::var_os("HOLDFAST_MUTANT")) {
        Some(_) => (plan, result),
        None => runner.shrink(plan, result),
    };
    format!(
        "seed {}, trace {}, {} s: {}\n{plan}again: ops/dev/simulate {} '{}'",
        plan.seed,
        result.trace,
        result.simulated_ms / 1000,
        result.broken.join("; "),
        plan.seed,
        plan.episode_numbers()
    )
}

#[test]
fn no_seed_breaks_a_rule() {
    if let (Some(seed), Some(folder)) = (requested_number(CHILD_SEED), env::var_os(CHILD_FOLDER)) {
        run_as_child(seed, Path::new(&folder));
    }
    let (runner, begun) = (Runner::new(), Instant::now());
    let time_max = Duration::from_secs(requested_number(SECONDS).unwrap_or(u64::MAX));
    let (seeds, has_failed) = (Mutex::new(requested_seeds()), AtomicBool::new(false));
    let totals = Mutex::new(SearchTotals::default());
    let next_seed = || {
        let goes_on = begun.elapsed() < time_max && !has_failed.load(Ordering::Relaxed);
        seeds.lock().next().filter(|_| goes_on)
    };
    let work = || {
        while let Some(seed) = next_seed() {
            let (plan, begun) = (requested_plan(seed), Instant::now());
            let result = runner.run(&plan);
            let mut sum = totals.lock();
            sum.seeds += 1;
            sum.episodes += plan.episodes.len();
            sum.accepted += result.accepted;
            sum.simulated_ms += result.simulated_ms;
            sum.real += begun.elapsed();
            drop(sum);
            let verdict = result.broken.first().map_or("passed", String::as_str);
            println!(
                "seed {seed}: {} s, trace {}, {} episodes, {} messages: {verdict}",
                result.simulated_ms / 1000,
                result.trace,
                plan.episodes.len(),
                result.accepted
            );
            if !result.broken.is_empty() && !has_failed.swap(true, Ordering::Relaxed) {
                let failure = failure(&runner, plan, result);
                totals.lock().failures.push(failure);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..requested_number(JOBS).unwrap_or(1) {
            scope.spawn(work);
        }
    });
    let sum = totals.into_inner();
    println!(
        "{} seeds, {} episodes, {} messages, {:.1} simulated hours: {:.0} simulated seconds a second and core",
        sum.seeds,
        sum.episodes,
        sum.accepted,
        sum.simulated_ms as f64 / 3.6e6,
        sum.simulated_ms as f64 / sum.real.as_millis() as f64
    );
    assert!(sum.failures.is_empty(), "\n{}", sum.failures.join("\n"));
}

#[test]
fn a_seed_has_the_same_trace_in_each_process() {
    let runner = Runner::new();
    for seed in requested_seeds().take(if env::var_os(SEEDS).is_some() {
        usize::MAX
    } else {
        1
    }) {
        let plan = requested_plan(seed);
        let [first, second] = [(); 2].map(|()| runner.run(&plan).trace);
        assert!(!first.is_empty());
        assert_eq!(first, second, "seed {seed}");
    }
}

#[test]
fn the_fixed_seeds_have_each_kind_of_episode_and_cluster() {
    let kinds = |seed| {
        let RunPlan {
            cluster, episodes, ..
        } = RunPlan::from_seed(seed);
        let episodes = episodes.into_iter().map(|it| match it.kind {
            EpisodeKind::Fault { kind, .. } => format!("{kind:?}"),
            EpisodeKind::Work(WorkKind::Drill(_)) => "Drill".to_owned(),
            EpisodeKind::Work(kind) => format!("{kind:?}"),
        });
        let names = cluster.uses_names;
        let cluster = [
            format!("{} nodes", cluster.nodes),
            format!("names: {names}"),
            format!("books: {}", cluster.has_books),
        ];
        episodes.chain(cluster).map(move |kind| (kind, seed))
    };
    let mut missing = BTreeMap::from_iter((0..300).rev().flat_map(kinds));
    for (kind, _) in fixed_seeds().flat_map(kinds) {
        missing.remove(&kind);
    }
    assert!(missing.is_empty(), "add these seeds: {missing:?}");
}
