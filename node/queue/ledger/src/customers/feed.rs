//! When mail servers have fed the cluster, and which recipient lists they have updated.
//!
//! The ledger only keeps these facts. The nodes decide whether a list is out of date (`operations/src/domains/feeds/`).

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
pub use holdfast_proto::ledger::{FedListRow, FeedRow};

use super::notice::{DOMAINS_PER_COMMAND_MAX, Event, EventKind, announce};
use crate::{KvError, KvRead, Refusal, Reply, Tx, query, refuse, row, tables};

/// The runs of a feed whose times are kept.
pub const FEED_RUNS_KEPT: usize = 3;

/// Runs within this time count as one. People who try a feed run it several times.
const SAME_RUN: Duration = Duration::from_secs(4 * 60);

pub fn feed(kv: &dyn KvRead, server: &str) -> Result<Option<FeedRow>, KvError> {
    row::get(kv, &tables::feed(server))
}

/// All feeds, by their servers. Those that have ended have no runs.
pub fn feeds(kv: &dyn KvRead) -> Result<Vec<FeedRow>, KvError> {
    row::list(kv, tables::FEEDS, &[], usize::MAX, row::decode)
}

pub fn fed_list(kv: &dyn KvRead, domain: &Domain) -> Result<Option<FedListRow>, KvError> {
    row::get(kv, &tables::fed_list(domain))
}

pub(crate) fn record_lists(
    tx: &mut Tx<'_>,
    server: &str,
    domains: &[Domain],
) -> Result<Reply, KvError> {
    if domains.len() > DOMAINS_PER_COMMAND_MAX {
        return refuse(Refusal::Malformed);
    }
    for domain in domains {
        // The domain may have been removed in the meantime.
        if row::exists(tx.kv, &tables::domain(domain))? {
            let list = FedListRow {
                server: server.to_owned(),
                at_ms: tx.now.0,
                by_mx: query::route(tx.kv, domain)?.by_mx,
            };
            row::put(tx.kv, &tables::fed_list(domain), &list);
        }
    }
    Ok(Reply::Done)
}

pub(crate) fn record_run(tx: &mut Tx<'_>, server: &str) -> Result<Reply, KvError> {
    let mut known = feed(tx.kv, server)?.unwrap_or_default();
    let runs = &mut known.runs_ms;
    if (runs.last()).is_none_or(|last| tx.now.since(Timestamp(*last)) >= SAME_RUN) {
        runs.push(tx.now.0);
        runs.drain(..runs.len().saturating_sub(FEED_RUNS_KEPT));
    }
    let new = FeedRow {
        server: server.to_owned(),
        last_ms: tx.now.0,
        is_announced: false,
        ..known
    };
    row::put(tx.kv, &tables::feed(server), &new);
    Ok(Reply::Done)
}

pub(crate) fn announce_silence(
    tx: &mut Tx<'_>,
    server: &str,
    domain: &Domain,
) -> Result<Reply, KvError> {
    if let Some(mut known) = feed(tx.kv, server)?.filter(|it| !it.is_announced) {
        known.is_announced = true;
        row::put(tx.kv, &tables::feed(server), &known);
        let event = Event {
            kind: EventKind::FeedSilent.into(),
            since_ms: known.last_ms,
            reason: known.server,
            ..Event::default()
        };
        announce::event_for_operators(tx, domain, event)?;
    }
    Ok(Reply::Done)
}

pub(crate) fn end(tx: &mut Tx<'_>, server: &str) -> Result<Reply, KvError> {
    if let Some(mut known) = feed(tx.kv, server)? {
        known.runs_ms.clear();
        known.ended_ms = tx.now.0;
        row::put(tx.kv, &tables::feed(server), &known);
    }
    Ok(Reply::Done)
}

pub(crate) fn forget_list(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    tx.kv.delete(&tables::fed_list(domain));
    Ok(Reply::Done)
}
