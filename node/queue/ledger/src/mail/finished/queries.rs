//! Finished mail, and the counts of fates. A domain's finished mail includes that of its hosts.

use std::time::Duration;

use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_proto::ledger as proto;

use super::Rank;
use crate::query::page_start;
use crate::row::unreadable;
use crate::{
    BATCH_BYTES, FateCounts, Finished, FinishedCounts, KvError, KvRead, Seq, State, query, row,
    tables, wire,
};

/// How long finished mail may outlast its time, so that one Sweep removes much of it.
const SWEEP_DELAY: Duration = Duration::from_secs(60);

/// The domain's finished messages, in the order of acceptance.
pub fn finished(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<Seq>,
    limit: usize,
) -> Result<Vec<Finished>, KvError> {
    let from = after.map_or_else(Vec::new, |seq| tables::after(tables::finished(domain, seq)));
    row::list(
        kv,
        &tables::of_domain(tables::FINISHED, domain),
        &from,
        limit,
        from_row,
    )
}

/// Like [`finished`], but also ends at [`BATCH_BYTES`]. Only an empty batch shows that no more mail follows.
pub fn finished_batch(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<Seq>,
    limit: usize,
) -> Result<Vec<Finished>, KvError> {
    let from = after.map_or_else(Vec::new, |seq| tables::after(tables::finished(domain, seq)));
    let mut found = Vec::new();
    let mut bytes = 0;
    for stored in row::stream(kv, tables::of_domain(tables::FINISHED, domain), from, limit) {
        let (key, value) = stored?;
        found.push(from_row(&key, &value)?);
        bytes += value.len();
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    Ok(found)
}

pub fn finished_at(
    kv: &dyn KvRead,
    domain: &Domain,
    seq: Seq,
) -> Result<Option<Finished>, KvError> {
    let key = tables::finished(domain, seq);
    let row = kv.get(&key)?;
    row.map(|value| from_row(&key, &value)).transpose()
}

/// The finished recipients of one message, by domain.
pub fn finished_message(
    kv: &dyn KvRead,
    message: MessageId,
) -> Result<Vec<(Domain, Finished)>, KvError> {
    let key = tables::finished_of(message);
    let of: proto::FinishedOfRow = row::get(kv, &key)?.unwrap_or_default();
    let of_domain = |name: &String| {
        let domain = wire::domain(name).map_err(|error| unreadable(&key, error))?;
        let mail = finished_at(kv, &domain, Seq(of.seq))?;
        let mail = mail.ok_or_else(|| unreadable(&key, "a row that it names is missing"))?;
        Ok((domain, mail))
    };
    of.domains.iter().map(of_domain).collect()
}

pub fn finished_counts(kv: &dyn KvRead, domain: &Domain) -> Result<FinishedCounts, KvError> {
    Ok(row::get(kv, &tables::finished_counts(domain))?.unwrap_or_default())
}

/// Whether any of the domain's finished mail was not delivered.
pub fn has_undelivered_mail(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    let counts = finished_counts(kv, domain)?;
    Ok(State::UNDELIVERED
        .iter()
        .any(|state| state.messages(&counts) > 0))
}

/// The sum over all domains.
pub fn finished_total(kv: &dyn KvRead) -> Result<FinishedCounts, KvError> {
    Ok(row::get(kv, tables::FINISHED_TOTAL)?.unwrap_or_default())
}

/// The domains with finished mail, by name. External ones too.
pub fn domains_with_finished_mail(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<(Domain, FinishedCounts)>, KvError> {
    let table = tables::FINISHED_COUNTS;
    let from = page_start(table, after);
    row::list(kv, table, &from, limit, |key, value| {
        Ok((tables::domain_of(key)?, row::decode(key, value)?))
    })
}

/// All recipients that got a fate. The numbers never go down.
pub fn fates(kv: &dyn KvRead) -> Result<FateCounts, KvError> {
    Ok(row::get(kv, tables::FATES)?.unwrap_or_default())
}

/// Whether a Sweep should remove finished mail now.
pub fn has_finished_mail_to_sweep(kv: &dyn KvRead, now: Timestamp) -> Result<bool, KvError> {
    if finished_total(kv)? == FinishedCounts::default() || query::is_rehearsal(kv)? {
        return Ok(false);
    }
    for rank in Rank::ALL {
        let first = finished_by_time(kv, rank, 1)?.pop();
        if first.is_some_and(|(at, ..)| at.plus(SWEEP_DELAY) <= now) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether there is content that `EvictContent` evicts.
pub fn can_evict_finished(kv: &dyn KvRead) -> Result<bool, KvError> {
    has_any(kv, &Rank::EVICTABLE)
}

/// Whether there is content that `EvictCopies` removes.
pub fn can_evict_copies(kv: &dyn KvRead) -> Result<bool, KvError> {
    has_any(kv, &Rank::COPIES)
}

fn has_any(kv: &dyn KvRead, ranks: &[Rank]) -> Result<bool, KvError> {
    for &rank in ranks {
        if !finished_by_time(kv, rank, 1)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The first finished messages of a rank, by the time at which they are due.
pub(crate) fn finished_by_time(
    kv: &dyn KvRead,
    rank: Rank,
    limit: usize,
) -> Result<Vec<(Timestamp, Seq, Domain)>, KvError> {
    let swept: proto::FinishedSweptRow = row::get(kv, tables::FINISHED_SWEPT)?.unwrap_or_default();
    let from = tables::finished_from(rank, Timestamp(swept.until_ms));
    row::list(
        kv,
        &tables::finished_ranked(rank),
        &from,
        limit,
        |key, _| tables::finished_due_of(key),
    )
}

fn from_row(key: &[u8], value: &[u8]) -> Result<Finished, KvError> {
    Finished::from_row(tables::seq_of(key)?, row::decode(key, value)?)
        .map_err(|error| unreadable(key, error))
}
