//! Targets, and their queued and sent notices.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{Announced, Event, SentNotice, Target};
use crate::{KvError, KvRead, Seq, row, tables};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedNotice {
    pub owner: Option<Domain>,
    pub target: u32,
    pub number: Seq,
    pub event: Event,
    pub attempts: u32,
    pub last_reply: String,
    pub next_at: Timestamp,
}

pub fn announced(kv: &dyn KvRead, domain: &Domain) -> Result<Announced, KvError> {
    Ok(row::get(kv, &tables::announced(domain))?.unwrap_or_default())
}

pub fn targets(kv: &dyn KvRead, owner: Option<&Domain>) -> Result<Vec<Target>, KvError> {
    let row: Option<proto::TargetsRow> = row::get(kv, &tables::targets(owner))?;
    Ok(row.unwrap_or_default().targets)
}

/// The last notices that were delivered or dropped, the oldest first.
pub fn sent_notices(kv: &dyn KvRead, owner: Option<&Domain>) -> Result<Vec<SentNotice>, KvError> {
    let row: Option<proto::SentNoticesRow> = row::get(kv, &tables::sent_notices(owner))?;
    Ok(row.unwrap_or_default().sent)
}

/// The number of queued notices, for all targets.
pub fn queued_notices(kv: &dyn KvRead) -> Result<u64, KvError> {
    let row: Option<proto::NoticeCountRow> = row::get(kv, tables::NOTICE_COUNT)?;
    Ok(row.unwrap_or_default().queued)
}

pub fn notices(
    kv: &dyn KvRead,
    owner: Option<&Domain>,
    target: u32,
    limit: usize,
) -> Result<Vec<QueuedNotice>, KvError> {
    row::list(kv, &tables::notices(owner, target), &[], limit, notice)
}

/// The first notice of the next target that has one.
pub fn next_notice(
    kv: &dyn KvRead,
    after: Option<&QueuedNotice>,
) -> Result<Option<QueuedNotice>, KvError> {
    let last = |it: &QueuedNotice| tables::notice(it.owner.as_ref(), it.target, Seq(u64::MAX));
    let first = kv
        .scan(tables::NOTICES, &after.map_or_else(Vec::new, last), 1)?
        .pop();
    first.map(|(key, value)| notice(&key, &value)).transpose()
}

fn notice(key: &[u8], value: &[u8]) -> Result<QueuedNotice, KvError> {
    let (owner, target) = tables::notice_of(key)?;
    let row: proto::NoticeRow = row::decode(key, value)?;
    Ok(QueuedNotice {
        owner,
        target,
        number: tables::seq_of(key)?,
        event: row.event.unwrap_or_default(),
        attempts: row.attempts,
        last_reply: row.last_reply,
        next_at: Timestamp(row.next_at_ms),
    })
}
