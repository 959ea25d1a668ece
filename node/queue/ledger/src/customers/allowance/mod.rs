//! Allowances: limits on what a domain's own users make the cluster store or send. The quota limits only incoming mail.
//!
//! The limits are per domain, because a customer can add accounts. None of them rejects incoming mail. `apply.rs` keeps
//! the counts.
//!
//! Sign-in links to addresses that a customer chooses have a limit too (`mailing.rs`).

pub(crate) mod apply;
pub mod mailing;

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger::AllowanceRow;

use crate::mail::queue::queries::deleted_bytes;
use crate::{KvError, KvRead, Policy, query, row, tables};

/// A domain's notifications to unauthenticated senders that are sent at once, per hour. Further ones wait, and are sent
/// at the same rate.
pub const BOUNCES_PER_HOUR: u32 = 100;

/// The daily limit for actions that cause notices: invitations, announced pauses and requests for another primary.
pub const ACTS_PER_DAY: u32 = 30;

pub(crate) const HOUR_MS: u64 = 3_600_000;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

/// A limit that a domain has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bound {
    /// An account has used nine tenths of what it may send in this hour.
    SentInHour,
    /// Sent mail that is still open, with the copies in inboxes, is as large as the quota.
    SentMail,
    /// Finished mail that cannot be evicted is as large as the quota.
    FinishedMail,
    /// Notifications to unauthenticated senders wait for so long.
    Bounces(Duration),
    Notices,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowance(pub(crate) AllowanceRow);

impl Allowance {
    pub fn read(kv: &dyn KvRead, domain: &Domain) -> Result<Self, KvError> {
        Ok(Self(
            row::get(kv, &tables::allowance(domain))?.unwrap_or_default(),
        ))
    }

    /// One message may exceed the limit, so that a small quota does not refuse a large message for ever.
    pub(crate) fn is_at_sent_limit(&self, policy: &Policy) -> bool {
        policy
            .quota_bytes
            .is_some_and(|quota| self.0.sent_bytes >= quota)
    }

    pub(crate) fn is_at_kept_limit(&self, policy: &Policy) -> bool {
        policy
            .quota_bytes
            .is_some_and(|quota| self.0.kept_bytes >= quota)
    }

    pub(crate) fn is_at_action_limit(&self, now: Timestamp) -> bool {
        self.0.act_day == now.0 / DAY_MS && self.0.acts >= ACTS_PER_DAY
    }

    pub fn reached(&self, policy: &Policy, now: Timestamp) -> Vec<Bound> {
        let wait = Timestamp(self.0.last_bounce_ms).since(now);
        let all = [
            (now.0 < self.0.sending_low_until_ms, Bound::SentInHour),
            (self.is_at_sent_limit(policy), Bound::SentMail),
            (self.is_at_kept_limit(policy), Bound::FinishedMail),
            (!wait.is_zero(), Bound::Bounces(wait)),
            (self.is_at_action_limit(now), Bound::Notices),
        ];
        let reached = all.into_iter().filter(|(is_reached, _)| *is_reached);
        reached.map(|(_, bound)| bound).collect()
    }

    /// The audit may lack entries of the domain up to this time.
    pub fn audit_lost_until(&self) -> Option<Timestamp> {
        query::time(self.0.audit_lost_ms)
    }
}

/// The bytes of all mail that is stored for the domain and cannot be evicted.
pub fn stored(kv: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    let Allowance(row) = Allowance::read(kv, domain)?;
    let queued = query::quota_used(kv, domain)?.bytes;
    let deleted = deleted_bytes(kv, domain)?;
    let all = [
        queued,
        deleted,
        row.sent_bytes,
        row.kept_bytes,
        row.bounce_bytes,
    ];
    Ok(all.into_iter().fold(0, u64::saturating_add))
}

/// The most that one domain has [`stored`]. Reads all domains that have mail.
pub fn most_stored(kv: &dyn KvRead) -> Result<u64, KvError> {
    const PAGE: usize = 256;
    let mut most = 0;
    for table in [tables::COUNTS, tables::SUBDOMAIN_COUNTS, tables::ALLOWANCES] {
        let mut from = Vec::new();
        loop {
            let mut page = kv.scan(table, &from, PAGE)?;
            for (key, _) in &page {
                let domain = tables::domain_of(key)?;
                if row::exists(kv, &tables::domain(&domain))? {
                    most = most.max(stored(kv, &domain)?);
                }
            }
            let Some((last, _)) = page.pop() else { break };
            from = tables::after(last);
        }
    }
    Ok(most)
}
