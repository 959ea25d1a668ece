//! Erasures: whose data a name belongs to, how far an erasure is, and which nodes have wiped their disks since.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::account::Account;
use crate::{AccountAct, Act, KvError, KvRead, Month, USAGE_MONTHS, query, row, tables};

/// The last erasure of a domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Erasure {
    pub began_at: Timestamp,
    /// `None`: the state still has rows of the domain.
    pub ended: Option<LogPoint>,
    /// See [`Traces::was_protected`].
    pub was_protected: bool,
}

/// An entry of the log, and a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPoint {
    pub index: u64,
    pub at: Timestamp,
}

/// What the state has of a present or former customer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traces {
    /// The cluster has accepted mail for the domain at some time. Otherwise its addresses are not the customer's.
    pub was_protected: bool,
    /// The names of the accounts whose last domain it is or was. Some may be removed already.
    pub accounts: BTreeSet<String>,
}

pub fn erasure(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Erasure>, KvError> {
    if let Some(row) = row::get::<proto::ErasingRow>(kv, &tables::erasing(domain))? {
        return Ok(Some(Erasure {
            began_at: Timestamp(row.began_at_ms),
            ended: None,
            was_protected: row.was_protected,
        }));
    }
    Ok(row::get(kv, &tables::erased(domain))?.map(from_row))
}

pub fn is_erasing(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    row::exists(kv, &tables::erasing(domain))
}

/// The first domain whose erasure has begun and not ended.
pub fn next_erasing(kv: &dyn KvRead) -> Result<Option<Domain>, KvError> {
    let first = kv.scan(tables::ERASING, &[], 1)?.pop();
    first.map(|(key, _)| tables::domain_of(&key)).transpose()
}

/// The erasures that have ended after this entry.
pub fn erased_after(kv: &dyn KvRead, index: u64) -> Result<Vec<(Domain, Erasure)>, KvError> {
    let mut found = Vec::new();
    for (key, value) in kv.scan(tables::ERASED, &[], usize::MAX)? {
        let row: proto::ErasedRow = row::decode(&key, &value)?;
        if row.index > index {
            found.push((tables::domain_of(&key)?, from_row(row)));
        }
    }
    Ok(found)
}

/// The end of the cluster's last erasure.
pub fn last_erasure(kv: &dyn KvRead) -> Result<Option<LogPoint>, KvError> {
    log_point(kv, tables::LAST_ERASURE)
}

/// The log entry up to which the node has wiped erased data from its disk, and when the node reported that.
pub fn wiped(kv: &dyn KvRead, node: NodeId) -> Result<Option<LogPoint>, KvError> {
    log_point(kv, &tables::wiped(node))
}

/// Whether `name` is the domain or a host below it. A name with a record of its own is another customer's, and so are
/// the hosts below that.
pub fn is_within(kv: &dyn KvRead, name: &Domain, domain: &Domain) -> Result<bool, KvError> {
    let labels = name.as_str().strip_suffix(domain.as_str());
    let Some(labels) = labels.filter(|it| it.is_empty() || it.ends_with('.')) else {
        return Ok(false);
    };
    let mut rest = name.as_str();
    for label in labels.split_inclusive('.') {
        if let Ok(upper) = Domain::from_stored(rest)
            && row::exists(kv, &tables::domain(&upper))?
        {
            return Ok(false);
        }
        rest = &rest[label.len()..];
    }
    Ok(true)
}

/// The domains of the addresses in a text.
pub fn domains_in(text: &str) -> impl Iterator<Item = Domain> {
    text.split('@').skip(1).filter_map(|rest| {
        let is_end = |c: char| !c.is_alphanumeric() && !"-_.".contains(c);
        Domain::from_stored(rest.split(is_end).next()?).ok()
    })
}

/// Finds what an erasure would cover, in the whole audit and all accounts. `None`: the domain has left no trace.
pub fn traces(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Traces>, KvError> {
    // Any person can order a former customer's name. Erasing that order must not erase the former customer's data.
    if let Some(order) = query::order(kv, domain)? {
        let mut accounts = BTreeSet::new();
        for name in order.accounts {
            let account = query::account(kv, &name)?;
            let is_theirs = |it: &Account| it.domains.is_empty() && it.ordered == [domain.clone()];
            accounts.extend(account.filter(is_theirs).map(|it| it.name));
        }
        let was_protected = false;
        return Ok(Some(Traces {
            was_protected,
            accounts,
        }));
    }
    let earlier = erasure(kv, domain)?;
    let mut was_protected = row::exists(kv, &tables::domain(domain))?
        || query::former_owner(kv, domain)?.is_some()
        || earlier.is_some_and(|it| it.was_protected);
    let month = Month::containing(query::now(kv)?);
    for back in 0..USAGE_MONTHS {
        was_protected |= row::exists(kv, &tables::usage(month.back(back), domain))?;
    }
    let mut is_known = earlier.is_some();
    // RemoveDomain takes a domain out of its accounts. Afterwards only the audit says whose they were.
    let mut last_given = BTreeMap::new();
    let parts = [tables::AUDIT, tables::MAIL_ACTIONS, tables::EXPORTS];
    let rows = parts.map(|table| row::stream(kv, table.to_vec(), Vec::new(), usize::MAX));
    for found in rows.into_iter().flatten() {
        let (key, value) = found?;
        let entry: proto::AuditRow = row::decode(&key, &value)?;
        let act = Act::of_row(&entry);
        if entry.domain == domain.as_str() {
            is_known = true;
            was_protected |= act == Act::PrimarySet;
        }
        let Act::Account { name, change } = act else {
            continue;
        };
        match change {
            AccountAct::GotOnlyDomain(only) if only == domain.as_str() => {
                last_given.insert(name, entry.at_ms)
            }
            AccountAct::GotOnlyDomain(_) | AccountAct::GotDomains => last_given.remove(&name),
            AccountAct::SignedIn | AccountAct::SignInFailed | AccountAct::Other => None,
        };
    }
    let mut accounts: BTreeSet<String> = last_given.keys().cloned().collect();
    for (key, value) in kv.scan(tables::ACCOUNTS, &[], usize::MAX)? {
        let account: proto::AccountRow = row::decode(&key, &value)?;
        let name = tables::name_of(&key)?;
        let is_theirs = match &[account.domains, account.ordered].concat()[..] {
            [] => (last_given.get(name)).is_some_and(|at| *at >= account.created_at_ms),
            [only] => only == domain.as_str(),
            _ => false,
        };
        if is_theirs && account.role == 0 {
            accounts.insert(name.to_owned());
        } else {
            accounts.remove(name);
        }
    }
    Ok((is_known || was_protected).then_some(Traces {
        was_protected,
        accounts,
    }))
}

fn log_point(kv: &dyn KvRead, key: &[u8]) -> Result<Option<LogPoint>, KvError> {
    let row: Option<proto::LogPointRow> = row::get(kv, key)?;
    Ok(row.map(|row| LogPoint {
        index: row.index,
        at: Timestamp(row.at_ms),
    }))
}

fn from_row(row: proto::ErasedRow) -> Erasure {
    Erasure {
        began_at: Timestamp(row.began_at_ms),
        ended: Some(LogPoint {
            index: row.index,
            at: Timestamp(row.ended_at_ms),
        }),
        was_protected: row.was_protected,
    }
}
