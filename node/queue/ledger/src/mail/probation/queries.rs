//! What is known about a primary's answers.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{AcceptanceHistory, Health, KvError, KvRead, row, tables};

/// How the domain's primary has accepted mail recently.
pub fn health(kv: &dyn KvRead, domain: &Domain) -> Result<Health, KvError> {
    Ok(health_and_history(kv, domain)?.0)
}

pub fn acceptance_history(kv: &dyn KvRead, domain: &Domain) -> Result<AcceptanceHistory, KvError> {
    Ok(health_and_history(kv, domain)?.1)
}

pub(crate) fn health_and_history(
    kv: &dyn KvRead,
    domain: &Domain,
) -> Result<(Health, AcceptanceHistory), KvError> {
    let row: proto::HealthRow = row::get(kv, &tables::health(domain))?.unwrap_or_default();
    let history = AcceptanceHistory(row.habits.unwrap_or_default());
    let health = Health {
        since: Timestamp(row.since_ms),
        last: Timestamp(row.last_ms),
        taken: row.taken,
        refused: row.refused,
        restarted: Timestamp(row.restarted_ms),
        refuses_all: history.refuses_all(),
    };
    Ok((health, history))
}
