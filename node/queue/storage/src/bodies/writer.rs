//! Writes one body chunk by chunk.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use holdfast_mail::{MessageId, mutant};
use tokio::sync::oneshot;

use super::rows::{BodyRow, StoredRow};
use super::segments::WriterKey;
use super::{BodyStore, CHUNK_BYTES, End, Inner, Running};
use crate::cost::Cost;

/// With this many bytes in the queue, the store writes them although no body is complete.
const EARLY_FLUSH_BYTES: u64 = 2 << 20;

/// With more bytes in the queue, writers slow down to the speed of the disk.
const QUEUED_BYTES_MAX: u64 = 16 << 20;

impl BodyStore {
    /// Waits for a flush if too much is queued. No writer waits by itself, so call this before each piece.
    pub async fn wait_for_room(&self) {
        if self.0.segments.queued_bytes() > QUEUED_BYTES_MAX {
            let (done, flushed) = oneshot::channel();
            self.0
                .flusher
                .flushed(move |result| drop(done.send(result)));
            // The body's own flush reports a failure.
            let _result = flushed.await;
        }
    }

    /// Does the same for a caller that cannot await. It blocks the thread, and so allows a longer queue.
    pub fn make_room(&self) -> io::Result<()> {
        if self.0.segments.queued_bytes() > 2 * QUEUED_BYTES_MAX {
            self.0.segments.write_queued()?;
        }
        Ok(())
    }

    pub fn begin(&self, id: MessageId) -> Writer {
        Writer {
            store: self.0.clone(),
            chunks: UnfinishedChunks::new(&self.0.inner, id),
            chunk: Bytes::new(),
            hashed: 0,
            len: 0,
            hasher: Box::default(),
        }
    }
}

/// The chunks of a body that has no row yet. No sweep frees them before this is dropped.
pub(super) struct UnfinishedChunks {
    store: Arc<Inner>,
    key: WriterKey,
}

impl UnfinishedChunks {
    pub(super) fn new(store: &Arc<Inner>, id: MessageId) -> Self {
        Self {
            store: store.clone(),
            key: (id, store.writers.fetch_add(1, Ordering::Relaxed)),
        }
    }

    pub(super) fn id(&self) -> MessageId {
        self.key.0
    }

    /// Returns the bytes in the store's queue before and after this chunk.
    pub(super) fn append(&self, chunk: Bytes) -> [u64; 2] {
        Cost::BodyBytes.add(chunk.len());
        self.store.segments.append(self.key, chunk)
    }

    /// The row for these chunks. It may be written once they are synced.
    pub(super) fn row(&self, end: End) -> (MessageId, Option<StoredRow>) {
        let places = self.store.segments.places_of(self.key).into();
        (self.id(), Some(StoredRow::Body(BodyRow { end, places })))
    }

    /// The row is written.
    pub(super) fn keep(&self) {
        self.store.segments.forget(self.key);
    }

    fn write_row(&self, end: End) -> io::Result<()> {
        let mut rows = self.store.rows.lock();
        let replaces_a_copy = !matches!(self.store.rows.get(self.id()), Ok(None));
        rows.write(&[self.row(end)])?;
        self.keep();
        if replaces_a_copy {
            self.store.ask_for_sweep();
        }
        Ok(())
    }
}

impl Drop for UnfinishedChunks {
    fn drop(&mut self) {
        if self.store.segments.forget(self.key) {
            self.store.ask_for_sweep();
        }
    }
}

/// Which flush of the ledger makes a body's row durable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowFlush {
    Own,
    OfEntry,
}

/// A body that is being written. If the writer is dropped before its end, the next sweep frees its chunks.
pub struct Writer {
    chunks: UnfinishedChunks,
    store: Arc<Running>,
    /// The beginning of the next chunk, and how much of it the hasher has.
    chunk: Bytes,
    hashed: usize,
    len: u64,
    /// The hasher is fastest with whole chunks, so it gets the bytes as late as possible.
    hasher: Box<blake3::Hasher>,
}

