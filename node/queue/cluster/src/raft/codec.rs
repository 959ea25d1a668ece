//! Converts Raft's values to protobuf, for the log and the wire. openraft's own formats change between versions;
//! these do not.
//!
//! A missing field or an unknown variant is an error. If it were skipped, replicas would diverge.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_ledger::Batch;
use holdfast_mail::Timestamp;
use holdfast_proto::ledger as ledger_wire;
use openraft::alias::EntryOf;
use openraft::raft::{ConflictHint, VoteRequest};
use prost::Message;

use crate::membership::level;
use crate::raft::types::{
    Entry, LeaderId, LogId, Membership, Payload, Proposal, RaftNode, StoredMembership, Types, Vote,
};

/// This version cannot read a value from the disk or a peer.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot decode {what}: {why}. Nothing was changed; if a newer Holdfast wrote it, run that version"
)]
pub(crate) struct Undecodable {
    what: &'static str,
    why: String,
}

impl Undecodable {
    fn new(what: &'static str, why: impl ToString) -> Self {
        Self {
            what,
            why: why.to_string(),
        }
    }
}

impl From<Undecodable> for io::Error {
    fn from(error: Undecodable) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

pub(crate) fn log_id_to_wire(id: &LogId) -> wire::LogId {
    wire::LogId {
        term: id.leader_id.term,
        leader: id.leader_id.node_id,
        index: id.index,
    }
}

pub(crate) fn log_id(id: &wire::LogId) -> LogId {
    LogId {
        leader_id: LeaderId {
            term: id.term,
            node_id: id.leader,
        },
        index: id.index,
    }
}

pub(crate) fn vote_to_wire(vote: &Vote) -> wire::Vote {
    wire::Vote {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub(crate) fn vote(vote: &wire::Vote) -> Vote {
    Vote {
        leader_id: LeaderId {
            term: vote.term,
            node_id: vote.node,
        },
        committed: vote.committed,
    }
}

pub(crate) fn some_vote(from: Option<&wire::Vote>) -> Result<Vote, Undecodable> {
    from.map(vote)
        .ok_or_else(|| Undecodable::new("a vote", "it is missing"))
}

/// The caller adds the envelope and the flag for a pre-vote.
pub(crate) fn vote_request_to_wire(rpc: &VoteRequest<Types>) -> wire::VoteRequest {
    wire::VoteRequest {
        vote: Some(vote_to_wire(&rpc.vote)),
        last: rpc.last_log_id.as_ref().map(log_id_to_wire),
        // 0.6.0 reads this flag.
        leadership_transfer: rpc.leadership_transfer_from.is_some(),
        transfer_from: rpc.leadership_transfer_from.as_ref().map(vote_to_wire),
        ..wire::VoteRequest::default()
    }
}

pub(crate) fn vote_request(from: &wire::VoteRequest) -> Result<VoteRequest<Types>, Undecodable> {
    Ok(VoteRequest {
        vote: some_vote(from.vote.as_ref())?,
        last_log_id: from.last.as_ref().map(log_id),
        leadership_transfer_from: from.transfer_from.as_ref().map(vote),
    })
}

pub(crate) fn hint_to_wire(hint: &ConflictHint<Types>) -> wire::ConflictHint {
    wire::ConflictHint {
        log_ids: hint.log_ids.iter().map(log_id_to_wire).collect(),
    }
}

pub(crate) fn hint(from: &wire::ConflictHint) -> ConflictHint<Types> {
    ConflictHint::new(from.log_ids.iter().map(log_id).collect())
}

pub(crate) fn membership_to_wire(membership: &Membership) -> wire::Membership {
    wire::Membership {
        configs: membership
            .get_joint_config()
            .iter()
            .map(|set| wire::VoterSet {
                ids: set.iter().copied().collect(),
            })
            .collect(),
        nodes: membership
            .nodes()
            .map(|(id, raft_node)| wire::Member {
                id: *id,
                name: raft_node.name.clone(),
                region: raft_node.region.clone(),
                cluster_address: raft_node.cluster_address.clone(),
                ..wire::Member::default()
            })
            .collect(),
    }
}

pub(crate) fn membership(from: wire::Membership) -> Result<Membership, Undecodable> {
    let configs: Vec<BTreeSet<u64>> = from
        .configs
        .into_iter()
        .map(|set| set.ids.into_iter().collect())
        .collect();
    let nodes: BTreeMap<u64, RaftNode> = from
        .nodes
        .into_iter()
        .map(|m| {
            (
                m.id,
                RaftNode {
                    name: m.name,
                    region: m.region,
                    cluster_address: m.cluster_address,
                },
            )
        })
        .collect();
    if configs.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(configs, nodes).map_err(|e| Undecodable::new("a membership", e))
}

pub(crate) fn stored_membership_to_wire(stored: &StoredMembership) -> wire::StoredMembership {
    wire::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_wire),
        membership: Some(membership_to_wire(stored.membership())),
    }
}

pub(crate) fn stored_membership(
    from: wire::StoredMembership,
) -> Result<StoredMembership, Undecodable> {
    let inside = from.membership.unwrap_or_default();
    Ok(StoredMembership::new(
        from.log_id.as_ref().map(log_id),
        membership(inside)?,
    ))
}

pub(crate) fn entry_to_bytes(entry: &Entry) -> Bytes {
    use wire::entry::Payload as Wire;
    let payload = match &entry.payload {
        Payload::Blank => Wire::Blank(true),
        Payload::Normal(proposal) => Wire::Batch(proposal.bytes.clone()),
        Payload::Membership(m) => Wire::Membership(membership_to_wire(m)),
    };
    let whole = wire::Entry {
        log_id: Some(log_id_to_wire(&entry.log_id)),
        payload: Some(payload),
    };
    Bytes::from(whole.encode_to_vec())
}

pub(crate) fn entry(bytes: Bytes) -> Result<EntryOf<Types>, Undecodable> {
    use wire::entry::Payload as Wire;
    let whole = wire::Entry::decode(bytes).map_err(|e| Undecodable::new("a log entry", e))?;
    let id = whole
        .log_id
        .ok_or_else(|| Undecodable::new("a log entry", "it has no log id"))?;
    let payload = match whole.payload {
        Some(Wire::Blank(_)) => Payload::Blank,
        Some(Wire::Batch(bytes)) => Payload::Normal(proposal(bytes)?),
        Some(Wire::Membership(m)) => Payload::Membership(membership(m)?),
        None => return Err(Undecodable::new("a log entry", "its kind is unknown")),
    };
    Ok(Entry {
        log_id: log_id(&id),
        payload,
    })
}

impl Proposal {
    /// Encodes a batch and decodes it again. An entry that a replica cannot read would stop the replica, so it must
    /// not enter a log.
    pub(crate) fn new(batch: Batch) -> Result<Self, Undecodable> {
        proposal(Bytes::from(batch.encode()))
    }

