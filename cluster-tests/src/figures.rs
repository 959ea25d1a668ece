//! The figures of a run: one line for the soak's report.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::history::{Event, Fault, History};
use crate::invariants::{Report, Verdict};

/// Names the file to which each judgement appends its figures.
pub const FIGURES_VARIABLE: &str = "HOLDFAST_TEST_FIGURES";

/// A soak goes on with a later commit, whose new figures are zero in its earlier parts.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct Figures {
    pub seed: u64,
    pub acknowledged: usize,
    pub delivered: usize,
    /// How often each fault began, by its name.
    pub faults: BTreeMap<String, usize>,
    /// Additional copies that users got. Each has a known cause.
    pub duplicates: usize,
    /// Pairs of replicas that were compared at the same entry.
    pub states_compared: usize,
    /// For each fault, the seconds from the fault or its end to the next 250 for a message that began after it.
    pub recoveries: BTreeMap<String, Vec<f64>>,
    /// Broken rules, with their reports.
    pub broken: Vec<String>,
    pub simulated_clusters: u64,
    pub simulated_seconds: f64,
    pub fuzz_inputs: u64,
}

impl Figures {
    pub fn from_history(seed: u64, history: &History, report: &Report) -> Self {
        let mut figures = Self {
            seed,
            acknowledged: history.acknowledged(),
            delivered: history.deliveries().len(),
            ..Self::default()
        };
        for (fault, count) in history.faults() {
            figures.faults.insert(name(fault), count);
        }
        for (rule, verdict) in &report.0 {
            match verdict {
                Verdict::Noted { what, .. } if *rule == "duplicates" => {
                    figures.duplicates = what.len();
                }
                Verdict::Holds { tried } if *rule == "replicas disagree" => {
                    figures.states_compared = *tried;
                }
                Verdict::Broken { how } => {
                    let first = how.first().map(String::as_str).unwrap_or_default();
                    let count = how.len();
                    figures
                        .broken
                        .push(format!("{rule}: {count} times, first: {first}"));
                }
                _ => {}
            }
        }
        for event in &history.events {
            if let Event::Recovered { from, seconds } = event {
                let times = figures.recoveries.entry(name(*from)).or_default();
                times.push(*seconds);
            }
        }
        figures
    }

    /// The figures in the output of a simulation or a fuzz target.
    pub fn printed(output: &str) -> Self {
        let mut figures = Self::default();
        for line in output.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            // The first result is on the line with the name of the test.
            for words in words.windows(4) {
                if let ["seed", _, seconds, "s,"] = words {
                    figures.simulated_clusters += 1;
                    figures.simulated_seconds += seconds.parse().unwrap_or(0.0);
                }
            }
            if let [.., inputs, "inputs", "in", _] = words[..] {
                figures.fuzz_inputs += inputs.parse().unwrap_or(0);
            }
        }
        figures
    }

    /// Appends a line to the file that the environment names, if any.
    ///
    /// # Panics
    /// The file cannot be written. A soak without figures has no use.
    pub fn leave(&self) {
        let Some(file) = std::env::var_os(FIGURES_VARIABLE).map(PathBuf::from) else {
            return;
        };
        let line = serde_json::to_string(self).expect("figures are JSON") + "\n";
        std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&file)
            .and_then(|mut file| std::io::Write::write_all(&mut file, line.as_bytes()))
            .expect("a file for figures");
    }

    /// Adds the figures of another run.
    pub fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.delivered += other.delivered;
        self.duplicates += other.duplicates;
        self.states_compared += other.states_compared;
        self.simulated_clusters += other.simulated_clusters;
        self.simulated_seconds += other.simulated_seconds;
        self.fuzz_inputs += other.fuzz_inputs;
        for (fault, count) in &other.faults {
            *self.faults.entry(fault.clone()).or_default() += count;
        }
        for (fault, times) in &other.recoveries {
            let known = self.recoveries.entry(fault.clone()).or_default();
            known.extend(times);
        }
        self.broken.extend(other.broken.iter().cloned());
    }
}

/// The given percentile of the times. 0 if there are none.
pub fn percentile(times: &[f64], percent: usize) -> f64 {
    let mut sorted = times.to_vec();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().saturating_sub(1);
    let at = (sorted.len() * percent / 100).min(last);
    sorted.get(at).copied().unwrap_or_default()
}

fn name(fault: Fault) -> String {
    format!("{fault:?}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::{attempt, began, delivered, history, replied};
    use crate::invariants::check;

    const TO: &[&str] = &["a@example.test"];

    #[test]
    fn a_run_is_counted_and_two_are_added() {
        let run = history(&[
            attempt(1, 1, TO),
            replied(1, 250),
            began(Fault::Kill),
            Event::Recovered {
                from: Fault::Kill,
                seconds: 2.0,
            },
            delivered(1, TO),
            delivered(1, TO),
        ]);
        let mut figures = Figures::from_history(7, &run, &check(&run));
        assert_eq!((figures.acknowledged, figures.delivered), (1, 2));
        assert_eq!(figures.duplicates, 1);
        figures.add(&figures.clone());
        assert_eq!(figures.faults["Kill"], 2);
        assert_eq!(figures.recoveries["Kill"], [2.0, 2.0]);
        assert_eq!(percentile(&[3.0, 1.0, 2.0], 50), 2.0);
        assert_eq!(percentile(&[3.0, 1.0, 2.0], 99), 3.0);
        assert_eq!(percentile(&[], 50), 0.0);
    }

    #[test]
    fn what_simulations_and_fuzz_targets_say_is_counted() {
        let mut all = Figures::default();
        all.add(&Figures::printed(
            "test no_seed_breaks_a_rule ... seed 7: 150 s, trace 0a, 3 episodes\nseed 8: 50 s, trace 0b, 1 \
             episodes\nbdat: 150013 inputs in 2.1s\n\
             test no_panic ... dsn: 12 inputs in 1.0s\nseed 9: 100 s, 5 letters, 5 arrived\n",
        ));
        assert_eq!((all.simulated_clusters, all.fuzz_inputs), (3, 150_025));
        assert!((all.simulated_seconds - 300.0).abs() < 0.1);
    }

    #[test]
    fn what_was_broken_is_told() {
        let run = history(&[attempt(1, 1, TO), replied(1, 250)]);
        let figures = Figures::from_history(7, &run, &check(&run));
        assert!(figures.broken[0].starts_with("acknowledged mail lost: 1 times"));
    }
}
