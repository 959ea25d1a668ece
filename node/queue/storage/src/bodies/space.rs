//! Frees the disk space of chunks that no body has, by punching holes. Nothing is rewritten, so this needs no free
//! space.
//!
//! A deletion frees its own chunks. The *sweep* frees all others: those of a crash, of a writer that was dropped, and
//! of a copy that was replaced. It also removes empty segments, which is all that frees space where a file system has
//! no holes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering;

use holdfast_mail::{MessageId, mutant};
use rocksdb::Direction;
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::{Errno, retry_on_intr};

use super::rows::StoredRow;
use super::segments::{self, Place, SEGMENT_BYTES};
use super::{BodyStore, CHUNK_BYTES, Inner};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sweep {
    Space,
    /// Also overwrites deleted chunks where there are no holes, and makes the result durable.
    Erasure,
}

/// Ranges of bytes in each segment.
#[derive(Default)]
struct SegmentRanges(BTreeMap<u64, Vec<Range<u32>>>);

impl SegmentRanges {
    fn add(&mut self, place: Place) {
        let begin = place.offset() as u32;
        let end = begin + place.padded_len() as u32;
        let ranges = self.0.entry(place.segment()).or_default();
        match ranges.last_mut() {
            Some(last) if last.end == begin => last.end = end,
            _ => ranges.push(begin..end),
        }
    }

    /// What the ranges leave of the first `len` bytes of a segment.
    fn take_gaps(&mut self, segment: u64, len: u64) -> Vec<Range<u64>> {
        let mut ranges = self.0.remove(&segment).unwrap_or_default();
        ranges.sort_unstable_by_key(|range| range.start);
        let mut gaps = Vec::new();
        let mut begin = 0;
        for range in ranges {
            gaps.push(begin..len.min(range.start.into()));
            begin = begin.max(range.end.into());
        }
        gaps.push(begin..len);
        gaps.retain(|gap| !gap.is_empty());
        gaps
    }
}

impl BodyStore {
    /// False once the file system has refused a hole. Each sweep tries one, also if nothing is deleted.
    pub fn can_punch_holes(&self) -> bool {
        self.0.can_punch_holes.load(Ordering::Relaxed)
    }

    /// Whether there may be space that only a sweep frees.
    pub fn needs_sweep(&self) -> bool {
        self.0.needs_sweep.load(Ordering::Relaxed)
    }

    /// Frees all that no row and no writer has. This reads all rows, and no body.
    pub fn sweep(&self, purpose: Sweep) -> io::Result<()> {
        self.0.needs_sweep.store(false, Ordering::Relaxed);
        self.0
            .sweep(purpose)
            .inspect_err(|_| self.0.ask_for_sweep())
    }

    /// Makes the file system count freed space now. Btrfs counts it against a quota until it writes its next
    /// transaction, which may take half a minute.
    pub fn sync_deletions(&self) -> io::Result<()> {
        if self.0.has_freed.swap(false, Ordering::Relaxed) {
            rustix::fs::syncfs(File::open(&self.0.segments.dir)?)?;
        }
        Ok(())
    }
}

impl Inner {
    pub(super) fn ask_for_sweep(&self) {
        self.needs_sweep.store(true, Ordering::Relaxed);
    }

    /// Frees the chunks of deleted rows. The deletion becomes durable first, so that no row ever names a hole.
    pub(super) fn free(&self, mut places: Vec<Place>) -> io::Result<()> {
        if places.is_empty() || mutant("deleted-chunks-stay") {
            return Ok(());
        }
        self.flush_deletions()?;
        places.sort_unstable();
        let mut freed = SegmentRanges::default();
        places.into_iter().for_each(|place| freed.add(place));
        let punched = freed.0.into_iter().try_for_each(|(segment, ranges)| {
            let Some(file) = self.open_segment(segment)? else {
                return Ok(());
            };
            for range in ranges {
                if !self.punch(&file, &(range.start.into()..range.end.into()))? {
                    self.ask_for_sweep();
                }
            }
            Ok(())
        });
        punched.inspect_err(|_| self.ask_for_sweep())
    }

