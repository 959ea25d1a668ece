//! No mail is delivered while a cluster waits for its conversion, so that time counts towards no message's lifetime.
//!
//! The conversion marks the logged time as stopped. The first entry afterwards has the time on which the nodes agree,
//! and adds the difference to each lifetime.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_proto::ledger as proto;
use prost::Message;

use crate::row::unreadable;
use crate::{Kv, KvError, KvRead, Policy, Seq, query, row, tables, wire};

/// Rows that are read at a time.
const PAGE: usize = 1_000;

pub(super) fn begin(kv: &mut dyn Kv) -> Result<(), KvError> {
    if let Some(clock) = row::get(kv, tables::CLOCK)? {
        let is_stopped = !mutant("waiting-counts-towards-lifetimes");
        row::put(
            kv,
            tables::CLOCK,
            &proto::ClockRow {
                is_stopped,
                ..clock
            },
        );
    }
    Ok(())
}

/// Adds `waited` to the time that is left for queued, refused and deleted mail, and for queued notifications.
pub(crate) fn extend_lifetimes(kv: &mut dyn Kv, waited: Duration) -> Result<(), KvError> {
    let mut known: Option<(Domain, Policy)> = None;
    for table in [tables::QUEUED, tables::REFUSED] {
        change_all(kv, table, |kv, key, queued: &mut proto::QueueRow| {
            let domain = tables::domain_of(&key[..key.len().saturating_sub(size_of::<Seq>())])?;
            let policy = match &known {
                Some((known, policy)) if *known == domain => *policy,
                _ => query::policy(kv, &domain)?,
            };
            known = Some((domain, policy));
            let id = wire::message_id(&queued.message).map_err(|error| unreadable(key, error))?;
            let received_at = query::envelope(kv, id)?.map(|envelope| envelope.received_at);
            if let Some(end) = received_at.and_then(|at| policy.expires_at(at)) {
                queued.kept_until_ms = end.max(Timestamp(queued.kept_until_ms)).plus(waited).0;
            }
            // Refused mail ends by the age of its first refusal.
            for answer in queued
                .answers
                .iter_mut()
                .filter(|it| it.first_refused_ms != 0)
            {
                answer.first_refused_ms = Timestamp(answer.first_refused_ms).plus(waited).0;
            }
            Ok(())
        })?;
    }
    change_all(
        kv,
        tables::DELETED,
        |_, _, deleted: &mut proto::QueueRow| {
            deleted.discard_at_ms = Timestamp(deleted.discard_at_ms).plus(waited).0;
            Ok(())
        },
    )?;
    change_all(
        kv,
        tables::REPORTS,
        |_, _, report: &mut proto::ReportRow| {
            report.give_up_at_ms = Timestamp(report.give_up_at_ms).plus(waited).0;
            Ok(())
        },
    )
}

fn change_all<R: Message + Default>(
    kv: &mut dyn Kv,
    table: &[u8],
    mut change: impl FnMut(&dyn KvRead, &[u8], &mut R) -> Result<(), KvError>,
) -> Result<(), KvError> {
    let mut from = Vec::new();
    loop {
        let page = kv.scan(table, &from, PAGE)?;
        let Some((last, _)) = page.last() else {
            return Ok(());
        };
        from = tables::after(last.clone());
        for (key, value) in page {
            let mut changed = row::decode(&key, &value)?;
            change(kv, &key, &mut changed)?;
            row::put(kv, &key, &changed);
        }
    }
}
