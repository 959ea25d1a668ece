//! Receive and Answered: recognise a message that a sender repeats.
//!
//! A sender without an answer sends its message again, to any node. The ledger knows that the first one was
//! accepted and that its sender did not get the answer. So the second attempt gets that answer, and no mail arrives
//! twice. If the sender got the answer, another equal message is a new one. The sender may miss the answer to the
//! second attempt too, so the record also has the id of the last attempt, and the node that answers it.
//!
//! The ledger assumes that the sender got the `250`, unless the receiving node reports otherwise. A crashed node cannot
//! report. So with `Origin::wants_confirmation` the reply is `Unconfirmed`: the proposer asks the first node, and then
//! proposes the message again.
//!
//! The attempts may also reach the log in the wrong order, if the first node stalled. An attempt is such an *overtaken*
//! duplicate if its client has disconnected, and it began before an equal one whose client waited for the answer.

use holdfast_mail::routing::retry;
use holdfast_mail::{Envelope, MessageId, NodeId, mutant};
use holdfast_proto::ledger::{FingerprintRow, Heard, QueueRow};

use super::fingerprints::{Bucket, last_attempt_id};
use super::{By, Quota, cancel, tombstone};
use crate::mail::accept;
use crate::row::unreadable;
use crate::{
    Command, Kv, KvError, KvRead, Origin, Refusal, Reply, Seq, Tx, query, refuse, row, tables, wire,
};

/// Stored as the last reply if a message was passed through completely, and the primary did not answer.
const NO_ANSWER: &str = "no answer came after the whole message was sent";

pub(crate) fn receive(
    tx: &mut Tx<'_>,
    origin: &Origin,
    command: &Command,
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
    let is_doubtful = origin.client_may_be_gone;
    let bucket = Bucket::read(tx.kv, &origin.fingerprint)?;
    if let Some(mut record) = bucket.get(&origin.fingerprint) {
        let message =
            wire::message_id(&record.message).map_err(|error| unreadable(&bucket.key, error))?;
        if message == envelope.id {
            // The proposal was repeated. The record may already say more than this proposal knows.
            return accept::accept(tx, envelope, by, quota);
        }
        if record.again[..] == envelope.id.to_bytes() {
            // The proposal was repeated.
            return Ok(Reply::Equal {
                message,
                client_may_be_gone: false,
            });
        }
        let lacks_250 = record.heard != i32::from(Heard::Yes);
        let is_other = origin.besides != Some(message);
        let wants_confirmation = origin.wants_confirmation && !mutant("dead-node-has-answered");
        let attempt = wire::message_id(last_attempt_id(&record));
        let attempt = attempt.map_err(|error| unreadable(&bucket.key, error))?;
        // Some senders half-close the connection and still wait for the answer. Two of them may bring equal messages.
        let is_overtaken =
            is_doubtful && !lacks_250 && !record.was_doubtful && envelope.id.at() < attempt.at();
        if (lacks_250 || wants_confirmation || is_overtaken)
            && is_other
            && !tombstone::is_stale(message, tx.now)
            && !is_known(tx.kv, envelope.id)?
            // If the first message is damaged, the repeated one may be the only good copy.
            && !lacks_good_copy(tx.kv, message)?
        {
            if is_overtaken {
                cancel::never_accept(tx, envelope.id, Some(message));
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
                bucket.put(tx.kv, record);
                // An earlier proposal of this message may still enter the log, after its fingerprint was evicted.
                cancel::never_accept(tx, envelope.id, Some(message));
            }
            return Ok(Reply::Equal {
                message,
                client_may_be_gone,
            });
        }
    }
    let reply = accept::accept(tx, envelope, by, quota)?;
    if let Reply::Accepted { seq } = reply {
        if origin.primary_may_have_it {
            delay_first_attempt(tx, seq, envelope)?;
        }
        let record = FingerprintRow {
            fingerprint: origin.fingerprint.to_vec().into(),
            message: envelope.id.to_bytes().to_vec().into(),
            node: origin.node.0,
            heard: heard.into(),
            was_doubtful: is_doubtful,
            ..FingerprintRow::default()
        };
        bucket.put(tx.kv, record);
    }
    Ok(reply)
}

/// The primary may have the message already. So the first attempt waits as long as one after a broken connection.
fn delay_first_attempt(tx: &mut Tx<'_>, seq: Seq, envelope: &Envelope) -> Result<(), KvError> {
    for domain in envelope.domains() {
        let key = tables::queued(&domain, seq);
        let queued: Option<QueueRow> = row::get(tx.kv, &key)?;
        // The proposal may be repeated after the first attempt.
        if let Some(mut queued) = queued.filter(|row| row.attempts == 0 && row.doubts == 0) {
            queued.doubts = 1;
            queued.last_reply = NO_ANSWER.to_owned();
            queued.retry_at_ms = tx.now.plus(retry::doubt_delay(queued.doubts)).0;
            row::put(tx.kv, &key, &queued);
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

/// Records whether the sender got the answer. A report about any attempt but the last is ignored.
pub(crate) fn answered(
    kv: &mut dyn Kv,
    fingerprint: &[u8; 16],
    message: MessageId,
    heard: bool,
) -> Result<Reply, KvError> {
    let bucket = Bucket::read(kv, fingerprint)?;
    let known = bucket.get(fingerprint);
    if let Some(mut record) = known.filter(|it| *last_attempt_id(it) == message.to_bytes()) {
        let heard = if heard { Heard::Yes } else { Heard::No };
        record.heard = heard.into();
        bucket.put(kv, record);
    }
    Ok(Reply::Done)
}
