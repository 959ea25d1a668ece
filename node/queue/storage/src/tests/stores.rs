//! A body store with its ledger, and what the tests see of its files.

use std::os::unix::fs::MetadataExt;

use tempfile::TempDir;

use super::*;
use crate::Writer;

/// The unit in which chunks take space.
pub(super) const BLOCK: usize = 4096;

const WAIT_MAX: Duration = Duration::from_secs(60);

/// The empty body with which [`Stores::hold_flushes`] stops the flusher.
const HOLDING: u64 = 999_999;

pub(super) fn id(n: u64) -> MessageId {
    MessageId::new(Timestamp(n), n.into())
}

/// No part of it is like a part of another body, or like another part of the same body.
pub(super) fn content(n: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&n.to_be_bytes());
    hasher.finalize_xof().fill(&mut bytes);
    bytes
}

pub(super) fn count_nonzero(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte != 0).count()
}

/// The files with this extension, the oldest first.
pub(super) fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
    let mut found: Vec<_> = all
        .filter(|it| it.extension() == Some(extension.as_ref()))
        .collect();
    found.sort();
    found
}

pub(super) fn change_file(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

/// A directory whose flushes cost nothing, for tests that open many stores.
pub(super) fn in_memory() -> TempDir {
    let dir = tempfile::tempdir_in("/dev/shm");
    dir.or_else(|_| tempfile::tempdir()).unwrap()
}

/// A callback for a writer, and where its result arrives.
pub(super) fn callback() -> (
    impl FnOnce(io::Result<()>) + Send + 'static,
    mpsc::Receiver<io::Result<()>>,
) {
    let (done, result) = mpsc::channel();
    (move |result| drop(done.send(result)), result)
}

/// Ends a body of this length, and waits until it is durable.
pub(super) fn finish(mut writer: Writer, len: usize) -> io::Result<()> {
    let (done, result) = callback();
    let digest = writer.digest();
    writer.finish(len as u64, digest, done);
    result.recv_timeout(WAIT_MAX).map_err(io::Error::other)?
}

/// Ends a body of this length, and waits until its entry may be written.
pub(super) fn finish_before_entry(mut writer: Writer, len: usize) {
    let (done, result) = callback();
    let digest = writer.digest();
    writer.finish_before_entry(len as u64, digest, done);
    result.recv_timeout(WAIT_MAX).unwrap().unwrap();
}

pub(super) fn read_body(store: &BodyStore, n: u64) -> io::Result<Vec<u8>> {
    let mut reader = store.reader(id(n))?;
    let mut bytes = Vec::new();
    while let Some(chunk) = reader.next()? {
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

pub(super) fn open_in(dir: &Path, options: Options) -> (Arc<Store>, BodyStore) {
    let ledger = Arc::new(Store::open(&dir.join("ledger"), options.clone()).unwrap());
    let bodies = BodyStore::open(&dir.join("bodies"), ledger.clone(), options).unwrap();
    (ledger, bodies)
}

/// The stores of a data directory.
pub(super) struct Stores {
    pub(super) bodies: BodyStore,
    pub(super) ledger: Arc<Store>,
    pub(super) dir: TempDir,
}

impl Stores {
    pub(super) fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap())
    }

    pub(super) fn open(dir: TempDir) -> Self {
        Self::open_with(dir, options())
    }

    pub(super) fn open_with(dir: TempDir, options: Options) -> Self {
        let (ledger, bodies) = open_in(dir.path(), options);
        Self {
            bodies,
            ledger,
            dir,
        }
    }

    pub(super) fn close(self) -> TempDir {
        self.dir
    }

    pub(super) fn restart(self) -> Self {
        Self::open(self.close())
    }

    /// What a start would find if the process were killed now. The ledger loses all that it has not flushed.
    pub(super) fn after_crash(&self) -> Self {
        Self::open(as_if_killed(self.dir.path()))
    }

    /// A writer that has got the whole body.
    pub(super) fn write(&self, n: u64, len: usize) -> Writer {
        let mut writer = self.bodies.begin(id(n));
        for piece in content(n, len).chunks(70_000) {
            writer.write(piece.to_vec().into()).unwrap();
        }
        writer
    }

    pub(super) fn put(&self, n: u64, len: usize) {
        finish(self.write(n, len), len).unwrap();
    }

    pub(super) fn delete(&self, numbers: &[u64]) {
        let ids: Vec<_> = numbers.iter().copied().map(id).collect();
        self.bodies.delete(&ids).unwrap();
    }

    /// No segment is written or synced until the result is dropped.
    pub(super) fn hold_flushes(&self) -> mpsc::Sender<()> {
        let (hold, released) = mpsc::channel();
        let (done, is_held) = callback();
        let mut writer = self.bodies.begin(id(HOLDING));
        let digest = writer.digest();
        writer.finish_before_entry(0, digest, move |result| {
            done(result);
            let _dropped = released.recv_timeout(WAIT_MAX);
        });
        is_held.recv_timeout(WAIT_MAX).unwrap().unwrap();
        hold
    }

    #[track_caller]
    pub(super) fn expect(&self, n: u64, len: usize) {
        assert!(self.bodies.present(id(n)).unwrap(), "body {n} is absent");
        let read = read_body(&self.bodies, n).unwrap();
        assert!(read == content(n, len), "body {n} has changed");
    }

    #[track_caller]
    pub(super) fn expect_absent(&self, n: u64) {
        assert!(!self.bodies.present(id(n)).unwrap(), "body {n} is present");
        assert_eq!(self.bodies.end(id(n)).unwrap(), None, "body {n}");
    }

    pub(super) fn folder(&self) -> PathBuf {
        self.dir.path().join("bodies")
    }

    pub(super) fn segments(&self) -> Vec<PathBuf> {
        files(&self.folder(), "segment")
    }

    /// The disk space of the segments, bytes.
    pub(super) fn allocated(&self) -> usize {
        let blocks = |path: &PathBuf| path.metadata().unwrap().blocks() as usize;
        512 * self.segments().iter().map(blocks).sum::<usize>()
    }

    /// Checks that the segments take only the space of bodies with these lengths.
    #[track_caller]
    pub(super) fn expect_space_of(&self, lens: impl IntoIterator<Item = usize>) {
        let padded = lens.into_iter().map(|len| len.next_multiple_of(BLOCK));
        let needed: usize = padded.sum();
        // A file system may need a block for the list of a file's extents.
        let allowed = needed + BLOCK * self.segments().len();
        let allocated = self.allocated();
        assert!(allocated <= allowed, "{allocated} bytes for {needed}");
    }

    /// Checks that the segments have only zeros beside these bodies, given by number and length.
    #[track_caller]
    pub(super) fn expect_only_bytes_of(&self, bodies: impl IntoIterator<Item = (u64, usize)>) {
        let of_body = |(n, len)| count_nonzero(&content(n, len));
        let of_file = |path: &PathBuf| count_nonzero(&std::fs::read(path).unwrap());
        assert_eq!(
            self.segments().iter().map(of_file).sum::<usize>(),
            bodies.into_iter().map(of_body).sum::<usize>(),
            "bytes that are not zero"
        );
    }
}
