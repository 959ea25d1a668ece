//! SettleNotices, and the queues of notices: one for each target, in the order of the events.

use holdfast_mail::routing::retry;
use holdfast_mail::{Domain, NodeId};
use holdfast_proto::ledger as proto;

use super::{Event, SENT_KEPT, SentNotice};
use crate::customers::server_change;
use crate::mail::lease::bounce_sender;
use crate::mail::queue::message_rows::shortened;
use crate::{
    Kv, KvError, Refusal, Reply, ReportFate, ReportOutcome, Seq, Tx, query, refuse, row, tables,
};

/// Notices that one command deletes. An operator's target may have some for each domain.
const FORGOTTEN_MAX: usize = 1_000;

/// The owner of a target, and its id.
pub(crate) type To<'a> = (Option<&'a Domain>, u32);

pub(crate) fn queue(tx: &mut Tx<'_>, (owner, target): To<'_>, event: Event) -> Result<(), KvError> {
    let mut count: proto::NoticeCountRow =
        row::get(tx.kv, tables::NOTICE_COUNT)?.unwrap_or_default();
    count.made += 1;
    count.queued += 1;
    row::put(tx.kv, tables::NOTICE_COUNT, &count);
    let notice = proto::NoticeRow {
        event: Some(event),
        next_at_ms: tx.now.0,
        ..proto::NoticeRow::default()
    };
    row::put(
        tx.kv,
        &tables::notice(owner, target, Seq(count.made)),
        &notice,
    );
    Ok(())
}

pub(crate) fn settle(
    tx: &mut Tx<'_>,
    node: NodeId,
    epoch: u64,
    (owner, target): To<'_>,
    outcomes: &[ReportOutcome],
) -> Result<Reply, KvError> {
    if !bounce_sender::is_held_by(tx.kv, node, epoch)? {
        return refuse(Refusal::Fenced);
    }
    let known = query::targets(tx.kv, owner)?
        .into_iter()
        .find(|it| it.id == target);
    let mut ended = Vec::new();
    for outcome in outcomes {
        let key = tables::notice(owner, target, outcome.seq);
        let Some(mut notice) = row::get::<proto::NoticeRow>(tx.kv, &key)? else {
            continue;
        };
        if outcome.fate == ReportFate::Deferred {
            notice.attempts = notice.attempts.saturating_add(1);
            notice.last_reply = shortened(&outcome.reply);
            let next_at = tx.now.plus(retry::notice_delay(notice.attempts));
            notice.next_at_ms = next_at
                .0
                .max(known.as_ref().map_or(0, |it| it.not_before_ms));
            row::put(tx.kv, &key, &notice);
            continue;
        }
        tx.kv.delete(&key);
        if let (Some(domain), Some(event), ReportFate::Delivered) =
            (owner, &notice.event, outcome.fate)
        {
            server_change::apply::note_delivered(tx, domain, target, event)?;
        }
        ended.push(SentNotice {
            event: notice.event,
            target,
            delivered: outcome.fate == ReportFate::Delivered,
            reply: shortened(&outcome.reply),
            at_ms: tx.now.0,
        });
    }
    if ended.is_empty() {
        return Ok(Reply::Done);
    }
    subtract_queued(tx.kv, ended.len())?;
    if known.is_some() {
        let key = tables::sent_notices(owner);
        let proto::SentNoticesRow { mut sent } = row::get(tx.kv, &key)?.unwrap_or_default();
        sent.append(&mut ended);
        sent.drain(..sent.len().saturating_sub(SENT_KEPT));
        row::put(tx.kv, &key, &proto::SentNoticesRow { sent });
    }
    Ok(Reply::Done)
}

/// The target's first notice is tried at once.
pub(crate) fn retry_now(tx: &mut Tx<'_>, (owner, target): To<'_>) -> Result<(), KvError> {
    for (key, value) in tx.kv.scan(&tables::notices(owner, target), &[], 1)? {
        let mut notice: proto::NoticeRow = row::decode(&key, &value)?;
        notice.next_at_ms = tx.now.0;
        row::put(tx.kv, &key, &notice);
    }
    Ok(())
}

/// Deletes the target's first queued notices. The outbox drops the others.
pub(crate) fn forget(kv: &mut dyn Kv, (owner, target): To<'_>) -> Result<(), KvError> {
    let all = kv.scan(&tables::notices(owner, target), &[], FORGOTTEN_MAX)?;
    all.iter().for_each(|(key, _)| kv.delete(key));
    subtract_queued(kv, all.len())
}

fn subtract_queued(kv: &mut dyn Kv, notices: usize) -> Result<(), KvError> {
    if let Some(mut count) = row::get::<proto::NoticeCountRow>(kv, tables::NOTICE_COUNT)? {
        count.queued = count.queued.saturating_sub(notices as u64);
        row::put(kv, tables::NOTICE_COUNT, &count);
    }
    Ok(())
}
