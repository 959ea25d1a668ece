//! Judges whether a node is healthy: it answers, has just passed its self-test (`acceptor/self_test.rs`), is current with
//! the log, has disk space, and its links to the other healthy nodes work. No other code decides this.
//!
//! A *spare* has all five, and is not leaving: the cluster counts on it when another node fails, stops or leaves. A
//! node that is current delivers, and its copies count, even without disk space. All disks run low together, and only
//! delivery frees them.
//!
//! Time says whether a node is current (`status/lag.rs`). A count of entries cannot: a full disk stops the log a few
//! entries behind, and a healthy node of a busy cluster is hundreds behind.
//!
//! Healthy nodes reach each other in both directions, and with large packets (`cluster/src/links/`).

use std::collections::BTreeSet;
use std::mem::discriminant;

use holdfast_cluster_proto as wire;
use holdfast_cluster_proto::self_test::Outcome;
use holdfast_mail::{NodeId, mutant};

use crate::links::{BrokenLink, best_group, faulty_links};
use crate::{NodeReport, RaftMember, Replica};

/// A node that lacks more entries is behind, whatever it says. A node that has just started or hears no
/// leader measures no time.
const ENTRIES_BEHIND_MAX: u64 = 1000;

/// This many entries are fetched within a moment. While mail arrives, a follower is never completely up to date.
const ENTRIES_IN_TRANSIT_MAX: u64 = 64;

/// Why a node is not a spare. In a sentence, the text follows the node's name.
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
    #[error("has a bad link ({0})")]
    BadLink(BrokenLink),
    #[error("has not passed its self-test (it waits for {0})")]
    Unproven(String),
}

impl Unfit {
    /// Whether a quorum that needs this node may commit nothing.
    fn breaks_a_quorum(&self) -> bool {
        matches!(self, Self::Silent(_) | Self::BadLink(_) | Self::Unproven(_))
    }

    /// What an operator does about the fault.
    pub fn fix(&self, name: &str) -> String {
        match self {
            Self::Silent(_) => format!("bring back {name}"),
            Self::Full => format!("free disk space on {name}"),
            Self::Behind => format!("wait until {name} has caught up (holdfast cluster status)"),
            Self::Leaving => format!("wait until {name} has left, or takes part again"),
            Self::BadLink(link) => link.fix(),
            Self::Unproven(_) => format!("see what is wrong with {name} (holdfast status)"),
        }
    }
}

/// What a node can be counted on for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fitness {
    /// Why the node is not a spare. A cause comes before its consequences.
    faults: Vec<Unfit>,
    /// The node's link with the leader is bad, so it is not current. That alone is no fault: with another leader, the
    /// node may be a spare.
    is_cut_off: bool,
}

impl Fitness {
    pub fn of_all(reports: &[NodeReport]) -> impl Iterator<Item = (&NodeReport, Self)> {
        Self::among(reports, |member| member.voter)
    }

    /// Judges the members as if `gone` had stopped, so that its links do not matter.
    pub fn without(
        reports: &[NodeReport],
        gone: NodeId,
    ) -> impl Iterator<Item = (&NodeReport, Self)> {
        Self::among(reports, move |member| member.voter && member.id != gone)
    }

    /// Of the members that will vote, only the best group in which all talk with each other is counted on. Then any
    /// quorum of the spares can go on alone.
    pub(super) fn among(
        reports: &[NodeReport],
        votes: impl Fn(&RaftMember) -> bool,
    ) -> std::vec::IntoIter<(&NodeReport, Self)> {
        let newest = newest(reports);
        let mut all = Vec::from_iter(
            reports
                .iter()
                .map(|it| (it, Self::judge(&it.status, newest))),
        );
        let voters_where = |is: &dyn Fn(&NodeReport, &Self) -> bool| -> BTreeSet<u64> {
            let found = all
                .iter()
                .filter(|(report, it)| votes(&report.member) && is(report, it));
            found.map(|(report, _)| report.member.id.0).collect()
        };
        let answering = voters_where(&|_, it| it.answers());
        let wanted = [
            voters_where(&|_, it| it.is_spare()),
            voters_where(&|report, _| report.status.as_ref().is_ok_and(|it| !it.drained)),
            voters_where(&|_, it| it.is_current()),
        ];
        let score = |group: &BTreeSet<u64>| {
            (
                wanted.each_ref().map(|it| it.intersection(group).count()),
                group.len(),
            )
        };
        let links = faulty_links(reports);
        let talk = |one, other| {
            let is_between = |it: &BrokenLink| it.other_end(NodeId(one)) == Some(NodeId(other));
            !links.iter().any(is_between)
        };
        let group = best_group(answering.clone(), &talk, &score);
        for (report, fitness) in &mut all {
            let node = report.member.id;
            let cuts_off =
                |link: &&BrokenLink| link.other_end(node).is_some_and(|it| group.contains(&it.0));
            if let Some(link) = links.iter().find(cuts_off)
                && answering.contains(&node.0)
                && !mutant("spares-need-no-links")
            {
                fitness.faults.insert(0, Unfit::BadLink(link.clone()));
            }
        }
        all.into_iter()
    }

