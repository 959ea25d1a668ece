//! Writes the rows of finished mail, together with their two indexes and their counts. Also expires and evicts them.

use std::time::Duration;

use holdfast_mail::{Domain, MessageId, mutant};
use holdfast_proto::ledger as proto;

use super::Rank;
use crate::customers::allowance;
use crate::mail::message;
use crate::row::unreadable;
use crate::{
    BATCH_BYTES, Content, Ended, Finished, FinishedCounts, Kv, KvError, KvRead, Metered, Reply,
    Seq, Tx, level, query, row, tables,
};

/// Finished messages that one Sweep or eviction changes, so that it does not delay the commands after it.
pub const SWEEP_FINISHED_MAX: usize = 500;

/// Missed mail stays listed until a person dismisses it. After its time, it is looked at again at this interval.
const MISSED_LISTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// Adds recipients to the domain's row of their message. If the row exists, the later deadlines apply.
pub(crate) fn add(kv: &mut dyn Kv, owner: &Domain, mut new: Finished) -> Result<(), KvError> {
    let old = query::finished_at(kv, owner, new.seq)?;
    if let Some(old) = &old {
        new.recipients.extend(old.recipients.iter().cloned());
        new.listed_until = new.listed_until.max(old.listed_until);
        new.content = match (old.content, new.content) {
            (Content::Kept { until: old }, Content::Kept { until }) => Content::Kept {
                until: until.max(old),
            },
            // The evicted content still exists, because open recipients needed it. It can be evicted again.
            (Content::Evicted, Content::Kept { .. }) => Content::Kept {
                until: new.listed_until,
            },
            (Content::Removed, new) => new,
            (old, _) => old,
        };
    }
    new.recipients.sort_by_key(|to| to.recipient);
    write(kv, owner, old.as_ref(), Some(&new))
}

/// A row without recipients is deleted. If its content is no longer kept, the caller releases the message.
pub(crate) fn replace(
    kv: &mut dyn Kv,
    owner: &Domain,
    old: &Finished,
    new: &Finished,
) -> Result<(), KvError> {
    let new = Some(new).filter(|new| !new.recipients.is_empty());
    write(kv, owner, Some(old), new)
}

pub(crate) fn remove(kv: &mut dyn Kv, owner: &Domain, old: &Finished) -> Result<(), KvError> {
    write(kv, owner, Some(old), None)
}

fn write(
    kv: &mut dyn Kv,
    owner: &Domain,
    old: Option<&Finished>,
    new: Option<&Finished>,
) -> Result<(), KvError> {
    let Some(mail) = new.or(old) else {
        return Ok(());
    };
    let due = |it: &Finished| tables::finished_due(it.rank(), it.due_at(), it.seq, owner);
    let key = tables::finished(owner, mail.seq);
    if let Some(old) = old {
        kv.delete(&due(old));
    }
    match new {
        Some(new) => {
            kv.put(&due(new), &[]);
            row::put(kv, &key, &new.to_row());
        }
        None => kv.delete(&key),
    }
    if old.is_some() != new.is_some() {
        let key = tables::finished_of(mail.message);
        let mut of: proto::FinishedOfRow = row::get(kv, &key)?.unwrap_or_default();
        of.seq = mail.seq.0;
        of.domains.retain(|domain| domain != owner.as_str());
        of.domains.extend(new.map(|_| owner.to_string()));
        if of.domains.is_empty() {
            kv.delete(&key);
        } else {
            row::put(kv, &key, &of);
        }
    }
    let [was_kept, is_kept] = [old, new].map(|it| it.map_or(0, Finished::kept_bytes));
    if was_kept != is_kept {
        allowance::apply::change(kv, owner, |row| {
            row.kept_bytes = row
                .kept_bytes
                .saturating_sub(was_kept)
                .saturating_add(is_kept);
        })?;
    }
    let [old, new] = [old, new].map(|it| it.map(Finished::counts).unwrap_or_default());
    if old != new {
        count(kv, &tables::finished_counts(owner), old, new)?;
        count(kv, tables::FINISHED_TOTAL, old, new)?;
    }
    Ok(())
}

fn count(
    kv: &mut dyn Kv,
    key: &[u8],
    old: FinishedCounts,
    new: FinishedCounts,
) -> Result<(), KvError> {
    let all: FinishedCounts = row::get(kv, key)?.unwrap_or_default();
    let of = |field: fn(&FinishedCounts) -> u64| {
        let sum = field(&all).saturating_add(field(&new));
        let sum = sum.checked_sub(field(&old));
        sum.ok_or_else(|| unreadable(key, "more mail is removed than was counted"))
    };
    let all = FinishedCounts {
        delivered: of(|it| it.delivered)?,
        bounced: of(|it| it.bounced)?,
        dropped: of(|it| it.dropped)?,
        discarded: of(|it| it.discarded)?,
        missed: of(|it| it.missed)?,
        expired: of(|it| it.expired)?,
        content_bytes: of(|it| it.content_bytes)?,
    };
    if all == FinishedCounts::default() {
        kv.delete(key);
    } else {
        row::put(kv, key, &all);
    }
    Ok(())
}

