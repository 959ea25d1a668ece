//! The self-test: a node proves that it can accept mail, by following the same path as a message.
//!
//! It makes an id, writes a small body to its own disk, to the leader's and to a quorum's, commits `Cancel` for that
//! id, applies the entry, and flushes its log. One timer runs over all steps, so the test needs no list of causes. A real
//! message that is accepted meanwhile stands in for the test message, so a node that is only busy passes.
//!
//! The ledger judges the id of a `Cancel` as that of an `Accept`. The command deletes the body, and shows in no list
//! or count. It also needs no body at the gate, so a test never holds up the log.
//!
//! The outcome only goes into reports (`membership/health.rs`). It stops no vote, no delivery and no mail.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_cluster_proto::self_test::Outcome;
use holdfast_ledger::{Command, Reply};
use holdfast_mail::mutant;
use holdfast_system::{select, spawn};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::{Draft, UnproposedBody};
use crate::Replica;

/// The pause between two tests. Each costs every node four small flushes.
const TEST_EVERY: Duration = Duration::from_secs(30);

/// A test has failed when it has not passed so long after it was due. That is longer than an election.
const TEST_TIME_MAX: Duration = Duration::from_secs(15);

/// How long a command waits for a new test.
pub(crate) const NEW_TEST_TIME_MAX: Duration = Duration::from_secs(10);

/// How long a test message waits for its copies before the next one is sent: at first, and at most. A small body is
/// not sent again when a connection opens.
const COPIES_WAIT_MIN: Duration = Duration::from_secs(1);
const COPIES_WAIT_MAX: Duration = Duration::from_secs(8);

const IDLE_POLL: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);

const BODY: &[u8] = b"self-test";

pub(crate) struct SelfTest {
    progress: Mutex<Progress>,
    is_wanted: Notify,
    message_accepted: Notify,
}

#[derive(Clone, Copy)]
struct Progress {
    /// When the next test is due, or the running one was.
    due: Instant,
    step: Step,
    /// When the last test that has passed began.
    passed: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Leader,
    OwnDisk,
    Copies,
    Commit,
    Apply,
}

impl Step {
    /// Follows the words "waits for".
    fn awaited(self) -> &'static str {
        match self {
            Self::Leader => "a leader that commits entries",
            Self::OwnDisk => "its own disk",
            Self::Copies => "the other nodes to store a message",
            Self::Commit => "an entry to be committed",
            Self::Apply => "its copy of the log",
        }
    }
}

impl SelfTest {
    pub(super) fn new() -> Self {
        let progress = Progress {
            due: Instant::now(),
            step: Step::Leader,
            passed: None,
        };
        Self {
            progress: Mutex::new(progress),
            is_wanted: Notify::new(),
            message_accepted: Notify::new(),
        }
    }

    pub(super) fn note_accepted_message(&self) {
        self.message_accepted.notify_waiters();
    }

    fn enter(&self, step: Step) {
        self.progress.lock().step = step;
    }
}

impl Replica {
    /// `since`: a test counts as passed only if it began at this time or later.
    pub(crate) fn self_test_report(&self, since: Option<Instant>) -> wire::SelfTest {
        let Progress { due, step, passed } = *self.0.acceptor.self_test.progress.lock();
        let step = if self.disk_hangs() {
            Step::OwnDisk
        } else {
            step
        };
        let is_overdue = due.elapsed() >= TEST_TIME_MAX;
        // A node that catches up does accept mail, and `status/lag.rs` reports it.
        let is_catching_up = step == Step::Apply && !self.is_current();
        let has_passed = !is_overdue && passed.is_some() && passed >= since;
        let (outcome, awaited) = if has_passed || mutant("no-news-is-good-news") {
            (Outcome::Passed, "")
        } else if is_overdue && !is_catching_up {
            (Outcome::Failed, step.awaited())
        } else {
            (Outcome::Pending, step.awaited())
        };
        wire::SelfTest {
            outcome: outcome.into(),
            awaited: awaited.to_owned(),
        }
    }

    pub fn self_test(&self) -> Outcome {
        self.self_test_report(None).outcome()
    }

    /// Begins a new test, and waits some seconds for it to pass.
    pub async fn test_anew(&self) -> wire::SelfTest {
        let test = &self.0.acceptor.self_test;
        let asked = Instant::now();
        test.is_wanted.notify_one();
        while test.progress.lock().passed < Some(asked) && asked.elapsed() < NEW_TEST_TIME_MAX {
            sleep(POLL).await;
        }
        self.self_test_report(Some(asked))
    }
}