impl Writer {
    /// Returns the chunks that these bytes have completed.
    pub fn write(&mut self, mut bytes: Bytes) -> io::Result<Vec<Bytes>> {
        let mut completed = Vec::new();
        self.len += bytes.len() as u64;
        while self.chunk.len() + bytes.len() >= CHUNK_BYTES {
            self.append(bytes.split_to(CHUNK_BYTES - self.chunk.len()));
            let chunk = std::mem::take(&mut self.chunk);
            self.hasher
                .update(&chunk[std::mem::take(&mut self.hashed)..]);
            let [before, after] = self.chunks.append(chunk.clone());
            if before / EARLY_FLUSH_BYTES < after / EARLY_FLUSH_BYTES {
                self.store.flusher.flushed(drop);
            }
            completed.push(chunk);
        }
        self.append(bytes);
        Ok(completed)
    }

    /// A chunk that comes in one piece is not copied.
    fn append(&mut self, bytes: Bytes) {
        if bytes.is_empty() {
            return;
        }
        if self.chunk.is_empty() {
            self.chunk = bytes;
            return;
        }
        // This takes over the buffer of the last call, with its capacity.
        let mut chunk = BytesMut::from(std::mem::take(&mut self.chunk));
        if self.len >= CHUNK_BYTES as u64 {
            chunk.reserve(CHUNK_BYTES - chunk.len());
        }
        chunk.extend_from_slice(&bytes);
        self.chunk = chunk.freeze();
    }

    /// The bytes after the last whole chunk: all of a body that is shorter than one.
    pub fn tail(&self) -> Bytes {
        self.chunk.clone()
    }

    /// The BLAKE3 digest of the bytes written so far.
    #[must_use]
    pub fn digest(&mut self) -> [u8; 32] {
        self.hasher.update(&self.chunk[self.hashed..]);
        self.hashed = self.chunk.len();
        *self.hasher.finalize().as_bytes()
    }

    /// Ends the body, and calls `done` once it is durable. If the written bytes do not have the length and digest
    /// that the caller expects, the body stays incomplete.
    ///
    /// `done` must not own a handle to a store. If it drops the last handle, the database closes on a flusher's
    /// thread. The process may exit before the database is closed, and RocksDB then aborts.
    pub fn finish(
        self,
        len: u64,
        digest: [u8; 32],
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        self.store_as(End { len, digest }, RowFlush::Own, done);
    }

    /// Does what [`Self::finish`] does, but calls `done` one flush earlier: when the chunks are durable, and the row
    /// is written. Anything that the ledger writes afterwards, such as the body's entry, is durable only with the row.
    pub fn finish_before_entry(
        self,
        len: u64,
        digest: [u8; 32],
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        self.store_as(End { len, digest }, RowFlush::OfEntry, done);
    }

    fn store_as(
        mut self,
        end: End,
        row_flush: RowFlush,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        if let Err(error) = self.append_tail(end) {
            return done(Err(error));
        }
        let (id, chunks) = (self.chunks.id(), self.chunks);
        let id_cache = Arc::clone(&self.store.id_cache);
        id_cache.lock().pending.insert(id);
        let stored = move |result: io::Result<()>| {
            if result.is_ok() {
                id_cache.lock().stored(id);
            }
            done(result);
        };
        if mutant("row-before-segment-sync") {
            let _written = chunks.store.rows.lock().write(&[chunks.row(end)]);
        }
        self.store.needs_sync.store(true, Ordering::SeqCst);
        self.store.flusher.flushed(move |synced| {
            let written = synced.and_then(|()| chunks.write_row(end));
            if written.is_ok() && row_flush == RowFlush::Own && !mutant("body-row-not-flushed") {
                chunks.store.rows.ledger.flusher.flushed(stored);
            } else {
                stored(written);
            }
        });
    }

    fn append_tail(&mut self, end: End) -> io::Result<()> {
        if (end.len, end.digest) != (self.len, self.digest()) {
            let id = self.chunks.id();
            let text = format!("the body of {id} does not have the expected length and digest");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        if !self.chunk.is_empty() {
            self.chunks.append(std::mem::take(&mut self.chunk));
        }
        Ok(())
    }
}
