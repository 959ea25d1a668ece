//! Finds messages for a `Review`: those that have expired, are late, or are refused and due for a retry. The ledger
//! checks each again, so a message that is found too early, or by a wrong clock, does no harm.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{
    BATCH_BYTES, Command, KvError, KvRead, REVIEW_MAX, Seq, State, is_due_for_retry,
};
use holdfast_mail::{Domain, Timestamp};
use holdfast_transport::primary::real_mail::RealMail;
use tokio::time::Instant;

/// How often domains with mail are searched. An expiry or a retry can be late by this much.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);

/// Domains in one search. The next search resumes after them, so that a mass outage does not keep the node busy.
const DOMAINS_MAX: usize = 1024;

/// Rows of one domain that are read in one search.
const ROWS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct Reviewer {
    last: Option<Instant>,
    /// The last domain that was searched, if more may follow.
    after: Option<Domain>,
    /// The cursors from the last pass over all domains.
    cursors: BTreeMap<Domain, Cursors>,
    /// The cursors from this pass. They replace the old ones, so only domains with mail keep an entry.
    next_cursors: BTreeMap<Domain, Cursors>,
}

/// Where the next search of a domain's mail begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cursors {
    /// The senders of the mail up to here know that it is late.
    notified_up_to: Option<Seq>,
    /// The last search ended here after `ROWS_MAX` rows, and there are more.
    queued: Option<Seq>,
    refused: Option<Seq>,
    on_hold: Option<Seq>,
}

impl Reviewer {
    pub(super) fn search_now(&mut self) {
        self.last = None;
    }

    /// The commands to propose. `None`: it is too early for another search.
    pub(super) fn due(
        &mut self,
        view: &dyn KvRead,
        now: Timestamp,
    ) -> Result<Option<Vec<Command>>, KvError> {
        if self
            .last
            .is_some_and(|last| last.elapsed() < REVIEW_INTERVAL)
        {
            return Ok(None);
        }
        self.last = Some(Instant::now());
        let mut commands = Vec::new();
        let domains = query::domains_with_mail(view, self.after.as_ref(), DOMAINS_MAX)?;
        for domain in &domains {
            let mut cursor = self.cursors.get(domain).copied().unwrap_or_default();
            let seqs = of_domain(&mut cursor, view, domain, now)?;
            if cursor != Cursors::default() {
                self.next_cursors.insert(domain.clone(), cursor);
            }
            for seqs in batches(view, domain, seqs)? {
                commands.push(RealMail::read(view, domain, now)?.review(seqs)?);
            }
        }
        self.after = domains.get(DOMAINS_MAX - 1).cloned();
        if self.after.is_none() {
            self.cursors = std::mem::take(&mut self.next_cursors);
        }
        Ok(Some(commands))
    }
}

/// Splits the messages into those of single commands, by their number and by the size of their envelopes.
fn batches(view: &dyn KvRead, domain: &Domain, seqs: Vec<Seq>) -> Result<Vec<Vec<Seq>>, KvError> {
    let mut batches = Vec::<Vec<Seq>>::new();
    let mut bytes = 0;
    for seq in seqs {
        match batches.last_mut() {
            Some(batch) if batch.len() < REVIEW_MAX && bytes < BATCH_BYTES => batch.push(seq),
            _ => {
                batches.push(vec![seq]);
                bytes = 0;
            }
        }
        if let Some((_, row)) = query::open_at(view, domain, &State::OPEN, seq)?.pop() {
            bytes += query::envelope_bytes(view, row.message)?;
        }
    }
    Ok(batches)
}

