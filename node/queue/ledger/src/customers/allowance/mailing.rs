//! Rate limits for mail that the nodes send to an address which a customer has chosen: links to inboxes, and requests
//! to confirm notices. The address may be a stranger's, and the mail has the provider's name.
//!
//! Each domain has its own counts, so that no customer uses up what an address may get from another. Each [`Purpose`]
//! has its own too, so that strangers at the inbox sign-in do not use up what the administrator may send.

use std::collections::BTreeMap;

use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_proto::ledger::{AllowanceRow, MailedRow};

use super::{Allowance, DAY_MS};
use crate::{KvError, KvRead, Refusal, query, row, tables};

/// Links that are mailed for a domain's accounts in a day. Links that users request have a separate limit of this size.
pub const LINKS_PER_DAY: u32 = 5_000;

/// Requests to confirm a private address in a day: two for each person of the largest domain.
const ADDRESS_REQUESTS_PER_DAY: u32 = 20_000;

/// Mails of one purpose that a domain has sent to one mailbox in a day.
pub const MAILS_PER_ADDRESS: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// An account sends links to the users of inboxes.
    Link,
    /// A person has asked for a link at the inbox sign-in.
    RequestedLink,
    /// A mailbox is asked whether it wants notices.
    Confirmation,
    /// A user is asked, at the work mailbox, to confirm the private address.
    AddressRequest,
}

/// A digest that is equal for all spellings of an address. The counts store no address, because they outlive its
/// removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mailbox(pub(crate) u64);

impl Mailbox {
    /// Ignores letter case, quotes, dots and a `+` extension, as the large providers do.
    pub fn from_address(address: &Address) -> Self {
        let local = address.local().replace(['"', '\\', '.'], "");
        let name = match local.split_once('+') {
            Some((name, _)) if !name.is_empty() => name,
            _ => &local,
        };
        let domain = address.domain().map_or("", Domain::as_str);
        let text = format!("{name}@{domain}").to_lowercase();
        // FNV-1a. A customer who finds two addresses with one digest only lowers its own bound.
        Self(text.bytes().fold(0xcbf2_9ce4_8422_2325, |digest, byte| {
            (digest ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        }))
    }
}

/// Mails that are about to be sent for a domain. The proposer and `apply` both use this type, so they check the same
/// limits.
pub struct Mailing {
    pub(crate) domain: Domain,
    purpose: Purpose,
    is_suspended: bool,
    /// The counts with the mails that were added.
    pub(crate) of_domain: AllowanceRow,
    pub(crate) of_mailboxes: BTreeMap<Mailbox, MailedRow>,
}

impl Mailing {
    pub fn new(
        kv: &dyn KvRead,
        domain: &Domain,
        purpose: Purpose,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let Allowance(mut row) = Allowance::read(kv, domain)?;
        let today = now.0 / DAY_MS;
        if row.link_day != today {
            (row.link_day, row.links_mailed, row.links_requested) = (today, 0, 0);
            row.address_requests = 0;
        }
        Ok(Self {
            domain: domain.clone(),
            purpose,
            // A cancelled domain is suspended too.
            is_suspended: query::policy(kv, domain)?.suspended.is_some(),
            of_domain: row,
            of_mailboxes: BTreeMap::new(),
        })
    }

    /// Adds one mail, or says why it is not allowed.
    pub fn add(&mut self, kv: &dyn KvRead, to: Mailbox) -> Result<Result<(), Refusal>, KvError> {
        if self.is_suspended {
            return Ok(Err(Refusal::Suspended));
        }
        let mut row = match self.of_mailboxes.get(&to) {
            Some(row) => *row,
            None => row::get(
                kv,
                &tables::mailed(&self.domain, self.of_domain.link_day, to.0),
            )?
            .unwrap_or_default(),
        };
        let mails = match self.purpose {
            Purpose::Link => &mut row.links,
            Purpose::RequestedLink => &mut row.requested_links,
            Purpose::Confirmation | Purpose::AddressRequest => &mut row.confirmations,
        };
        if *mails >= MAILS_PER_ADDRESS {
            return Ok(Err(Refusal::TooMuchForAddress));
        }
        *mails += 1;
        let counted = self.add_to_domain();
        if counted.is_ok() {
            self.of_mailboxes.insert(to, row);
        }
        Ok(counted)
    }

    /// Counts one mail against the limit of the whole domain.
    fn add_to_domain(&mut self) -> Result<(), Refusal> {
        let row = &mut self.of_domain;
        let (sent, most, refusal) = match self.purpose {
            Purpose::Link => (&mut row.links_mailed, LINKS_PER_DAY, Refusal::TooManyLinks),
            Purpose::RequestedLink => (
                &mut row.links_requested,
                LINKS_PER_DAY,
                Refusal::TooManyLinks,
            ),
            Purpose::AddressRequest => (
                &mut row.address_requests,
                ADDRESS_REQUESTS_PER_DAY,
                Refusal::TooManyAddressRequests,
            ),
            // These count with the tests of notices (`customers/notice/target.rs`).
            Purpose::Confirmation => return Ok(()),
        };
        if *sent >= most {
            return Err(refusal);
        }
        *sent += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mailbox(address: &str) -> Mailbox {
        Mailbox::from_address(&Address::parse(address, true).unwrap())
    }

    #[test]
    fn the_spellings_of_an_address_are_one_mailbox() {
        for spelling in [
            "JÖE@Grün.example",
            "jöe+1+2@grün.example",
            "j.ö.e@xn--grn-ioa.example",
            "\"jö\\e+x\"@grün.example",
        ] {
            assert_eq!(mailbox(spelling), mailbox("jöe@grün.example"), "{spelling}");
        }
        for (one, other) in [
            ("anna@a.example", "anna-lena@a.example"),
            ("anna@a.example", "anna@b.example"),
            ("+4711@sms.example", "+4712@sms.example"),
        ] {
            assert_ne!(mailbox(one), mailbox(other), "{one}");
        }
    }
}
