//! The one judgement of a node: it answers, it is current, it has room.
//!
//! Only a node with all three is a *spare*: the cluster counts on it when another node fails, stops or leaves. A node
//! that is current delivers, and its copies count, also without room. All disks run low together, and only delivery
//! frees them.
//!
//! Time says whether a node is current (`lag.rs`). A count of entries cannot: a full disk stops the log a few entries
//! behind, and a healthy node of a busy cluster is hundreds behind.

use std::mem::discriminant;

use holdfast_cluster_proto as wire;
use holdfast_mail::mutant;

use crate::handle::{NodeReport, Replica};

/// A node that lacks more entries is behind, whatever it says. Nodes up to level 6 measure no time, and neither does a
/// node that has just started or hears no leader.
pub const ENTRIES_BEHIND_MAX: u64 = 1000;

/// So many entries are fetched within a moment. While mail arrives, a follower is never completely up to date.
const ENTRIES_IN_TRANSIT_MAX: u64 = 64;

/// Why a node is no spare. The text follows the node's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    #[error("does not answer ({0})")]
    Silent(String),
    #[error("has a disk that is nearly full")]
    Full,
    #[error("is behind the log")]
    Behind,
    #[error("is leaving")]
    Leaving,
}

impl Unfit {
    /// What an operator does about it.
    #[must_use]
    pub fn fix(&self, name: &str) -> String {
        match self {
            Self::Silent(_) => format!("bring back {name}"),
            Self::Full => format!("free disk space on {name}"),
            Self::Behind => format!("wait until {name} has caught up (holdfast cluster status)"),
            Self::Leaving => format!("wait until {name} has left, or takes part again"),
        }
    }
}

/// What a node can be counted on for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fitness {
    /// A cause comes before what follows from it.
    faults: Vec<Unfit>,
}

impl Fitness {
    /// Judges every member by its report.
    pub fn of_all(reports: &[NodeReport]) -> impl Iterator<Item = (&NodeReport, Self)> {
        let newest = newest(reports);
        reports
            .iter()
            .map(move |report| (report, Self::of(&report.status, newest)))
    }

    /// `newest`: the last entry that is known to be committed.
    pub(super) fn of(status: &Result<wire::MemberStatus, String>, newest: u64) -> Self {
        match status {
            Err(why) => Self {
                faults: vec![Unfit::Silent(why.clone())],
            },
            Ok(_) if mutant("node-that-answers-is-a-spare") => Self::answering(false, false, false),
            Ok(it) => {
                let is_far = applied_index(it) + ENTRIES_BEHIND_MAX < newest;
                Self::answering(it.disk_low, it.behind_ms > 0 || is_far, it.retiring)
            }
        }
    }

    fn answering(is_full: bool, is_behind: bool, is_leaving: bool) -> Self {
        let faults = [
            is_full.then_some(Unfit::Full),
            is_behind.then_some(Unfit::Behind),
            is_leaving.then_some(Unfit::Leaving),
        ];
        Self {
            faults: faults.into_iter().flatten().collect(),
        }
    }

    #[must_use]
    pub fn answers(&self) -> bool {
        !matches!(self.fault(), Some(Unfit::Silent(_)))
    }

    /// It applies what is committed. So it is fit to deliver.
    #[must_use]
    pub fn is_current(&self) -> bool {
        !self.may_be(&Unfit::Behind)
    }

    #[must_use]
    pub fn has_room(&self) -> bool {
        !self.may_be(&Unfit::Full)
    }

    #[must_use]
    pub fn is_spare(&self) -> bool {
        self.faults.is_empty()
    }

    /// Why it is no spare.
    #[must_use]
    pub fn fault(&self) -> Option<&Unfit> {
        self.faults.first()
    }

    /// Why it cannot stand in for a node that stops or leaves. A fault that both have is no reason, because the cluster
    /// loses nothing by it. So a full node can go while all disks are full.
    #[must_use]
    pub fn fault_in_place_of(&self, gone: &Self) -> Option<&Unfit> {
        let is_loss = |fault: &&Unfit| !self.answers() || !gone.may_be(fault);
        self.faults.iter().find(is_loss)
    }

    /// A node that does not answer may have any fault.
    fn may_be(&self, fault: &Unfit) -> bool {
        let is_it = |it: &Unfit| discriminant(it) == discriminant(fault);
        !self.answers() || self.faults.iter().any(is_it)
    }
}

/// This node knows that its state is old. The text is for customers.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("this server is catching up with the other servers of the service")]
pub struct Behind;

impl Replica {
    /// This node's judgement of itself.
    #[must_use]
    pub fn fitness(&self) -> Fitness {
        Fitness::answering(self.disk_low(), !self.is_current(), self.is_retiring())
    }