    fn flush_deletions(&self) -> io::Result<()> {
        if mutant("hole-before-deletion-is-durable") {
            return Ok(());
        }
        self.rows.ledger.flush_now()
    }

    pub(super) fn sweep(&self, purpose: Sweep) -> io::Result<()> {
        // A body gets its row before it stops being unfinished. So in this order, no chunk before `limit` is missed.
        let (limit, unfinished) = self.segments.unfinished();
        let mut used = SegmentRanges::default();
        if !mutant("sweep-frees-unfinished-bodies") {
            unfinished.into_iter().for_each(|place| used.add(place));
        }
        let mut has_hidden = false;
        for row in self.rows.scan(MessageId(0), Direction::Forward) {
            match row?.1 {
                StoredRow::Body(row) => row.places.iter().for_each(|place| used.add(*place)),
                StoredRow::Hidden => has_hidden = true,
            }
        }
        if has_hidden {
            self.delete_needless_hidden_rows()?;
        }
        self.flush_deletions()?;
        // The chunks of a dropped writer must not reach their file after it was swept.
        self.segments.write_queued()?;
        let mut swept = Ok(());
        let numbers = segments::numbers(&self.segments.dir)?;
        if let Some(newest) = numbers.iter().max()
            && let Some(file) = self.open_segment(*newest)?
        {
            // This range is beyond the end of any segment. It only shows whether there are holes.
            swept = (self.punch(&file, &(SEGMENT_BYTES..2 * SEGMENT_BYTES))).map(drop);
        }
        for segment in numbers {
            if let Some(len) = limit.checked_sub(segment * SEGMENT_BYTES) {
                let gaps = used.take_gaps(segment, len.min(SEGMENT_BYTES));
                // One bad file must not keep the space of the others.
                swept = swept.and(self.sweep_segment(segment, &gaps, purpose));
            }
        }
        if purpose == Sweep::Erasure {
            File::open(&self.segments.dir)?.sync_all()?;
        }
        swept
    }

    fn sweep_segment(&self, segment: u64, gaps: &[Range<u64>], purpose: Sweep) -> io::Result<()> {
        let Some(file) = self.open_segment(segment)? else {
            return Ok(());
        };
        if gaps.first() == Some(&(0..SEGMENT_BYTES)) {
            self.has_freed.store(true, Ordering::Relaxed);
            return std::fs::remove_file(self.segments.path(segment));
        }
        let len = file.metadata()?.len();
        for gap in gaps.iter().filter(|gap| gap.start < len) {
            let gap = gap.start..gap.end.min(len);
            let is_hole = purpose == Sweep::Space && is_hole(&file, &gap)?;
            if !is_hole && !self.punch(&file, &gap)? && purpose == Sweep::Erasure {
                write_zeros(&file, gap)?;
            }
        }
        if purpose == Sweep::Erasure {
            // This file is opened anew, so the appender still hears of a failure too.
            file.sync_all()?;
        }
        Ok(())
    }

    /// `None`: the segment is gone.
    fn open_segment(&self, segment: u64) -> io::Result<Option<File>> {
        let path = self.segments.path(segment);
        match File::options().write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Returns false if the file system has no holes.
    pub(super) fn punch(&self, file: &File, range: &Range<u64>) -> io::Result<bool> {
        if !self.can_punch_holes.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match retry_on_intr(|| fallocate(file, flags, range.start, range.end - range.start)) {
            Ok(()) => {
                self.has_freed.store(true, Ordering::Relaxed);
                Ok(true)
            }
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                self.can_punch_holes.store(false, Ordering::Relaxed);
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn is_hole(file: &File, range: &Range<u64>) -> io::Result<bool> {
    match seek(file, SeekFrom::Data(range.start)) {
        Ok(data) => Ok(data >= range.end),
        Err(Errno::NXIO) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

fn write_zeros(file: &File, range: Range<u64>) -> io::Result<()> {
    if mutant("erasure-needs-holes") {
        return Ok(());
    }
    let zeros = vec![0; CHUNK_BYTES];
    for at in range.clone().step_by(CHUNK_BYTES) {
        let len = (range.end - at).min(CHUNK_BYTES as u64);
        file.write_all_at(&zeros[..len as usize], at)?;
    }
    Ok(())
}