    /// Makes a batch of encoded commands, with the checks of [`Self::new`].
    pub(crate) fn from_encoded(at: Timestamp, commands: Vec<Bytes>) -> Result<Self, Undecodable> {
        let at_ms = at.0;
        let batch = ledger_wire::Batch { at_ms, commands };
        proposal(Bytes::from(batch.encode_to_vec()))
    }
}

pub(crate) fn proposal(bytes: Bytes) -> Result<Proposal, Undecodable> {
    let batch = Batch::decode(&bytes).map_err(|e| Undecodable::new("a batch of commands", e))?;
    if !level::understands(&batch) {
        return Err(Undecodable::new(
            "a batch of commands",
            "a newer version wrote it",
        ));
    }
    Ok(Proposal {
        batch: std::sync::Arc::new(batch),
        bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every later version must read the bytes of a stored entry.
    #[test]
    fn the_bytes_of_a_blank_entry_do_not_change() {
        let id = LogId {
            leader_id: LeaderId {
                term: 3,
                node_id: 7,
            },
            index: 300,
        };
        let bytes = entry_to_bytes(&Entry {
            log_id: id,
            payload: Payload::Blank,
        });
        assert_eq!(&bytes[..], [10, 7, 8, 3, 16, 7, 24, 172, 2, 16, 1]);
        assert_eq!(entry(bytes).unwrap().log_id, id);
    }

    #[test]
    fn an_entry_of_an_unknown_kind_is_refused_not_skipped() {
        let bytes = Bytes::from_static(&[10, 4, 8, 3, 16, 7, 122, 1, 0]);
        assert!(entry(bytes).is_err());
    }

    #[test]
    fn a_request_for_a_vote_is_read_back_as_written() {
        for leader in [None, Some(Vote::new_committed(4, 1))] {
            let mut rpc = VoteRequest::new(Vote::new(5, 2), None);
            rpc.leadership_transfer_from = leader;
            let request = vote_request_to_wire(&rpc);
            assert_eq!(request.leadership_transfer, leader.is_some());
            assert_eq!(vote_request(&request).unwrap(), rpc);
        }
    }

    #[test]
    fn a_membership_is_read_back_as_written() {
        let raft_node = |n: &str| RaftNode {
            name: n.into(),
            region: "eu".into(),
            cluster_address: format!("{n}:7000"),
        };
        let nodes = BTreeMap::from([(1, raft_node("a")), (5, raft_node("b"))]);
        let whole =
            Membership::new(vec![BTreeSet::from([1]), BTreeSet::from([1, 5])], nodes).unwrap();
        assert_eq!(membership(membership_to_wire(&whole)).unwrap(), whole);
    }
}
