//! Sweep: deletes what is no longer needed, in limited steps. In a rehearsal, nothing expires.

use holdfast_proto::ledger as proto;

use crate::customers::submission::sent_list;
use crate::customers::{inbox, plan, usage};
use crate::mail::accept::tombstone;
use crate::mail::notification::{pending_dsn, receivers};
use crate::mail::recipients::import;
use crate::mail::{finished, lease, sender_list, verify_cache};
use crate::{KvError, Reply, SWEEP_TOMBSTONES_MAX, TOKENS_MAX, Tx, migration, query, row, tables};

pub(crate) fn sweep(tx: &mut Tx<'_>) -> Result<Reply, KvError> {
    let more = migration::rewrite::step(tx)?;
    if query::is_rehearsal(tx.kv)? {
        return Ok(Reply::Swept { more });
    }
    let more = sweep_tombstones(tx)? || more;
    sweep_invitations(tx)?;
    verify_cache::apply::sweep(tx)?;
    sender_list::apply::sweep(tx)?;
    let more = usage::apply::sweep(tx.kv, tx.now)? || more;
    let more = import::sweep(tx.kv, tx.now)? || more;
    let more = finished::apply::sweep(tx)? || more;
    let more = pending_dsn::sweep(tx.kv, tx.now)? || more;
    let more = inbox::settle::sweep(tx)? || more;
    let more = inbox::leavers::sweep(tx.kv)? || more;
    let more = sent_list::sweep(tx.kv, tx.now)? || more;
    receivers::sweep(tx.kv, tx.now)?;
    plan::apply::sweep(tx.kv, tx.now)?;
    if !more {
        lease::apply::sweep(tx.kv, tx.now)?;
    }
    Ok(Reply::Swept { more })
}

/// Returns whether more stale tombstones may be left. The scan starts after the last removed one, because RocksDB may
/// have to step over every deleted row, and no new tombstone is written there.
fn sweep_tombstones(tx: &mut Tx<'_>) -> Result<bool, KvError> {
    let swept: proto::SweptRow = row::get(tx.kv, tables::SWEPT)?.unwrap_or_default();
    let rows = tx
        .kv
        .scan(tables::TOMBSTONES, &swept.last, SWEEP_TOMBSTONES_MAX)?;
    let mut last = None;
    let mut deleted = 0;
    for (key, _) in rows {
        if !tombstone::is_stale(tables::id_of(&key)?, tx.now) {
            break;
        }
        tx.kv.delete(&key);
        deleted += 1;
        last = Some(key);
    }
    if let Some(last) = last {
        row::put(tx.kv, tables::SWEPT, &proto::SweptRow { last: last.into() });
    }
    Ok(deleted == SWEEP_TOMBSTONES_MAX)
}

fn sweep_invitations(tx: &mut Tx<'_>) -> Result<(), KvError> {
    for (key, value) in tx.kv.scan(tables::TOKENS, &[], TOKENS_MAX)? {
        let token: proto::TokenRow = row::decode(&key, &value)?;
        if token.expires_at_ms <= tx.now.0 {
            tx.kv.delete(&key);
        }
    }
    Ok(())
}
