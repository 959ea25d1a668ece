//! Plays seeds, and looks for the fewest faults with which one fails.

use std::time::Duration;

use super::faults::{Fault, faults};
use super::template::{Template, template};
use super::{Deliverer, Run, run};

/// How many new seeds every test run plays, in addition to those that once failed.
const USUAL: u64 = 3;

/// The smallest set of `faults` with which the seed still fails.
fn shrink(
    template: &Template,
    seed: u64,
    mut faults: Vec<Fault>,
    deliverer: Deliverer,
) -> Vec<Fault> {
    let mut at = 0;
    while at < faults.len() {
        let mut fewer = faults.clone();
        fewer.remove(at);
        if run(template, seed, &fewer, deliverer).broken.is_empty() {
            at += 1;
        } else {
            faults = fewer;
        }
    }
    faults
}

/// Runs one seed with some of its faults. A failure is reported with the smallest set of faults that causes it.
fn check(
    template: &Template,
    seed: u64,
    only: Option<&[usize]>,
    deliverer: Deliverer,
) -> Result<Run, String> {
    let mut faults = faults(seed);
    if let Some(only) = only {
        faults.retain(|fault| only.contains(&fault.number));
    }
    let went = run(template, seed, &faults, deliverer);
    if went.broken.is_empty() {
        return Ok(went);
    }
    let least = shrink(template, seed, faults, deliverer);
    let numbers: Vec<String> = least.iter().map(|fault| fault.number.to_string()).collect();
    let numbers = numbers.join(",");
    let least: Vec<String> = least.iter().map(Fault::to_string).collect();
    Err(format!(
        "seed {seed}, trace {}, {:.1} s: {}\nthe fewest faults with which it fails:\n{}\n\
         again: ops/dev/simulate {seed} '{numbers}'",
        went.trace,
        went.simulated.as_secs_f64(),
        went.broken.join("; "),
        least.join("\n")
    ))
}

/// `17` or `0..100`.
fn seeds(text: &str) -> std::ops::Range<u64> {
    let number = |text: &str| text.parse().expect("HOLDFAST_SEEDS is like 17 or 0..100");
    match text.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(text)..number(text) + 1,
    }
}

/// The seeds that `ops/dev/simulate` asks for.
pub(super) fn requested() -> Option<std::ops::Range<u64>> {
    Some(seeds(&std::env::var("HOLDFAST_SEEDS").ok()?))
}

/// Seeds that once failed.
fn old_seeds() -> impl Iterator<Item = u64> {
    include_str!("seeds.txt")
        .lines()
        .filter_map(|line| line.split('#').next()?.trim().parse().ok())
}

/// Plays the requested seeds.
pub fn play(deliverer: Deliverer) {
    let begun = std::time::Instant::now();
    let seeds: Vec<u64> = match requested() {
        Some(seeds) => seeds.collect(),
        None => old_seeds().chain(0..USUAL).collect(),
    };
    let only: Option<Vec<usize>> = std::env::var("HOLDFAST_FAULTS").ok().map(|numbers| {
        let numbers = numbers.split(',').filter(|number| !number.is_empty());
        numbers.map(|number| number.parse().unwrap()).collect()
    });
    let template = template();
    let mut simulated = Duration::ZERO;
    let mut failed = Vec::new();
    for seed in seeds {
        match check(&template, seed, only.as_deref(), deliverer) {
            Ok(went) => {
                simulated += went.simulated;
                println!(
                    "seed {seed} trace {} accepted {} delivered {} snapshots {}",
                    went.trace, went.accepted, went.delivered, went.installed
                );
            }
            Err(why) => {
                println!("{why}");
                failed.push(why);
                break;
            }
        }
    }
    let taken = begun.elapsed();
    println!(
        "{} simulated seconds in {:.1} s: {:.0} a second",
        simulated.as_secs(),
        taken.as_secs_f64(),
        simulated.as_secs_f64() / taken.as_secs_f64()
    );
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

pub fn goes_the_same_way(deliverer: Deliverer) {
    let template = template();
    let faults = faults(3);
    let traces = [0, 1].map(|_| run(&template, 3, &faults, deliverer).trace);
    assert_eq!(traces[0], traces[1]);
}
