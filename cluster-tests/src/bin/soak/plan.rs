//! What runs next. It follows from the journal alone, so a new part goes on where the last one stopped.

use crate::job::{Group, Job};
use crate::journal::Journal;

/// In the order of their first turns.
const GROUPS: [Group; 5] = [
    Group::Search,
    Group::Storms,
    Group::Together,
    Group::Once,
    Group::Alone,
];
/// A short soak has shorter turns, so that each group gets one.
const TURN_SECONDS_MAX: f64 = 600.0;

pub(crate) struct Plan {
    pub(crate) jobs: Vec<Job>,
    /// The time of all parts together. `None`: until no job is open.
    pub(crate) seconds: Option<f64>,
    pub(crate) cores: usize,
}

pub(crate) struct Turn {
    group: Group,
    /// No run begins after this second of the soak.
    until: f64,
}

impl Turn {
    pub(crate) fn is_alone(&self) -> bool {
        self.group.is_alone()
    }
}

impl Plan {
    /// The turn is for the group that has had the least of its share. `None`: the soak is over.
    pub(crate) fn next_turn(&self, journal: &Journal) -> Option<Turn> {
        let until = |group: Group| {
            self.seconds.map_or(f64::INFINITY, |all| {
                let turn = (all * group.share()).min(TURN_SECONDS_MAX);
                (journal.seconds() + turn).min(all)
            })
        };
        let had = |turn: &Turn| -> f64 {
            let runs = (journal.runs.iter()).filter(|run| run.trial.group() == turn.group);
            runs.map(|run| run.seconds / self.at_once(run.trial.is_alone) as f64)
                .sum::<f64>()
                / turn.group.share()
        };
        let turns = GROUPS.into_iter().map(|group| Turn {
            group,
            until: until(group),
        });
        turns
            .filter(|turn| self.next_job(journal, turn, &[]).is_some())
            .min_by(|one, other| had(one).total_cmp(&had(other)))
    }

    /// The job with the fewest runs, among those that have not `begun`. `None`: the turn has no more.
    pub(crate) fn next_job(&self, journal: &Journal, turn: &Turn, begun: &[&Job]) -> Option<&Job> {
        if journal.seconds() >= turn.until {
            return None;
        }
        let repeats = |job: &Job| self.seconds.is_some() && job.is_repeated();
        let fits = |job: &Job| match (job.group(), turn.group) {
            (Group::Alone, Group::Together) => repeats(job),
            (own, group) => own == group && (repeats(job) || journal.is_open(job)),
        };
        let may_begin = |job: &Job| !begun.contains(&job) || *job == Job::Search && repeats(job);
        (self.jobs.iter())
            .filter(|job| fits(job) && may_begin(job))
            .min_by_key(|job| journal.runs_of(job, turn.group))
    }

    pub(crate) fn at_once(&self, is_alone: bool) -> usize {
        if is_alone { 1 } else { self.cores }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::tests::test;

    /// Plays a part in which all runs pass. Returns their names, in brackets if they were beside others.
    fn play(journal: &mut Journal, minutes: Option<f64>) -> String {
        let tests = ["storm::1", "storm::2", "storm::3", "a", "b", "c", "d"].map(test);
        let mutants = ["m1", "m2", "m3"].map(|name| Job::Mutant(name.to_owned()));
        let plan = Plan {
            jobs: [&[Job::Search][..], &mutants, &tests].concat(),
            seconds: minutes.map(|minutes| minutes * 60.0),
            cores: 2,
        };
        play_plan(journal, &plan).replace(&Job::Search.name(), "S")
    }

    fn play_plan(journal: &mut Journal, plan: &Plan) -> String {
        journal.begin("aaa");
        let mut names = Vec::new();
        while let Some(turn) = plan.next_turn(journal) {
            while let Some(job) = plan.next_job(journal, &turn, &[]) {
                journal.ran(job, journal.runs.len() as u64, true);
                journal.runs.last_mut().unwrap().trial.is_alone = turn.is_alone();
                let name = job.name();
                names.push(if turn.is_alone() {
                    name
                } else {
                    format!("({name})")
                });
            }
        }
        names.join(" ")
    }

    #[test]
    fn a_short_soak_has_each_group_and_the_next_part_goes_on() {
        let journal = &mut Journal::default();
        assert_eq!(
            play(journal, Some(48.0)),
            "(S) (S) (S) (S) storm::1 storm::2 (a) (b) m1 m2 a b (S) (S) (S) (S)"
        );
        assert_eq!(play(journal, Some(48.0)), "", "earlier time counts");
        let long = play(journal, Some(600.0));
        assert_eq!(
            ["m1", "m2", "m3"].map(|it| long.matches(it).count()),
            [0, 0, 1]
        );
    }

    #[test]
    fn the_search_has_half_of_the_time_and_all_cores() {
        let journal = &mut Journal::default();
        let plan = Plan {
            jobs: vec![
                Job::Search,
                Job::Fuzz,
                test("storm::1"),
                test("a"),
                Job::Mutant("m".to_owned()),
            ],
            seconds: Some(36_000.0),
            cores: 1,
        };
        journal.begin("aaa");
        let turn = plan.next_turn(journal).unwrap();
        assert_eq!(
            plan.next_job(journal, &turn, &[&Job::Search]),
            Some(&Job::Search)
        );
        play_plan(journal, &plan);
        let searches = journal.runs_of(&Job::Search, Group::Search);
        let percent = 100 * searches / journal.runs.len();
        assert!((50..60).contains(&percent), "{percent}");
    }

    #[test]
    fn without_a_time_only_what_is_open_runs() {
        let journal = &mut Journal::default();
        play(journal, Some(48.0));
        assert_eq!(play(journal, None), "storm::3 m3 c d");
        assert_eq!(play(journal, None), "");
    }
}
