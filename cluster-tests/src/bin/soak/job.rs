//! What the soak can run, and how it starts each kind.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

use holdfast_cluster_tests::figures::FIGURES_VARIABLE;
use holdfast_cluster_tests::harness::{ALONE_VARIABLE, BESIDE_VARIABLE};
use holdfast_cluster_tests::random::{Random, SEED_VARIABLE};
use serde::{Deserialize, Serialize};

/// How long faults continue in one run, seconds. The value is random for each run.
const FAULT_SECONDS: (u64, u64) = (20, 90);
/// Simulated clusters in one run, which takes a minute at most.
const SIMULATED_SEEDS: u64 = 16;
/// The modules of tests that have a group of their own, because most rules about real seconds are tried there.
const STORMS: [&str; 2] = ["storm::", "half_well::"];
/// The simulation of all 729 states. It is too long for one run, so each of its parts is a job.
const LINK_STATES: &str = "simulation::tests::links::every_state_of_the_links_of_three_nodes";
const LINK_PARTS: u8 = 27;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) enum Job {
    /// A test with real nodes, by its name.
    Test(String),
    /// New seeds of the simulation of whole nodes.
    Search,
    /// Simulated clusters with nodes that are half well, and people who stop mail.
    SimulatedHalfWell,
    /// One part of the states of the links between three simulated nodes.
    SimulatedLinks(u8),
    Fuzz,
    /// A test of another executable that only the soak runs.
    Once(String),
    /// A deliberate bug, with all tests that must find it.
    Mutant(String),
}

/// The groups of runs that take turns. Real seconds are judged only in a run that is alone on the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    /// The search, on each core.
    Search,
    /// Storms and half-well nodes, one at a time.
    Storms,
    /// The other tests with real nodes, one at a time.
    Alone,
    /// The same tests, the other simulations and the fuzz targets, one on each core.
    Together,
    /// One at a time, and each once. Cargo runs them from the work tree.
    Once,
}

/// All that is needed to run a job in the same way again.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Trial {
    pub(crate) job: Job,
    pub(crate) seed: u64,
    pub(crate) fault_seconds: u64,
    pub(crate) is_alone: bool,
}

impl Group {
    pub(crate) fn is_alone(self) -> bool {
        !matches!(self, Self::Search | Self::Together)
    }

    /// Its part of a soak's time.
    pub(crate) fn share(self) -> f64 {
        if self == Self::Search { 0.5 } else { 0.125 }
    }
}

impl Job {
    /// From the lists that `ops/soak` has written into the folder, with one name on each line.
    pub(crate) fn all(folder: &Path) -> io::Result<Vec<Self>> {
        let mut jobs = vec![Self::Search, Self::SimulatedHalfWell, Self::Fuzz];
        for (list, job) in [
            ("tests.txt", Self::Test as fn(String) -> Self),
            ("once.txt", Self::Once),
            ("mutants.txt", Self::Mutant),
        ] {
            let names = fs::read_to_string(folder.join(list))?;
            jobs.extend(names.lines().map(str::to_owned).map(job));
        }
        Ok(jobs.into_iter().flat_map(Self::parts).collect())
    }

    fn parts(self) -> Vec<Self> {
        match self {
            Self::Once(name) if name == LINK_STATES => {
                (0..LINK_PARTS).map(Self::SimulatedLinks).collect()
            }
            whole => vec![whole],
        }
    }

    /// Whether another run would try something new.
    pub(crate) fn is_repeated(&self) -> bool {
        !matches!(
            self,
            Self::Once(_) | Self::Mutant(_) | Self::SimulatedLinks(_)
        )
    }

    pub(crate) fn name(&self) -> String {
        let name = match self {
            Self::Test(name) | Self::Once(name) | Self::Mutant(name) => name.as_str(),
            Self::Search => "search in simulated clusters",
            Self::SimulatedHalfWell => "simulated clusters with half-well nodes",
            Self::SimulatedLinks(part) => &format!("simulated links {part:02}"),
            Self::Fuzz => "fuzz targets",
        };
        name.to_owned()
    }

    /// The job is open until it has run in this group.
    pub(crate) fn group(&self) -> Group {
        match self {
            Self::Once(_) | Self::Mutant(_) => Group::Once,
            Self::Test(name) if STORMS.iter().any(|it| name.contains(it)) => Group::Storms,
            Self::Test(_) => Group::Alone,
            Self::Search => Group::Search,
            _ => Group::Together,
        }
    }

