//! Observe: which primaries are up.

use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use super::apply;
use crate::level::{EVENTS, OUTAGE_MAILS, OUTAGES_COUNT};
use crate::mail::probation::health;
use crate::mail::queue::message_rows::shortened;
use crate::mail::round;
use crate::{KvError, Refusal, Reply, Tx, Undecodable, query, refuse, row, tables, wire};

/// Primaries in one command, so that it does not delay the commands after it.
pub const SEEN_MAX: usize = 256;

/// What a node found out about a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub domain: Domain,
    /// Why the primary is down. `None`: it is up.
    pub down: Option<String>,
}

impl Observation {
    pub(crate) fn to_proto(&self) -> proto::observe::Observation {
        proto::observe::Observation {
            domain: self.domain.to_string(),
            up: self.down.is_none(),
            why: self.down.clone().unwrap_or_default(),
        }
    }

    pub(crate) fn from_proto(seen: proto::observe::Observation) -> Result<Self, Undecodable> {
        Ok(Self {
            domain: wire::domain(&seen.domain)?,
            down: (!seen.up).then_some(seen.why),
        })
    }
}

pub(crate) fn observe(
    tx: &mut Tx<'_>,
    node: NodeId,
    seen: &[Observation],
) -> Result<Reply, KvError> {
    if seen.len() > SEEN_MAX {
        return refuse(Refusal::Malformed);
    }
    if !row::exists(tx.kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    let level = query::level(tx.kv)?;
    for (at, Observation { domain, down }) in seen.iter().enumerate() {
        // The domain may have been removed in the meantime.
        if !row::exists(tx.kv, &tables::domain(domain))? {
            continue;
        }
        let key = tables::reach(domain);
        let old: Option<proto::ReachRow> = row::get(tx.kv, &key)?;
        let up = down.is_none();
        if up && old.as_ref().is_some_and(|old| !old.up) {
            health::came_back(tx, domain)?;
        }
        let was_up = old.as_ref().is_some_and(|old| old.up || old.was_up);
        let same = old.filter(|old| old.up == up);
        let has_changed = same.is_none();
        // The primary may come back without its users, so earlier accepted mail proves nothing.
        if !up && level >= OUTAGES_COUNT {
            round::apply::went_down(tx, domain)?;
        }
        let new = proto::ReachRow {
            up,
            since_ms: same.map_or(tx.now.0, |same| same.since_ms),
            at_ms: tx.now.0,
            node: node.0,
            was_up: was_up && !up && level >= OUTAGE_MAILS,
            why: shortened(down.as_deref().unwrap_or_default()),
        };
        row::put(tx.kv, &key, &new);
        // A failure is not listed as an outage if the same command reports the recovery.
        let has_recovered = seen.get(at + 1).is_some_and(|next| next.domain == *domain);
        match down {
            _ if level < EVENTS => {}
            Some(why) if !has_recovered => apply::begin(tx, domain, Timestamp(new.since_ms), why)?,
            None if has_changed => apply::end(tx, domain)?,
            _ => {}
        }
    }
    Ok(Reply::Done)
}
