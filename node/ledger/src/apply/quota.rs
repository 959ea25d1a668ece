//! Whether a message fits into the quotas of its domains. Mail for a subdomain counts against its parent domain.
//!
//! Quotas are decided here, in the log, so they are exact for mail at any node. RCPT checks the state of one node,
//! and can refuse earlier.

use std::collections::BTreeMap;

use holdfast_mail::Domain;

use crate::{HOSTS_MAX, KvError, KvRead, Refusal, host, query, row, tables};

/// Why a message of `len` bytes for these domains does not fit.
pub(super) fn refusal<'a>(
    kv: &dyn KvRead,
    domains: impl Iterator<Item = &'a Domain>,
    len: u64,
) -> Result<Option<Refusal>, KvError> {
    let (mut full, mut full_for_good) = (false, true);
    // How often the message counts for each domain: once for each of its hosts.
    let mut shares: BTreeMap<Domain, u64> = BTreeMap::new();
    for domain in domains {
        let parent = host::parent_domain(kv, domain)?;
        if let Some(parent) = &parent
            && host::subdomain_counts(kv, parent)?.1 >= HOSTS_MAX
            && !row::exists(kv, &tables::counts(domain))?
        {
            full = true;
            full_for_good = false;
        }
        *shares
            .entry(parent.unwrap_or_else(|| domain.clone()))
            .or_default() += 1;
    }
    for (domain, share) in &shares {
        let policy = query::policy(kv, domain)?;
        let stored = query::charged(kv, domain)?;
        let len = len.saturating_mul(*share);
        let has_room =
            policy.has_room(stored.messages.saturating_add(share - 1), stored.bytes, len);
        full |= !has_room;
        full_for_good &= !has_room && (policy.full_for_good || policy.is_too_large(len));
    }
    // Permanent only if the policy of every domain of the message says so. Otherwise the sender tries again, and RCPT
    // shows which domain has space.
    Ok(full.then_some(match full_for_good {
        true => Refusal::FullForGood,
        false => Refusal::FullForNow,
    }))
}
