//! Disk space: whether this node has space, which other nodes have, and whether the cluster can accept mail.
//!
//! A message is accepted once a quorum has it. So a quorum needs space for it, no matter which node the sender
//! connects to. Without this rule, a node with a large disk would accept mail until the other disks are completely
//! full. On the other hand, one node that is nearly full must not stop mail that the others have space for. So
//! there are two limits:
//!
//! - Below `limits.disk_free_min_bytes` a node is *low*. It accepts no mail from senders, and from other nodes only the
//!   bodies of accepted messages. It transfers leadership, and tells the leader with every reply. If no quorum of the
//!   voters that answer has space, the leader tells all nodes, and no node accepts mail.
//! - Below half of that limit a node is *full*. It accepts no body at all. Its log stops before the first message
//!   whose body it lacks, until that message is completed or there is space. The quorum continues without this
//!   node. If another node is down too, an operator must free space.
//!
//! The space between the two limits is for messages that were already being received when the node became low. A
//! full quorum would stop the log, and with it the deliveries that free space.
//!
//! Earlier, below one and a half times the limit, a node is *tight*. It evicts the content of finished mail (`mod.rs`),
//! so that this content never displaces new mail. Refused mail whose sender was not notified is evicted only if half of
//! the voters are tight. If a quorum stays tight, the domains that store most get no new mail ([`share`]), and the rest
//! of the room is for the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_mail::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::types::VoterSets;

/// How long a node's report counts: several heartbeats, even with the slowest `wan_profile`. A node that is silent
/// for longer cannot store new mail.
const REPORT_TTL: Duration = Duration::from_secs(10);

pub(crate) struct DiskSpace {
    me: u64,
    voters: watch::Receiver<VoterSets>,
    low: AtomicBool,
    full: AtomicBool,
    /// Bytes to be freed. Zero unless the node is tight.
    wanted: AtomicU64,
    /// The distance between the limits for tight and for low, bytes.
    margin: AtomicU64,
    reports: Mutex<Reports>,
}

/// What a node says about its disk.
#[derive(Clone, Copy)]
pub(crate) struct Report {
    pub(crate) is_low: bool,
    /// Free bytes above the limit for low. `None`: the node is not tight.
    pub(crate) room: Option<u64>,
}

/// What all domains store while the disks are tight.
#[derive(Clone, Copy)]
pub(crate) struct Stored {
    /// The bytes of the domain that stores most.
    pub(crate) most: u64,
    pub(crate) can_evict_finished: bool,
}

/// The bytes that a domain may store and still get mail, if a quorum has `room` left of its `margin`. `None`: no limit.
///
/// At first only the largest domains get no mail. If the room goes on shrinking, no domain may have more than is left,
/// so a second and a third one cannot take it all either.
fn share(room: u64, margin: u64, stored: Option<Stored>) -> Option<u64> {
    let of_largest = stored.map(|it| (it.most / 2).max(room / 2));
    if room > margin / 2 {
        return of_largest.filter(|_| stored.is_some_and(|it| !it.can_evict_finished));
    }
    Some(of_largest.map_or(room, |it| it.min(room)))
}

/// The bytes that temporary files may take: what is free above twice the limit. `None`: the node will soon be tight, so
/// the existing files must go too.
pub(crate) fn spare(free: u64, free_min: u64) -> Option<u64> {
    let kept = free_min.saturating_mul(2);
    (free >= kept - free_min / 4).then(|| free.saturating_sub(kept))
}

#[derive(Default)]
struct Reports {
    /// What each node has said, and when.
    nodes: BTreeMap<u64, (Report, Instant)>,
    own_room: Option<u64>,
    /// The room of a tight quorum, and when the leader said so.
    quorum_room: Option<(u64, Instant)>,
    stored: Option<Stored>,
    /// When the leader last said that no quorum has space.
    quorum_full: Option<Instant>,
}

impl DiskSpace {
    pub(crate) fn new(me: u64, voters: watch::Receiver<VoterSets>) -> Self {
        Self {
            me,
            voters,
            low: AtomicBool::new(false),
            full: AtomicBool::new(false),
            wanted: AtomicU64::new(0),
            margin: AtomicU64::new(0),
            reports: Mutex::default(),
        }
    }

    /// Updates the free space on this node's disk, in bytes. Returns the new [`Self::is_low`], if that has changed.
    pub(crate) fn update(&self, free: u64, free_min: u64) -> Option<bool> {
        let low = free < free_min;
        let margin = free_min / 2;
        let tight = free_min.saturating_add(margin);
        // More is freed, so that the next mail does not make the node tight again.
        let relieved = tight.saturating_add(margin / 2);
        self.margin.store(margin, Ordering::Relaxed);
        self.reports.lock().own_room = (free < tight).then(|| free.saturating_sub(free_min));
        let wanted = if free < tight { relieved - free } else { 0 };
        self.wanted.store(wanted, Ordering::Relaxed);
        self.full.store(free < free_min / 2, Ordering::Relaxed);
        (self.low.swap(low, Ordering::Relaxed) != low).then_some(low)
    }