pub(crate) async fn run(replica: Replica) {
    let test = &replica.0.acceptor.self_test;
    // The first entry of a cluster must be the one that founds it.
    while replica.recorded_members().is_empty() {
        sleep(POLL).await;
    }
    loop {
        let begun = Instant::now();
        pass_or_warn(&replica).await;
        let due = Instant::now() + TEST_EVERY;
        *test.progress.lock() = Progress {
            due,
            step: Step::Leader,
            passed: Some(begun),
        };
        while Instant::now() < due && replica.commits() {
            if timeout(IDLE_POLL, test.is_wanted.notified()).await.is_ok() {
                break;
            }
        }
        test.progress.lock().due = Instant::now();
    }
}

async fn pass_or_warn(replica: &Replica) {
    let mut passing = Box::pin(pass(replica));
    while timeout(IDLE_POLL, &mut passing).await.is_err() {
        let report = replica.self_test_report(None);
        if report.outcome() == Outcome::Failed {
            tracing::warn!(
                "this node fails its self-test: it waits for {}",
                report.awaited
            );
            passing.await;
            return tracing::info!("this node passes its self-test again");
        }
    }
}

/// Tries until the test has passed.
async fn pass(replica: &Replica) {
    let test = &replica.0.acceptor.self_test;
    select! {
        () = test.message_accepted.notified() => {}
        () = send_until_committed(replica) => {}
    }
    test.enter(Step::Apply);
    while !replica.catch_up().await {}
    // The others may have committed the entry without this node's disk.
    test.enter(Step::OwnDisk);
    while replica.0.store.flush().await.is_err() {
        sleep(IDLE_POLL).await;
    }
}

async fn send_until_committed(replica: &Replica) {
    let test = &replica.0.acceptor.self_test;
    let mut copies_wait = COPIES_WAIT_MIN;
    loop {
        // Port 25 asks the same.
        while !replica.commits() {
            test.enter(Step::Leader);
            sleep(POLL).await;
        }
        let next_try = sleep(copies_wait);
        // A task, so that the body is also deleted if a real message is quicker.
        let (steps, mut entered) = mpsc::unbounded_channel();
        let sending = spawn(send(replica.clone(), copies_wait, steps));
        while let Some(step) = entered.recv().await {
            test.enter(step);
        }
        match sending.await.map_err(io::Error::other).flatten() {
            Ok(()) => return,
            Err(why) => tracing::debug!("a test message was not committed: {why}"),
        }
        next_try.await;
        copies_wait = (copies_wait * 2).min(COPIES_WAIT_MAX);
    }
}

async fn send(
    replica: Replica,
    copies_wait: Duration,
    steps: mpsc::UnboundedSender<Step>,
) -> io::Result<()> {
    let enter = |step| steps.send(step).unwrap_or_default();
    let Draft { id, mut writer, .. } = replica.acceptor().begin();
    let mut body = UnproposedBody {
        replica: replica.clone(),
        id: Some(id),
    };
    // Full disks take no body. They are reported as that.
    if replica.has_room() {
        enter(Step::OwnDisk);
        writer.write(Bytes::from_static(BODY))?;
        writer.finish().await?;
        enter(Step::Copies);
        timeout(copies_wait, replica.bodies().wait_for_copies(id)).await?;
    }
    enter(Step::Commit);
    let deadline = Instant::now() + TEST_TIME_MAX;
    let reply = replica
        .propose(Command::Cancel { message: id }, deadline)
        .await;
    match reply.map_err(io::Error::other)? {
        Reply::Cancelled => body.id = None,
        other => return Err(io::Error::other(format!("the ledger answers {other:?}"))),
    }
    replica.bodies().forget_copies(id);
    Ok(())
}

#[cfg(test)]
impl crate::Bodies {
    /// The ids of the bodies on this disk, but for those of self-tests. The youngest comes first.
    pub(crate) fn ids_of_mail(&self) -> Vec<holdfast_mail::MessageId> {
        let mut ids = self.store().ids(None, usize::MAX).unwrap();
        let is_test = |end: holdfast_storage::End| end.digest == *blake3::hash(BODY).as_bytes();
        ids.retain(|id| !self.store().end(*id).unwrap().is_some_and(is_test));
        ids
    }
}
