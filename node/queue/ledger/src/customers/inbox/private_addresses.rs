//! Which private addresses get links.
//!
//! An address that an account has entered could be its own. When that account may no longer read the mail, the address
//! *waits*: it gets no link until another account keeps it. An address from the feed of people is the domain's.

use std::collections::BTreeMap;

use holdfast_mail::{Domain, Timestamp};

use super::readers::{self, domain_account};
use super::{AddressConsent, Inbox};
use crate::customers::account::Account;
use crate::{KvError, KvRead, level, query};

/// How an address came into the list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Giver {
    account: String,
    is_source: bool,
}

impl Giver {
    fn from_inbox(inbox: &Inbox) -> Option<(Self, Timestamp)> {
        let private = inbox.private.as_ref()?;
        let giver = Self {
            account: private.account.clone(),
            is_source: inbox.is_from_source,
        };
        Some((giver, Timestamp(private.since_ms)))
    }

    /// The accounts that can answer for these addresses, each for those since it became a reader.
    fn accounts(&self, kv: &dyn KvRead, domain: &Domain) -> Result<Vec<Account>, KvError> {
        let mut accounts = Vec::from_iter(readers::reader(kv, domain, &self.account)?);
        if self.is_fed(kv, domain)? {
            accounts.extend(domain_account(kv, domain)?);
        }
        Ok(accounts)
    }

    fn is_fed(&self, kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
        Ok(self.is_source && query::people_feeder(kv, domain)?.is_some())
    }
}

/// The account that answers for the person's private address. `None`: there is no address, or it waits.
pub fn address_account(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
) -> Result<Option<Account>, KvError> {
    let Some((giver, since)) = Giver::from_inbox(inbox) else {
        return Ok(None);
    };
    let mut accounts = giver.accounts(kv, domain)?.into_iter();
    Ok(accounts.find(|it| it.reader_since(domain) <= since))
}

/// The account with whose right a link to the person's private address ends. `None`: the address is the domain's.
pub(super) fn entered_by(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
) -> Result<Option<String>, KvError> {
    Ok(match Giver::from_inbox(inbox) {
        Some((giver, _)) if !giver.is_fed(kv, domain)? => Some(giver.account),
        _ => None,
    })
}

/// Who has given the private addresses of a domain, and when. Disabled people are left out.
///
/// Reading this takes a pass over all people. It stays true for as long as `query::addresses_version` is the same.
#[derive(Debug, Default)]
pub struct AddressOrigins(BTreeMap<(Giver, AddressConsent), Vec<Timestamp>>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddressCounts {
    pub confirmed: u64,
    /// See [`AddressConsent::Inherited`].
    pub inherited: u64,
    pub unconfirmed: u64,
    /// The addresses that wait for another account to keep them. They are in none of the other counts.
    pub waiting: u64,
}

impl AddressOrigins {
    pub fn read(kv: &dyn KvRead, domain: &Domain) -> Result<Self, KvError> {
        let mut origins = BTreeMap::<_, Vec<Timestamp>>::new();
        for inbox in query::each_inbox(kv, domain) {
            let inbox = inbox?;
            if let Some((giver, since)) = Giver::from_inbox(&inbox).filter(|_| !inbox.is_disabled)
                && let Some(consent) = inbox.consent()
            {
                origins.entry((giver, consent)).or_default().push(since);
            }
        }
        origins.values_mut().for_each(|times| times.sort_unstable());
        Ok(Self(origins))
    }

    /// Reads a few rows for each account that has given addresses.
    pub fn counts(&self, kv: &dyn KvRead, domain: &Domain) -> Result<AddressCounts, KvError> {
        let mut counts = AddressCounts::default();
        let can_confirm = query::level(kv)? >= level::CONFIRMED_ADDRESSES;
        for ((giver, consent), times) in &self.0 {
            let accounts = giver.accounts(kv, domain)?;
            let earliest = accounts.iter().map(|it| it.reader_since(domain)).min();
            let waiting = times.partition_point(|at| earliest.is_none_or(|from| *at < from));
            counts.waiting += waiting as u64;
            *match consent {
                AddressConsent::Inherited if can_confirm => &mut counts.inherited,
                AddressConsent::Inherited | AddressConsent::Confirmed => &mut counts.confirmed,
                AddressConsent::NotAsked | AddressConsent::Asked => &mut counts.unconfirmed,
            } += (times.len() - waiting) as u64;
        }
        Ok(counts)
    }
}
