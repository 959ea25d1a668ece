//! A customer's change of the primary, and what protects it from a thief.
//!
//! The change redirects all mail. A thief with the password can add a second factor, invite an accomplice, and replace
//! the mailboxes that get notices. So only what is older than [`TRUSTED_AFTER`] counts, and the change waits until an
//! old mailbox has been told. The same rules apply at the request and at the time of effect.

pub(crate) mod apply;

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::notice::{Target, TargetKind};
use crate::{KvError, KvRead, Primary, Refusal, query, row, tables, wire};

pub const TRUSTED_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);

/// The ports that a customer may choose. On others, a service could mistake a message for its own commands.
pub const MAIL_PORTS: [u16; 3] = [25, 587, 2525];

/// Bytes of a name in the DNS.
const HOST_BYTES_MAX: usize = 255;

/// A requested change that has not taken effect yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerChange {
    pub from: Primary,
    pub to: Primary,
    pub account: String,
    pub asked_at: Timestamp,
    pub due_at: Timestamp,
    /// The notice about the change has reached a mailbox in time.
    pub is_notified: bool,
}

pub fn waiting(kv: &dyn KvRead, domain: &Domain) -> Result<Option<ServerChange>, KvError> {
    let key = tables::server_change(domain);
    let Some(row) = row::get::<proto::ServerChangeRow>(kv, &key)? else {
        return Ok(None);
    };
    let primary = |primary: Option<proto::Primary>| {
        let read = wire::present("primary", primary).and_then(Primary::from_proto);
        read.map_err(|error| row::unreadable(&key, error))
    };
    Ok(Some(ServerChange {
        from: primary(row.from)?,
        to: primary(row.to)?,
        account: row.account,
        asked_at: Timestamp(row.asked_at_ms),
        due_at: Timestamp(row.due_at_ms),
        is_notified: row.is_notified,
    }))
}

/// Why the account cannot ask for a change at this time.
pub fn obstacle(
    kv: &dyn KvRead,
    domain: &Domain,
    account: &str,
    asked_at: Timestamp,
) -> Result<Option<Refusal>, KvError> {
    let policy = query::policy(kv, domain)?;
    if policy.server_change.is_none() || policy.suspended.is_some() {
        return Ok(Some(Refusal::ServerIsFixed));
    }
    // Redirecting the mail reveals its content, so it needs the right to read.
    let has_right = |it: &proto::AccountRow| it.invited_by.is_empty() && !it.may_not_read;
    let Some(account) = query::account_row_in(kv, domain, account)?.filter(has_right) else {
        return Ok(Some(Refusal::LacksRight));
    };
    if account.second_factor.is_empty() || !is_old(account.second_factor_set_ms, asked_at) {
        return Ok(Some(Refusal::NoTrustedFactor));
    }
    let all: proto::TargetsRow = row::get(kv, &tables::targets(Some(domain)))?.unwrap_or_default();
    let has_trusted = all
        .targets
        .iter()
        .any(|it| is_trusted_mailbox(it, asked_at));
    Ok((!has_trusted || !is_old(all.removed_at_ms, asked_at)).then_some(Refusal::NoWitness))
}

/// Whether a customer may choose this server. The proposer checks its IP addresses, because the ledger has no DNS.
pub(crate) fn is_sound(kv: &dyn KvRead, to: &Primary) -> Result<bool, KvError> {
    let is_node = |it: &crate::Member| it.smtp_name.eq_ignore_ascii_case(&to.host);
    Ok(MAIL_PORTS.contains(&to.port)
        && (1..=HOST_BYTES_MAX).contains(&to.host.len())
        && !query::members(kv)?.iter().any(is_node)
        && !row::exists(kv, &tables::former_name(&to.host))?)
}

pub(crate) fn is_trusted_mailbox(target: &Target, asked_at: Timestamp) -> bool {
    target.kind() == TargetKind::Mail && target.confirmed && is_old(target.added_at_ms, asked_at)
}

fn is_old(ms: u64, at: Timestamp) -> bool {
    Timestamp(ms).plus(TRUSTED_AFTER) <= at
}

impl ServerChange {
    /// The deadline for the notice. A later one would leave its reader too little time.
    pub(crate) fn notify_by(&self) -> Timestamp {
        self.asked_at.plus(self.due_at.since(self.asked_at) / 2)
    }

    /// Whether ReviewServerChange has work.
    pub fn is_due(
        &self,
        kv: &dyn KvRead,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<bool, KvError> {
        Ok(self.due_at <= now || self.fault(kv, domain, now)?.is_some())
    }

    /// Why the change must not take effect any more.
    pub(crate) fn fault(
        &self,
        kv: &dyn KvRead,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<Option<&'static str>, KvError> {
        let account = query::account_row_in(kv, domain, &self.account)?;
        let is_same = account.is_some_and(|it| query::is_unchanged_since(&it, self.asked_at));
        let primary = query::domain(kv, domain)?.map(|record| record.primary);
        Ok(Some(
            match obstacle(kv, domain, &self.account, self.asked_at)? {
                Some(Refusal::ServerIsFixed) => "the provider no longer allows it",
                Some(Refusal::NoWitness) => "a mailbox for notices was removed",
                other if other.is_some() || !is_same => "the account that asked for it has changed",
                _ if primary.as_ref() != Some(&self.from) => "the provider has set another server",
                _ if !is_sound(kv, &self.to)? => "the new server has the name of a backup server",
                _ if !self.is_notified && self.notify_by() <= now => {
                    "its notice reached no mailbox in time"
                }
                _ => return Ok(None),
            },
        ))
    }

    pub(crate) fn to_row(&self) -> proto::ServerChangeRow {
        proto::ServerChangeRow {
            from: Some(self.from.to_proto()),
            to: Some(self.to.to_proto()),
            account: self.account.clone(),
            asked_at_ms: self.asked_at.0,
            due_at_ms: self.due_at.0,
            is_notified: self.is_notified,
        }
    }
}
