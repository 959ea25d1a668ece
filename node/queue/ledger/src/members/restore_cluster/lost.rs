//! Ends messages whose content is lost when a new cluster is founded. They cannot be delivered, and no notification
//! can be written about them.

use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger as proto;

use crate::mail::notification::{pending_dsn, report};
use crate::mail::queue::message_rows::in_queue;
use crate::mail::{finished, message};
use crate::{KvError, Tx, query, row, tables};

/// Removes what needs the content, apart from the queues. Returns the domains whose queues still have the message.
/// The caller discards it there, and then calls this again.
pub(crate) fn abandon(tx: &mut Tx<'_>, id: MessageId) -> Result<Vec<Domain>, KvError> {
    let Some((seq, envelope)) = query::message(tx.kv, id)? else {
        return Ok(Vec::new());
    };

    pending_dsn::abandon(tx, id)?;
    let key = tables::report(seq);
    let report: proto::ReportRow = row::get(tx.kv, &key)?.unwrap_or_default();
    report::settle_all(tx, &key, &report.about, false)?;
    tx.kv.delete(&key);
    finished::apply::content_is_lost(tx.kv, id)?;
    message::release(tx, id)?;
    in_queue(tx.kv, &envelope, seq)
}
