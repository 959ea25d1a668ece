//! Moves the bodies of the old store into segments.
//!
//! Each step moves the bodies of one blob file, makes their rows durable, and then removes the file. So the move needs
//! only the space of one file's bodies, and a crash loses none. A body with a row is never moved again, which is all
//! the progress that is stored. At the end, a search of the database finds the bodies that are in no blob file.
//!
//! Large bodies that arrived together share many files, and may not fit on the disk together. Then a pass moves only
//! some of them, and punches their chunks out of the files that stay.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_mail::{MessageId, mutant};

use super::super::rows::StoredRow;
use super::super::writer::UnfinishedChunks;
use super::super::{BodyStore, End, Inner, Location, Reader, Sweep};
use super::{blob_files, files};
use crate::reserve;

/// The ids of one step of the search.
const SEARCH_PAGE: usize = 1024;

/// A move that is under way. It works in passes over all files, until a pass leaves nothing.
pub struct BodyMove {
    store: Arc<Inner>,
    pass: MovePass,
    /// A search has tried every body. The next one is only needed when no blob file keeps a body any more.
    has_tried_all: bool,
}

#[derive(Default)]
struct MovePass {
    /// The blob files that are yet to be moved. `None`: the pass has not begun.
    files: Option<VecDeque<(PathBuf, u64)>>,
    /// The last id of the search.
    before: Option<MessageId>,
    /// Why bodies were left.
    obstacle: Option<MoveObstacle>,
    has_moved_bodies: bool,
    /// It has moved a part of a file's bodies. It moves no second part, because that frees nothing at once.
    has_moved_a_part: bool,
}

/// The later one counts if a pass meets both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveObstacle {
    Unreadable,
    NoRoom,
}

#[derive(Debug)]
pub struct MoveStep {
    /// The bodies that could not be read. Each stays in the old store until it is deleted or written again.
    pub unreadable: Vec<(MessageId, io::Error)>,
    pub progress: MoveProgress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveProgress {
    More,
    /// A pass has moved some bodies, and left others. The next step begins another pass.
    Incomplete,
    /// A pass has moved no body, and left some. The next step begins another pass.
    Stuck(MoveObstacle),
    /// The old store is gone.
    Done,
}

impl BodyStore {
    /// `None`: there is no store of an earlier release that can be read.
    pub fn begin_move(&self) -> Option<BodyMove> {
        self.0.old.db.read().is_some().then(|| BodyMove {
            store: self.0.inner.clone(),
            pass: MovePass::default(),
            has_tried_all: false,
        })
    }
}

impl BodyMove {
    /// Moves some bodies, with at most `room` bytes together. This waits for the disk.
    ///
    /// # Errors
    /// `InvalidData`: a table file is damaged, so the move cannot find all bodies. Other errors may be temporary.
    pub fn step(&mut self, room: u64) -> io::Result<MoveStep> {
        let mut unreadable = Vec::new();
        let progress = self.advance(room, &mut unreadable);
        if progress.as_ref().ok() != Some(&MoveProgress::More) {
            self.pass = MovePass::default();
        }
        Ok(MoveStep {
            unreadable,
            progress: progress?,
        })
    }

    fn advance(
        &mut self,
        room: u64,
        unreadable: &mut Vec<(MessageId, io::Error)>,
    ) -> io::Result<MoveProgress> {
        if let Some((path, len)) = self.next_blob_file()? {
            self.move_blob_file(&path, len, room, unreadable)?;
            return Ok(MoveProgress::More);
        }
        if self.pass.before.is_some() || self.is_search_due() {
            let has_row = |id| matches!(self.store.rows.get(id), Ok(Some(_)));
            let page = self.store.old.ids(self.pass.before, SEARCH_PAGE, has_row)?;
            if let Some(last) = page.last() {
                self.pass.before = Some(*last);
                self.move_bodies(page, room, unreadable)?;
                return Ok(MoveProgress::More);
            }
            self.has_tried_all |= self.pass.obstacle != Some(MoveObstacle::NoRoom);
        }
        match self.pass.obstacle {
            Some(_) if self.pass.has_moved_bodies => Ok(MoveProgress::Incomplete),
            Some(obstacle) => Ok(MoveProgress::Stuck(obstacle)),
            None => {
                self.store.old.remove_files()?;
                self.store.ask_for_sweep();
                Ok(MoveProgress::Done)
            }
        }
    }

    fn is_search_due(&self) -> bool {
        match self.pass.obstacle {
            None => true,
            Some(MoveObstacle::Unreadable) => !self.has_tried_all,
            // The search would move the bodies of the skipped files in an order that frees none of them.
            Some(MoveObstacle::NoRoom) => false,
        }
    }

    fn next_blob_file(&mut self) -> io::Result<Option<(PathBuf, u64)>> {
        if self.pass.files.is_none() {
            // A crash in a step has left chunks without rows, and the next step may need their space.
            if self.store.needs_sweep.swap(false, Ordering::Relaxed) {
                let swept = self.store.sweep(Sweep::Space);
                swept.inspect_err(|_| self.store.ask_for_sweep())?;
            }
            let mut all = files(&self.store.old.dir)?;
            all.retain(|(path, _)| path.extension() == Some("blob".as_ref()));
            self.pass.files = Some(all.into());
        }
        Ok(self.pass.files.as_mut().and_then(VecDeque::pop_front))
    }

