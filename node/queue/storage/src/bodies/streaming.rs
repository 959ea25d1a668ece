//! Writes and reads one body chunk by chunk, and checks its digest.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use holdfast_mail::{MessageId, mutant};
use rocksdb::WriteBatch;

use super::{BodyStore, CHUNK_BYTES, END, End, Inner, key};

impl BodyStore {
    pub fn begin(&self, id: MessageId) -> Writer {
        Writer {
            store: self.0.clone(),
            id,
            chunk: Bytes::new(),
            hashed: 0,
            written: 0,
            len: 0,
            hasher: Box::default(),
        }
    }

    /// Opens a body that is present.
    pub fn reader(&self, id: MessageId) -> io::Result<Reader> {
        let end = self.0.end(id)?.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("the body of {id} is not on this disk"),
            )
        })?;
        Ok(Reader {
            store: self.0.clone(),
            id,
            end,
            next: 0,
            read: 0,
            hasher: Box::default(),
        })
    }
}

/// A body that is being written. A writer that is dropped before `finish` leaves chunks that nothing refers to.
pub struct Writer {
    store: Arc<Inner>,
    id: MessageId,
    /// The beginning of the next chunk, and how much of it the hasher has.
    chunk: Bytes,
    hashed: usize,
    written: u32,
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
            let row = key(self.id, self.written);
            self.store.write(|batch| batch.put(row, &chunk))?;
            self.written += 1;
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
        if self.written > 0 {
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
    /// `done` must not own a handle to a store. If it drops the last handle, the database closes on the flusher's
    /// thread. The process may exit before the database is closed, and RocksDB then aborts.
    pub fn finish(
        mut self,
        len: u64,
        digest: [u8; 32],
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        if (len, digest) != (self.len, self.digest()) {
            done(Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!(
                    "the body of {} does not have the expected length and digest",
                    self.id
                ),
            )));
            return;
        }
        let mut end = [0; 40];
        end[..8].copy_from_slice(&len.to_be_bytes());
        end[8..].copy_from_slice(&digest);
        let last_rows = |batch: &mut WriteBatch| {
            // The long row comes last, because a batch that grows copies all its rows.
            batch.put(key(self.id, END), end);
            if !self.chunk.is_empty() {
                batch.put(key(self.id, self.written), &self.chunk);
            }
        };
        let id = self.id;
        self.store.id_cache.lock().pending.insert(id);
        if let Err(error) = self.store.write(last_rows) {
            done(Err(error));
            return;
        }
        let id_cache = Arc::clone(&self.store.id_cache);
        self.store.flusher.flushed(move |result| {
            if result.is_ok() {
                id_cache.lock().durable(id);
            }
            done(result);
        });
    }
}

/// A body that is being read. The last chunk is returned only if the complete body has the right digest.
pub struct Reader {
    store: Arc<Inner>,
    id: MessageId,
    end: End,
    next: u32,
    read: u64,
    hasher: Box<blake3::Hasher>,
}

impl Reader {
    pub fn end(&self) -> End {
        self.end
    }

    /// The next chunk. `None` after the last one. `InvalidData` if the copy on this disk is damaged.
    #[expect(clippy::should_implement_trait)] // Each call can fail, and callers do not collect chunks.
    pub fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.read == self.end.len {
            return Ok(None);
        }
        let damaged = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the body of {} on this disk is damaged", self.id),
            )
        };
        let chunk = self.store.get(self.id, self.next)?.ok_or_else(damaged)?;
        self.next += 1;
        self.read += chunk.len() as u64;
        self.hasher.update(&chunk);
        if chunk.is_empty() || self.read > self.end.len {
            return Err(damaged());
        }
        let whole = self.read == self.end.len && !mutant("body-digest-not-checked");
        if whole && *self.hasher.finalize().as_bytes() != self.end.digest {
            return Err(damaged());
        }
        Ok(Some(Bytes::from(chunk)))
    }
}
