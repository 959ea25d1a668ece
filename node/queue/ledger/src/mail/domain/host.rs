//! Subdomains, called *hosts*: mail for `user@host.example.org`, if `example.org` accepts mail for its hosts.
//!
//! A name with a *record* (a configured domain) uses its own settings. For any other name, the nearest parent domain
//! with a record decides by its route whether the host's mail is accepted. Such a host has its own queue and lease, so
//! that one machine that is down does not delay the others. The quota, the queue lifetime and the recipient list are
//! those of the parent domain, and the host's queued mail counts there.
//!
//! A host's counts name its parent domain, from the host's first message to its last. Each change of these counts
//! also changes the domain's row of subdomain counts. So both are always exact, even if records are added or removed in
//! between. A host that gets its own record keeps its mail.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use crate::query::Counts;
use crate::row::unreadable;
use crate::{KvError, KvRead, Policy, Stop, WhileUp, query, row, tables};

/// Hosts of one domain that may have queued mail at once. Any sender can invent names, and each host has its own
/// queue and connections.
pub const HOSTS_MAX: u64 = 500;

/// How many labels are removed from a name in the search for its parent domain.
const DEPTH_MAX: usize = 16;

/// The domain that accepts mail for the name: the name itself, or a parent domain that accepts mail for its hosts.
pub(crate) fn accepting_domain(kv: &dyn KvRead, name: &Domain) -> Result<Option<Domain>, KvError> {
    if row::exists(kv, &tables::domain(name))? {
        return Ok(Some(name.clone()));
    }
    accepting_parent(kv, name)
}

/// The parent domain of a host without a record. `None`: the name decides for itself.
pub fn parent_domain(kv: &dyn KvRead, name: &Domain) -> Result<Option<Domain>, KvError> {
    if row::exists(kv, &tables::domain(name))? {
        return Ok(None);
    }
    let key = tables::counts(name);
    let counts: Option<proto::CountsRow> = row::get(kv, &key)?;
    match counts {
        Some(counts) if !counts.parent_name.is_empty() => parent_of(&key, &counts),
        _ => accepting_parent(kv, name),
    }
}

/// The parent domain in a host's counts.
pub(crate) fn parent_of(key: &[u8], counts: &proto::CountsRow) -> Result<Option<Domain>, KvError> {
    if counts.parent_name.is_empty() {
        return Ok(None);
    }
    let parent = Domain::from_stored(&counts.parent_name);
    parent.map(Some).map_err(|error| unreadable(key, error))
}

/// The nearest parent domain with a record, if it accepts mail for its hosts. Hosts get no mail if the domain's
/// mail needs a receive session.
pub(crate) fn accepting_parent(kv: &dyn KvRead, name: &Domain) -> Result<Option<Domain>, KvError> {
    if name.is_literal() {
        return Ok(None);
    }
    let mut rest = name.as_str();
    for _ in 0..DEPTH_MAX {
        let Some((_, upper)) = rest.split_once('.') else {
            return Ok(None);
        };
        rest = upper;
        let Ok(domain) = Domain::from_stored(upper) else {
            return Ok(None);
        };
        if row::exists(kv, &tables::domain(&domain))? {
            let takes =
                query::route(kv, &domain)?.direct && !query::policy(kv, &domain)?.signed_in_only;
            return Ok(takes.then_some(domain));
        }
    }
    Ok(None)
}

/// The policy for a host. It has no address verification, and its mail is always queued. Its mail does not go to the
/// primary, so a move does not stop it.
pub(crate) fn policy_of_host(policy: Policy) -> Policy {
    Policy {
        verify: false,
        ask_primary: false,
        stop: policy.pause().map(Stop::Paused),
        while_up: WhileUp::Relay,
        ..policy
    }
}

/// The counts of a domain's hosts, and the number of hosts.
pub fn subdomain_counts(kv: &dyn KvRead, domain: &Domain) -> Result<(Counts, u64), KvError> {
    let row: Option<proto::CountsRow> = row::get(kv, &tables::subdomain_counts(domain))?;
    let row = row.unwrap_or_default();
    let counts = Counts {
        messages: row.messages,
        bytes: row.bytes,
    };
    Ok((counts, row.pending))
}