    pub(crate) fn is_mutant(&self) -> bool {
        matches!(self, Self::Mutant(_))
    }
}

impl Trial {
    pub(crate) fn new(job: Job, is_alone: bool, random: &mut Random) -> Self {
        Self {
            seed: random.draw() >> 16,
            fault_seconds: random.between(FAULT_SECONDS.0, FAULT_SECONDS.1),
            is_alone,
            job,
        }
    }

    pub(crate) fn group(&self) -> Group {
        if self.is_alone || self.job == Job::Search {
            self.job.group()
        } else {
            Group::Together
        }
    }

    /// The variable that tells the test whether it is alone.
    pub(crate) fn company(&self) -> &'static str {
        if self.is_alone {
            ALONE_VARIABLE
        } else {
            BESIDE_VARIABLE
        }
    }

    /// `folder` has the executables that `ops/soak` has copied. `profile` is their build.
    pub(crate) fn command(&self, folder: &Path, profile: &str, figures: &Path) -> Command {
        let mut command = Command::new(match self.job {
            Job::Test(_) => folder.join("tests"),
            Job::Search => folder.join("search"),
            Job::SimulatedLinks(_) => folder.join("simulated-links"),
            Job::SimulatedHalfWell => folder.join("simulated-half-well"),
            Job::Fuzz => folder.join("fuzz"),
            Job::Once(_) => "cargo".into(),
            Job::Mutant(_) => "ops/dev/mutants".into(),
        });
        command
            .env_remove(ALONE_VARIABLE)
            .env_remove(BESIDE_VARIABLE);
        let seeds = format!("{}..{}", self.seed, self.seed + SIMULATED_SEEDS);
        match &self.job {
            Job::Test(name) => command.args([name, "--exact", "--include-ignored"]),
            Job::Search => command
                .arg("no_seed_breaks_a_rule")
                .env("HOLDFAST_SEEDS", seeds),
            Job::SimulatedHalfWell => command
                .arg("half_well::seeds")
                .env("HOLDFAST_HALF_WELL_SEEDS", seeds),
            Job::SimulatedLinks(part) => command
                .args([LINK_STATES, "--exact", "--ignored"])
                .env("HOLDFAST_LINK_PART", part.to_string()),
            Job::Fuzz => command.env("HOLDFAST_FUZZ_SEED", self.seed.to_string()),
            Job::Once(name) => command
                .args(["test", "--workspace", "--tests", "--locked", "--quiet"])
                .args(["--profile", profile, "--", name, "--exact", "--ignored"]),
            Job::Mutant(name) => {
                // Its tests keep their usual seed, and the rules that they break are not figures of the soak.
                command.arg(name).env_remove(SEED_VARIABLE);
                return command;
            }
        };
        command
            .args(["--nocapture", "--test-threads=1"])
            .env(SEED_VARIABLE, self.seed.to_string())
            .env("HOLDFAST_TEST_SECONDS", self.fault_seconds.to_string())
            .env(FIGURES_VARIABLE, figures)
            .env(self.company(), "yes");
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_the_states_of_links_is_a_job() {
        let jobs = Job::Once(LINK_STATES.to_owned()).parts();
        assert_eq!(jobs.len(), 27);
        for (part, job) in jobs.into_iter().enumerate() {
            let trial = Trial::new(job, false, &mut Random::new(1));
            let command = trial.command(Path::new("soak"), "test", Path::new("figures"));
            let told = command.get_envs().find(|it| it.0 == "HOLDFAST_LINK_PART");
            assert_eq!(told.unwrap().1.unwrap(), part.to_string().as_str());
        }
    }

    #[test]
    fn a_test_is_told_whether_it_is_alone() {
        for (is_alone, told) in [(true, ALONE_VARIABLE), (false, BESIDE_VARIABLE)] {
            let trial = Trial::new(Job::Test("a".to_owned()), is_alone, &mut Random::new(1));
            let command = trial.command(Path::new("soak"), "test", Path::new("figures"));
            for variable in [ALONE_VARIABLE, BESIDE_VARIABLE] {
                let (_, value) = command.get_envs().find(|it| it.0 == variable).unwrap();
                assert_eq!(value.is_some(), variable == told);
            }
        }
    }
}
