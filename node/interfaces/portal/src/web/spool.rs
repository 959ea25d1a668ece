//! Stores large bodies while they cross a client's line.
//!
//! A body is in a file without a name, so nothing stays after a crash. Files use only the disk space that mail does not
//! need, and are closed when mail needs it. A little memory replaces them on such a disk, so that people can still read.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use axum::body::Bytes;
use holdfast_system::{blocking, open_files, spawn};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::Problem;
use super::cost::Party;
use super::shares::{Limits, Share, Shares};

const DISK_BYTES_MAX: u64 = 16 << 30;

/// The limits of the disk count in millionths of its spare space, because that space changes. Each direction has its
/// own part, so that waiting uploads stop no download.
const WHOLE_DISK: u64 = 1_000_000;
const DISK_FOR_UPLOADS: Limits = Limits {
    person: 20_000,
    customer: 400_000,
    all: 600_000,
};
const DISK_FOR_RESPONSES: Limits = Limits {
    person: 20_000,
    customer: 250_000,
    all: 400_000,
};

/// Bytes of memory for files that do not fit on the disk.
const MEMORY_FOR_FILES: Limits = Limits {
    person: 16 << 20,
    customer: 40 << 20,
    all: 64 << 20,
};

/// The same for responses of up to [`PAGE_BYTES_MAX`], so that files cannot take their room.
const MEMORY_FOR_PAGES: Limits = Limits {
    person: 2 << 20,
    customer: 8 << 20,
    all: 24 << 20,
};
const PAGE_BYTES_MAX: usize = 1 << 20;

const CHECK_DISK_EVERY: Duration = Duration::from_secs(1);

/// The bytes that new files may take. `None`: mail needs the space of the existing files too.
type Spare = Arc<dyn Fn() -> Option<u64> + Send + Sync>;

pub(crate) struct Spool {
    folder: PathBuf,
    spare: Spare,
    disk_for_uploads: Shares,
    disk_for_responses: Shares,
    memory_for_files: Shares,
    memory_for_pages: Shares,
    /// The responses on their way, by customer and content. Colleagues who download one file share one copy.
    responses: Mutex<HashMap<(String, blake3::Hash), Weak<Spooled>>>,
}

/// One body. Dropping it frees its room.
pub(super) struct Spooled {
    content: Content,
    bytes: usize,
    _room: Share,
}

enum Content {
    Disk(TemporaryFile),
    Memory(Vec<u8>),
}

struct TemporaryFile {
    /// `None`: mail has needed the space.
    file: Arc<ArcSwapOption<File>>,
    _watching: AbortOnDropHandle<()>,
}

impl Spool {
    pub(crate) fn new(
        folder: PathBuf,
        spare: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> Self {
        Self {
            folder,
            spare: Arc::new(spare),
            disk_for_uploads: Shares::new(DISK_FOR_UPLOADS),
            disk_for_responses: Shares::new(DISK_FOR_RESPONSES),
            memory_for_files: Shares::new(MEMORY_FOR_FILES),
            memory_for_pages: Shares::new(MEMORY_FOR_PAGES),
            responses: Mutex::default(),
        }
    }

    /// Waits for room for a whole upload, so that an upload that has begun can end.
    pub(super) async fn for_upload(&self, party: &Party, bytes: usize) -> Result<Spooled, Problem> {
        if let Some(part) = self.part_of_disk(bytes, DISK_FOR_UPLOADS) {
            let room = self.disk_for_uploads.take(party, part).await?;
            return self.file(room).await;
        }
        let room = self.memory_for_files.take(party, bytes as u64).await?;
        Ok(Spooled::in_memory(bytes, room))
    }

    /// Stores a response. This does not wait for room, because the response would stay in memory meanwhile.
    pub(super) async fn store(
        &self,
        party: &Party,
        content: Bytes,
    ) -> Result<Arc<Spooled>, Problem> {
        let key = (party.customer.clone(), blake3::hash(&content));
        let known = self.responses.lock().get(&key).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.is_readable()) {
            return Ok(known);
        }
        let bytes = content.len();
        let part = self.part_of_disk(bytes, DISK_FOR_RESPONSES);
        let mut spooled = match part.and_then(|part| self.disk_for_responses.try_take(party, part))
        {
            Some(room) => self.file(room).await?,
            None => {
                let room = self.memory(bytes).try_take(party, bytes as u64);
                Spooled::in_memory(bytes, room.ok_or_else(Problem::busy)?)
            }
        };
        spooled.append(content).await?;
        let spooled = Arc::new(spooled);
        let mut responses = self.responses.lock();
        responses.retain(|_, response| response.strong_count() > 0);
        responses.insert(key, Arc::downgrade(&spooled));
        Ok(spooled)
    }

    /// `bytes` as a part of [`WHOLE_DISK`]. `None`: they are more than a customer may take.
    fn part_of_disk(&self, bytes: usize, limits: Limits) -> Option<u64> {
        let spare = (self.spare)()?.min(DISK_BYTES_MAX);
        let part = (bytes as u64 * WHOLE_DISK).checked_div(spare)? + 1;
        (part <= u64::from(limits.customer)).then_some(part)
    }

