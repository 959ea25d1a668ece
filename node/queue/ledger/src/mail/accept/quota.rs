//! Whether a message fits into the quotas of its domains. Mail for a subdomain counts against its parent domain.
//!
//! Accept decides in the log, so quotas are exact for mail at any node. RCPT asks the state of one node, and can reject
//! earlier. Finished mail counts for no quota, so a refusal that counts frees its space at once. Deleted mail
//! does not count either (`mail/queue/dispose.rs`).

use std::collections::BTreeMap;

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;
use prost::Message;

use crate::mail::domain::host;
use crate::{HOSTS_MAX, KvError, KvRead, Policy, Refusal, query, row, tables};

/// An envelope of up to so many bytes takes nothing of a quota. That is enough for some twenty recipients.
pub const FREE_ENVELOPE_BYTES: usize = 1024;

/// What each recipient of a message takes of its domain's quota: its part of a large envelope.
pub(crate) fn recipient_bytes(envelope: &proto::Envelope) -> u64 {
    let len = envelope.encoded_len();
    if len <= FREE_ENVELOPE_BYTES {
        return 0;
    }
    len.div_ceil(envelope.recipients.len().max(1)) as u64
}

/// What a message would take of one quota.
#[derive(Default)]
struct QuotaNeed {
    /// One for the domain, and one for each of its hosts.
    messages: u64,
    bytes: u64,
    has_too_many_hosts: bool,
}

impl QuotaNeed {
    fn fits(&self, kv: &dyn KvRead, owner: &Domain, policy: &Policy) -> Result<bool, KvError> {
        if !policy.has_quota() {
            return Ok(true);
        }
        let used = query::quota_used(kv, owner)?;
        let messages = used.messages.saturating_add(self.messages - 1);
        Ok(policy.has_room(messages, used.bytes, self.bytes))
    }
}

/// Why a message does not fit. `shares` has its domains, each with the bytes that it would take there.
pub(crate) fn refusal<'a>(
    kv: &dyn KvRead,
    shares: impl Iterator<Item = (&'a Domain, u64)>,
) -> Result<Option<Refusal>, KvError> {
    let mut by_owner: BTreeMap<Domain, QuotaNeed> = BTreeMap::new();
    for (domain, bytes) in shares {
        let parent = host::parent_domain(kv, domain)?;
        let has_too_many_hosts = match &parent {
            Some(parent) => {
                host::subdomain_counts(kv, parent)?.1 >= HOSTS_MAX
                    && !row::exists(kv, &tables::counts(domain))?
            }
            None => false,
        };
        let owner = parent.unwrap_or_else(|| domain.clone());
        let share = by_owner.entry(owner).or_default();
        share.messages += 1;
        share.bytes = share.bytes.saturating_add(bytes);
        share.has_too_many_hosts |= has_too_many_hosts;
    }
    let mut full = 0;
    let mut full_for_good = true;
    for (owner, share) in &by_owner {
        let policy = query::policy(kv, owner)?;
        let has_room = share.fits(kv, owner, &policy)?;
        full += usize::from(!has_room || share.has_too_many_hosts);
        full_for_good &= !has_room && !share.has_too_many_hosts && policy.full_for_good;
    }
    // The end of the content has one answer for all recipients, and one customer's quota must not cost another's
    // mail. The full domain is beyond its quota then, so RCPT rejects its next message.
    let others_have_room = full < by_owner.len();
    if full == 0 || others_have_room {
        return Ok(None);
    }
    Ok(Some(if full_for_good {
        Refusal::FullForGood
    } else {
        Refusal::FullForNow
    }))
}