    fn move_blob_file(
        &mut self,
        path: &Path,
        len: u64,
        room: u64,
        unreadable: &mut Vec<(MessageId, io::Error)>,
    ) -> io::Result<()> {
        // The search finds the bodies of a file that cannot be opened or listed, and reports those that it cannot read.
        let Ok(file) = File::options().read(true).write(true).open(path) else {
            return Ok(());
        };
        let Some(chunks) = blob_files::chunks_in(&file)? else {
            return Ok(());
        };
        let ids: BTreeSet<_> = chunks.iter().map(|chunk| chunk.body).collect();
        let left = self.move_bodies(ids, room, unreadable)?;
        if !left.is_empty() {
            let mut unused = chunks.iter().filter(|chunk| !left.contains(&chunk.body));
            return unused.try_for_each(|chunk| self.store.punch(&file, &chunk.bytes).map(drop));
        }
        std::fs::remove_file(path)?;
        // RocksDB keeps the file open, so its space would stay in use.
        file.set_len(0)?;
        if let Some(bytes) = self.store.old.bytes.lock().as_mut() {
            *bytes = bytes.saturating_sub(len);
        }
        Ok(())
    }

    /// Returns the bodies that stay in the old store. Each of the others has a durable row.
    fn move_bodies(
        &mut self,
        ids: impl IntoIterator<Item = MessageId>,
        room: u64,
        unreadable: &mut Vec<(MessageId, io::Error)>,
    ) -> io::Result<BTreeSet<MessageId>> {
        let store = self.store.clone();
        let (mut complete, mut incomplete) = (Vec::new(), Vec::new());
        for id in ids {
            if store.rows.get(id)?.is_none() {
                match store.old.end(id) {
                    Ok(Some(end)) => complete.push((id, end)),
                    Ok(None) => incomplete.push(id),
                    Err(error) => unreadable.push((id, error)),
                }
            }
        }
        let too_many = complete.split_off(self.count_that_fit(&complete, room));
        let mut left: BTreeSet<_> = too_many.into_iter().map(|(id, _)| id).collect();
        let no_room = (!left.is_empty()).then_some(MoveObstacle::NoRoom);
        let mut copies = Vec::new();
        for (id, end) in complete {
            match self.copy(id, end)? {
                Ok(chunks) => copies.push((chunks, end)),
                Err(error) => unreadable.push((id, error)),
            }
        }
        store.segments.sync()?;
        self.write_rows(&copies, &incomplete)?;
        // Another reader may have had the damaged copy replaced meanwhile.
        unreadable.retain(|(id, _)| !matches!(store.rows.get(*id), Ok(Some(_))));
        if !mutant("blob-file-goes-before-the-rows") {
            store.rows.ledger.flush_now()?;
        }
        left.extend(unreadable.iter().map(|(id, _)| *id));
        let damage = (!unreadable.is_empty()).then_some(MoveObstacle::Unreadable);
        self.pass.obstacle = self.pass.obstacle.max(no_room).max(damage);
        self.pass.has_moved_bodies |= !copies.is_empty();
        Ok(left)
    }

    /// How many of the first bodies this step moves.
    fn count_that_fit(&mut self, bodies: &[(MessageId, End)], room: u64) -> usize {
        let sums = bodies.iter().scan(0, |sum, (_, end)| {
            *sum += end.len;
            Some(*sum)
        });
        let sums: Vec<u64> = sums.collect();
        let mut count = sums.partition_point(|sum| *sum <= room);
        // The free space may not include a quota, and a failed write ends the process.
        while count > 0 && !reserve::has_room(&self.store.old.dir, 2 * sums[count - 1]) {
            count /= 2;
        }
        let is_part = 0 < count && count < bodies.len();
        if is_part && std::mem::replace(&mut self.pass.has_moved_a_part, true) {
            return 0;
        }
        count
    }

    /// The inner error is one of reading.
    fn copy(&self, id: MessageId, end: End) -> io::Result<io::Result<UnfinishedChunks>> {
        let mut reader = Reader::new(&self.store, id, Location::OldStore(end));
        let chunks = UnfinishedChunks::new(&self.store, id);
        loop {
            match reader.next() {
                Ok(Some(chunk)) => drop(chunks.append(chunk)),
                Ok(None) => return Ok(Ok(chunks)),
                Err(error) => return Ok(Err(error)),
            }
            // New mail would wait for a long queue.
            self.store.segments.write_queued()?;
        }
    }

    /// A body that was deleted or written again meanwhile keeps its row. An incomplete body gets one too, so that a
    /// downgrade deletes its chunks, whose file is gone.
    fn write_rows(
        &self,
        copies: &[(UnfinishedChunks, End)],
        incomplete: &[MessageId],
    ) -> io::Result<()> {
        let rows = &self.store.rows;
        for (chunks, end) in copies {
            let mut guard = rows.lock();
            if rows.get(chunks.id())?.is_none() {
                guard.write(&[chunks.row(*end)])?;
                chunks.keep();
            }
        }
        for id in incomplete {
            let mut guard = rows.lock();
            if rows.get(*id)?.is_none() {
                guard.write(&[(*id, Some(StoredRow::Hidden))])?;
            }
        }
        Ok(())
    }
}
