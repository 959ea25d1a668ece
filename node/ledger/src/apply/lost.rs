//! Drops messages whose content is lost when a new cluster is founded. They cannot be delivered, and no
//! notification can be written about them.

use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger as proto;

use super::Logged;
use super::counts::{self, Change};
use super::message_rows::{in_queue, let_go};
use crate::query::envelope_of;
use crate::row;
use crate::{Kv, KvError, Seq, tables};

/// Removes the pending notifications about the message, and drops the message unless it is in a queue. Returns the
/// domains whose queues still have it. The caller that removes it from these queues also drops it.
pub(crate) fn give_up(
    kv: &mut dyn Kv,
    when: Logged,
    id: MessageId,
) -> Result<Vec<Domain>, KvError> {
    let key = tables::message(id);
    let Some(message) = row::get::<proto::MessageRow>(kv, &key)? else {
        return Ok(Vec::new());
    };
    let seq = Seq(message.seq);
    let envelope = envelope_of(&key, message)?;
    for (pending, _) in kv.scan(&tables::pending_dsns_of(id), &[], usize::MAX)? {
        kv.delete(&pending);
    }
    kv.delete(&tables::report(seq));
    let queued = in_queue(kv, &envelope, seq)?;
    if let_go(kv, when, &envelope, seq, &mut Vec::new())? {
        let mut total = Change::default();
        total.take(Change::one_message(envelope.body.len));
        counts::change(kv, tables::TOTAL, total)?;
    }
    Ok(queued)
}
