//! The messages that this node is transferring to a server at the moment.

use holdfast_cluster_proto as wire;
use holdfast_mail::{Domain, MessageId};
use parking_lot::Mutex;

/// There is at most one transfer for each outgoing connection, so the list is short.
#[derive(Default)]
pub struct Transfers(Mutex<Vec<(MessageId, Domain)>>);

/// A transfer is listed until this is dropped.
#[must_use]
pub struct ListedTransfer<'a> {
    transfers: &'a Transfers,
    message: MessageId,
    domain: &'a Domain,
}

impl Transfers {
    pub fn begin<'a>(&'a self, message: MessageId, domain: &'a Domain) -> ListedTransfer<'a> {
        self.0.lock().push((message, domain.clone()));
        ListedTransfer {
            transfers: self,
            message,
            domain,
        }
    }

    pub(super) fn list(&self) -> Vec<wire::MessageTransfer> {
        let to_wire = |(message, domain): &(MessageId, Domain)| wire::MessageTransfer {
            message: message.to_bytes().to_vec().into(),
            domain: domain.to_string(),
        };
        self.0.lock().iter().map(to_wire).collect()
    }
}

impl Drop for ListedTransfer<'_> {
    fn drop(&mut self) {
        let mut all = self.transfers.0.lock();
        let is_this = |it: &(MessageId, Domain)| it.0 == self.message && it.1 == *self.domain;
        if let Some(position) = all.iter().position(is_this) {
            all.swap_remove(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_listed_until_its_last_transfer_has_ended() {
        let transfers = Transfers::default();
        let domain = Domain::parse("example.org").unwrap();
        let first = transfers.begin(MessageId(7), &domain);
        let second = transfers.begin(MessageId(7), &domain);
        drop(first);
        assert_eq!(transfers.list().len(), 1);
        drop(second);
        assert_eq!(transfers.list(), []);
    }
}
