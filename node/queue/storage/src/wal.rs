//! Checks the write-ahead logs and the manifest, which has the same format, before RocksDB reads them.
//!
//! **Zeros at the end.** After a power cut, a log may have its new length but not its last pages, which then read
//! as zeros. These pages come after the last sync, so they contain no acknowledged data. But RocksDB takes a record
//! that ends in zeros for a damaged one, and only a truncated record for an unfinished one. So this code truncates
//! the log before that record. If a complete log loses its end in this way, the durability mark shows it, and
//! so does RocksDB's manifest, which has the length of all logs but the last one.
//!
//! **A gap before the end.** A disk may write the pages after the last sync in any order. Then zeros are followed by
//! data that was written later and never synced. RocksDB takes this for damage, or silently skips the gap if the gap
//! begins with a record. So each write says in the log how much was durable before it ([`begin_write`]). If everything
//! that was durable is before the gap, this code truncates the log there. If not, synced data is missing, and the node
//! must not start. This holds only for the last log, and only if the log says what was durable. Logs of the first
//! release do not: there RocksDB decides. If the log's first sector is lost, any durable write may have been in the
//! gap, and the node does not start either.
//!
//! The last sync before a crash has no later write that tells of it. The ledger's durability mark does that within a
//! second. Until then, a gap in the last synced writes looks like one in writes that were never synced, as zeros at the
//! end do.
//!
//! **Records of a recycled log.** RocksDB 11.8 loops for ever if a log that was not recycled continues with
//! something that looks like a record of a recycled log. Garbage after a torn tail may look like that. Holdfast
//! recycles no logs, so such a record is damage. A node that reports it is better than one that never starts.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use holdfast_mail::mutant;
use rocksdb::WriteBatch;

use crate::StoreError;

/// The size of a block, bytes. A longer record continues in the next block.
const BLOCK_BYTES: u64 = 32 << 10;

/// The smallest unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

/// Checksum, length and type.
const HEADER_BYTES: u64 = 7;

const BLOCK: usize = BLOCK_BYTES as usize;
const HEADER: usize = HEADER_BYTES as usize;

/// The types of records that begin a write: the whole write, and its first part.
const FIRST_TYPES: [u8; 2] = [1, 2];

/// The types of records that continue in the next one: first part and middle part.
const CONTINUED_TYPES: [u8; 2] = [2, 3];

/// The types of records in recycled logs: full, first, middle, last, size of timestamps, and the state of the
/// previous log.
const RECYCLED_TYPES: [u8; 6] = [5, 6, 7, 8, 11, 131];

/// `kTypeLogData`: an operation that goes only to the write-ahead log (`db/dbformat.h`).
const LOG_DATA: u8 = 3;

/// Sequence number and number of operations of a write (`db/write_batch.cc`), and the operation of [`begin_write`].
const WRITE_HEAD_BYTES: usize = 8 + 4 + 2 + 8;

/// This many zeros up to the border of a sector count as data that was never written.
const GAP_BYTES_MIN: usize = 16;

/// A write that says in the log how much was durable before it: everything up to the sequence number `durable`.
/// Versions that do not know this ignore it.
pub(crate) fn begin_write(durable: u64) -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.put_log_data(durable.to_be_bytes());
    batch
}

