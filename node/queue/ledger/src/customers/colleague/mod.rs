//! Colleagues: accounts for one domain that another account of the domain has invited.
//!
//! The name of a colleague is an address in the domain, so it takes no name that another customer may want. A colleague
//! shares the limits for sending with a *sponsor*: the account that began the chain of invitations, and that the
//! provider has created.

pub(crate) mod apply;

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{KvError, KvRead, query, row, tables};

/// Colleagues and open invitations of one domain.
pub const COLLEAGUES_MAX: usize = 20;

/// An invitation lasts over a weekend.
pub const INVITATION_TIME: Duration = Duration::from_secs(3 * 24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Colleague {
    pub name: String,
    pub invited_by: String,
    pub may_read: bool,
    pub since: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    pub name: String,
    pub by: String,
    pub may_read: bool,
    pub expires_at: Timestamp,
    pub secret_hash: Vec<u8>,
}

pub fn colleagues(kv: &dyn KvRead, domain: &Domain) -> Result<Vec<Colleague>, KvError> {
    let mut all = Vec::new();
    for name in stored(kv, domain)?.accounts {
        all.extend(colleague_row(kv, domain, &name)?.map(|row| Colleague {
            name,
            invited_by: row.invited_by,
            may_read: !row.may_not_read,
            since: Timestamp(row.created_at_ms),
        }));
    }
    Ok(all)
}

/// The invitations that can be used now.
pub fn invitations(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Vec<Invitation>, KvError> {
    let open = current(kv, domain, now)?.invitations.into_iter();
    let invitation = |it: proto::ColleagueInvitation| Invitation {
        name: it.name,
        by: it.by,
        may_read: it.may_read,
        expires_at: Timestamp(it.made_at_ms).plus(INVITATION_TIME),
        secret_hash: it.secret_hash.to_vec(),
    };
    Ok(open.map(invitation).collect())
}

/// Whether `by` may remove a colleague or an invitation of `inviter`. A colleague may remove only those that it has
/// invited.
pub fn may_remove(
    kv: &dyn KvRead,
    domain: &Domain,
    by: &str,
    inviter: &str,
) -> Result<bool, KvError> {
    let account = query::account_row_in(kv, domain, by)?;
    Ok(account.is_some_and(|it| it.invited_by.is_empty() || by == inviter))
}

/// The domain's row, without invalid invitations and former colleagues.
pub(crate) fn current(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<proto::ColleaguesRow, KvError> {
    let mut invitations = Vec::new();
    for it in stored(kv, domain)?.invitations {
        let made_at = Timestamp(it.made_at_ms);
        let is_valid = query::account_row_in(kv, domain, &it.by)?.is_some_and(|by| {
            query::is_unchanged_since(&by, made_at) && !(it.may_read && by.may_not_read)
        });
        if is_valid && now < made_at.plus(INVITATION_TIME) {
            invitations.push(it);
        }
    }
    let accounts = colleagues(kv, domain)?
        .into_iter()
        .map(|it| it.name)
        .collect();
    Ok(proto::ColleaguesRow {
        invitations,
        accounts,
    })
}

fn colleague_row(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
) -> Result<Option<proto::AccountRow>, KvError> {
    Ok(query::account_row_in(kv, domain, name)?.filter(|it| !it.invited_by.is_empty()))
}

fn stored(kv: &dyn KvRead, domain: &Domain) -> Result<proto::ColleaguesRow, KvError> {
    Ok(row::get(kv, &tables::colleagues(domain))?.unwrap_or_default())
}