    /// `newest`: the last entry that is known to be committed.
    pub(super) fn judge(status: &Result<wire::MemberStatus, String>, newest: u64) -> Self {
        match status {
            Err(why) => Self {
                faults: vec![Unfit::Silent(why.clone())],
                is_cut_off: false,
            },
            Ok(_) if mutant("node-that-answers-is-a-spare") => Self::answering(false, false, false),
            Ok(it) => {
                let is_far = applied_index(it) + ENTRIES_BEHIND_MAX < newest;
                let mut fitness =
                    Self::answering(it.disk_low, it.behind_ms > 0 || is_far, it.retiring);
                fitness.is_cut_off = it.cut_off;
                let open = it
                    .self_test
                    .iter()
                    .filter(|test| test.outcome() != Outcome::Passed);
                fitness
                    .faults
                    .extend(open.map(|test| Unfit::Unproven(test.awaited.clone())));
                fitness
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
            is_cut_off: false,
        }
    }

    pub fn answers(&self) -> bool {
        !matches!(self.fault(), Some(Unfit::Silent(_)))
    }

    /// Whether the node applies what is committed, and so may deliver.
    pub fn is_current(&self) -> bool {
        !self.may_have_fault(&Unfit::Behind) && !self.is_cut_off
    }

    pub fn has_room(&self) -> bool {
        !self.may_have_fault(&Unfit::Full)
    }

    pub fn is_spare(&self) -> bool {
        self.faults.is_empty()
    }

    /// The first reason why the node is not a spare.
    pub fn fault(&self) -> Option<&Unfit> {
        self.faults.first()
    }

    /// Why the node cannot stand in for a node that stops or leaves. A fault that both have is no reason, because the
    /// cluster loses nothing by it. So a full node can go while all disks are full.
    pub fn fault_in_place_of(&self, gone: &Self) -> Option<&Unfit> {
        let is_loss = |fault: &&Unfit| fault.breaks_a_quorum() || !gone.may_have_fault(fault);
        self.faults.iter().find(is_loss)
    }

    /// Why a quorum that needs this node may commit nothing.
    pub(super) fn fault_in_a_quorum(&self) -> Option<&Unfit> {
        self.faults.iter().find(|fault| fault.breaks_a_quorum())
    }

    /// A node that does not answer may have any fault.
    fn may_have_fault(&self, fault: &Unfit) -> bool {
        let is_it = |it: &Unfit| discriminant(it) == discriminant(fault);
        !self.answers() || self.faults.iter().any(is_it)
    }
}

/// This node knows that its state is old. The text is for customers.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("this server is catching up with the other servers of the service")]
pub struct Behind;

impl Replica {
    pub fn fitness(&self) -> Fitness {
        Fitness::answering(self.disk_low(), !self.is_current(), self.is_retiring())
    }