/// Truncates each log in `dir` after its last complete record if only zeros follow, and the last log also before a gap
/// if nothing behind it was durable. Refuses logs that have lost synced data, and logs on which RocksDB would loop for
/// ever. `marked`: the last durable write by the mark; 0 without a mark.
pub(crate) fn prepare(dir: &Path, marked: u64) -> Result<(), StoreError> {
    let in_dir = StoreError::in_dir(dir);
    let files = std::fs::read_dir(dir).map_err(in_dir)?;
    let paths: io::Result<Vec<PathBuf>> = files.map(|file| Ok(file?.path())).collect();
    let paths = paths.map_err(in_dir)?;
    let last_log = paths.iter().filter_map(|path| log_number(path)).max();
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !name.ends_with(".log") && !name.starts_with("MANIFEST-") {
            continue;
        }
        let damaged = |why: &str| StoreError::Damaged {
            path: path.clone(),
            why: why.into(),
        };
        let log = std::fs::read(&path).map_err(in_dir)?;
        let is_last = last_log.is_some() && log_number(&path) == last_log;
        let end = match end_before_zeros(&log) {
            None if is_last => match find_gap(&log, marked) {
                Some(gap) if gap.is_synced => {
                    return Err(damaged(
                        "data before its end is missing, and may have been synced",
                    ));
                }
                gap => gap.map(|gap| gap.begin),
            },
            end => end,
        };
        if let Some(end) = end {
            truncate(&path, log.len(), end).map_err(in_dir)?;
        }
        if has_recycled_record(&path).map_err(in_dir)? {
            return Err(damaged(
                "its last record is followed by data that RocksDB never wrote",
            ));
        }
    }
    Ok(())
}

fn log_number(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    name.strip_suffix(".log")?.parse().ok()
}

fn truncate(path: &Path, len: usize, end: usize) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(end as u64)?;
    file.sync_all()?;
    tracing::warn!(
        "{}: removed the last {} bytes, which were not completely written, as after a power cut",
        path.display(),
        len - end
    );
    Ok(())
}

/// The end of the last complete write, if the next record breaks off in zeros that reach to the end of the log.
fn end_before_zeros(log: &[u8]) -> Option<usize> {
    let zeros = log
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |at| at + 1);
    // A valid record may end in zeros.
    let border = zeros.next_multiple_of(SECTOR_BYTES);
    if border >= log.len() {
        return None;
    }
    let torn = find_torn(log)?;
    let is_unwritten = zeros <= torn.record.start || border <= torn.record.end;
    (is_unwritten || mutant("zeros-hide-damage")).then_some(torn.end)
}

/// Zeros in a log, with data behind them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Gap {
    /// The end of the last complete write before it.
    begin: usize,
    /// Whether something behind `begin` was durable.
    is_synced: bool,
}

/// The first gap. `None` also if the log does not say what was durable.
fn find_gap(log: &[u8], marked: u64) -> Option<Gap> {
    let torn = find_torn(log)?;
    let before = torn.write.unwrap_or_else(|| Write::before(log));
    let durable = before
        .durable
        .max(durable_stated_from(log, torn.record.start))?
        .max(marked);
    has_gap(log, &torn.record).then_some(Gap {
        begin: torn.end,
        is_synced: durable > before.last,
    })
}

/// Whether a part of the record was never written, so that zeros reach to the border of a sector. Other damage does not
/// look like this.
fn has_gap(log: &[u8], record: &Range<usize>) -> bool {
    let first = (record.start + 1).next_multiple_of(SECTOR_BYTES);
    let end = record.end.next_multiple_of(SECTOR_BYTES).min(log.len());
    let is_zero = |border: usize| {
        // The record may have only a few bytes in its first sector.
        let before = &log[(border - GAP_BYTES_MIN).max(record.start)..border];
        before.iter().all(|byte| *byte == 0)
    };
    (first..=end).step_by(SECTOR_BYTES).any(is_zero)
}

/// The highest durable sequence number that the complete records from `at` on state, if any does. Behind damage it is
/// not known where records begin, so each place is tried.
fn durable_stated_from(log: &[u8], mut at: usize) -> Option<u64> {
    let mut durable = None;
    while at + HEADER <= log.len() {
        let length = length(log, at);
        let next = at + HEADER + length;
        let is_in_block = HEADER + length <= BLOCK - at % BLOCK && next <= log.len();
        if FIRST_TYPES.contains(&log[at + 6])
            && is_in_block
            && is_valid_record(&log[at..next], length)
        {
            let write = Write::read(&log[at + HEADER..next]);
            durable = write.and_then(|it| it.durable).max(durable);
            at = next;
        } else {
            at += 1;
        }
    }
    durable
}

/// The header of a `WriteBatch` in the write-ahead log.
#[derive(Clone, Copy, Default)]
struct Write {
    /// The number of its operations.
    count: u64,
    /// The sequence number of its last operation.
    last: u64,
    /// How much was durable before it. The first release did not write this.
    durable: Option<u64>,
}