/// Removes content and rows whose time is over. Returns whether there may be more.
pub(crate) fn sweep(tx: &mut Tx<'_>) -> Result<bool, KvError> {
    let mut due = Vec::new();
    for rank in Rank::ALL {
        let first = query::finished_by_time(tx.kv, rank, SWEEP_FINISHED_MAX)?;
        due.extend(first.into_iter().take_while(|(at, ..)| *at <= tx.now));
    }
    due.sort();
    due.truncate(SWEEP_FINISHED_MAX);
    let mut room = Room::new();
    let mut last = None;
    for (at, seq, owner) in &due {
        if room.is_used_up() {
            break;
        }
        last = Some(*at);
        let old = room.take(tx.kv, owner, *seq)?;
        let mut new = old.clone();
        if old.listed_until <= tx.now {
            if raises_alarm(tx.kv, owner, &old)? {
                new.listed_until = tx.now.plus(MISSED_LISTED_FOR);
            } else {
                new.recipients.clear();
            }
        }
        new.content = Content::Removed;
        replace(tx.kv, owner, &old, &new)?;
        message::release(tx, old.message)?;
    }
    let more = room.is_used_up();
    if let Some(last) = last {
        // A RocksDB scan may have to step over every deleted row, so the next search begins here.
        let until_ms = if more { last.0 } else { tx.now.0 };
        let swept = proto::FinishedSweptRow { until_ms };
        row::put(tx.kv, tables::FINISHED_SWEPT, &swept);
    }
    Ok(more)
}

/// Whether the mail is missed, and its domain still has a customer who can see that.
fn raises_alarm(kv: &dyn KvRead, owner: &Domain, mail: &Finished) -> Result<bool, KvError> {
    Ok(mail.recipients.iter().any(Ended::is_missed)
        && query::level(kv)? >= level::UNANSWERED_MAIL
        && query::domain(kv, owner)?.is_some()
        && !mutant("missed-mail-ends-by-time"))
}

/// Removes content, in the order of `ranks` and then of its time, until no more than `content_bytes` are left.
pub(crate) fn evict(tx: &mut Tx<'_>, ranks: &[Rank], content_bytes: u64) -> Result<Reply, KvError> {
    let mut kept = query::finished_total(tx.kv)?.content_bytes;
    let mut room = Room::new();
    for &rank in ranks {
        for (_, seq, owner) in query::finished_by_time(tx.kv, rank, room.messages)? {
            if kept <= content_bytes || room.is_used_up() {
                break;
            }
            let old = room.take(tx.kv, &owner, seq)?;
            lose_content(tx.kv, &owner, &old, Content::Evicted)?;
            message::release(tx, old.message)?;
            kept = kept.saturating_sub(old.len);
        }
    }
    Ok(Reply::Disposed {
        messages: (SWEEP_FINISHED_MAX - room.messages) as u64,
        more: room.is_used_up() && kept > content_bytes,
    })
}

fn lose_content(
    kv: &mut dyn Kv,
    owner: &Domain,
    old: &Finished,
    content: Content,
) -> Result<(), KvError> {
    let new = Finished {
        content,
        ..old.clone()
    };
    replace(kv, owner, old, &new)
}

/// No node has the content of the message. Its fates stay listed.
pub(crate) fn content_is_lost(kv: &mut dyn Kv, message: MessageId) -> Result<(), KvError> {
    for (owner, old) in query::finished_message(kv, message)? {
        if old.has_content() {
            lose_content(kv, &owner, &old, Content::Removed)?;
        }
    }
    Ok(())
}

/// Deletes all finished mail of a domain, so that its next owner does not see it.
pub(crate) fn forget(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let all = query::finished(tx.kv, domain, None, usize::MAX)?;
    purge(tx, domain, &all)
}

/// Deletes these rows, and the content that nothing else needs.
pub(crate) fn purge(tx: &mut Tx<'_>, owner: &Domain, mail: &[Finished]) -> Result<(), KvError> {
    for old in mail {
        remove(tx.kv, owner, old)?;
        message::release(tx, old.message)?;
    }
    Ok(())
}

/// How much more finished mail one command may change.
struct Room {
    messages: usize,
    bytes: usize,
}

impl Room {
    fn new() -> Self {
        Self {
            messages: SWEEP_FINISHED_MAX,
            bytes: BATCH_BYTES,
        }
    }

    fn is_used_up(&self) -> bool {
        self.messages == 0 || self.bytes == 0
    }

    /// Reads and counts a row that must exist, because the index by time names it.
    fn take(&mut self, kv: &dyn KvRead, owner: &Domain, seq: Seq) -> Result<Finished, KvError> {
        let missing = || unreadable(&tables::finished(owner, seq), "an index has it");
        let read = Metered::new(kv);
        let mail = query::finished_at(&read, owner, seq)?.ok_or_else(missing)?;
        self.messages -= 1;
        self.bytes = self.bytes.saturating_sub(read.bytes());
        Ok(mail)
    }
}
