//! The data that distinguishes a repeated message from another one that is equal.

use holdfast_mail::{MessageId, NodeId};
use holdfast_proto::ledger as proto;

use crate::Undecodable;
use crate::wire::{exactly, message_id};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// A hash of sender, recipients and content as received.
    pub fingerprint: [u8; 16],
    /// The node that answers the sender.
    pub node: NodeId,
    /// Whether the sender may have disconnected already.
    pub client_may_be_gone: bool,
    /// An earlier message with the same fingerprint. This one is not treated as its duplicate.
    pub besides: Option<MessageId>,
    /// Whether the primary may have the message already. The node has sent it there, and got no answer.
    pub primary_may_have_it: bool,
    /// Whether the primary has the message, or may have it, for some recipients. Then no quota refuses the rest.
    pub is_beyond_quota: bool,
    /// Whether the node of an equal message must confirm that its sender got the answer. Otherwise that is assumed,
    /// unless the node has said something else.
    pub wants_confirmation: bool,
}

impl Origin {
    pub(crate) fn to_proto(self, command: Vec<u8>) -> proto::Receive {
        let besides = self.besides.map(|id| id.to_bytes().to_vec());
        proto::Receive {
            fingerprint: self.fingerprint.to_vec().into(),
            node: self.node.0,
            doubtful: self.client_may_be_gone,
            besides: besides.unwrap_or_default().into(),
            command: command.into(),
            in_doubt: self.primary_may_have_it,
            beyond_quota: self.is_beyond_quota,
            wants_confirmation: self.wants_confirmation,
        }
    }

    pub(crate) fn from_proto(receive: &proto::Receive) -> Result<Self, Undecodable> {
        Ok(Self {
            fingerprint: exactly("fingerprint", &receive.fingerprint)?,
            node: NodeId(receive.node),
            client_may_be_gone: receive.doubtful,
            besides: match &receive.besides[..] {
                [] => None,
                id => Some(message_id(id)?),
            },
            primary_may_have_it: receive.in_doubt,
            is_beyond_quota: receive.beyond_quota,
            wants_confirmation: receive.wants_confirmation,
        })
    }
}
