//! Which of a domain's recorded outages people see.
//!
//! A new domain's server often does not let the nodes in yet. The ledger records that like an outage, because mail may
//! come at any time. If no mail came, it was only a step of the setup.
//!
//! The DNS plays no part in this. The ledger does not record when a domain was first protected, so a later DNS fault
//! could otherwise remove an outage from the list.

use std::time::Duration;

use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Outage};

/// A new domain's server is checked within this time.
const FIRST_CHECK_WITHIN: Duration = Duration::from_secs(10 * 60);

/// The oldest first.
pub fn listed(view: &dyn KvRead, record: &DomainRecord) -> Result<Vec<Outage>, KvError> {
    let mut all = query::outages(view, &record.name)?;
    if all.first().is_some_and(|first| is_of_setup(record, first)) {
        all.remove(0);
    }
    Ok(all)
}

/// Whether the domain has not been protected yet, and its server does not answer yet.
pub fn awaits_server(view: &dyn KvRead, record: &DomainRecord) -> Result<bool, KvError> {
    match &query::outages(view, &record.name)?[..] {
        [only] if only.until.is_none() && is_of_setup(record, only) => {
            let checked = query::zone(view, &record.name)?;
            Ok(checked.is_some_and(|it| it.zone.is_some() && !it.was_protected))
        }
        _ => Ok(false),
    }
}

fn is_of_setup(record: &DomainRecord, first: &Outage) -> bool {
    first.messages() == 0 && first.since.since(record.created_at) <= FIRST_CHECK_WITHIN
}
