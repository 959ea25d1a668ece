//! Mail to `<postmaster>`. RFC 5321 section 4.5.1: "Any system that includes an SMTP server supporting mail
//! relaying or delivery MUST support the reserved mailbox "postmaster"". A node has no mailboxes, so the mail goes to
//! the operator's mailbox elsewhere.

use holdfast_ledger::members::shared_settings;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Address;

use super::Options;

/// Whether the address is `<postmaster>`, or the postmaster of this host.
pub(super) fn is_here(address: &Address, name: &str) -> bool {
    address.local().eq_ignore_ascii_case("postmaster")
        && address
            .domain()
            .is_none_or(|domain| domain.as_str().eq_ignore_ascii_case(name))
}

/// The mailbox that this node's configuration file names, or else the cluster's settings.
pub(super) fn configured(view: &dyn KvRead, options: &Options) -> Result<Option<Address>, KvError> {
    if options.postmaster.is_some() {
        return Ok(options.postmaster.clone());
    }
    Ok(shared_settings::postmaster(view)?.and_then(|text| Address::parse(&text, false).ok()))
}

/// The configured mailbox, or else the postmaster of the closest domain of the cluster above this host's name.
pub(super) fn mailbox(view: &dyn KvRead, options: &Options) -> Result<Option<Address>, KvError> {
    match configured(view, options)? {
        None => query::postmaster_above(view, &options.name),
        mailbox => Ok(mailbox),
    }
}
