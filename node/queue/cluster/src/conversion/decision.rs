//! Decides what a waiting node does, from its own progress and the last answers of the other members.
//!
//! The answers may be out of date, so two nodes can convert, for instance if some went back to the old release in
//! between. That is harmless. A node only ever moves to data of a higher rank, and starts only when it has seen the
//! same conversion on every member. Then no member has old data any more, so no higher conversion can appear.

use std::collections::BTreeMap;

use holdfast_cluster_proto::{ConversionProgress, ConversionStage};
use holdfast_mail::mutant;

use crate::raft::codec;
use crate::raft::types::LogId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConversionStep {
    Wait,
    /// This member runs, and has not applied as much as this node yet.
    WaitFor(u64),
    Convert,
    CopyFrom(u64),
    Start,
}

/// `others` has each other member, with `None` if it has not answered.
pub(super) fn next_step(
    me: u64,
    own: ConversionProgress,
    others: &BTreeMap<u64, Option<ConversionProgress>>,
) -> ConversionStep {
    let is_converted = own.stage() == ConversionStage::Converted;
    let is_same = |other: &ConversionProgress| {
        let is_same = (other.last, other.converter) == (own.last, own.converter);
        is_converted
            && other.stage() != ConversionStage::Old
            && (is_same || mutant("each-node-converts"))
    };
    let at_stage = |stage| {
        let answers = others.iter().filter_map(|(id, it)| Some((*id, (*it)?)));
        answers.filter(move |(_, it)| it.stage() == stage)
    };
    // A member that runs has seen the same conversion everywhere, or has never needed one.
    if at_stage(ConversionStage::InUse).any(|(_, it)| is_same(&it)) {
        return ConversionStep::Start;
    }
    if let Some((id, it)) = at_stage(ConversionStage::InUse).max_by_key(|(_, it)| it.applied) {
        if it.applied < own.applied {
            return ConversionStep::WaitFor(id);
        }
        return ConversionStep::CopyFrom(id);
    }
    let is_lower = |id, other: &ConversionProgress| {
        rank(id, other) <= rank(me, &own) || mutant("each-node-converts")
    };
    let highest = at_stage(ConversionStage::Converted).max_by_key(|(id, it)| rank(*id, it));
    if let Some((id, _)) = highest.filter(|(id, it)| !is_lower(*id, it)) {
        return ConversionStep::CopyFrom(id);
    }
    let all = |holds: &dyn Fn(u64, &ConversionProgress) -> bool| {
        let holds =
            |id, it: &ConversionProgress| it.stage() == ConversionStage::Empty || holds(id, it);
        others
            .iter()
            .all(|(id, it)| it.is_some_and(|it| holds(*id, &it)))
    };
    if is_converted && all(&|_, it| is_same(it)) {
        ConversionStep::Start
    } else if !is_converted && all(&is_lower) {
        ConversionStep::Convert
    } else {
        ConversionStep::Wait
    }
}

/// The log's end comes first, as in Raft's elections. Among equal logs, the old rules should have applied most entries.
fn rank(node: u64, progress: &ConversionProgress) -> (Option<LogId>, bool, u64, u64) {
    let last = progress.last.as_ref().map(codec::log_id);
    match progress.stage() {
        ConversionStage::Converted => (last, true, 0, progress.converter),
        _ => (last, false, progress.applied, node),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster_proto as wire;

    use super::*;
    use ConversionStage::{Converted, Empty, InUse, Old};
    use ConversionStep::{Convert, CopyFrom, Start, Wait};

    fn at(stage: ConversionStage, term: u64, index: u64, converter: u64) -> ConversionProgress {
        ConversionProgress {
            stage: stage.into(),
            last: Some(wire::LogId {
                term,
                leader: 1,
                index,
            }),
            applied: 0,
            converter,
        }
    }

    /// The step of node 1, beside the nodes 2 and 3.
    fn step(own: ConversionProgress, others: [Option<ConversionProgress>; 2]) -> ConversionStep {
        next_step(1, own, &(2..).zip(others).collect())
    }

    #[test]
    fn the_most_recent_log_is_converted_once_all_members_answer() {
        let (recent, longer) = (at(Old, 3, 10, 0), at(Old, 2, 99, 0));
        assert_eq!(step(recent, [Some(longer), Some(longer)]), Convert);
        assert_eq!(step(recent, [Some(longer), None]), Wait);
        assert_eq!(step(longer, [Some(recent), Some(longer)]), Wait);
        assert_eq!(
            step(recent, [Some(longer), Some(at(Empty, 0, 0, 0))]),
            Convert
        );
        assert_eq!(next_step(1, recent, &BTreeMap::new()), Convert);
    }

    #[test]
    fn of_equal_logs_one_is_converted() {
        let equal = at(Old, 3, 10, 0);
        assert_eq!(step(equal, [Some(equal), Some(equal)]), Wait);
        let furthest = ConversionProgress {
            applied: 9,
            ..equal
        };
        assert_eq!(step(furthest, [Some(equal), Some(equal)]), Convert);
    }

    #[test]
    fn no_node_starts_before_all_have_the_same_conversion() {
        let (ours, other) = (at(Converted, 3, 10, 2), at(Converted, 3, 10, 1));
        assert_eq!(step(at(Old, 3, 10, 0), [Some(ours), None]), CopyFrom(2));
        assert_eq!(step(ours, [Some(ours), None]), Wait);
        assert_eq!(step(ours, [Some(ours), Some(at(Old, 3, 10, 0))]), Wait);
        assert_eq!(step(ours, [Some(ours), Some(other)]), Wait);
        assert_eq!(step(other, [Some(other), Some(ours)]), CopyFrom(3));
        assert_eq!(step(ours, [Some(ours), Some(ours)]), Start);
        assert_eq!(step(ours, [Some(at(InUse, 3, 10, 2)), None]), Start);
    }

    #[test]
    fn members_that_went_on_with_the_old_release_keep_their_later_entries() {
        let (early, later) = (at(Converted, 3, 10, 3), at(Old, 4, 20, 0));
        assert_eq!(step(later, [Some(at(Old, 4, 19, 0)), Some(early)]), Convert);
        assert_eq!(step(early, [Some(later), Some(later)]), Wait);
        assert_eq!(
            step(early, [Some(at(Converted, 4, 20, 2)), None]),
            CopyFrom(2)
        );
        // They have applied a finalization that was in their logs.
        assert_eq!(step(early, [None, Some(at(InUse, 0, 0, 0))]), CopyFrom(3));
    }

    #[test]
    fn no_state_is_copied_that_is_behind() {
        let own = ConversionProgress {
            applied: 10,
            ..at(Converted, 3, 10, 1)
        };
        let behind = ConversionProgress {
            applied: 8,
            ..at(InUse, 0, 0, 0)
        };
        assert_eq!(step(own, [Some(behind), None]), ConversionStep::WaitFor(2));
    }

    #[test]
    fn a_node_that_missed_a_finalization_copies_from_a_running_member() {
        assert_eq!(
            step(at(Old, 9, 99, 0), [None, Some(at(InUse, 0, 0, 0))]),
            CopyFrom(3)
        );
    }
}