    pub(crate) fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.wanted() > 0
    }

    /// How many bytes a tight node wants freed.
    pub(crate) fn wanted(&self) -> u64 {
        self.wanted.load(Ordering::Relaxed)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Records the report of another node. Only the leader gets these.
    pub(crate) fn record(&self, node: u64, report: Report) {
        let mut reports = self.reports.lock();
        reports.nodes.insert(node, (report, Instant::now()));
    }

    pub(crate) fn own_room(&self) -> Option<u64> {
        self.reports.lock().own_room
    }

    /// On the leader: computes and records the room of the best quorum, if that is tight. The followers get the result.
    pub(crate) fn check_room(&self) -> Option<u64> {
        let voters = self.voters();
        let reports = self.reports.lock();
        let room_of = |voter: &u64| match reports.nodes.get(voter) {
            _ if *voter == self.me => Some(reports.own_room),
            Some((report, at)) if at.elapsed() < REPORT_TTL => {
                Some(report.room.or(report.is_low.then_some(0)))
            }
            _ => None,
        };
        let of_quorum = |set: &BTreeSet<u64>| {
            let rooms = set.iter().filter_map(room_of);
            let mut rooms: Vec<u64> = rooms.map(|room| room.unwrap_or(u64::MAX)).collect();
            rooms.sort_unstable_by(|a, b| b.cmp(a));
            rooms.into_iter().take(set.len() / 2 + 1).min()
        };
        let room = voters
            .iter()
            .filter_map(of_quorum)
            .min()
            .filter(|room| *room < u64::MAX);
        drop(reports);
        self.set_quorum_room(room);
        room
    }

    pub(crate) fn set_quorum_room(&self, room: Option<u64>) {
        self.reports.lock().quorum_room = room.map(|room| (room, Instant::now()));
    }

    /// `None`: no quorum is tight.
    pub(crate) fn quorum_room(&self) -> Option<u64> {
        let told = self.reports.lock().quorum_room;
        told.filter(|(_, at)| at.elapsed() < REPORT_TTL)
            .map(|(room, _)| room)
    }

    pub(crate) fn set_stored(&self, stored: Option<Stored>) {
        self.reports.lock().stored = stored;
    }

    pub(crate) fn share(&self) -> Option<u64> {
        let room = self.quorum_room()?;
        share(
            room,
            self.margin.load(Ordering::Relaxed),
            self.reports.lock().stored,
        )
    }

    /// Records whether the leader says that no quorum has space.
    pub(crate) fn set_quorum_full(&self, is_full: bool) {
        self.reports.lock().quorum_full = is_full.then(Instant::now);
    }

    /// On the leader: computes and records whether no quorum has space. The followers get the result.
    pub(crate) fn check_quorum(&self) -> bool {
        let is_full = self.lacks_a_quorum();
        self.set_quorum_full(is_full);
        is_full
    }

    /// Whether the leader said recently that no quorum has space.
    pub(crate) fn is_quorum_full(&self) -> bool {
        let full = self.reports.lock().quorum_full;
        full.is_some_and(|at| at.elapsed() < REPORT_TTL)
    }

    /// The voters with space that answered this node recently. Only the leader knows them.
    pub(crate) fn with_space(&self) -> Vec<NodeId> {
        let voters = self.voters();
        let reports = self.reports.lock();
        let with_space = reports
            .nodes
            .iter()
            .filter(|(_, (report, at))| !report.is_low && at.elapsed() < REPORT_TTL);
        with_space
            .map(|(node, _)| *node)
            .filter(|node| voters.iter().flatten().any(|voter| voter == node))
            .map(NodeId)
            .collect()
    }

    /// A copy, so that the channel's lock is free again at once. Holding it while taking the lock of
    /// [`Self::reports`] could deadlock with a thread that takes them in the other order, once a third one wants to
    /// write to the channel.
    fn voters(&self) -> VoterSets {
        self.voters.borrow().clone()
    }

    /// Whether no quorum has space. Silent voters count as full only if a voter is low. A new leader has not heard from
    /// any voter yet, and must not refuse mail for that.
    fn lacks_a_quorum(&self) -> bool {
        let mut with_space = self.with_space();
        with_space.retain(|node| node.0 != self.me);
        if !self.is_low() {
            with_space.push(NodeId(self.me));
        }
        let is_low = |voter: &u64| {
            if *voter == self.me {
                self.is_low()
            } else {
                let reports = self.reports.lock();
                reports.nodes.get(voter).is_some_and(|(it, _)| it.is_low)
            }
        };
        let voters = self.voters();
        voters.iter().flatten().any(is_low)
            && voters.iter().any(|set| {
                let holders = set
                    .iter()
                    .filter(|voter| with_space.contains(&NodeId(**voter)));
                holders.count() <= set.len() / 2
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(voters: u64) -> DiskSpace {
        let (_, voters) = watch::channel(vec![BTreeSet::from_iter(1..=voters)]);
        DiskSpace::new(1, voters)
    }

    fn low(is_low: bool) -> Report {
        Report { is_low, room: None }
    }

    #[tokio::test(start_paused = true)]
    async fn the_room_that_counts_is_that_of_the_best_quorum_that_answers() {
        let space = space(3);
        let tight = |room| Report {
            is_low: false,
            room: Some(room),
        };
        space.update(1_400, 1_000);
        space.record(2, low(false));
        space.record(3, low(false));
        assert_eq!(space.check_room(), None, "one tight node stops no domain");
        space.record(2, tight(100));
        assert_eq!(space.check_room(), Some(400));
        tokio::time::advance(REPORT_TTL).await;
        assert_eq!(space.share(), None, "the leader says no more");
        space.record(2, tight(100));
        assert_eq!(space.check_room(), Some(100));
    }

    #[test]
    fn temporary_files_go_before_the_node_is_tight() {
        let found = [2_500, 1_750, 1_749].map(|free| spare(free, 1_000));
        assert_eq!(found, [Some(500), Some(0), None]);
        let space = space(1);
        space.update(1_749, 1_000);
        assert!(!space.is_tight());
    }

    #[test]
    fn the_largest_users_stop_first_and_leave_room_for_the_others() {
        let stored = |most, can_evict_finished| {
            Some(Stored {
                most,
                can_evict_finished,
            })
        };
        for (room, stored, share_then, why) in [
            (900, stored(100_000, true), None, "finished mail goes first"),
            (900, None, None, "the mail is not counted yet"),
            (
                900,
                stored(100_000, false),
                Some(50_000),
                "only the largest",
            ),
            (
                900,
                stored(10, false),
                Some(450),
                "other files fill the disk",
            ),
            (
                400,
                stored(100_000, false),
                Some(400),
                "a second large user",
            ),
            (
                400,
                stored(100_000, true),
                Some(400),
                "eviction is too slow",
            ),
        ] {
            assert_eq!(share(room, 1_000, stored), share_then, "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn mail_is_taken_while_a_quorum_that_answers_has_room() {
        let space = space(3);
        assert!(
            !space.check_quorum(),
            "no voter is low, so a silent one does not matter"
        );
        space.record(2, low(true));
        space.record(3, low(false));
        assert!(!space.check_quorum());
        assert_eq!(space.with_space(), [NodeId(3)]);
        space.record(3, low(true));
        assert!(space.check_quorum() && space.is_quorum_full());
        space.record(3, low(false));
        assert!(!space.check_quorum() && !space.is_quorum_full());
        // One of three is silent, so both others need space.
        tokio::time::advance(REPORT_TTL).await;
        space.record(2, low(true));
        assert!(space.check_quorum());
        space.record(2, low(false));
        assert!(!space.check_quorum());
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_leader_said_is_forgotten_when_it_says_no_more() {
        let space = space(3);
        space.set_quorum_full(true);
        assert!(space.is_quorum_full());
        tokio::time::advance(REPORT_TTL).await;
        assert!(!space.is_quorum_full());
    }

    /// Two threads record reports, one tells them, and one changes the membership.
    #[test]
    fn reports_and_changes_of_the_voters_do_not_deadlock() {
        const TIMES: u64 = 20_000;
        let (changes, voters) = watch::channel(vec![BTreeSet::from_iter(1..=3)]);
        let space = DiskSpace::new(1, voters);
        space.update(0, 10);
        let turns: [&(dyn Fn(u64) + Sync); 4] = [
            &|_| _ = space.check_quorum(),
            &|_| drop(space.with_space()),
            &|turn| space.record(2 + turn % 2, low(turn % 3 == 0)),
            &|_| _ = changes.send_if_modified(|_| false),
        ];
        let (done, is_done) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            for turn in turns {
                let done = done.clone();
                scope.spawn(move || {
                    (0..TIMES).for_each(turn);
                    done.send(()).unwrap();
                });
            }
            for _ in turns {
                let waited = is_done.recv_timeout(Duration::from_secs(60));
                if waited.is_err() {
                    // The threads never end, so the scope would not end either.
                    eprintln!("the threads are in a deadlock");
                    std::process::abort();
                }
            }
        });
    }

    #[tokio::test]
    async fn a_node_is_low_before_it_is_full() {
        let space = space(1);
        assert_eq!(space.update(10, 10), None);
        assert_eq!(space.update(9, 10), Some(true));
        assert!(space.is_low() && !space.is_full() && space.check_quorum());
        assert_eq!(space.update(4, 10), None);
        assert!(space.is_full());
        assert_eq!(space.update(10, 10), Some(false));
        assert!(!space.is_low() && !space.is_full() && !space.check_quorum());
    }
}