    /// Whether people may be let in, and shown the state. Without a quorum they may: no node knows better.
    ///
    /// # Errors
    /// An account may be removed, and mail may be deleted, without this node knowing it. Another node can answer.
    pub fn may_answer_people(&self) -> Result<(), Behind> {
        self.behind_for().map_or(Ok(()), |_| Err(Behind))
    }
}

pub(super) fn last_index(status: &wire::MemberStatus) -> u64 {
    status.last_log.as_ref().map_or(0, |log| log.index)
}

pub(super) fn applied_index(status: &wire::MemberStatus) -> u64 {
    status.applied.as_ref().map_or(0, |log| log.index)
}

/// The index of the newest entry that a node has applied. Later ones are in transit, hundreds between busy regions.
pub(super) fn newest(reports: &[NodeReport]) -> u64 {
    let known = reports
        .iter()
        .filter_map(|report| report.status.as_ref().ok());
    known.map(applied_index).max().unwrap_or(0)
}

/// Whether the entries that a log lacks up to `newest` will be there in a moment. Without room they may never come,
/// and the node needs seconds to notice that.
pub(super) fn has_the_log(status: &wire::MemberStatus, newest: u64) -> bool {
    let lacks = newest.saturating_sub(last_index(status));
    lacks == 0 || lacks <= ENTRIES_IN_TRANSIT_MAX && !status.disk_low
}

/// Why a node cannot take on a new role at once: that of the leader, or of a voter. It needs no room for that.
pub(super) fn weakness(status: &Result<wire::MemberStatus, String>, newest: u64) -> Option<String> {
    let faults = Fitness::of(status, newest).faults;
    if let Some(fault) = faults.iter().find(|fault| **fault != Unfit::Full) {
        return Some(fault.to_string());
    }
    let behind = newest.saturating_sub(applied_index(status.as_ref().ok()?));
    (behind > ENTRIES_IN_TRANSIT_MAX).then(|| format!("is still {behind} entries behind"))
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use holdfast_mail::{NodeId, Timestamp};

    use super::*;
    use crate::RaftMember;

    const NEWEST: u64 = 10_000;

    /// The voters n1, n2 and so on, a word for each. Capital letters are bodies that it lacks.
    pub(in crate::membership) fn reports(nodes: &str) -> Vec<NodeReport> {
        let of = |(id, word): (u64, &str)| {
            let (lacks, behind_ms) = match word {
                "busy" => (500, 0),
                "far" => (5_000, 0),
                "just-full" => (3, 0),
                "behind" | "full" => (3, 4_000),
                _ => (0, 0),
            };
            let last = Some(wire::LogId {
                index: NEWEST - lacks,
                ..wire::LogId::default()
            });
            let mut status = wire::MemberStatus {
                last_log: last,
                applied: last,
                behind_ms,
                disk_low: ["low", "just-full", "full"].contains(&word),
                retiring: word == "leaving",
                bodies_unchecked: word == "unchecked",
                bodies_missing: u64::from(word == "many"),
                ..wire::MemberStatus::default()
            };
            if word.chars().all(|letter| letter.is_ascii_uppercase()) {
                status.missing = word.bytes().map(|letter| vec![letter].into()).collect();
                status.bodies_missing = word.len() as u64;
            }
            let member = RaftMember {
                id: NodeId(id),
                name: format!("n{id}"),
                region: String::new(),
                voter: true,
            };
            let status = (word != "silent").then_some(status);
            NodeReport {
                member,
                status: status.ok_or_else(|| "no answer".to_owned()),
                round_trip: Duration::ZERO,
                answered_at: Timestamp(0),
            }
        };
        (1..).zip(nodes.split(' ')).map(of).collect()
    }

    #[test]
    fn a_spare_answers_is_current_and_has_room() {
        for (word, is_current, is_spare) in [
            ("well", true, true),
            ("busy", true, true),
            ("low", true, false),
            ("just-full", true, false),
            ("leaving", true, false),
            ("full", false, false),
            ("behind", false, false),
            ("far", false, false),
            ("silent", false, false),
        ] {
            let it = Fitness::of(&reports(word)[0].status, NEWEST);
            assert_eq!(
                (it.is_current(), it.is_spare()),
                (is_current, is_spare),
                "{word}"
            );
        }
    }

    #[test]
    fn a_voter_that_could_not_lead_at_once_has_a_weakness() {
        for (word, why) in [
            ("well", None),
            ("low", None),
            ("busy", Some("is still 500 entries behind")),
            ("full", Some("is behind the log")),
            ("leaving", Some("is leaving")),
            ("silent", Some("does not answer (no answer)")),
        ] {
            assert_eq!(weakness(&reports(word)[0].status, NEWEST).as_deref(), why);
        }
        // Mail arrives in the meantime.
        let newest = NEWEST + ENTRIES_IN_TRANSIT_MAX;
        assert_eq!(weakness(&reports("well")[0].status, newest), None);
    }
}
