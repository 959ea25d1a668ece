//! `report.md`: the sums of all parts.

use std::collections::BTreeMap;

use holdfast_cluster_tests::figures::{Figures, percentile};
use holdfast_cluster_tests::random::SEED_VARIABLE;

use crate::job::Job;
use crate::journal::{Journal, Part, Run};
use crate::process::log_name;

/// `jobs` are all that exist, whatever the filter. `ignored` is the output of `ops/dev/ignored`.
pub(crate) fn report(journal: &Journal, jobs: &[Job], ignored: &str) -> String {
    let all = Sum::from_runs(&journal.runs);
    let open = Vec::from_iter(jobs.iter().filter(|job| journal.is_open(job)));
    let killed = |mutant: &&Job| {
        let last = journal.runs.iter().rfind(|run| run.trial.job == **mutant);
        last.is_some_and(|run| run.passed)
    };
    let mutants = jobs.iter().filter(|job| job.is_mutant());
    let figures = &all.figures;
    let mut text = format!(
        "# Soak of {:.2} h\n\n{} runs, {} failed. Failures that are not fixed: {}. Jobs that are still open: {} of {}.\n\n\
         {} messages acknowledged, {} deliveries, {} recipients got a copy twice (each with a cause), {} comparisons of \
         replicas at the same entry. {} simulated clusters, {:.1} hours in all; {} inputs of fuzz targets. {} of {} \
         mutants killed.\n",
        journal.seconds() / 3600.0,
        all.runs,
        all.failed,
        journal.to_repeat().len(),
        open.len(),
        jobs.len(),
        figures.acknowledged,
        figures.delivered,
        figures.duplicates,
        figures.states_compared,
        figures.simulated_clusters,
        figures.simulated_seconds / 3600.0,
        figures.fuzz_inputs,
        mutants.clone().filter(killed).count(),
        mutants.count(),
    );
    let open = open.iter().map(|job| format!("- {}\n", label(job)));
    let ignored = (ignored.lines()).map(|line| format!("- {}\n", line.replacen(' ', ": ", 1)));
    for (title, body) in [
        ("Parts", parts(journal)),
        ("Failures", failures(journal)),
        ("Tests", tests(journal)),
        ("Faults", faults(figures)),
        ("Still open", open.collect()),
        ("Ignored on this machine", ignored.collect()),
    ] {
        if !body.is_empty() {
            text += &format!("\n## {title}\n\n{body}");
        }
    }
    text
}

#[derive(Default)]
struct Sum {
    runs: usize,
    alone: usize,
    failed: usize,
    seconds: f64,
    figures: Figures,
}

impl Sum {
    fn from_runs<'a>(runs: impl IntoIterator<Item = &'a Run>) -> Self {
        let mut sum = Self::default();
        for run in runs {
            sum.runs += 1;
            sum.alone += usize::from(run.trial.is_alone);
            sum.failed += usize::from(!run.passed);
            sum.seconds += run.seconds;
            sum.figures.add(&run.figures);
        }
        sum
    }

    fn cells(&self) -> String {
        let messages = self.figures.acknowledged;
        format!(
            "{} | {} | {} | {messages}",
            self.runs, self.alone, self.failed
        )
    }
}

fn label(job: &Job) -> String {
    let kind = if job.is_mutant() { "mutant " } else { "" };
    format!("{kind}{}", job.name())
}

fn commit(part: &Part) -> String {
    let mark = if part.has_changes() {
        " with changes"
    } else {
        ""
    };
    format!("{}{mark}", part.commit())
}

fn parts(journal: &Journal) -> String {
    let mut table = String::from(
        "| part | commit | build | seed | filter | hours | runs | alone | failed | messages |\n\
         |---|---|---|---|---|---|---|---|---|---|\n",
    );
    for (index, part) in journal.parts.iter().enumerate() {
        table += &format!(
            "| {} | {} | {} | {} | {} | {:.2} | {} |\n",
            index + 1,
            commit(part),
            part.build,
            part.seed,
            part.filter,
            journal.seconds_of(index) / 3600.0,
            Sum::from_runs(journal.runs.iter().filter(|run| run.part == index)).cells(),
        );
    }
    table
}

