//! A user confirms the private address, because an administrator may have mistyped it.
//!
//! The request goes to the work mailbox, and the state has only the hash of its code. Until the user confirms, only an
//! administrator can mail a link there, and that link allows few guesses (`guesses.rs`).

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::apply::{access_refusal, are_names};
use super::{Inbox, rows};
use crate::customers::allowance;
use crate::customers::allowance::mailing::Purpose;
use crate::wire::field::Field;
use crate::{Kv, KvError, Refusal, Reply, Tx, query, refuse, row, tables};

/// The newest requests whose codes work. A user may answer the first after the administrator has sent a reminder.
const REQUESTS_KEPT: usize = 3;

/// What is known of whether a private address is its user's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressConsent {
    /// The user has confirmed the address, or it comes from the company's directory.
    Confirmed,
    /// The address was entered before there were confirmations. It gets links until its user is asked.
    Inherited,
    /// The address is new, and the request is not sent yet.
    NotAsked,
    Asked,
}

impl AddressConsent {
    /// Whether the address gets links automatically, and on request.
    pub fn gets_links(self) -> bool {
        matches!(self, Self::Confirmed | Self::Inherited)
    }
}

impl Inbox {
    /// `None`: the person has no private address.
    pub fn consent(&self) -> Option<AddressConsent> {
        Some(match &self.private.as_ref()?.confirmation {
            _ if self.is_from_source => AddressConsent::Confirmed,
            None => AddressConsent::Inherited,
            Some(state) if state.confirmed_ms > 0 => AddressConsent::Confirmed,
            Some(state) if state.requested_ms > 0 => AddressConsent::Asked,
            Some(_) => AddressConsent::NotAsked,
        })
    }

    /// When the user was last asked to confirm the present private address.
    pub fn asked_at(&self) -> Option<Timestamp> {
        query::time(self.confirmation()?.requested_ms)
    }

    /// Whether this is the hash of a code that was mailed for the present private address.
    pub fn has_request(&self, hash: &[u8; 32]) -> bool {
        (self.confirmation()).is_some_and(|state| state.hashes.iter().any(|it| it[..] == hash[..]))
    }

    fn confirmation(&self) -> Option<&proto::AddressConfirmation> {
        self.private.as_ref()?.confirmation.as_ref()
    }

    fn has_private_address(&self, address: &str) -> bool {
        (self.private.as_ref()).is_some_and(|it| it.address == address)
    }
}

pub(crate) fn request(
    tx: &mut Tx<'_>,
    domain: &Domain,
    account: &str,
    names: &[String],
    addresses: &[String],
    hashes: &[[u8; 32]],
) -> Result<Reply, KvError> {
    if !are_names(names) || [addresses.len(), hashes.len()] != [names.len(); 2] {
        return refuse(Refusal::Malformed);
    }
    if let Some(refusal) = access_refusal(tx.kv, domain, account, &[])? {
        return refuse(refusal);
    }
    // Each request names the private address that its code confirms, so that address must not have changed.
    for (name, address) in names.iter().zip(addresses) {
        if query::inbox(tx.kv, domain, name)?.is_none_or(|it| !it.has_private_address(address)) {
            return refuse(Refusal::PeopleChanged);
        }
    }
    let mailboxes = Vec::from_iter(names.iter().map(|name| format!("{name}@{domain}")));
    let purpose = Purpose::AddressRequest;
    if let Some(refusal) =
        allowance::apply::count_mails(tx.kv, domain, tx.now, purpose, &mailboxes)?
    {
        return refuse(refusal);
    }
    for (name, hash) in names.iter().zip(hashes) {
        change(tx.kv, domain, name, |state| {
            state.requested_ms = tx.now.0;
            state.hashes.insert(0, hash.to_wire());
            state.hashes.truncate(REQUESTS_KEPT);
        })?;
    }
    Ok(Reply::Done)
}

pub(crate) fn confirm(
    tx: &mut Tx<'_>,
    domain: &Domain,
    name: &str,
    address: &str,
    hash: &[u8; 32],
) -> Result<Reply, KvError> {
    let inbox = query::inbox(tx.kv, domain, name)?;
    let Some(inbox) = inbox.filter(|it| it.has_private_address(address)) else {
        return refuse(Refusal::InboxKeyEnded);
    };
    let is_signed_in = match inbox.key(hash).filter(|key| key.used_at.is_some()) {
        Some(key) => query::key_maker(tx.kv, domain, key, tx.now)?.is_some(),
        None => false,
    };
    if !is_signed_in && !inbox.has_request(hash) {
        return refuse(Refusal::InboxKeyEnded);
    }
    if inbox.consent() != Some(AddressConsent::Confirmed) {
        change(tx.kv, domain, name, |state| state.confirmed_ms = tx.now.0)?;
    }
    Ok(Reply::Done)
}

/// The version of the people stays, so that users who confirm do not make an administrator's upload fail.
fn change(
    kv: &mut dyn Kv,
    domain: &Domain,
    name: &str,
    change: impl FnOnce(&mut proto::AddressConfirmation),
) -> Result<(), KvError> {
    rows::change(kv, domain, name, |row| {
        if let Some(private) = &mut row.private {
            change(private.confirmation.get_or_insert_default());
        }
    })?;
    let mut people = rows::people(kv, domain)?;
    people.confirmations += 1;
    row::put(kv, &tables::people(domain), &people);
    Ok(())
}
