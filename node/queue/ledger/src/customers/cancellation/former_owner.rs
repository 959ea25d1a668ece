//! Mail can outlive the customer who has sent it. A notification names its recipients and its subject, so the next
//! owner of the sender's domain must get none. Nor must the next person at the address of a user who has left.
//!
//! Nothing proves that a name which is added again has the same owner. A name's first owner does get notifications
//! about older mail.

use holdfast_mail::{Address, Envelope, ReversePath};
use holdfast_proto::ledger as proto;

use crate::customers::inbox::leavers;
use crate::mail::domain::host;
use crate::{KvError, KvRead, level, query, row, tables};

/// Whether a notification about this message would reach a later owner of its sender's domain or address.
pub fn is_from_former_owner(kv: &dyn KvRead, message: &Envelope) -> Result<bool, KvError> {
    match &message.reverse_path {
        ReversePath::Mailbox(sender) => {
            Ok(has_new_owner(kv, sender, message)? || has_left(kv, sender, message)?)
        }
        ReversePath::Null => Ok(false),
    }
}

/// Whether a user has sent the message through the cluster, and has left the company since.
fn has_left(kv: &dyn KvRead, sender: &Address, message: &Envelope) -> Result<bool, KvError> {
    let Some(domain) = sender.domain().filter(|_| message.account.is_some()) else {
        return Ok(false);
    };
    Ok(query::level(kv)? >= level::ENDED_ACCESS
        && leavers::has_left_since(kv, domain, sender.local(), message.received_at)?)
}

/// Whether a queued notification, written while its recipient's domain had no owner, would reach a later owner.
pub fn is_for_former_owner(kv: &dyn KvRead, notification: &Envelope) -> Result<bool, KvError> {
    let to = notification.recipients.first();
    to.map_or(Ok(false), |to| has_new_owner(kv, &to.address, notification))
}

/// Whether the address has passed to another customer since the cluster has the message.
fn has_new_owner(kv: &dyn KvRead, address: &Address, message: &Envelope) -> Result<bool, KvError> {
    let Some(name) = address.domain() else {
        return Ok(false);
    };
    let Some(owner) = host::accepting_domain(kv, name)? else {
        return Ok(false);
    };
    let record: proto::DomainRow = row::get(kv, &tables::domain(&owner))?.unwrap_or_default();
    let is_older = message.received_at.0 < record.created_at_ms;
    Ok(match message.account {
        // An account sends only from a name that has a record of its own at that time.
        Some(_) => is_older || owner != *name,
        None => is_older && record.has_former_owner,
    })
}
