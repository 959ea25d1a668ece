//! Ends messages whose content is lost when a new cluster is founded. They cannot be delivered, and no notification
//! can be written about them.

use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger as proto;

use crate::apply::Logged;
use crate::mail::notification::{pending_dsn, report};
use crate::mail::queue::message_rows::in_queue;
use crate::mail::{finished, message};
use crate::{Kv, KvError, query, row, tables};

/// Removes what needs the content, apart from the queues. Returns the domains whose queues still have the message.
/// The caller discards it there, and then calls this again.
pub(crate) fn give_up(
    kv: &mut dyn Kv,
    when: Logged,
    id: MessageId,
) -> Result<Vec<Domain>, KvError> {
    let Some((seq, envelope)) = query::message(kv, id)? else {
        return Ok(Vec::new());
    };
    let effects = &mut Vec::new();
    pending_dsn::give_up(kv, when, id, effects)?;
    let key = tables::report(seq);
    let report: proto::ReportRow = row::get(kv, &key)?.unwrap_or_default();
    report::settle_all(kv, when, &key, &report.about, false, effects)?;
    kv.delete(&key);
    finished::apply::content_is_lost(kv, id)?;
    message::release(kv, when, id, effects)?;
    in_queue(kv, &envelope, seq)
}
