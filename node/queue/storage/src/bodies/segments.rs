//! Appends chunks to segment files, and reads them.
//!
//! A chunk gets its place at once, and waits in a queue until the next sync writes it. No place is used twice, and a
//! write never touches a block of another chunk. So a torn write harms only the chunks that it contains.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_mail::{MessageId, mutant};
use parking_lot::Mutex;
use rustix::fs::{OFlags, fcntl_setfl};

use super::CHUNK_BYTES;
use crate::Options;

/// The largest size of a segment. It is part of the stored format, because a row has segment and offset in one number.
pub(super) const SEGMENT_BYTES: u64 = 64 << 20;

/// Chunks begin at multiples of this. `O_DIRECT` needs that, and so does a hole that is to free any space.
pub(super) const BLOCK_BYTES: usize = 4096;

/// The most bytes of one write.
const BUFFER_BYTES: usize = 16 * CHUNK_BYTES;

const BTRFS_MAGIC: u32 = 0x9123_683e;

/// Where a chunk is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// The segment's number times [`SEGMENT_BYTES`], plus the offset in it.
    pub(super) at: u64,
    pub(super) len: usize,
}

impl Place {
    pub(super) fn segment(self) -> u64 {
        self.at / SEGMENT_BYTES
    }

    pub(super) fn offset(self) -> u64 {
        self.at % SEGMENT_BYTES
    }

    pub(super) fn padded_len(self) -> usize {
        self.len.next_multiple_of(BLOCK_BYTES)
    }

    pub(super) fn end(self) -> u64 {
        self.at + self.padded_len() as u64
    }
}

/// A body that has no row yet, and the number of its writer. Two writers may have the same body.
pub(super) type WriterKey = (MessageId, u64);

pub(super) struct Segments {
    pub(super) dir: PathBuf,
    options: Options,
    /// The first segment of this run.
    pub(super) first: u64,
    tail: Mutex<Tail>,
    /// Locked before `tail`, and held while the disk works.
    appender: Mutex<Appender>,
}

struct Tail {
    /// Where the next chunk may begin.
    next: u64,
    /// The chunks that are not written yet, in the order of their places.
    queued: VecDeque<(Place, Bytes)>,
    unfinished: BTreeMap<WriterKey, Vec<Place>>,
}

struct Appender {
    open: Option<OpenSegment>,
    buffer: Vec<u8>,
    /// Btrfs frees the space of a write only when all of it is deleted. So there each chunk has a write of its own.
    chunks_per_write_max: usize,
    /// The first failure. Nothing is written or synced after it.
    failure: Option<String>,
}

struct OpenSegment {
    number: u64,
    file: File,
    is_synced: bool,
}

impl Segments {
    /// `newest_in_rows`: the newest segment that a row has ever named. Its file may be lost.
    pub(super) fn open(dir: &Path, newest_in_rows: u64, options: Options) -> io::Result<Self> {
        let newest_file = numbers(dir)?.into_iter().max().unwrap_or(0);
        let first = 1 + if mutant("segment-number-is-used-again") {
            newest_file
        } else {
            newest_file.max(newest_in_rows)
        };
        let is_btrfs = rustix::fs::statfs(dir)?.f_type as u32 == BTRFS_MAGIC;
        Ok(Self {
            dir: dir.to_owned(),
            options,
            first,
            tail: Mutex::new(Tail {
                next: first * SEGMENT_BYTES,
                queued: VecDeque::new(),
                unfinished: BTreeMap::new(),
            }),
            appender: Mutex::new(Appender {
                open: None,
                buffer: vec![0; BUFFER_BYTES + BLOCK_BYTES],
                chunks_per_write_max: if is_btrfs { 1 } else { usize::MAX },
                failure: None,
            }),
        })
    }

    pub(super) fn path(&self, segment: u64) -> PathBuf {
        self.dir.join(format!("{segment:08}.segment"))
    }

