//! A domain's people, and who may open their inboxes.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{Inbox, KEYS_MAX, Key, LinkState, Marks, UNUSED_REQUESTS_MAX, rows, settle};
use crate::customers::account::Account;
use crate::{KvError, KvRead, level, query, row, tables};

pub use super::addresses::{
    has_named_recipients, has_other_readers, inbox_by_address, is_in_inbox, outside_readers,
};
pub use super::binding::bound_person;
pub use super::guesses::{GuessedKey, guessed_key};
pub use super::link_state::{link_state, people_counts, people_page};
pub use super::private_addresses::address_account;
pub(crate) use super::readers::{acting_account, chooser_or_domain, reader_since};
pub use super::readers::{domain_account, domain_of_account, reading_refusal};
pub use super::rename::renamed_inbox;

pub fn inbox(kv: &dyn KvRead, domain: &Domain, name: &str) -> Result<Option<Inbox>, KvError> {
    rows::person(domain, name, rows::get(kv, domain, name)?)
}

/// All inboxes of the domain, by name.
pub fn inboxes(kv: &dyn KvRead, domain: &Domain) -> Result<Vec<Inbox>, KvError> {
    each_inbox(kv, domain).collect()
}

pub fn inboxes_after(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<Inbox>, KvError> {
    let later = each_after(kv, domain, after.unwrap_or_default());
    later.take(limit).collect()
}

/// Like [`inboxes`], with only a few of them in memory.
pub fn each_inbox(
    kv: &dyn KvRead,
    domain: &Domain,
) -> impl Iterator<Item = Result<Inbox, KvError>> {
    each_after(kv, domain, "")
}

fn each_after(
    kv: &dyn KvRead,
    domain: &Domain,
    after: &str,
) -> impl Iterator<Item = Result<Inbox, KvError>> {
    rows::after(kv, domain, after).filter_map(move |found| {
        let person = found.and_then(|(name, row)| rows::person(domain, &name, Some(row)));
        person.transpose()
    })
}

/// Changes with the entry of any person.
pub fn people_version(kv: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    Ok(rows::people(kv, domain)?.version)
}

/// Changes with what [`AddressOrigins`](super::AddressOrigins) has.
pub fn addresses_version(kv: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    rows::people(kv, domain).map(|people| people.version + people.confirmations)
}

/// The inboxes and the aliases that count against the domain's limits.
pub fn people_size(kv: &dyn KvRead, domain: &Domain) -> Result<(u64, u64), KvError> {
    rows::counts(kv, domain).map(|counts| (counts.inboxes, counts.aliases))
}

/// Whether an upload can begin. SettlePeople brings that about.
pub fn are_people_settled(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(settle::is_settled(&rows::people(kv, domain)?))
}

pub fn has_people_to_sweep(kv: &dyn KvRead, now: Timestamp) -> Result<bool, KvError> {
    Ok(settle::due(kv, now)?.is_some() && !query::is_rehearsal(kv)?)
}

/// The account in whose name a key acts, if the key is still valid.
pub fn key_maker(
    kv: &dyn KvRead,
    domain: &Domain,
    key: &Key,
    now: Timestamp,
) -> Result<Option<Account>, KvError> {
    if now >= key_end(kv, domain, key)? {
        return Ok(None);
    }
    let giver = match key.address_by.as_str() {
        "" => None,
        name => match reader_since(kv, domain, name, key.made_at)? {
            None => return Ok(None),
            giver => giver,
        },
    };
    let maker = if key.outlives_account {
        // The giver comes before the domain's account, because it may also read the domains of the person's aliases.
        match chooser_or_domain(kv, domain, &key.account, key.made_at)? {
            Some(chooser) if domain_of_account(&chooser.name).is_none() => Some(chooser),
            of_domain => giver.or(of_domain),
        }
    } else {
        reader_since(kv, domain, &key.account, key.made_at)?
            .filter(|account| !key.is_ended_by_reset_of(account))
    };
    Ok(match &key.issuer {
        None => maker,
        // An issuer speaks only for the domain that chose it.
        Some(id) if query::has_issuer(kv, domain, id)? => maker.map(|account| Account {
            domains: vec![domain.clone()],
            ..account
        }),
        Some(_) => None,
    })
}

/// When the key ends, unless an outage or a pause begins or ends.
pub fn key_end(kv: &dyn KvRead, domain: &Domain, key: &Key) -> Result<Timestamp, KvError> {
    Ok(key.ends_at(if key.is_prolonged {
        away(kv, domain)?
    } else {
        None
    }))
}

pub(crate) fn away(kv: &dyn KvRead, domain: &Domain) -> Result<Option<proto::Away>, KvError> {
    let policy: Option<proto::PolicyRow> = row::get(kv, &tables::policy(domain))?;
    Ok(policy.and_then(|it| it.away))
}

/// Whether the domain's primary is down, or its delivery is paused.
pub fn is_away(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    let is_down = query::running_outage(kv, domain)?.is_some();
    Ok(is_down || query::policy(kv, domain)?.pause().is_some())
}

/// The account in whose name a key can be mailed to the inbox's private address, if an administrator insists.
pub fn link_sender(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
) -> Result<Option<Account>, KvError> {
    if inbox.is_revoked || inbox.is_disabled {
        return Ok(None);
    }
    address_account(kv, domain, inbox)
}

/// Why a link is mailed to the person only if an administrator insists: [`LinkState::Unlisted`] or
/// [`LinkState::Unconfirmed`].
pub fn link_reservation(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
) -> Result<Option<LinkState>, KvError> {
    Ok(
        if !query::takes_mail_for(kv, domain, &inbox.name)?
            && query::level(kv)? >= level::ENDED_ACCESS
        {
            Some(LinkState::Unlisted)
        } else if inbox.consent().is_some_and(|it| !it.gets_links()) {
            Some(LinkState::Unconfirmed)
        } else {
            None
        },
    )
}

/// Like [`link_sender`], for a link that a user requests at the inbox sign-in. That works only during an outage or a
/// pause.
pub fn link_sender_on_request(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    now: Timestamp,
) -> Result<Option<Account>, KvError> {
    let away = away(kv, domain)?;
    let requested = inbox
        .keys
        .iter()
        .filter(|it| it.is_requested && now < it.ends_at(away));
    let unused = requested.clone().filter(|it| it.used_at.is_none());
    if unused.count() >= UNUSED_REQUESTS_MAX
        || requested.count() >= KEYS_MAX
        || !is_away(kv, domain)?
        || link_reservation(kv, domain, inbox)?.is_some()
    {
        return Ok(None);
    }
    link_sender(kv, domain, inbox)
}

pub fn marks(kv: &dyn KvRead, domain: &Domain, name: &str) -> Result<Marks, KvError> {
    Ok(Marks(
        row::get(kv, &tables::marks(domain, name))?.unwrap_or_default(),
    ))
}
