//! Receive and Answered: recognise a message that a sender repeats.
//!
//! A sender without an answer sends its message again, to any node. The ledger knows that the first one was
//! accepted and that its sender did not get the answer. So the second attempt gets that answer, and no mail arrives
//! twice. If the sender got the answer, another equal message is a new one. The sender may miss the answer to the
//! second attempt too, so the record also has the id of the last attempt, and the node that answers it.
//!
//! A record says "heard" unless its node has said something else, and a node that died says nothing. So a node can have
//! such a record reported (`Origin::wants_confirmation`). Then it asks the other node, and proposes the message again.
//!
//! The attempts may also reach the log in the wrong order, if the first node stood still. An attempt whose sender has
//! left, and that began before an equal one whose sender waited for its answer, is the same message.

use holdfast_mail::routing::retry;
use holdfast_mail::{Envelope, MessageId, NodeId, mutant};
use holdfast_proto::ledger::{FingerprintRow, Heard, QueueRow};

use super::fingerprints::{Slot, last_brought};
use super::origin::Origin;
use super::{By, Quota, cancel, tombstone};
use crate::apply::{Logged, refuse};
use crate::mail::accept;
use crate::row::{self, unreadable};
use crate::{
    Command, Effect, Kv, KvError, KvRead, Refusal, Reply, Seq, level, query, tables, wire,
};

/// The last answer of a primary that got the whole message from the receiving node.
const NO_ANSWER: &str = "no answer came after the whole message was sent";

pub(crate) fn receive(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    origin: &Origin,
    command: &Command,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let (envelope, by) = match command {
        Command::Accept { envelope } => (envelope, By::AnyClient),
        Command::Submit { envelope, account } => (envelope, By::Account(account)),
        _ => return refuse(Refusal::Malformed),
    };
    let quota = if origin.is_beyond_quota {
        Quota::Waived
    } else {
        Quota::Applies
    };
    let heard = if origin.client_may_be_gone {
        Heard::Doubtful
    } else {
        Heard::Yes
    };
    let is_doubtful = origin.client_may_be_gone && query::level(kv)? >= level::OVERTAKEN_ATTEMPTS;
    let slot = Slot::of(kv, &origin.fingerprint)?;
    if let Some(mut record) = slot.get(&origin.fingerprint) {
        let message =
            wire::message_id(&record.message).map_err(|error| unreadable(&slot.key, error))?;
        if message == envelope.id {
            // The proposal was repeated. The record may already say more than this proposal knows.
            return accept::accept(kv, when, seq, envelope, (by, quota), effects);
        }
        if record.again[..] == envelope.id.to_bytes() {
            // The proposal was repeated.
            return Ok(Reply::Equal {
                message,
                client_may_be_gone: false,
            });
        }
        let is_open = record.heard != i32::from(Heard::Yes);
        let is_other = origin.besides != Some(message);
        let wants_confirmation = origin.wants_confirmation && !mutant("dead-node-has-answered");
        let attempt = wire::message_id(last_brought(&record));
        let attempt = attempt.map_err(|error| unreadable(&slot.key, error))?;
        // Some senders close their side and still wait for the answer. Two of them may bring equal messages.
        let is_overtaken =
            is_doubtful && !is_open && !record.was_doubtful && envelope.id.at() < attempt.at();
        if (is_open || wants_confirmation || is_overtaken)
            && is_other
            && !tombstone::is_stale(message, when.at)
            && !is_known(kv, envelope.id)?
            // This may be the only good copy.
            && !lacks_good_copy(kv, message)?
        {
            if is_overtaken {
                cancel::never_accept(kv, when, envelope.id, Some(message), effects);
                return Ok(Reply::Equal {
                    message,
                    client_may_be_gone: false,
                });
            }
            if wants_confirmation && record.heard != i32::from(Heard::No) {
                return Ok(Reply::Unconfirmed {
                    attempt,
                    node: NodeId(record.node),
                });
            }
            let client_may_be_gone = record.heard == i32::from(Heard::Doubtful);
            if !client_may_be_gone {
                record.heard = heard.into();
                record.node = origin.node.0;
                record.was_doubtful = is_doubtful;
                record.again = envelope.id.to_bytes().to_vec().into();
                slot.put(kv, record)?;
                // An earlier proposal of this message may still enter the log, after others have taken its place.
                cancel::never_accept(kv, when, envelope.id, Some(message), effects);
            }
            return Ok(Reply::Equal {
                message,
                client_may_be_gone,
            });
        }
    }
    let reply = accept::accept(kv, when, seq, envelope, (by, quota), effects)?;
    if let Reply::Accepted { seq } = reply {
        if origin.primary_may_have_it {
            put_off(kv, when, seq, envelope)?;
        }
        let record = FingerprintRow {
            fingerprint: origin.fingerprint.to_vec().into(),
            message: envelope.id.to_bytes().to_vec().into(),
            node: origin.node.0,
            heard: heard.into(),
            was_doubtful: is_doubtful,
            ..FingerprintRow::default()
        };
        slot.put(kv, record)?;
    }
    Ok(reply)
}

/// The primary may have the message already. So the first attempt waits as long as one after a broken connection.
fn put_off(kv: &mut dyn Kv, when: Logged, seq: Seq, envelope: &Envelope) -> Result<(), KvError> {
    for domain in envelope.domains() {
        let key = tables::queued(&domain, seq);
        let queued: Option<QueueRow> = row::get(kv, &key)?;
        // The proposal may be repeated after the first attempt.
        if let Some(mut queued) = queued.filter(|row| row.attempts == 0 && row.doubts == 0) {
            queued.doubts = 1;
            queued.last_reply = NO_ANSWER.to_owned();
            queued.retry_at_ms = when.at.plus(retry::doubt_delay(queued.doubts)).0;
            row::put(kv, &key, &queued);
        }
    }
    Ok(())
}

/// Whether the message was accepted before. Then this is a repeated proposal.
fn is_known(kv: &dyn KvRead, id: MessageId) -> Result<bool, KvError> {
    Ok(row::exists(kv, &tables::message(id))? || tombstone::get(kv, id)?.is_some())
}

/// Whether the message is damaged, or was when a person ended it.
fn lacks_good_copy(kv: &dyn KvRead, id: MessageId) -> Result<bool, KvError> {
    Ok(query::is_damaged(kv, id)? || tombstone::get(kv, id)?.is_some_and(|it| it.was_damaged()))
}

/// Records whether the sender got the answer. What is said of an earlier attempt comes too late.
pub(crate) fn answered(
    kv: &mut dyn Kv,
    fingerprint: &[u8; 16],
    message: MessageId,
    heard: bool,
) -> Result<Reply, KvError> {
    let slot = Slot::of(kv, fingerprint)?;
    let known = slot.get(fingerprint);
    if let Some(mut record) = known.filter(|it| *last_brought(it) == message.to_bytes()) {
        let heard = if heard { Heard::Yes } else { Heard::No };
        record.heard = heard.into();
        slot.put(kv, record)?;
    }
    Ok(Reply::Done)
}
