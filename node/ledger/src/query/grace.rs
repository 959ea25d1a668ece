//! Queued mail whose lifetime became shorter.

use holdfast_mail::{Domain, Timestamp};

use super::subdomain_counts;
use super::{charged, domains_with_mail, envelope, parent_domain, policy, queued, refused_after};
use crate::grace::is_shorter;
use crate::{Grace, KvError, KvRead, Policy};

/// Rows that are read at once.
const PAGE: usize = 1_024;

/// The mail of a domain and its hosts that was waiting when the lifetime became shorter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortened {
    pub messages: u64,
    /// Those that only the grace keeps: they expire when it ends.
    pub in_grace: u64,
}

/// The grace of a domain with mail, while it runs and the lifetime is still shorter than before.
pub fn grace(kv: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Option<Grace>, KvError> {
    let policy = policy(kv, domain)?;
    let is_running = |grace: &Grace| grace.until() > now && is_shorter(policy.hold, grace.hold);
    match policy.grace.filter(is_running) {
        Some(grace) if charged(kv, domain)?.messages > 0 => Ok(Some(grace)),
        _ => Ok(None),
    }
}

/// Counts the mail that the domain's grace is about, up to about `limit` messages. Reads each of them.
pub fn shortened(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
    limit: u64,
) -> Result<Shortened, KvError> {
    let mut found = Shortened::default();
    let Some(grace) = grace(kv, domain, now)? else {
        return Ok(found);
    };
    let policy = policy(kv, domain)?;
    count(kv, domain, (&policy, grace), limit, &mut found)?;
    if subdomain_counts(kv, domain)?.1 > 0 {
        let below = format!(".{domain}");
        for host in domains_with_mail(kv, None, usize::MAX)? {
            if host.as_str().ends_with(&below) && parent_domain(kv, &host)?.as_ref() == Some(domain)
            {
                count(kv, &host, (&policy, grace), limit, &mut found)?;
            }
        }
    }
    Ok(found)
}

fn count(
    kv: &dyn KvRead,
    domain: &Domain,
    (policy, grace): (&Policy, Grace),
    limit: u64,
    found: &mut Shortened,
) -> Result<(), KvError> {
    let without_grace = Policy {
        grace: None,
        ..*policy
    };
    let mut counted = std::collections::BTreeSet::new();
    for read in [queued, refused_after] {
        let mut after = None;
        'rows: while found.messages < limit {
            let page = read(kv, domain, after, PAGE)?;
            for row in page.iter().filter(|row| counted.insert(row.seq)) {
                let Some(envelope) = envelope(kv, row.message)? else {
                    continue;
                };
                // The oldest come first.
                if envelope.received_at > grace.since {
                    break 'rows;
                }
                let [with, without] =
                    [policy, &without_grace].map(|it| row.expires_at(it, envelope.received_at));
                found.messages += 1;
                found.in_grace += u64::from(with > without);
            }
            after = page.get(PAGE - 1).map(|row| row.seq);
            if after.is_none() {
                break;
            }
        }
    }
    Ok(())
}