    /// Queues the next chunk of a body. Returns the bytes in the queue before and after that.
    pub(super) fn append(&self, writer: WriterKey, chunk: Bytes) -> [u64; 2] {
        let mut tail = self.tail.lock();
        let mut place = Place {
            at: tail.next,
            len: chunk.len(),
        };
        if place.offset() + place.padded_len() as u64 > SEGMENT_BYTES {
            place.at = place.at.next_multiple_of(SEGMENT_BYTES);
        }
        let before = tail.queued_bytes();
        tail.next = place.end();
        tail.queued.push_back((place, chunk));
        tail.unfinished.entry(writer).or_default().push(place);
        [before, tail.queued_bytes()]
    }

    pub(super) fn queued_bytes(&self) -> u64 {
        self.tail.lock().queued_bytes()
    }

    pub(super) fn places_of(&self, writer: WriterKey) -> Vec<Place> {
        let tail = self.tail.lock();
        tail.unfinished.get(&writer).cloned().unwrap_or_default()
    }

    /// The writer's chunks are in a row now, or are garbage. Returns whether it had any.
    pub(super) fn forget(&self, writer: WriterKey) -> bool {
        self.tail.lock().unfinished.remove(&writer).is_some()
    }

    /// The place of a chunk of a body that is being written.
    pub(super) fn unfinished_chunk(&self, id: MessageId, number: usize) -> Option<Place> {
        let tail = self.tail.lock();
        let mut writers = tail.unfinished.range((id, 0)..=(id, u64::MAX));
        writers.find_map(|(_, places)| places.get(number).copied())
    }

    /// Where the next chunk may begin, and the chunks before that whose bodies have no row yet.
    pub(super) fn unfinished(&self) -> (u64, Vec<Place>) {
        let tail = self.tail.lock();
        let places = tail.unfinished.values().flatten();
        (tail.next, places.copied().collect())
    }

    pub(super) fn write_queued(&self) -> io::Result<()> {
        self.with_appender("a write", |appender| self.write_with(appender))
    }

    /// Makes all chunks durable that were queued before the call.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.with_appender("a flush", |appender| {
            self.write_with(appender)?;
            appender.sync()
        })
    }

    /// A failure ends the process.
    fn with_appender(
        &self,
        what: &str,
        work: impl FnOnce(&mut Appender) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut appender = self.appender.lock();
        if let Some(failure) = &appender.failure
            && !mutant("failed-segment-write-is-retried")
        {
            return Err(io::Error::other(failure.clone()));
        }
        work(&mut appender).inspect_err(|error| {
            appender.failure = Some(error.to_string());
            self.options.failed(&self.dir, what, error);
        })
    }

    fn write_with(&self, appender: &mut Appender) -> io::Result<()> {
        // More chunks may come as fast as the disk takes them.
        let mut left = self.tail.lock().queued.len();
        while left > 0 {
            let count_max = left.min(appender.chunks_per_write_max);
            let chunks = self.tail.lock().next_write(count_max);
            let first = chunks[0].0;
            if (appender.open.as_ref()).is_none_or(|it| it.number != first.segment()) {
                appender.sync()?;
                appender.open = Some(self.create(first.segment())?);
            }
            appender.write(first.offset(), &chunks)?;
            self.tail.lock().queued.drain(..chunks.len());
            left -= chunks.len();
        }
        Ok(())
    }

    fn create(&self, number: u64) -> io::Result<OpenSegment> {
        let file = File::create_new(self.path(number))?;
        bypass_cache(&file);
        File::open(&self.dir)?.sync_all()?;
        Ok(OpenSegment {
            number,
            file,
            is_synced: true,
        })
    }

    /// `NotFound`: the segment is gone. `UnexpectedEof`: it is too short.
    pub(super) fn read(&self, place: Place) -> io::Result<Bytes> {
        if let Some(chunk) = self.tail.lock().queued_chunk(place) {
            return Ok(chunk);
        }
        let file = File::open(self.path(place.segment()))?;
        bypass_cache(&file);
        let mut buffer = vec![0; place.padded_len() + BLOCK_BYTES];
        let begin = first_aligned(&buffer);
        let blocks = &mut buffer[begin..begin + place.padded_len()];
        direct_or_cached(&file, || file.read_exact_at(blocks, place.offset()))?;
        Ok(Bytes::from(buffer).slice(begin..begin + place.len))
    }

    /// Whether nothing more is written to the chunk's segment.
    pub(super) fn is_closed(&self, place: Place) -> bool {
        let tail = self.tail.lock();
        place.segment() < (tail.next - tail.queued_bytes()) / SEGMENT_BYTES
    }

    /// Reads through the page cache, so that the kernel reads ahead. Only a closed segment may be read like this,
    /// because not every file system keeps its cache right beside direct writes.
    pub(super) fn read_cached(&self, place: Place) -> io::Result<Bytes> {
        let mut chunk = vec![0; place.len];
        File::open(self.path(place.segment()))?.read_exact_at(&mut chunk, place.offset())?;
        Ok(chunk.into())
    }

    /// Fails as [`Self::read`] would if the segment is gone or too short, and reads nothing.
    pub(super) fn check_length(&self, place: Place) -> io::Result<()> {
        let len = self.path(place.segment()).metadata()?.len();
        if len < place.offset() + place.padded_len() as u64 {
            let text = format!("segment {} is too short", place.segment());
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        Ok(())
    }
}