    fn memory(&self, bytes: usize) -> &Shares {
        if bytes <= PAGE_BYTES_MAX {
            &self.memory_for_pages
        } else {
            &self.memory_for_files
        }
    }

    async fn file(&self, room: Share) -> Result<Spooled, Problem> {
        let file = TemporaryFile::create(self.folder.clone(), self.spare.clone()).await;
        Ok(Spooled {
            content: Content::Disk(file.map_err(failed)?),
            bytes: 0,
            _room: room,
        })
    }
}

impl Spooled {
    fn in_memory(capacity: usize, room: Share) -> Self {
        Self {
            content: Content::Memory(Vec::with_capacity(capacity)),
            bytes: 0,
            _room: room,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn is_readable(&self) -> bool {
        match &self.content {
            Content::Disk(temporary) => temporary.file.load().is_some(),
            Content::Memory(_) => true,
        }
    }

    pub(super) async fn append(&mut self, piece: Bytes) -> Result<(), Problem> {
        self.bytes += piece.len();
        match &mut self.content {
            Content::Disk(file) => file.with(move |mut file| file.write_all(&piece)).await?,
            Content::Memory(all) => all.extend_from_slice(&piece),
        }
        Ok(())
    }

    /// Reads up to `most` bytes. The result is empty at the end.
    pub(super) async fn read(&self, from: usize, most: usize) -> Result<Bytes, Problem> {
        let from = from.min(self.bytes);
        let bytes = most.min(self.bytes - from);
        match &self.content {
            Content::Disk(file) => {
                let read = move |file: &File| {
                    let mut piece = vec![0; bytes];
                    file.read_exact_at(&mut piece, from as u64)?;
                    Ok(Bytes::from(piece))
                };
                file.with(read).await
            }
            Content::Memory(all) => Ok(Bytes::copy_from_slice(&all[from..from + bytes])),
        }
    }
}

impl TemporaryFile {
    async fn create(folder: PathBuf, spare: Spare) -> io::Result<Self> {
        let file = blocking(move || tempfile::tempfile_in(folder)).await??;
        if !open_files::leave_room(&file) {
            return Err(io::Error::other("this process has too many open files"));
        }
        let file = Arc::new(ArcSwapOption::from_pointee(file));
        let watched = file.clone();
        // A task closes the file, because a stalled client causes no read or write that could notice the disk.
        let watching = spawn(async move {
            while spare().is_some() {
                tokio::time::sleep(CHECK_DISK_EVERY).await;
            }
            watched.store(None);
        });
        Ok(Self {
            file,
            _watching: AbortOnDropHandle::new(watching),
        })
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Problem> {
        let closed = || failed(io::Error::other("mail needs the disk space"));
        let file = self.file.load_full().ok_or_else(closed)?;
        let done = blocking(move || work(&file)).await;
        done.map_err(failed)?.map_err(failed)
    }
}

fn failed(error: io::Error) -> Problem {
    tracing::warn!("an upload or download cannot use a temporary file in data_dir: {error}");
    Problem::Unable("there is no room for large files at the moment".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ten_times_the_uploads_of_an_office_fit_and_leave_no_name_on_the_disk() {
        let folder = tempfile::tempdir().unwrap();
        let spool = Spool::new(folder.path().to_owned(), || Some(u64::MAX));
        let mut uploads = Vec::new();
        for number in 0..200 {
            let party = Party::named(&format!("a{number}"));
            uploads.push(spool.for_upload(&party, 15_000_000).await.unwrap());
        }
        assert!(
            uploads
                .iter()
                .all(|it| matches!(it.content, Content::Disk(_)))
        );
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_colleagues_share_a_copy() {
        let spool = Spool::new(std::env::temp_dir(), || Some(u64::MAX));
        let mut copies = Vec::new();
        for name in ["ann", "al", "bob"] {
            copies.push(
                spool
                    .store(&Party::named(name), "plan".into())
                    .await
                    .unwrap(),
            );
        }
        assert!(Arc::ptr_eq(&copies[0], &copies[1]));
        assert!(!Arc::ptr_eq(&copies[0], &copies[2]));
    }

    #[tokio::test(start_paused = true)]
    async fn mail_gets_the_disk_back_and_people_still_read() {
        let spare = Arc::new(Mutex::new(Some(1_000)));
        let seen = spare.clone();
        let spool = Spool::new(std::env::temp_dir(), move || *seen.lock());
        let ann = Party::named("ann");
        assert_eq!(spool.part_of_disk(401, DISK_FOR_UPLOADS), None);
        let before = spool.store(&ann, "plan".into()).await.unwrap();
        assert_eq!(before.read(1, 10).await.unwrap(), "lan");

        *spare.lock() = None;
        tokio::time::sleep(2 * CHECK_DISK_EVERY).await;
        assert!(before.read(1, 10).await.is_err());
        let _upload = spool.for_upload(&ann, 20 << 20).await.unwrap();
        assert!(spool.store(&ann, vec![0; 2 << 20].into()).await.is_err());
        let after = spool.store(&ann, "plan".into()).await.unwrap();
        assert_eq!(after.read(1, 10).await.unwrap(), "lan");
    }
}
