//! Cancelled domains, and retired ones (`retirement.rs`).

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{CANCELLATION_TIME, KvError, KvRead, Seq, State, query, row, tables};

/// The domains that are cancelled and not yet removed.
pub fn cancelled(kv: &dyn KvRead) -> Result<Vec<Domain>, KvError> {
    row::list(kv, tables::CANCELLED, &[], usize::MAX, |key, _| {
        tables::domain_of(key)
    })
}

/// Whether the domain is cancelled, and [`CANCELLATION_TIME`] has passed since. For a host, the parent domain decides.
pub fn is_cancellation_over(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<bool, KvError> {
    let cancelled = query::policy(kv, domain)?.cancelled;
    Ok(cancelled.is_some_and(|at| at.plus(CANCELLATION_TIME) <= now))
}

/// The domains whose cancellation cannot end, because they or their hosts have damaged mail.
pub fn cancellations_with_damage(
    kv: &dyn KvRead,
    now: Timestamp,
) -> Result<BTreeSet<Domain>, KvError> {
    let mut found = BTreeSet::new();
    for (id, _) in query::damaged(kv, None, usize::MAX)? {
        let Some((seq, envelope)) = query::message(kv, id)? else {
            continue;
        };
        for domain in envelope.domains() {
            if is_cancellation_over(kv, &domain, now)?
                && !query::open_at(kv, &domain, &[State::OnHold], seq)?.is_empty()
            {
                found.insert(query::parent_domain(kv, &domain)?.unwrap_or(domain));
            }
        }
    }
    Ok(found)
}

/// A domain whose cancellation has ended, and whose finished mail is still kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retired {
    pub name: Domain,
    pub since: Timestamp,
    /// Empty if the domain had no plan.
    pub plan: String,
    /// The position of the command that retired it.
    pub(crate) seq: Seq,
    /// The accounts that had the domain.
    pub(crate) accounts: Vec<String>,
    pub(crate) keep_finished: Duration,
    /// The domain is not deleted automatically before this time.
    pub(crate) kept_until: Timestamp,
}

impl Retired {
    /// Whether the finished mail at this position belongs to the retired domain. Other customers have sent the later
    /// mail.
    pub(crate) fn owns(&self, mail: Seq) -> bool {
        mail < self.seq
    }

    /// Counts the retired domain's finished messages. A message counts in each of these states that it has a recipient
    /// in.
    pub fn messages(&self, kv: &dyn KvRead, states: &[State]) -> Result<u64, KvError> {
        let count = |counts| {
            states
                .iter()
                .map(|state| state.messages(&counts))
                .sum::<u64>()
        };
        let of_others = query::finished(kv, &self.name, Some(self.seq), usize::MAX)?;
        let of_others = of_others.iter().map(|mail| count(mail.counts())).sum();
        Ok(count(query::finished_counts(kv, &self.name)?).saturating_sub(of_others))
    }
}

pub fn retired(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Retired>, KvError> {
    let row: Option<proto::RetiredRow> = row::get(kv, &tables::retired(domain))?;
    Ok(row.map(|row| Retired {
        name: domain.clone(),
        since: Timestamp(row.since_ms),
        plan: row.plan,
        seq: Seq(row.seq),
        accounts: row.accounts,
        keep_finished: Duration::from_millis(row.keep_finished_ms),
        kept_until: Timestamp(row.kept_until_ms),
    }))
}

pub fn retired_domains(kv: &dyn KvRead) -> Result<Vec<Domain>, KvError> {
    row::list(kv, tables::RETIRED, &[], usize::MAX, |key, _| {
        tables::domain_of(key)
    })
}

/// Whether the domain is retired, and can be deleted: its minimum time is over, and it has no undelivered mail.
pub fn is_retirement_over(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<bool, KvError> {
    let Some(retired) = retired(kv, domain)? else {
        return Ok(false);
    };
    Ok(retired.kept_until <= now && retired.messages(kv, &State::UNDELIVERED)? == 0)
}
