//! Observe: which primaries are up.

use holdfast_mail::{Domain, NodeId, Timestamp, Unreached};
use holdfast_proto::ledger as proto;

use super::{apply, how, stall};
use crate::mail::probation::health;
use crate::mail::queue::message_rows::shortened;
use crate::mail::round;
use crate::{KvError, KvRead, Refusal, Reply, Tx, Undecodable, query, refuse, row, tables, wire};

/// Primaries in one command, so that it does not delay the commands after it.
pub const SEEN_MAX: usize = 256;

/// What a node found out about a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub domain: Domain,
    /// Why the primary is down. `None`: it is up.
    pub down: Option<String>,
    /// The type of that reason.
    pub how: Option<Unreached>,
    /// When the check began, if its result has waited. `None`: the result is current.
    pub began: Option<Timestamp>,
}

impl Observation {
    /// A result that is recorded at once.
    pub fn current(domain: Domain, down: Option<String>) -> Self {
        Self {
            domain,
            down,
            how: None,
            began: None,
        }
    }

    /// A failure that is recorded at once.
    pub fn failed(domain: Domain, how: Unreached, why: String) -> Self {
        Self {
            how: Some(how),
            ..Self::current(domain, Some(why))
        }
    }

    /// Whether a later check, or a later delivery, has found the opposite.
    pub fn is_outdated(&self, kv: &dyn KvRead) -> Result<bool, KvError> {
        let Some(began) = self.began else {
            return Ok(false);
        };
        let is_up = self.down.is_none();
        let last: Option<proto::ReachRow> = row::get(kv, &tables::reach(&self.domain))?;
        let is_contradicted = last.is_some_and(|last| last.up != is_up && began_at(&last) > began);
        Ok(is_contradicted || !is_up && query::health(kv, &self.domain)?.last > began)
    }

    pub(crate) fn to_proto(&self) -> proto::observe::Observation {
        proto::observe::Observation {
            domain: self.domain.to_string(),
            up: self.down.is_none(),
            why: self.down.clone().unwrap_or_default(),
            how: how::to_proto(self.how),
            began_ms: self.began.map_or(0, |began| began.0),
        }
    }

    pub(crate) fn from_proto(seen: proto::observe::Observation) -> Result<Self, Undecodable> {
        Ok(Self {
            domain: wire::domain(&seen.domain)?,
            down: (!seen.up).then_some(seen.why),
            how: how::from_proto(seen.how),
            began: (seen.began_ms > 0).then_some(Timestamp(seen.began_ms)),
        })
    }
}

/// When the latest of the recorded checks began.
fn began_at(row: &proto::ReachRow) -> Timestamp {
    Timestamp(match row.began_ms {
        0 => row.at_ms,
        began_ms => began_ms,
    })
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
    for (at, observation) in seen.iter().enumerate() {
        let Observation { domain, down, .. } = observation;
        // The domain may have been removed in the meantime.
        if !row::exists(tx.kv, &tables::domain(domain))? || observation.is_outdated(tx.kv)? {
            continue;
        }
        let key = tables::reach(domain);
        let old: Option<proto::ReachRow> = row::get(tx.kv, &key)?;
        let up = down.is_none();
        if up && old.as_ref().is_some_and(|old| !old.up) {
            health::came_back(tx, domain)?;
        }
        let was_up = old.as_ref().is_some_and(|old| old.up || old.was_up);
        // A node whose clock is ahead must not outdate the checks of the others.
        let began = observation.began.map(|began| began.min(tx.now));
        let began = began.map(|began| old.as_ref().map_or(began, |old| began.max(began_at(old))));
        let same = old.filter(|old| old.up == up);
        let has_changed = same.is_none();
        // The primary may come back without its users, so earlier accepted mail proves nothing.
        if !up {
            round::apply::went_down(tx, domain)?;
        }
        let new = proto::ReachRow {
            up,
            since_ms: same.map_or(tx.now.0, |same| same.since_ms),
            at_ms: tx.now.0,
            began_ms: began.map_or(0, |began| began.0),
            node: node.0,
            was_up: was_up && !up,
            how: how::to_proto(observation.how),
            why: shortened(down.as_deref().unwrap_or_default()),
        };
        row::put(tx.kv, &key, &new);
        // A failure is not listed as an outage if the same command reports the recovery.
        let has_recovered = seen.get(at + 1).is_some_and(|next| next.domain == *domain);
        match down {
            Some(why) if !has_recovered => {
                apply::begin(tx, domain, Timestamp(new.since_ms), why, observation.how)?
            }
            // A greeting does not end a stall.
            None if stall::is_running(tx.kv, domain)? => stall::end_if_empty(tx, domain)?,
            None if has_changed => apply::end(tx, domain)?,
            _ => {}
        }
    }
    Ok(Reply::Done)
}
