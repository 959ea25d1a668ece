//! Lists the chunks in one of RocksDB's blob files (`db/blob/blob_log_format.h`).

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use holdfast_mail::MessageId;

use crate::wal;

const HEADER_BYTES: u64 = 30;
const FOOTER_BYTES: u64 = 32;

/// A record begins with the lengths of its key and value, an expiry, the checksum of these three, and another checksum.
const RECORD_HEADER_BYTES: usize = 32;
const CHECKED_BYTES: usize = 24;
const KEY_BYTES: usize = 20;

/// A chunk in a blob file.
pub(super) struct BlobChunk {
    pub(super) body: MessageId,
    pub(super) bytes: Range<u64>,
}

/// The chunks in the file, deleted ones too. `None`: the file is unfinished or damaged, so the list would not be
/// complete.
pub(super) fn chunks_in(file: &File) -> io::Result<Option<Vec<BlobChunk>>> {
    let end = file.metadata()?.len().saturating_sub(FOOTER_BYTES);
    let mut chunks = Vec::new();
    let mut record = [0; RECORD_HEADER_BYTES + KEY_BYTES];
    let mut at = HEADER_BYTES;
    while at < end {
        let parsed = file.read_exact_at(&mut record, at).ok();
        let Some((body, value_len)) = parsed.and_then(|()| parse(&record)) else {
            return Ok(None);
        };
        let begin = at + record.len() as u64;
        at = begin.saturating_add(value_len);
        let bytes = begin..at;
        chunks.push(BlobChunk { body, bytes });
    }
    Ok((at == end).then_some(chunks))
}

/// The body of a record, and the length of its value.
fn parse(record: &[u8]) -> Option<(MessageId, u64)> {
    let (checked, rest) = record.split_at_checked(CHECKED_BYTES)?;
    let [key_len, value_len, _] = checked.as_chunks().0 else {
        return None;
    };
    let is_valid = rest.starts_with(&wal::checksum(checked).to_le_bytes())
        && u64::from_le_bytes(*key_len) == KEY_BYTES as u64;
    let id = MessageId::from_bytes(record.get(RECORD_HEADER_BYTES..)?.get(..16)?)?;
    is_valid.then_some((id, u64::from_le_bytes(*value_len)))
}
