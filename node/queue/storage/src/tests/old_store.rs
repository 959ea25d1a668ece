//! The body store of release 0.6.0, written and read without the code under test.

use rocksdb::DB;
use tempfile::TempDir;

use super::*;
use crate::tuning::{block_cache, database_options, family_options};
use crate::{MoveProgress, MoveStep};

const END: u32 = u32::MAX;

/// The bodies of [`old_data`], by number and length.
///
/// | body | where it is |
/// |---|---|
/// | 1 | in the first blob file |
/// | 2 | in a table file |
/// | 3 | in the first blob file and in the second |
/// | 4 | in the second blob file |
/// | 5, 6 | in the third blob file |
/// | 7 | in the write-ahead log |
pub(super) const OLD_BODIES: [(u64, usize); 7] = [
    (1, 5_000),
    (2, 100),
    (3, 300_000),
    (4, 5_000),
    (5, 300_000),
    (6, 5_000),
    (7, 5_000),
];

/// Bodies of which the blob files still have chunks.
const UNFINISHED: u64 = 8;
const DELETED: u64 = 9;

fn key(n: u64, chunk: u32) -> Vec<u8> {
    [&id(n).to_bytes()[..], &chunk.to_be_bytes()].concat()
}

fn rows_of(n: u64, len: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let all = content(n, len);
    let end = [
        &(len as u64).to_be_bytes()[..],
        blake3::hash(&all).as_bytes(),
    ]
    .concat();
    let chunks = (0..).zip(all.chunks(CHUNK_BYTES));
    let chunks = chunks.map(|(number, chunk)| (key(n, number), chunk.to_vec()));
    chunks.chain([(key(n, END), end)]).collect()
}

fn open_old(dir: &Path) -> DB {
    let mut options = family_options(database_options(), &block_cache(8 << 20), 16 << 20);
    options.set_compression_type(rocksdb::DBCompressionType::None);
    options.set_enable_blob_files(true);
    options.set_min_blob_size(512);
    options.set_disable_auto_compactions(true);
    DB::open(&options, dir.join("bodies")).unwrap()
}

/// A data directory as release 0.6.0 leaves it.
pub(super) fn old_data() -> TempDir {
    let dir = in_memory();
    drop(open(&dir.path().join("ledger")));
    let db = open_old(dir.path());
    let put = |rows: &[(Vec<u8>, Vec<u8>)]| {
        for (key, value) in rows {
            db.put(key, value).unwrap();
        }
    };
    let [one, two, three, four, five, six, seven] = OLD_BODIES.map(|(n, len)| rows_of(n, len));
    let (unfinished, deleted) = (rows_of(UNFINISHED, 300_000), rows_of(DELETED, 5_000));
    for file in [
        [&one[..], &two, &three[..1], &deleted].concat(),
        [&three[1..], &four, &unfinished[..1]].concat(),
        [five, six].concat(),
    ] {
        put(&file);
        db.flush().unwrap();
    }
    put(&seven);
    deleted.iter().for_each(|(key, _)| db.delete(key).unwrap());
    db.flush_wal(true).unwrap();
    dir
}

/// Each blob file has one chunk of each body. Another body has broken off, and has lost its first chunk.
pub(super) fn interleaved_old_data(bodies: &[(u64, usize)]) -> TempDir {
    let dir = in_memory();
    drop(open(&dir.path().join("ledger")));
    let db = open_old(dir.path());
    db.put(key(UNFINISHED, 1), content(UNFINISHED, 5_000))
        .unwrap();
    let rows = Vec::from_iter(bodies.iter().map(|(n, len)| rows_of(*n, *len)));
    for number in 0..rows[0].len() {
        for (key, value) in rows.iter().map(|body| &body[number]) {
            db.put(key, value).unwrap();
        }
        db.flush().unwrap();
    }
    dir
}

pub(super) fn blob_files(dir: &TempDir) -> Vec<PathBuf> {
    files(&dir.path().join("bodies"), "blob")
}

/// Whether release 0.6.0 opens the ledger's database, which it does only if it knows all column families.
pub(super) fn old_release_starts(dir: &TempDir) -> bool {
    let families = DB::list_cf(&database_options(), dir.path().join("ledger"));
    let known = ["default", "log", "meta", "state"];
    (families.unwrap().iter()).all(|name| known.contains(&name.as_str()))
}

/// Checks that release 0.6.0 starts, can read each row that it finds, and has these complete bodies and no others.
#[track_caller]
pub(super) fn expect_in_old_release(dir: &TempDir, bodies: &[(u64, usize)]) {
    assert!(old_release_starts(dir));
    assert_eq!(files(&dir.path().join("bodies"), "segment").len(), 0);
    let copy = as_if_killed(dir.path());
    drop(open(&copy.path().join("ledger")));
    let db = open_old(copy.path());
    let rows = db
        .iterator(rocksdb::IteratorMode::Start)
        .map(Result::unwrap);
    let rows = rows.map(|(key, value)| (key.into_vec(), value.into_vec()));
    let found: Vec<_> = rows.filter(|row| row.0 != key(UNFINISHED, 0)).collect();
    let expected: Vec<_> = (bodies.iter().flat_map(|(n, len)| rows_of(*n, *len))).collect();
    assert_eq!(found.len(), expected.len(), "rows");
    assert!(found == expected, "a row has changed");
}

impl Stores {
    /// Checks these bodies, and that no other body with a small number is present.
    #[track_caller]
    pub(super) fn expect_exactly(&self, bodies: &[(u64, usize)]) {
        bodies.iter().for_each(|(n, len)| self.expect(*n, *len));
        let others = (0..20).filter(|n| bodies.iter().all(|(kept, _)| kept != n));
        others.for_each(|n| self.expect_absent(n));
    }

    /// Runs one pass of the move. Returns how it has ended, and the bodies that were unreadable.
    pub(super) fn move_pass(&self, room: u64) -> (MoveProgress, Vec<MessageId>) {
        let mut body_move = self.bodies.begin_move().unwrap();
        let mut all = Vec::new();
        loop {
            let MoveStep {
                unreadable,
                progress,
            } = body_move.step(room).unwrap();
            all.extend(unreadable.into_iter().map(|(id, _)| id));
            if progress != MoveProgress::More {
                all.sort();
                all.dedup();
                return (progress, all);
            }
        }
    }

    /// Moves the remaining bodies, and checks that these are all that is left, also after a crash.
    #[track_caller]
    pub(super) fn expect_move_ends_with(&self, bodies: &[(u64, usize)]) {
        if self.bodies.old_bytes().is_some() {
            assert_eq!(self.move_pass(u64::MAX), (MoveProgress::Done, Vec::new()));
        }
        assert_eq!(self.bodies.old_bytes(), None);
        self.after_crash().expect_exactly(bodies);
        self.bodies.sweep(Sweep::Erasure).unwrap();
        self.expect_exactly(bodies);
        self.expect_only_bytes_of(bodies.iter().copied());
        let all_files = std::fs::read_dir(self.folder()).unwrap();
        assert_eq!(all_files.count(), self.segments().len());
    }
}
