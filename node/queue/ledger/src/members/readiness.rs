//! RecordReadiness and RecordBackup: the faults that the last readiness check has found, and the time of the last backup.

use holdfast_mail::Timestamp;
use holdfast_proto::ledger::ReadinessRow;

use crate::{KvError, KvRead, Refusal, Reply, Tx, query, refuse, row, tables};

pub use holdfast_proto::ledger::Remark;

pub const REMARKS_MAX: usize = 100;

/// The limit for each text of a remark.
pub const REMARK_BYTES_MAX: usize = 1_000;

pub struct Readiness {
    pub checked_at: Option<Timestamp>,
    pub remarks: Vec<Remark>,
    pub backup_at: Option<Timestamp>,
}

pub fn stored(kv: &dyn KvRead) -> Result<Readiness, KvError> {
    let row: ReadinessRow = row::get(kv, tables::READINESS)?.unwrap_or_default();
    Ok(Readiness {
        checked_at: query::time(row.checked_at_ms),
        remarks: row.remarks,
        backup_at: query::time(row.backup_at_ms),
    })
}

pub(crate) fn record(tx: &mut Tx<'_>, remarks: &[Remark]) -> Result<Reply, KvError> {
    let mut texts = remarks
        .iter()
        .flat_map(|it| [&it.subject, &it.of, &it.found, &it.fix]);
    if remarks.len() > REMARKS_MAX || texts.any(|it| it.len() > REMARK_BYTES_MAX) {
        return refuse(Refusal::Malformed);
    }
    let mut row: ReadinessRow = row::get(tx.kv, tables::READINESS)?.unwrap_or_default();
    row.checked_at_ms = tx.now.0;
    row.remarks = remarks.to_vec();
    row::put(tx.kv, tables::READINESS, &row);
    Ok(Reply::Done)
}

pub(crate) fn record_backup(tx: &mut Tx<'_>) -> Result<Reply, KvError> {
    let mut row: ReadinessRow = row::get(tx.kv, tables::READINESS)?.unwrap_or_default();
    row.backup_at_ms = tx.now.0;
    row::put(tx.kv, tables::READINESS, &row);
    Ok(Reply::Done)
}
