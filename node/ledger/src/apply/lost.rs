//! Ends messages whose content is lost when a new cluster is founded. They cannot be delivered, and no notification
//! can be written about them.

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger as proto;

use super::message_rows::in_queue;
use super::{Logged, exit, finished, message};
use crate::row::{self, unreadable};
use crate::{Kv, KvError, query, tables, wire};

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
    if let Some(pending) = query::pending_dsn(kv, id, Kind::Failed)? {
        let unnotified: Vec<u32> = pending.recipients.iter().map(|it| it.recipient).collect();
        exit::settle_dsn(kv, when, (id, &unnotified), false, effects)?;
    }
    for (pending, _) in kv.scan(&tables::pending_dsns_of(id), &[], usize::MAX)? {
        kv.delete(&pending);
    }
    let key = tables::report(seq);
    let report: proto::ReportRow = row::get(kv, &key)?.unwrap_or_default();
    for about in report.about {
        let id = wire::message_id(&about.message).map_err(|e| unreadable(&key, e))?;
        exit::settle_dsn(kv, when, (id, &about.recipients), false, effects)?;
    }
    kv.delete(&key);
    finished::content_is_lost(kv, id)?;
    message::release(kv, when, id, effects)?;
    in_queue(kv, &envelope, seq)
}
