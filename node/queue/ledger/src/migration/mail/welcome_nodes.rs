//! The rounds of level 8 stored which nodes are *welcome* at a server, and which answers all nodes have got.
//!
//! No rule reads these fields. But 0.6.0 keeps them and clears some, and all replicas must have the same bytes.

use holdfast_proto::ledger as proto;
use prost::Message;

use crate::mail::queue::message_rows::{domains, keys};
use crate::query::envelope_of;
use crate::{KvError, Seq, Tx, row};

pub(crate) fn round_begins(notes: &mut proto::RoundNotes) {
    notes.answers_differ = false;
    notes.has_welcome_node = false;
}

pub(crate) fn node_is_accepted(node: &mut proto::rounds_row::Node) {
    node.refusals = 0;
}

pub(super) fn rewritten_server(key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
    let old: proto::RoundsRow = row::decode(key, value)?;
    let mut new = old.clone();
    new.common.clear();
    for node in &mut new.nodes {
        node.refusals = 0;
    }
    Ok((new != old).then(|| new.encode_to_vec()))
}

/// Rewrites the message's rows in all queues. A scan of the queues could miss a row that moves from one to another.
pub(super) fn rewrite_message(tx: &mut Tx<'_>, key: &[u8], value: &[u8]) -> Result<(), KvError> {
    let message: proto::MessageRow = row::decode(key, value)?;
    if message.finished {
        return Ok(());
    }
    let seq = Seq(message.seq);
    for domain in domains(&envelope_of(key, message)?) {
        for key in keys(domain, seq) {
            let mut open: proto::QueueRow = row::get(tx.kv, &key)?.unwrap_or_default();
            let Some(old) = open.round else { continue };
            let new = proto::RoundNotes {
                likeness: 0,
                answers_differ: false,
                has_welcome_node: false,
                ..old
            };
            if new != old {
                open.round = (new != proto::RoundNotes::default()).then_some(new);
                row::put(tx.kv, &key, &open);
            }
        }
    }
    Ok(())
}
