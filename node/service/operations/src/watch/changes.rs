//! Compares a domain's problems with those that a reader already knows of.
//!
//! Notices and `holdfast events` both use this. Customers know what the ledger has recorded as announced (`news.rs`),
//! and an operator's stream knows its previous poll. Each has its own *topics*: the released names of the problems.

use std::collections::{BTreeMap, BTreeSet};

use crate::domains::state::Problem;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Change<'a> {
    Began(&'a Problem),
    Ended,
}

/// The topics that have a problem and are not `known`, or are known and have none any more, in the order of the topics.
pub fn changes<'a, T: Copy + Ord>(
    known: impl IntoIterator<Item = T>,
    problems: &'a [Problem],
    topic_of: impl Fn(&Problem) -> Option<T>,
) -> Vec<(T, Change<'a>)> {
    let known: BTreeSet<T> = known.into_iter().collect();
    // Of two problems with one topic, the graver one counts.
    let topics = problems
        .iter()
        .rev()
        .filter_map(|it| Some((topic_of(it)?, it)));
    let present: BTreeMap<T, &Problem> = topics.collect();
    let all: BTreeSet<T> = known.iter().chain(present.keys()).copied().collect();
    let change = |topic| match (known.contains(&topic), present.get(&topic)) {
        (false, Some(problem)) => Some((topic, Change::Began(problem))),
        (true, None) => Some((topic, Change::Ended)),
        _ => None,
    };
    all.into_iter().filter_map(change).collect()
}
