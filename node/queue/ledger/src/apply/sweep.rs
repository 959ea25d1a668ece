//! Sweep: deletes what is no longer needed, in limited steps. In a rehearsal, nothing expires.

use holdfast_proto::ledger as proto;

use super::{Logged, SWEEP_TOMBSTONES_MAX, TOKENS_MAX};
use crate::customers::{plan, usage};
use crate::mail::accept::tombstone;
use crate::mail::notification::pending_dsn;
use crate::mail::recipients::import;
use crate::mail::{finished, lease, verify_cache};
use crate::{Effect, Kv, KvError, Reply, query, row, tables};

pub(crate) fn sweep(
    kv: &mut dyn Kv,
    when: Logged,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if query::is_rehearsal(kv)? {
        return Ok(Reply::Swept { more: false });
    }
    let more = tombstones(kv, when)?;
    tokens(kv, when)?;
    verify_cache::apply::sweep(kv, when)?;
    let more = usage::apply::sweep(kv, when.at)? || more;
    let more = import::sweep(kv, when.at)? || more;
    let more = finished::apply::sweep(kv, when, effects)? || more;
    let more = pending_dsn::sweep(kv, when.at)? || more;
    plan::apply::sweep(kv, when.at)?;
    if !more {
        lease::apply::sweep(kv, when.at)?;
    }
    Ok(Reply::Swept { more })
}

/// The oldest tombstones come first. The scan starts after the last removed one, because a store may have to step over
/// every deleted row, and no new tombstone is written there.
fn tombstones(kv: &mut dyn Kv, when: Logged) -> Result<bool, KvError> {
    let swept: proto::SweptRow = row::get(kv, tables::SWEPT)?.unwrap_or_default();
    let rows = kv.scan(tables::TOMBSTONES, &swept.last, SWEEP_TOMBSTONES_MAX)?;
    let mut last = None;
    let mut gone = 0;
    for (key, _) in rows {
        if !tombstone::is_stale(tables::tombstone_id(&key)?, when.at) {
            break;
        }
        kv.delete(&key);
        gone += 1;
        last = Some(key);
    }
    if let Some(last) = last {
        row::put(kv, tables::SWEPT, &proto::SweptRow { last: last.into() });
    }
    Ok(gone == SWEEP_TOMBSTONES_MAX)
}

fn tokens(kv: &mut dyn Kv, when: Logged) -> Result<(), KvError> {
    for (key, value) in kv.scan(tables::TOKENS, &[], TOKENS_MAX)? {
        let token: proto::TokenRow = row::decode(&key, &value)?;
        if token.expires_at_ms <= when.at.0 {
            kv.delete(&key);
        }
    }
    Ok(())
}
