//! A domain's mail by its position, the newest first.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::queries::entry;
use crate::migration::mail::deleted_on_hold;
use crate::query::QueueEntry;
use crate::{KvError, KvRead, Seq, State, row, tables};

/// The positions below `before` at which the domain may have mail in one of these states.
pub fn positions(
    kv: &dyn KvRead,
    domain: &Domain,
    states: &[State],
    before: Seq,
    limit: usize,
) -> Result<Vec<Seq>, KvError> {
    let counts: proto::CountsRow = row::get(kv, &tables::counts(domain))?.unwrap_or_default();
    let mut found = Vec::new();
    for table in tables_of(states) {
        // A scan from the start of the queue would step over the deleted rows of all mail that was delivered lately.
        let first = match table {
            tables::QUEUED if counts.pending == 0 => continue,
            tables::QUEUED => Seq(counts.first_queued),
            _ => Seq(0),
        };
        let [from, before] = [first, before].map(|seq| tables::in_queue(table, domain, seq));
        for key in kv.last_keys(&from, &before, limit)? {
            found.push(tables::seq_of(&key)?);
        }
    }
    found.sort_unstable_by(|a, b| b.cmp(a));
    found.dedup();
    found.truncate(limit);
    Ok(found)
}

/// The domain's open rows at one position that have one of these states.
pub fn open_at(
    kv: &dyn KvRead,
    domain: &Domain,
    states: &[State],
    seq: Seq,
) -> Result<Vec<(State, QueueEntry)>, KvError> {
    let mut found = Vec::new();
    for table in tables_of(states).filter(|table| *table != tables::FINISHED) {
        let key = tables::in_queue(table, domain, seq);
        let Some(value) = kv.get(&key)? else { continue };
        let row = entry(&key, &value)?;
        let state = match table {
            tables::QUEUED => State::Queued,
            tables::REFUSED => State::Refused,
            tables::ON_HOLD => deleted_on_hold::state(State::OnHold, row.discard_at),
            _ => State::Deleted,
        };
        found.extend(states.contains(&state).then_some((state, row)));
    }
    Ok(found)
}

fn tables_of(states: &[State]) -> impl Iterator<Item = &'static [u8]> {
    let all: [(&[u8], &[State]); 5] = [
        (tables::QUEUED, &[State::Queued]),
        (tables::REFUSED, &[State::Refused]),
        (tables::ON_HOLD, deleted_on_hold::STATES),
        (tables::DELETED, &[State::Deleted]),
        (tables::FINISHED, &State::FINISHED),
    ];
    let wanted = all
        .into_iter()
        .filter(|(_, has)| has.iter().any(|it| states.contains(it)));
    wanted.map(|(table, _)| table)
}
