//! Writes what is known of a primary's answers, and restarts its probation.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{AcceptanceHistory, Kv, KvError, PrimaryHealth, Tx, level, query, row, tables};

fn put(kv: &mut dyn Kv, domain: &Domain, health: PrimaryHealth, history: AcceptanceHistory) {
    let row = proto::HealthRow {
        since_ms: health.since.0,
        last_ms: health.last.0,
        taken: health.taken,
        refused: health.refused,
        restarted_ms: health.restarted.0,
        habits: (history != AcceptanceHistory::default()).then_some(history.0),
    };
    row::put(kv, &tables::health(domain), &row);
}

/// Writes what a Settle has learned, if that is new.
pub(crate) fn store(
    kv: &mut dyn Kv,
    domain: &Domain,
    health: PrimaryHealth,
    history: AcceptanceHistory,
) -> Result<(), KvError> {
    // For a domain without a record, the data is deleted with its last message.
    if !query::has_record_or_mail(kv, domain)? {
        kv.delete(&tables::health(domain));
        return Ok(());
    }
    let stored = query::health_and_history(kv, domain)?;
    if health != stored.0 || history != stored.1 {
        put(kv, domain, health, history);
    }
    Ok(())
}

/// Deletes all that is known of the server's answers.
pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) {
    kv.delete(&tables::health(domain));
    kv.delete(&tables::rounds(domain));
}

/// Restarts the probation. The server may have been replaced or have lost its users, so its earlier answers prove
/// nothing.
pub(crate) fn restart(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    if query::level(tx.kv)? < level::ACCEPTANCE_HISTORY {
        tx.kv.delete(&tables::health(domain));
        return Ok(());
    }
    tx.kv.delete(&tables::rounds(domain));
    let (_, mut history) = query::health_and_history(tx.kv, domain)?;
    history.end_streak();
    put(tx.kv, domain, restarted_at(tx.now), history);
    Ok(())
}

/// An outage has ended. Restarts the probation, but keeps the counts of mail accepted since the recovery.
pub(crate) fn came_back(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    if query::level(tx.kv)? >= level::ACCEPTANCE_HISTORY {
        let (mut health, history) = query::health_and_history(tx.kv, domain)?;
        health.restarted = tx.now;
        put(tx.kv, domain, health, history);
    }
    Ok(())
}

pub(crate) fn restarted_at(restarted: Timestamp) -> PrimaryHealth {
    PrimaryHealth {
        restarted,
        ..PrimaryHealth::default()
    }
}
