//! Recently received messages by fingerprint, a hash of sender, recipients and content (see `repeated_message.rs`).
//!
//! The table has a fixed size, so nothing has to be removed. Fingerprints with the same first bytes share a row, and
//! a new message takes the place of the oldest one there.

use holdfast_mail::mutant;
use holdfast_proto::ledger::FingerprintRow;

use crate::{Kv, KvError, KvRead, row, tables};

/// How many messages share a row of the fingerprints. After 10,000 other messages, one in 50,000 has been evicted. With
/// one message a row, it is one in seven. Another number needs a new feature level: replicas would differ.
pub const MESSAGES_A_ROW: usize = 4;

/// One row of the table.
pub(crate) struct Bucket {
    pub(crate) key: Vec<u8>,
    /// The newest is first.
    pub(crate) records: Vec<FingerprintRow>,
}

impl Bucket {
    pub(crate) fn read(kv: &dyn KvRead, fingerprint: &[u8; 16]) -> Result<Self, KvError> {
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
    pub(crate) fn put(self, kv: &mut dyn Kv, mut record: FingerprintRow) {
        let mut earlier = self.records;
        earlier.retain(|it| it.fingerprint != record.fingerprint);
        earlier.truncate(MESSAGES_A_ROW - 1);
        if !mutant("one-message-a-row") {
            record.earlier = earlier;
        }
        row::put(kv, &self.key, &record);
    }
}

/// The id of the sender's last attempt. Only the answer to that attempt counts.
pub(crate) fn last_attempt_id(record: &FingerprintRow) -> &[u8] {
    match &record.again[..] {
        [] => &record.message[..],
        again => again,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::{MessageId, NodeId};

    use super::*;
    use crate::{MemoryKv, query};

    #[test]
    fn a_node_finds_its_messages_behind_newer_ones_of_their_row() {
        let mut kv = MemoryKv::default();
        let fingerprint = |last| [7, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, last];
        for (number, node) in [(1, 1), (2, 2), (3, 1), (4, 2)] {
            let record = FingerprintRow {
                fingerprint: fingerprint(number).to_vec().into(),
                message: MessageId(number.into()).to_bytes().to_vec().into(),
                node,
                ..FingerprintRow::default()
            };
            let bucket = Bucket::read(&kv, &fingerprint(number)).unwrap();
            bucket.put(&mut kv, record);
        }
        let taken = [3, 1].map(|number| (fingerprint(number), MessageId(number.into())));
        assert_eq!(query::taken_by(&kv, NodeId(1)).unwrap(), taken);
        let oldest = query::last_attempt(&kv, &fingerprint(1)).unwrap().unwrap();
        assert_eq!((oldest.attempt, oldest.node), (MessageId(1), NodeId(1)));
    }
}