impl Write {
    /// An empty write before the log's first one. If the head of that one is lost, it is before all writes.
    fn before(log: &[u8]) -> Self {
        let first = log.get(HEADER..).and_then(Self::read).unwrap_or_default();
        Self {
            count: 0,
            last: first.last.saturating_sub(first.count),
            ..first
        }
    }

    fn read(head: &[u8]) -> Option<Self> {
        let (first, head) = head.split_first_chunk::<8>()?;
        let (count, head) = head.split_first_chunk::<4>()?;
        let count = u32::from_le_bytes(*count).into();
        let next = u64::from_le_bytes(*first).checked_add(count)?;
        let durable = head.strip_prefix(&[LOG_DATA, 8]);
        let durable = durable.and_then(|bytes| bytes.first_chunk::<8>());
        Some(Self {
            count,
            last: next.checked_sub(1)?,
            durable: durable.map(|bytes| u64::from_be_bytes(*bytes)),
        })
    }
}

/// Where the valid part of a write-ahead log ends.
struct Torn {
    /// The end of the last complete write.
    end: usize,
    write: Option<Write>,
    /// The first record that is not complete. It may end behind the log.
    record: Range<usize>,
}

fn find_torn(log: &[u8]) -> Option<Torn> {
    let mut at = 0;
    let mut end = 0;
    let mut write = None;
    let mut head: Vec<u8> = Vec::new();
    while at + HEADER <= log.len() {
        let left = BLOCK - at % BLOCK;
        if left < HEADER {
            at += left;
            continue;
        }
        let length = length(log, at);
        let next = at + (HEADER + length).min(left);
        if !is_valid_record(&log[at..next.min(log.len())], length) {
            let record = at..next;
            return Some(Torn { end, write, record });
        }
        let kind = log[at + 6];
        if FIRST_TYPES.contains(&kind) {
            head.clear();
        }
        let missing = WRITE_HEAD_BYTES - head.len();
        head.extend(log[at + HEADER..next].iter().take(missing));
        at = next;
        if !CONTINUED_TYPES.contains(&kind) {
            end = at;
            write = Write::read(&head);
        }
    }
    None
}

/// The length that the header at `at` gives to its record.
fn length(log: &[u8], at: usize) -> usize {
    u16::from_le_bytes([log[at + 4], log[at + 5]]).into()
}

/// Whether this is a complete record with `length` bytes after its header and the right checksum.
fn is_valid_record(record: &[u8], length: usize) -> bool {
    let Some((header, rest)) = record.split_first_chunk::<4>() else {
        return false;
    };
    // The checksum does not cover the length.
    let covered = rest.get(2..).unwrap_or_default();
    covered.len() == length + 1
        && covered[0] != 0
        && u32::from_le_bytes(*header) == checksum(covered)
}

/// RocksDB masks checksums (`util/crc32c.h`).
pub(crate) fn checksum(covered: &[u8]) -> u32 {
    crc32c::crc32c(covered)
        .rotate_right(15)
        .wrapping_add(0xa282_ead8)
}

