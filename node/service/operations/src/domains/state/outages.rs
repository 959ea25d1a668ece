//! Which of a domain's recorded outages people see.
//!
//! A new domain's server often does not let the nodes in yet. The ledger records that like an outage, because mail may
//! come at any time. If the domain was not protected meanwhile and no mail came, it was only a step of the setup.

use std::time::Duration;

use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Outage};

/// A new domain's server is checked within this time.
const FIRST_CHECK_WITHIN: Duration = Duration::from_secs(10 * 60);

/// The oldest first.
pub fn listed(view: &dyn KvRead, record: &DomainRecord) -> Result<Vec<Outage>, KvError> {
    let mut all = query::outages(view, &record.name)?;
    if let Some(first) = all.first()
        && is_of_setup(view, record, first)?
    {
        all.remove(0);
    }
    Ok(all)
}

/// Whether the domain is being set up, and its server does not answer yet.
pub fn awaits_server(view: &dyn KvRead, record: &DomainRecord) -> Result<bool, KvError> {
    match &query::outages(view, &record.name)?[..] {
        [only] if only.until.is_none() => is_of_setup(view, record, only),
        _ => Ok(false),
    }
}

fn is_of_setup(view: &dyn KvRead, record: &DomainRecord, first: &Outage) -> Result<bool, KvError> {
    if first.messages() > 0 || first.since.since(record.created_at) > FIRST_CHECK_WITHIN {
        return Ok(false);
    }
    let checked = query::zone(view, &record.name)?.filter(|it| it.zone.is_some());
    Ok(checked
        .is_some_and(|zone| !zone.was_protected || first.until.is_some_and(|end| end < zone.since)))
}