fn failures(journal: &Journal) -> String {
    let mut list = String::new();
    for failure in journal.failures() {
        let trial = &failure.runs[0].trial;
        let state = if failure.is_fixed {
            "Fixed"
        } else {
            "**Not fixed**"
        };
        list += &format!("- {state}: {}", label(&trial.job));
        if !trial.job.is_mutant() {
            let seed = trial.seed;
            let seconds = trial.fault_seconds;
            let company = trial.company();
            list += &format!(
                ", `{SEED_VARIABLE}={seed} HOLDFAST_TEST_SECONDS={seconds} {company}=yes`"
            );
        }
        list += "\n";
        for run in failure.runs {
            let commit = commit(&journal.parts[run.part]);
            list += &if run.passed {
                format!("  - passed on {commit}\n")
            } else {
                format!("  - failed on {commit}: `{}`\n", log_name(trial, run.part))
            };
            for broken in &run.figures.broken {
                list += &format!("    - {broken}\n");
            }
        }
    }
    list
}

fn tests(journal: &Journal) -> String {
    let mut by_job: BTreeMap<&Job, Vec<&Run>> = BTreeMap::new();
    for run in journal.runs.iter().filter(|run| !run.trial.job.is_mutant()) {
        by_job.entry(&run.trial.job).or_default().push(run);
    }
    let mut table = String::from(
        "| test | runs | alone | failed | messages | s a run |\n|---|---|---|---|---|---|\n",
    );
    for (job, runs) in by_job {
        let name = job.name().replace('_', " ");
        let sum = Sum::from_runs(runs);
        let each = sum.seconds / sum.runs as f64;
        table += &format!("| {name} | {} | {each:.0} |\n", sum.cells());
    }
    table
}

fn faults(all: &Figures) -> String {
    let row = |fault: &str, count: usize, times: &[f64]| {
        let seconds = [50, 99, 100].map(|percent| match times {
            [] => "-".to_owned(),
            _ => format!("{:.1} s", percentile(times, percent)),
        });
        format!("| {fault} | {count} | {} |\n", seconds.join(" | "))
    };
    let mut table = String::from(
        "| fault | times | mail again after, p50 | p99 | max |\n|---|---|---|---|---|\n",
    );
    for (fault, count) in &all.faults {
        let times = all.recoveries.get(fault).map_or(&[][..], Vec::as_slice);
        table += &row(fault, *count, times);
    }
    let every = Vec::from_iter(all.recoveries.values().flatten().copied());
    table + &row("all", all.faults.values().sum(), &every)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::tests::test;

    #[test]
    fn the_parts_are_added_up_and_a_fixed_failure_stays_listed() {
        let mutant = |name: &str| Job::Mutant(name.to_owned());
        let jobs = [test("storm::a"), test("b"), mutant("one"), mutant("two")];
        let mut journal = Journal::default();
        journal.begin("aaa");
        journal.ran(&jobs[0], 7, false);
        journal.ran(&jobs[2], 8, true);
        journal.begin("bbb-dirty");
        journal.ran(&jobs[0], 7, true);
        journal.ran(&jobs[1], 9, false);
        journal.ran(&jobs[1], 10, true);

        let report = report(&journal, &jobs, "c needs btrfs\n");
        for expected in [
            "# Soak of 0.25 h\n",
            "5 runs, 2 failed. Failures that are not fixed: 1. Jobs that are still open: 1 of 4.",
            "\n50 messages acknowledged",
            "1 of 2 mutants killed",
            "| 1 | aaa | test | 1 |  | 0.10 | 2 | 2 | 1 | 20 |\n",
            "| 2 | bbb with changes | test | 1 |  | 0.15 | 3 | 3 | 1 | 30 |\n",
            "- Fixed: storm::a, `HOLDFAST_TEST_SEED=7 HOLDFAST_TEST_SECONDS=30 HOLDFAST_TEST_ALONE=yes`\n  \
             - failed on aaa: `storm.a.7.part-1.log`\n  - passed on bbb with changes\n",
            "- **Not fixed**: b, `HOLDFAST_TEST_SEED=9 ",
            "| storm::a | 2 | 2 | 1 | 20 | 180 |\n",
            "## Still open\n\n- mutant two\n",
            "- c: needs btrfs\n",
        ] {
            assert!(report.contains(expected), "{expected}\n{report}");
        }
    }
}