impl Tail {
    fn queued_bytes(&self) -> u64 {
        (self.queued.front()).map_or(0, |(oldest, _)| self.next - oldest.at)
    }

    /// The first chunks, as far as they are in one segment and fit into the buffer.
    fn next_write(&self, count_max: usize) -> Vec<(Place, Bytes)> {
        let (first, _) = self.queued[0];
        let fits = |(place, _): &&(Place, Bytes)| {
            place.segment() == first.segment() && place.end() - first.at <= BUFFER_BYTES as u64
        };
        let chunks = self.queued.iter().take(count_max).take_while(fits);
        chunks.cloned().collect()
    }

    fn queued_chunk(&self, place: Place) -> Option<Bytes> {
        let found = self.queued.binary_search_by_key(&place, |(it, _)| *it);
        found.ok().map(|at| self.queued[at].1.clone())
    }
}

impl Appender {
    fn write(&mut self, offset: u64, chunks: &[(Place, Bytes)]) -> io::Result<()> {
        let begin = first_aligned(&self.buffer);
        let mut end = begin;
        for (place, chunk) in chunks {
            let blocks = &mut self.buffer[end..end + place.padded_len()];
            let (data, padding) = blocks.split_at_mut(chunk.len());
            data.copy_from_slice(chunk);
            // The buffer still has earlier mail, which would outlast its erasure here.
            if !mutant("padding-has-earlier-mail") {
                padding.fill(0);
            }
            end += place.padded_len();
        }
        let open = self.open.as_mut().ok_or(io::ErrorKind::NotFound)?;
        open.is_synced = false;
        let blocks = &self.buffer[begin..end];
        direct_or_cached(&open.file, || open.file.write_all_at(blocks, offset))
    }

    fn sync(&mut self) -> io::Result<()> {
        if let Some(open) = self.open.as_mut().filter(|it| !it.is_synced) {
            if !mutant("segment-not-synced") {
                open.file.sync_data()?;
            }
            open.is_synced = true;
        }
        Ok(())
    }
}

/// The numbers of the segment files, in any order.
pub(super) fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for file in std::fs::read_dir(dir)? {
        let name = file?.file_name();
        let number = name.to_str().and_then(|it| it.strip_suffix(".segment"));
        numbers.extend(number.and_then(|it| it.parse::<u64>().ok()));
    }
    Ok(numbers)
}

fn first_aligned(buffer: &[u8]) -> usize {
    let address = buffer.as_ptr().addr();
    address.next_multiple_of(BLOCK_BYTES) - address
}

/// A file system without `O_DIRECT` refuses the flag. The page cache then costs more CPU time, and is as safe.
fn bypass_cache(file: &File) {
    let _is_direct = fcntl_setfl(file, OFlags::DIRECT);
}

/// Some systems take the flag, and then demand a larger alignment. They refuse a call before it has any effect.
fn direct_or_cached(file: &File, mut call: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    match call() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            fcntl_setfl(file, OFlags::empty())?;
            call()
        }
        result => result,
    }
}
