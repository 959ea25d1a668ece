//! The audit.

use holdfast_mail::{MessageId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::row::unreadable;
use crate::{Act, KvError, KvRead, Seq, row, tables, wire};

/// An entry of the audit: a change to mail, a domain or an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audited {
    pub at: Timestamp,
    pub by: String,
    /// The user's address, if it is known.
    pub from: String,
    /// The sentence, for display only.
    pub what: String,
    pub act: Act,
    pub domain: String,
    pub messages: Vec<MessageId>,
}

/// The entries of the audit, the oldest first.
pub fn audit(kv: &dyn KvRead) -> Result<Vec<Audited>, KvError> {
    let all = audit_after(kv, None, usize::MAX)?;
    Ok(all.into_iter().map(|(_, audited)| audited).collect())
}

/// A page of the audit.
pub fn audit_after(
    kv: &dyn KvRead,
    after: Option<Seq>,
    limit: usize,
) -> Result<Vec<(Seq, Audited)>, KvError> {
    let mut rows = Vec::new();
    for table in tables::AUDIT_PARTS {
        let from = after.map(|seq| tables::after(tables::audited(table, seq)));
        for (key, value) in kv.scan(table, &from.unwrap_or_default(), limit)? {
            rows.push((tables::seq_of(&key)?, key, value));
        }
    }
    rows.sort_unstable_by_key(|(seq, ..)| *seq);
    rows.truncate(limit);
    rows.iter()
        .map(|(seq, key, value)| {
            let row: proto::AuditRow = row::decode(key, value)?;
            let audited = Audited {
                at: Timestamp(row.at_ms),
                act: Act::of_row(&row),
                by: row.by,
                from: row.from,
                what: row.what,
                domain: row.domain,
                messages: row
                    .ids
                    .iter()
                    .map(|id| wire::message_id(id).map_err(|e| unreadable(key, e)))
                    .collect::<Result<_, _>>()?,
            };
            Ok((*seq, audited))
        })
        .collect()
}
