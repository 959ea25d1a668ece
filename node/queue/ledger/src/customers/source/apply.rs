//! SetSource, BeginFetch and RecordFetch: where a list of recipients comes from. The names enter the list like any others.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::is_sound;
use crate::apply::{Logged, refuse};
use crate::customers::order;
use crate::mail::queue::message_rows::shortened;
use crate::{Kv, KvError, Refusal, Reply, Seq, Source, query, row, tables};

pub(crate) fn set(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    source: Option<&Source>,
) -> Result<Reply, KvError> {
    if !source.is_none_or(is_sound) {
        return refuse(Refusal::Malformed);
    }
    if !row::exists(kv, &tables::domain(domain))? {
        return order::apply::amend(kv, domain, |order| order.source = source.cloned());
    }
    let key = tables::source(domain);
    match source {
        _ if query::source(kv, domain)?.map(|it| it.source).as_ref() == source => {}
        None => kv.delete(&key),
        Some(source) => {
            let row = proto::SourceRow {
                source: Some(source.clone()),
                version: seq.0,
                set_at_ms: when.at.0,
                ..proto::SourceRow::default()
            };
            row::put(kv, &key, &row);
        }
    }
    Ok(Reply::Done)
}

pub(crate) fn begin(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    version: u64,
) -> Result<Reply, KvError> {
    change(kv, domain, version, |row| {
        if row.is_fetching {
            fail(row, when, "the last fetch did not come to an end");
        }
        (row.tried_at_ms, row.is_fetching) = (when.at.0, true);
        row.attempts = row.attempts.saturating_add(1);
    })
}

pub(crate) fn record(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    version: u64,
    error: &str,
) -> Result<Reply, KvError> {
    change(kv, domain, version, |row| {
        if error.is_empty() {
            (row.fetched_at_ms, row.failing_since_ms, row.attempts) = (when.at.0, 0, 0);
            row.error.clear();
        } else {
            fail(row, when, error);
        }
        (row.tried_at_ms, row.is_fetching) = (when.at.0, false);
    })
}

fn fail(row: &mut proto::SourceRow, when: Logged, error: &str) {
    if row.error.is_empty() {
        row.failing_since_ms = when.at.0;
    }
    row.error = shortened(error);
}

fn change(
    kv: &mut dyn Kv,
    domain: &Domain,
    version: u64,
    change: impl FnOnce(&mut proto::SourceRow),
) -> Result<Reply, KvError> {
    let key = tables::source(domain);
    let row: Option<proto::SourceRow> = row::get(kv, &key)?;
    let Some(mut row) = row.filter(|row| row.version == version) else {
        return refuse(Refusal::Stale);
    };
    change(&mut row);
    row::put(kv, &key, &row);
    Ok(Reply::Done)
}