fn of_domain(
    cursors: &mut Cursors,
    view: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Vec<Seq>, KvError> {
    let policy = query::policy(view, domain)?;
    let has_waited = |row: &QueueEntry, time: Option<Duration>| {
        let Some(time) = time else { return Ok(false) };
        // The message's id has the time of the accepting node. A wrong clock there would block the mail behind it.
        let envelope = query::envelope(view, row.message)?;
        Ok(envelope.is_some_and(|envelope| envelope.received_at.plus(time) <= now))
    };
    // The oldest come first. If one is within its lifetime, those behind it are too. An older one may have been given
    // more time, and is skipped.
    let expiry = |row: &QueueEntry| {
        let envelope = policy.lifetime.map(|_| query::envelope(view, row.message));
        let received_at = envelope.transpose()?.flatten().map(|it| it.received_at);
        Ok(match received_at {
            Some(at) if policy.lifetime_ends_at(at).is_some_and(|end| end <= now) => {
                let is_expired = row.expires_at(&policy, at).is_some_and(|end| end <= now);
                is_expired.then_some(true)
            }
            _ => Some(false),
        })
    };
    let queued = |after, limit| query::queued(view, domain, after, limit);
    let (mut due, more) = walk(cursors.queued, queued, expiry)?;
    cursors.queued = more;
    let delay = query::delay_notice(view, domain, &policy)?;
    if delay.is_some() {
        let mut notified_up_to = cursors.notified_up_to;
        let (late, _) = walk(cursors.notified_up_to, queued, |row| {
            let late = has_waited(row, delay)?;
            if late && row.delay_notified {
                notified_up_to = Some(row.seq);
                return Ok(None);
            }
            Ok(Some(late))
        })?;
        due.extend(late);
        cursors.notified_up_to = notified_up_to;
    } else {
        cursors.notified_up_to = None;
    }
    // Each refused message has its own time for the next try, but they expire in order.
    let mut may_expire = true;
    let (refused, more) = walk(
        cursors.refused,
        |after, limit| query::refused_after(view, domain, after, limit),
        |row| {
            let is_expired = if may_expire { expiry(row)? } else { None };
            may_expire &= is_expired != Some(false);
            let again = is_due_for_retry(policy.probation, row.retry_at, now);
            Ok((again || is_expired == Some(true)).then_some(true))
        },
    )?;
    due.extend(refused);
    cursors.refused = more;
    let (on_hold, more) = walk(
        cursors.on_hold,
        |after, limit| query::on_hold(view, domain, after, limit),
        |row| {
            let discard = row.discard_at.is_some_and(|at| at <= now);
            Ok(discard.then_some(true))
        },
    )?;
    due.extend(on_hold);
    cursors.on_hold = more;
    due.sort_unstable();
    due.dedup();
    Ok(due)
}

/// Collects rows for which `which` returns `true`, until it returns `false`. `None` skips a row. Also returns where the
/// next search begins, if this one read `ROWS_MAX` rows and there may be more.
fn walk(
    from: Option<Seq>,
    read: impl Fn(Option<Seq>, usize) -> Result<Vec<QueueEntry>, KvError>,
    mut which: impl FnMut(&QueueEntry) -> Result<Option<bool>, KvError>,
) -> Result<(Vec<Seq>, Option<Seq>), KvError> {
    let mut found = Vec::new();
    let mut last = None;
    for (looked, row) in query::in_order(from, read).enumerate() {
        let row = row?;
        // The rows of one message stay in one search.
        if looked >= ROWS_MAX && last != Some(row.seq) {
            return Ok((found, last));
        }
        last = Some(row.seq);
        match which(&row)? {
            Some(true) => found.push(row.seq),
            Some(false) => break,
            None => {}
        }
    }
    Ok((found, None))
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{Counting, TestState, envelope};
    use holdfast_ledger::{Batch, Disposal, MemoryKv, PolicyChange, Reply, apply_batch};
    use holdfast_mail::MessageId;

    use super::*;

    const START: u64 = 1_800_000_000_000;
    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;

    fn domain() -> Domain {
        Domain::parse("example.org").unwrap()
    }

    struct World {
        kv: MemoryKv,
        index: u64,
        now: u64,
        reviewer: Reviewer,
    }

    impl World {
        fn new(policy: PolicyChange) -> Self {
            let mut world = Self {
                kv: MemoryKv::new(),
                index: 0,
                now: START,
                reviewer: Reviewer::default(),
            };
            world.enter(TestState::new_domain("example.org"));
            world.enter(Command::SetPolicy {
                domain: domain(),
                change: policy,
            });
            world
        }

        fn enter(&mut self, command: Command) -> Reply {
            self.index += 1;
            let batch = Batch {
                at: Timestamp(self.now),
                commands: vec![command],
            };
            let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new());
            replies.unwrap().remove(0)
        }

        /// Accepts a message on a node whose clock is `ahead_ms` ahead.
        fn accept(&mut self, ahead_ms: u64) -> MessageId {
            self.accept_for("example.org", ahead_ms)
        }

        fn accept_for(&mut self, domain: &str, ahead_ms: u64) -> MessageId {
            let id = MessageId::new(Timestamp(self.now + ahead_ms), u128::from(self.index));
            let accepted = self.enter(Command::Accept {
                envelope: envelope(id, &format!("joe@{domain}")),
            });
            assert!(matches!(accepted, Reply::Accepted { .. }), "{accepted:?}");
            id
        }

        fn dispose(&mut self, how: Disposal, id: MessageId) {
            let disposed = self.enter(Command::Dispose {
                domain: domain(),
                how,
                messages: vec![id],
                queued: false,
                by: String::new(),
                states: Vec::new(),
            });
            assert!(
                matches!(disposed, Reply::Disposed { messages: 1, .. }),
                "{disposed:?}"
            );
        }

        /// Reviews the messages that are due. Returns their number.
        fn review(&mut self) -> usize {
            self.reviewer.last = None;
            let found = self.reviewer.due(&self.kv, Timestamp(self.now));
            let commands = found.unwrap().unwrap();
            let mut count = 0;
            for command in commands {
                if let Command::Review { seqs, .. } = &command {
                    count += seqs.len();
                }
                self.enter(command);
            }
            count
        }
    }

    #[tokio::test]
    async fn a_search_reads_a_part_of_many_domains_and_the_next_one_goes_on() {
        let mut world = World::new(PolicyChange::default());
        world.accept(0);
        world.now += DAY;
        for name in (0..DOMAINS_MAX).map(|number| format!("a{number}.test")) {
            world.enter(TestState::new_domain(&name));
            world.accept_for(&name, 0);
        }
        world.now += 4 * DAY;
        assert_eq!([world.review(), world.review()], [0, 1]);
        world.now += DAY;
        assert_eq!(world.review(), DOMAINS_MAX);
    }

    #[tokio::test]
    async fn a_search_reads_no_further_than_the_first_message_that_is_not_due() {
        let mut world = World::new(PolicyChange::default());
        for _ in 0..300 {
            world.accept(0);
        }
        let view = Counting::new(&world.kv);
        let due = world.reviewer.due(&view, Timestamp(world.now));
        assert_eq!(due, Ok(Some(Vec::new())));
        assert!(view.rows.get() < 20, "{:?}", view.rows);
    }

    #[tokio::test]
    async fn one_message_dated_by_a_wrong_clock_keeps_none_behind_it_from_expiring() {
        for ahead in [0, 30 * DAY] {
            let mut world = World::new(PolicyChange {
                lifetime_ms: Some(DAY),
                ..PolicyChange::default()
            });
            world.accept(ahead);
            world.accept(0);
            world.now += HOUR;
            world.accept(0);
            assert_eq!(world.review(), 0);
            world.now += DAY - HOUR;
            assert_eq!(world.review(), 2, "{ahead} ms ahead");
            world.now += HOUR;
            assert_eq!(world.review(), 1, "{ahead} ms ahead");
        }
    }

    #[tokio::test]
    async fn the_notice_of_a_delay_waits_for_no_wrong_clock() {
        let mut world = World::new(PolicyChange {
            delay_ms: Some(HOUR),
            ..PolicyChange::default()
        });
        world.accept(30 * DAY);
        world.accept(0);
        world.now += HOUR;
        assert_eq!(world.review(), 2);
        assert_eq!(world.review(), 0, "their senders know");
    }

    #[tokio::test]
    async fn deleted_mail_is_dropped_however_much_is_kept_back_before_it() {
        let mut world = World::new(PolicyChange::default());
        for _ in 0..ROWS_MAX + 256 {
            let id = world.accept(0);
            world.dispose(Disposal::Hold, id);
        }
        let deleted = world.accept(0);
        world.dispose(Disposal::Delete, deleted);
        world.now += 2 * DAY;
        let reviewed = world.review() + world.review();
        assert_eq!(reviewed, 1);
        let on_hold = query::on_hold(&world.kv, &domain(), None, ROWS_MAX * 2).unwrap();
        assert!(on_hold.iter().all(|row| row.message != deleted));
    }
}