fn has_recycled_record(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let end = file.metadata()?.len();
    let mut at = 0;
    while at + HEADER_BYTES <= end {
        let left = BLOCK_BYTES - at % BLOCK_BYTES;
        if left < HEADER_BYTES {
            at += left;
            continue;
        }
        let mut header = [0; HEADER];
        file.read_exact_at(&mut header, at)?;
        let kind = header[6];
        if RECYCLED_TYPES.contains(&kind) {
            return Ok(true);
        }
        // RocksDB takes the rest for a torn tail or for damage.
        let length = u64::from(u16::from_le_bytes([header[4], header[5]]));
        if kind == 0 || HEADER_BYTES + length > left {
            return Ok(false);
        }
        at += HEADER_BYTES + length;
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log of 20 writes with one operation each. Before each one, all but `unsynced` of the earlier ones were
    /// durable.
    fn log(unsynced: Option<u64>) -> Vec<u8> {
        let durable = |number: u64| unsynced.map(|unsynced| (number - 1).saturating_sub(unsynced));
        (1..=20)
            .flat_map(|number| write(number, durable(number), 600))
            .collect()
    }

    /// The record of a write with one operation of so many bytes.
    fn write(number: u64, durable: Option<u64>, bytes: usize) -> Vec<u8> {
        let mut covered = vec![FIRST_TYPES[0]];
        covered.extend(number.to_le_bytes());
        covered.extend(1u32.to_le_bytes());
        if let Some(durable) = durable {
            covered.extend([LOG_DATA, 8]);
            covered.extend(durable.to_be_bytes());
        }
        covered.extend(vec![b'x'; bytes]);
        let length = u16::try_from(covered.len() - 1).unwrap();
        [
            &checksum(&covered).to_le_bytes()[..],
            &length.to_le_bytes(),
            &covered,
        ]
        .concat()
    }

    /// The last sync ends at each place of a sector. Each sector after it is on the disk as it was after any write.
    #[test]
    fn whichever_sectors_a_power_cut_takes_the_log_is_cut_after_all_that_was_synced() {
        for bytes in 0..SECTOR_BYTES {
            let mut whole = write(1, Some(0), bytes);
            let mut ends = vec![whole.len()];
            for number in [2, 3] {
                whole.extend(write(number, Some(1), 700));
                ends.push(whole.len());
            }
            let sectors = u32::try_from(whole.len().div_ceil(SECTOR_BYTES)).unwrap();
            for case in 0..3usize.pow(sectors) {
                let mut log = whole.clone();
                for (at, sector) in log.chunks_mut(SECTOR_BYTES).enumerate() {
                    let written = ends[case / 3usize.pow(at as u32) % 3];
                    let kept = written.saturating_sub(at * SECTOR_BYTES).min(sector.len());
                    sector[kept..].fill(0);
                }
                let gap = find_gap(&log, 1).filter(|gap| !gap.is_synced);
                let cut = end_before_zeros(&log).or(gap.map(|gap| gap.begin));
                let complete = ends.iter().rfind(|end| log[..**end] == whole[..**end]);
                assert_eq!(Some(&cut.unwrap_or(log.len())), complete, "{bytes}, {case}");
            }
        }
    }

    #[test]
    fn a_gap_in_the_first_write_of_a_log_is_judged_by_what_is_left_of_its_head() {
        let is_synced = |lost: Range<usize>, first, second| {
            let mut log = [write(8, first, 2000), write(9, second, 100)].concat();
            log[lost].fill(0);
            find_gap(&log, 0).map(|gap| gap.is_synced)
        };
        assert_eq!(is_synced(512..1024, Some(7), Some(7)), Some(false));
        assert_eq!(is_synced(512..1024, Some(7), Some(8)), Some(true));
        assert_eq!(is_synced(0..512, Some(0), Some(0)), Some(false));
        assert_eq!(
            is_synced(0..512, Some(7), Some(7)),
            Some(true),
            "it may have been"
        );
        assert_eq!(is_synced(0..512, None, None), None, "the first release");
        assert_eq!(is_synced(512..1024, None, None), None, "the first release");
    }

    #[test]
    fn a_gap_is_cut_only_where_nothing_behind_it_is_known_to_have_been_durable() {
        let gap = |unsynced, marked| {
            let mut log = log(unsynced);
            log[4096..4608].fill(0);
            find_gap(&log, marked)
        };
        // Each write takes 629 bytes, so the gap is in the seventh.
        let found = |is_synced| {
            let begin = 6 * 629;
            Some(Gap { begin, is_synced })
        };
        assert_eq!(gap(Some(14), 6), found(false));
        assert_eq!(gap(Some(14), 7), found(true), "the mark knows");
        assert_eq!(gap(Some(12), 0), found(true), "the last write knows");
        assert_eq!(gap(None, 0), None, "the first release");
        assert_eq!(find_gap(&log(Some(14)), 0), None);
        let mut flipped = log(Some(14));
        flipped[4096] ^= 1;
        assert_eq!(find_gap(&flipped, 0), None, "no gap");
    }
}
