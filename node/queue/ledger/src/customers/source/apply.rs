//! SetSource, BeginFetch and RecordFetch: where a list of recipients comes from. The names enter the list like any
//! others. SetPeopleFeed and RecordPeopleFeed: the same source for the domain's people.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::is_sound;
use crate::customers::order;
use crate::mail::queue::message_rows::shortened;
use crate::{Kv, KvError, Refusal, Reply, Source, Tx, query, refuse, row, tables};

pub(crate) fn set(
    tx: &mut Tx<'_>,
    domain: &Domain,
    source: Option<&Source>,
) -> Result<Reply, KvError> {
    if !source.is_none_or(is_sound) {
        return refuse(Refusal::Malformed);
    }
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return order::apply::amend(tx.kv, domain, |order| order.source = source.cloned());
    }
    let key = tables::source(domain);
    let old = query::source(tx.kv, domain)?;
    match source {
        _ if old.as_ref().map(|it| &it.source) == source => {}
        None => tx.kv.delete(&key),
        Some(source) => {
            let old = old.filter(|it| is_same_directory(&it.source, source));
            let row = proto::SourceRow {
                people: old.and_then(|it| it.people).map(|feed| proto::PeopleFeed {
                    error: String::new(),
                    ..feed
                }),
                source: Some(source.clone()),
                version: tx.seq.0,
                set_at_ms: tx.now.0,
                ..proto::SourceRow::default()
            };
            row::put(tx.kv, &key, &row);
        }
    }
    Ok(Reply::Done)
}

/// Whether only the secrets differ, or how often and how strictly the list is read.
fn is_same_directory(old: &Source, new: &Source) -> bool {
    let renewed = Source {
        secret: new.secret.clone(),
        client_certificate: new.client_certificate.clone(),
        every_ms: new.every_ms,
        whole: new.whole,
        ..old.clone()
    };
    renewed == *new
}

pub(crate) fn begin(tx: &mut Tx<'_>, domain: &Domain, version: u64) -> Result<Reply, KvError> {
    let has_feeder = query::people_feeder(tx.kv, domain)?.is_some();
    change(tx.kv, domain, version, |row| {
        if row.is_fetching {
            fail(row, tx.now, "the last fetch did not come to an end");
        }
        (row.tried_at_ms, row.is_fetching) = (tx.now.0, true);
        row.attempts = row.attempts.saturating_add(1);
        if let Some(feed) = &mut row.people {
            feed.is_due = false;
            // A consent that has ended does not return.
            if !has_feeder {
                feed.account.clear();
            }
        }
    })
}

pub(crate) fn record(
    tx: &mut Tx<'_>,
    domain: &Domain,
    version: u64,
    error: &str,
    is_partial: bool,
) -> Result<Reply, KvError> {
    change(tx.kv, domain, version, |row| {
        if error.is_empty() {
            row.is_partial = is_partial;
            (row.fetched_at_ms, row.failing_since_ms, row.attempts) = (tx.now.0, 0, 0);
            row.error.clear();
        } else {
            fail(row, tx.now, error);
        }
        (row.tried_at_ms, row.is_fetching) = (tx.now.0, false);
    })
}

pub(crate) fn set_feed(
    tx: &mut Tx<'_>,
    domain: &Domain,
    version: u64,
    account: &str,
    may_remove: u64,
) -> Result<Reply, KvError> {
    if account.is_empty() {
        return change(tx.kv, domain, version, |row| row.people = None);
    }
    let Some(account) = query::account(tx.kv, account)? else {
        return refuse(Refusal::UnknownAccount);
    };
    if let Some(refusal) = query::reading_refusal(tx.kv, domain, &account)? {
        return refuse(refusal);
    }
    let feed = proto::PeopleFeed {
        account: account.name,
        since_ms: tx.now.0,
        is_due: true,
        may_remove,
        ..proto::PeopleFeed::default()
    };
    change(tx.kv, domain, version, |row| row.people = Some(feed))
}

pub(crate) fn record_feed(
    tx: &mut Tx<'_>,
    domain: &Domain,
    version: u64,
    error: &str,
    missing: u64,
) -> Result<Reply, KvError> {
    change(tx.kv, domain, version, |row| {
        let Some(feed) = &mut row.people else { return };
        (feed.error, feed.missing) = (shortened(error), missing);
        if error.is_empty() {
            feed.fed_at_ms = tx.now.0;
        }
        // A fetch that began before a confirmation does not use it up.
        if !feed.is_due {
            feed.may_remove = 0;
        }
    })
}

pub(crate) fn end_feed(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    if let Some(record) = query::source(kv, domain)?.filter(|it| it.people.is_some()) {
        change(kv, domain, record.version, |row| row.people = None)?;
    }
    Ok(())
}

fn fail(row: &mut proto::SourceRow, now: Timestamp, error: &str) {
    if row.error.is_empty() {
        row.failing_since_ms = now.0;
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
