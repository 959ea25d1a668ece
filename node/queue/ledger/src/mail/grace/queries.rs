//! Queued mail whose lifetime became shorter.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::{Domain, Timestamp};

use super::is_shorter;
use crate::query::{
    all, charged, domains_with_mail, envelope, in_order, parent_domain, policy, queued,
    refused_after, subdomain_counts,
};
use crate::{Grace, KvError, KvRead, Policy};

/// The hosts with mail, by their parent domain. They are read from one view, when they are first needed: that reads
/// all domains with mail.
#[derive(Debug, Default)]
pub struct Hosts(Option<BTreeMap<Domain, Vec<Domain>>>);

impl Hosts {
    pub fn below(&mut self, kv: &dyn KvRead, domain: &Domain) -> Result<&[Domain], KvError> {
        if subdomain_counts(kv, domain)?.1 == 0 {
            return Ok(&[]);
        }
        if self.0.is_none() {
            self.0 = Some(all_hosts(kv)?);
        }
        let hosts = self.0.as_ref().and_then(|all| all.get(domain));
        Ok(hosts.map_or(&[], Vec::as_slice))
    }
}

fn all_hosts(kv: &dyn KvRead) -> Result<BTreeMap<Domain, Vec<Domain>>, KvError> {
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    for host in all(kv, domains_with_mail, Domain::clone) {
        let host = host?;
        if let Some(parent) = parent_domain(kv, &host)? {
            hosts.entry(parent).or_default().push(host);
        }
    }
    Ok(hosts)
}

/// The mail of a domain and its hosts that was waiting when the lifetime became shorter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortened {
    pub messages: u64,
    /// The messages that only the grace period keeps: they expire when it ends.
    pub in_grace: u64,
}

/// The grace of a domain with mail, while it runs and the lifetime is still shorter than before.
pub fn grace(kv: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Option<Grace>, KvError> {
    let policy = policy(kv, domain)?;
    let is_running =
        |grace: &Grace| grace.until() > now && is_shorter(policy.lifetime, grace.lifetime);
    match policy.grace.filter(is_running) {
        Some(grace) if charged(kv, domain)?.messages > 0 => Ok(Some(grace)),
        _ => Ok(None),
    }
}

/// Counts the mail that the domain's grace is about, up to `limit` messages. Reads each of them.
pub fn shortened(
    kv: &dyn KvRead,
    domain: &Domain,
    hosts: &mut Hosts,
    now: Timestamp,
    limit: u64,
) -> Result<Shortened, KvError> {
    let mut found = Shortened::default();
    let Some(grace) = grace(kv, domain, now)? else {
        return Ok(found);
    };
    let policy = policy(kv, domain)?;
    for queue in std::iter::once(domain).chain(hosts.below(kv, domain)?) {
        count(kv, queue, &policy, grace, limit, &mut found)?;
    }
    Ok(found)
}

fn count(
    kv: &dyn KvRead,
    domain: &Domain,
    policy: &Policy,
    grace: Grace,
    limit: u64,
    found: &mut Shortened,
) -> Result<(), KvError> {
    let without_grace = Policy {
        grace: None,
        ..*policy
    };
    let mut counted = BTreeSet::new();
    for read in [queued, refused_after] {
        let mut rows = in_order(None, |after, limit| read(kv, domain, after, limit));
        while found.messages < limit
            && let Some(row) = rows.next().transpose()?
        {
            if !counted.insert(row.seq) {
                continue;
            }
            let Some(envelope) = envelope(kv, row.message)? else {
                continue;
            };
            // The oldest come first.
            if envelope.received_at > grace.since {
                break;
            }
            let [with, without] =
                [policy, &without_grace].map(|it| row.expires_at(it, envelope.received_at));
            found.messages += 1;
            found.in_grace += u64::from(with > without);
        }
    }
    Ok(())
}
