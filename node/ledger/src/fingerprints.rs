//! The last messages that senders have brought, by their fingerprints.
//!
//! The table has a fixed size, so nothing has to be removed. Fingerprints with the same first octets share a row, and
//! a new message takes the place of the oldest one there.

use holdfast_mail::mutant;
use holdfast_proto::ledger::FingerprintRow;

use crate::{Kv, KvError, KvRead, level, query, row, tables};

/// How many messages share a row of the fingerprints. After 10,000 other messages, one in 50,000 has lost its place.
/// With one message a row, it is one in seven.
pub const MESSAGES_A_ROW: usize = 4;

/// One row of the table.
pub(crate) struct Slot {
    pub(crate) key: Vec<u8>,
    /// The newest is first.
    pub(crate) records: Vec<FingerprintRow>,
}

impl Slot {
    /// The row in which this fingerprint has its place.
    pub(crate) fn of(kv: &dyn KvRead, fingerprint: &[u8; 16]) -> Result<Self, KvError> {
        let key = tables::fingerprint(fingerprint);
        let row = row::get(kv, &key)?;
        Ok(Self::new(key, row))
    }

    pub(crate) fn new(key: Vec<u8>, row: Option<FingerprintRow>) -> Self {
        let mut records = Vec::new();
        if let Some(mut newest) = row {
            records = std::mem::take(&mut newest.earlier);
            records.insert(0, newest);
        }
        Self { key, records }
    }

    pub(crate) fn get(&self, fingerprint: &[u8; 16]) -> Option<FingerprintRow> {
        let mut records = self.records.iter();
        records
            .find(|it| it.fingerprint[..] == *fingerprint)
            .cloned()
    }

    /// Makes `record` the newest one. It replaces the one with its fingerprint.
    pub(crate) fn put(self, kv: &mut dyn Kv, mut record: FingerprintRow) -> Result<(), KvError> {
        let mut earlier = self.records;
        earlier.retain(|it| it.fingerprint != record.fingerprint);
        earlier.truncate(MESSAGES_A_ROW - 1);
        if !earlier.is_empty()
            && query::level(kv)? >= level::SHARED_ROWS
            && !mutant("one-message-a-row")
        {
            record.earlier = earlier;
        }
        row::put(kv, &self.key, &record);
        Ok(())
    }
}

/// The message that the sender has brought last. Its answer is the one that counts.
pub(crate) fn last_brought(record: &FingerprintRow) -> &[u8] {
    match &record.again[..] {
        [] => &record.message[..],
        again => again,
    }
}