    /// Checks that this node's state is recent enough for logins and pages. Without a quorum the check succeeds,
    /// because no node has newer state.
    ///
    /// # Errors
    /// This node is behind, so it may not know that an account was removed or mail was deleted. Another node can
    /// answer.
    pub fn may_answer_people(&self) -> Result<(), Behind> {
        self.behind_for().map_or(Ok(()), |_| Err(Behind))
    }
}

pub fn fails_self_test(status: &wire::MemberStatus) -> bool {
    status
        .self_test
        .iter()
        .any(|test| test.outcome() == Outcome::Failed)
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

/// Whether the entries that a log lacks up to `newest` will be there in a moment. Without disk space they may never
/// come, and the node needs seconds to notice that.
pub(super) fn has_nearly_all_entries(status: &wire::MemberStatus, newest: u64) -> bool {
    let lacks = newest.saturating_sub(last_index(status));
    lacks == 0 || lacks <= ENTRIES_IN_TRANSIT_MAX && !status.disk_low
}

/// Why a node cannot take on a new role at once: that of the leader, or of a voter. Disk space is not needed for that.
/// Nor is a self-test, because all nodes fail it while the leader is at fault.
pub(super) fn why_not_ready(
    status: &Result<wire::MemberStatus, String>,
    newest: u64,
) -> Option<String> {
    let faults = Fitness::judge(status, newest).faults;
    if let Some(fault) = faults
        .iter()
        .find(|fault| !matches!(fault, Unfit::Full | Unfit::Unproven(_)))
    {
        return Some(fault.to_string());
    }
    let behind = newest.saturating_sub(applied_index(status.as_ref().ok()?));
    (behind > ENTRIES_IN_TRANSIT_MAX).then(|| format!("is still {behind} entries behind"))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use holdfast_mail::Timestamp;

    use super::*;

    const NEWEST: u64 = 10_000;

    /// The voters n1, n2 and so on, a word for each. Capital letters are bodies that it lacks.
    pub(crate) fn reports(nodes: &str) -> Vec<NodeReport> {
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
                self_test: (word == "unproven").then(wire::SelfTest::default),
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
                links: (word != "silent").then(|| wire::LinkRow {
                    node: id,
                    ..wire::LinkRow::default()
                }),
                round_trip: Duration::ZERO,
                answered_at: Timestamp(0),
            }
        };
        (1..).zip(nodes.split(' ')).map(of).collect()
    }

    /// The same with broken links. `2>3`: n2 cannot reach n3.
    pub(crate) fn linked(nodes: &str, broken: &str) -> Vec<NodeReport> {
        let mut reports = reports(nodes);
        for (from, to) in broken.split(' ').filter_map(|link| link.split_once('>')) {
            let row = reports[from.parse::<usize>().unwrap() - 1].links.as_mut();
            row.unwrap().broken.push(wire::BrokenLink {
                to: to.parse().unwrap(),
                ..wire::BrokenLink::default()
            });
        }
        reports
    }

    #[test]
    fn spares_talk_with_each_other_and_the_links_of_a_node_that_stops_do_not_matter() {
        fn spares<'a>(judged: impl Iterator<Item = (&'a NodeReport, Fitness)>) -> String {
            let spares = judged.filter(|(_, it)| it.is_spare());
            spares.map(|(it, _)| it.member.id.to_string()).collect()
        }
        for (nodes, broken, now, if_n1_stops) in [
            ("well well well", "", "123", "123"),
            ("well well well", "2>3", "12", "12"),
            ("well low well", "2>3", "13", "13"),
            ("well well well", "3>1", "12", "123"),
            ("well well well", "2>1 3>1", "23", "123"),
            ("well well silent", "1>3 2>3", "12", "12"),
            ("well well well well well", "2>3 2>4", "1345", "1345"),
        ] {
            let reports = linked(nodes, broken);
            let found = [
                spares(Fitness::of_all(&reports)),
                spares(Fitness::without(&reports, NodeId(1))),
            ];
            assert_eq!(found, [now, if_n1_stops], "{nodes}: {broken}");
        }
    }

    #[test]
    fn a_spare_answers_is_current_and_has_room() {
        for (word, is_current, is_spare) in [
            ("well", true, true),
            ("busy", true, true),
            ("low", true, false),
            ("just-full", true, false),
            ("leaving", true, false),
            ("unproven", true, false),
            ("full", false, false),
            ("behind", false, false),
            ("far", false, false),
            ("silent", false, false),
        ] {
            let it = Fitness::judge(&reports(word)[0].status, NEWEST);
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
            ("unproven", None),
            ("busy", Some("is still 500 entries behind")),
            ("full", Some("is behind the log")),
            ("leaving", Some("is leaving")),
            ("silent", Some("does not answer (no answer)")),
        ] {
            assert_eq!(
                why_not_ready(&reports(word)[0].status, NEWEST).as_deref(),
                why
            );
        }
        // Mail arrives in the meantime.
        let newest = NEWEST + ENTRIES_IN_TRANSIT_MAX;
        assert_eq!(why_not_ready(&reports("well")[0].status, newest), None);
    }
}
