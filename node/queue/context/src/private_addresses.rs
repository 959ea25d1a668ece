//! Counts a domain's private addresses without a pass over its people. Each survey of the domains asks for that.

use std::collections::HashMap;
use std::sync::Arc;

use holdfast_ledger::customers::inbox::{AddressCounts, AddressOrigins};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};
use parking_lot::Mutex;

/// When the domain was added, and the version of its people. The versions begin again when a name is added anew.
type Version = (Option<Timestamp>, u64);

#[derive(Debug, Default)]
pub struct PrivateAddresses(Mutex<HashMap<Domain, (Version, Arc<AddressOrigins>)>>);

impl PrivateAddresses {
    pub fn counts(&self, view: &dyn KvRead, domain: &Domain) -> Result<AddressCounts, KvError> {
        let created_at = query::domain(view, domain)?.map(|record| record.created_at);
        let version = (created_at, query::addresses_version(view, domain)?);
        let known = self.0.lock().get(domain).cloned();
        let origins = match known {
            Some((of_known, origins)) if of_known == version => origins,
            _ => {
                let origins = Arc::new(AddressOrigins::read(view, domain)?);
                self.0
                    .lock()
                    .insert(domain.clone(), (version, origins.clone()));
                origins
            }
        };
        origins.counts(view, domain)
    }
}
