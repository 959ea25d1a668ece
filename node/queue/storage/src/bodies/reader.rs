//! Reads one body chunk by chunk, and checks its digest.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_mail::{MessageId, mutant};

use super::{BodyStore, End, Inner, Location};

impl BodyStore {
    /// Opens a body that is present.
    pub fn reader(&self, id: MessageId) -> io::Result<Reader> {
        let location = self.0.locate(id)?.ok_or_else(|| not_here(id))?;
        Ok(Reader::new(&self.0.inner, id, location))
    }
}

fn not_here(id: MessageId) -> io::Error {
    let text = format!("the body of {id} is not on this disk");
    io::Error::new(io::ErrorKind::NotFound, text)
}

/// A body that is being read. The last chunk is returned only if the complete body has the right digest.
pub struct Reader {
    store: Arc<Inner>,
    id: MessageId,
    location: Location,
    next: usize,
    is_cached: bool,
    hasher: Box<blake3::Hasher>,
}

impl Reader {
    pub(super) fn new(store: &Arc<Inner>, id: MessageId, location: Location) -> Self {
        Self {
            store: store.clone(),
            id,
            location,
            next: 0,
            is_cached: false,
            hasher: Box::default(),
        }
    }

    pub fn end(&self) -> End {
        self.location.end()
    }

    /// Whether the body is in the store of an earlier release. Then only reading it shows that its files are there.
    pub fn is_in_old_store(&self) -> bool {
        matches!(self.location, Location::OldStore(_))
    }

    /// Reads through the page cache if that is safe, and returns whether it is. A backlog is read mostly in the order of
    /// its segments, so the kernel can read ahead. A check must not call this, because the cache hides damage.
    pub fn use_page_cache(&mut self) -> bool {
        self.is_cached = match &self.location {
            Location::Segments(row) => {
                (row.places.last()).is_some_and(|last| self.store.segments.is_closed(*last))
            }
            Location::OldStore(_) => false,
        };
        self.is_cached
    }

    /// The length of the next chunk. 0 after the last one.
    pub fn next_len(&self) -> usize {
        self.end().chunk_len(self.next)
    }

    /// The next chunk. `None` after the last one. `InvalidData` if the copy on this disk is damaged, and `NotFound` if
    /// its file is gone, or if it was deleted or replaced meanwhile.
    #[expect(clippy::should_implement_trait)] // Each call can fail, and callers do not collect chunks.
    pub fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.next_len() == 0 {
            return Ok(None);
        }
        let chunk = self.read_or_follow()?;
        let has_length = chunk.len() == self.next_len();
        self.next += 1;
        self.hasher.update(&chunk);
        let is_last = self.next_len() == 0 && !mutant("body-digest-not-checked");
        if has_length && (!is_last || *self.hasher.finalize().as_bytes() == self.end().digest) {
            return Ok(Some(chunk));
        }
        // The holes of a deleted copy read as zeros. That says nothing about a new copy.
        if self.store.locate(self.id)?.as_ref() != Some(&self.location) {
            return Err(not_here(self.id));
        }
        let text = format!("the body of {} on this disk is damaged", self.id);
        Err(io::Error::new(io::ErrorKind::InvalidData, text))
    }

    /// Goes on at the new place if the body has moved meanwhile.
    fn read_or_follow(&mut self) -> io::Result<Bytes> {
        self.read().or_else(|error| {
            let location = self.store.locate(self.id)?;
            let location = location.filter(|it| it.end() == self.end());
            let location = location.ok_or_else(|| not_here(self.id))?;
            if location == self.location {
                return Err(error);
            }
            (self.location, self.is_cached) = (location, false);
            self.read()
        })
    }

    fn read(&self) -> io::Result<Bytes> {
        match &self.location {
            Location::Segments(row) if self.is_cached => {
                self.store.segments.read_cached(row.places[self.next])
            }
            Location::Segments(row) => self.store.segments.read(row.places[self.next]),
            Location::OldStore(_) => self.store.old.chunk(self.id, self.next),
        }
    }

    /// Finds quickly what a disk may have lost while the node was stopped: a segment, or its end. The last writes
    /// before the stop may also read as zeros, so the bodies of that segment are read. The move reads the old store's.
    pub fn check_files(mut self) -> io::Result<()> {
        let Location::Segments(row) = self.location.clone() else {
            return Ok(());
        };
        (row.places.iter()).try_for_each(|place| self.store.segments.check_length(*place))?;
        let last = row.places.last().map(|place| place.segment());
        while last == Some(self.store.last_of_earlier_run) && self.next()?.is_some() {}
        Ok(())
    }
}
