//! Parses one entry of a list of recipients, as a person types it or a program sends it.

use holdfast_mail::address::LOCAL_PART_BYTES_MAX;
use holdfast_mail::{Address, Domain};

use crate::{EVERYONE, is_invisible};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is neither a name, an address of {domain}, nor `*` for everyone")]
pub struct NotARecipient {
    text: String,
    domain: Domain,
}

/// A local part, an address of the domain, or `*`.
pub fn recipient(text: &str, domain: &Domain) -> Result<String, NotARecipient> {
    if text == EVERYONE {
        return Ok(text.to_owned());
    }
    let whole = if text.contains('@') {
        text.to_owned()
    } else {
        format!("{text}@{domain}")
    };
    Address::parse(&whole, true)
        .ok()
        .filter(|address| address.domain() == Some(&domain.own_name()))
        // The ledger would refuse the whole change for one longer name.
        .filter(|address| address.local().len() <= LOCAL_PART_BYTES_MAX)
        .filter(|address| !address.local().contains(is_invisible))
        .map(|address| address.local().to_owned())
        .ok_or_else(|| NotARecipient {
            text: text.to_owned(),
            domain: domain.clone(),
        })
}
