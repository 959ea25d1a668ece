//! A compaction meets a changed bit.

use std::os::unix::fs::FileExt;

use super::*;
use crate::Severity;

const BYTES: usize = 3_000;

fn oldest_file(dir: &Path, extension: &str) -> PathBuf {
    let files = std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
    let files = files.filter(|it| it.extension() == Some(extension.as_ref()));
    files.min().unwrap()
}

/// A negative place counts from the end.
fn flip(path: &Path, at: i64) {
    let bytes = std::fs::read(path).unwrap();
    let at = at.rem_euclid(bytes.len() as i64) as u64;
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[bytes[at as usize] ^ 1], at).unwrap();
}

/// Bodies 1 to 10 are in one file, and 11 to 19 in another.
fn with_two_files(dir: &Path, options: Options, len: usize) -> BodyStore {
    let store = BodyStore::open(dir, options).unwrap();
    for bodies in [1..11, 11..20] {
        bodies.for_each(|n| put_body(&store, n, len, || {}));
        store.settle();
    }
    store
}

#[test]
fn a_changed_bit_in_any_part_of_a_blob_file_costs_only_the_bodies_there() {
    // The file's header, a record's header, its key, its value, and the footer's first and last bytes.
    let places = [(0, 10), (31, 1), (70, 1), (1_000, 1), (-32, 10), (-1, 10)];
    std::thread::scope(|scope| {
        for (at, bad) in places {
            scope.spawn(move || goes_on_after_a_flip(at, bad));
        }
    });
}

fn goes_on_after_a_flip(at: i64, bad: u64) {
    let dir = tempfile::tempdir().unwrap();
    let store = with_two_files(dir.path(), options(), BYTES);
    let damaged = oldest_file(dir.path(), "blob");
    flip(&damaged, at);
    let bytes = content(20, 600_000);
    let mut begun = store.begin(id(20));
    begun.write(bytes[..300_000].to_vec().into()).unwrap();
    std::thread::scope(|scope| {
        let store = &store;
        scope.spawn(|| store.move_all().unwrap());
        for first in [1_000_000, 2_000_000, 3_000_000] {
            scope.spawn(move || write_until_damage_is_met(store, first));
        }
    });
    begun.write(bytes[300_000..].to_vec().into()).unwrap();
    let digest = begun.digest();
    begun.finish(600_000, digest, Result::unwrap);
    assert_eq!(read_body(&store, 20).unwrap(), bytes);

    let mut found = store.ids(None, usize::MAX).unwrap();
    found.retain(|id| store.read_rows(*id).is_err());
    assert_eq!(found, (1..=bad).rev().map(id).collect::<Vec<_>>(), "{at}");
    store.delete(&found).unwrap();
    (1..=bad).for_each(|n| put_body(&store, n, BYTES, || {}));
    store.resume_garbage_collection(u64::MAX).unwrap();
    store.move_all().unwrap();
    assert!(!store.has_damaged_blobs(), "{at}");
    drop(store);
    let store = BodyStore::open(dir.path(), options()).unwrap();
    assert!(!damaged.exists() && !store.has_lost_data(), "{at}");
    for n in 1..20 {
        assert_eq!(read_body(&store, n).unwrap(), content(n, BYTES));
    }
}

fn write_until_damage_is_met(store: &BodyStore, first: u64) {
    let mut next = first;
    let until = Instant::now() + Duration::from_secs(60);
    while !store.has_damaged_blobs() {
        assert!(Instant::now() < until, "no compaction has failed");
        let (done, is_done) = mpsc::channel();
        put_body(store, next, BYTES, move || done.send(()).unwrap());
        is_done.recv_timeout(Duration::from_secs(60)).unwrap();
        next += 1;
    }
    for n in first..next {
        assert_eq!(read_body(store, n).unwrap(), content(n, BYTES));
    }
}

#[test]
fn a_store_without_writes_notices_that_its_garbage_collection_has_met_a_changed_bit() {
    let dir = tempfile::tempdir().unwrap();
    let store = with_two_files(dir.path(), options(), BYTES);
    flip(&oldest_file(dir.path(), "blob"), 1_000);
    store.delete(&(2..19).map(id).collect::<Vec<_>>()).unwrap();
    store.reclaim(u64::MAX).unwrap();
    let until = Instant::now() + Duration::from_secs(60);
    while !store.has_damaged_blobs() {
        assert!(Instant::now() < until, "no compaction has failed");
        store.plan_garbage_collection().unwrap();
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(read_body(&store, 19).unwrap(), content(19, BYTES));
}

#[test]
fn a_changed_bit_in_a_table_file_asks_for_one_start_and_poisons_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (end, ended) = mpsc::channel();
    let noting = Options {
        fatal: Arc::new(move |why| end.send(why).unwrap()),
        ..options()
    };
    // Bodies of this size are in the table files.
    let store = with_two_files(dir.path(), noting, 400);
    flip(&oldest_file(dir.path(), "sst"), 100);
    store.empty_cache();
    assert!(store.move_all().and_then(|()| store.move_all()).is_err());
    assert_eq!(
        Severity::from_error(&ended.try_recv().unwrap()),
        Severity::Restarts
    );
    drop(store);

    let store = BodyStore::open(dir.path(), options()).unwrap();
    assert!(store.has_damaged_table() && store.has_lost_data());
    for _ in 0..6 {
        put_body(&store, 1, 400, || {});
        store.settle();
    }
    assert!(store.reclaim(u64::MAX).is_err() && store.rewrite_keys(u64::MAX).is_err());
    store.plan_garbage_collection().unwrap();
    for n in [1, 19] {
        assert_eq!(read_body(&store, n).unwrap(), content(n, 400));
    }
}

#[test]
fn a_store_that_an_earlier_release_has_poisoned_for_a_changed_bit_opens() {
    let dir = tempfile::tempdir().unwrap();
    let why = "a write in /d/bodies failed: Corruption: Blob CRC mismatch";
    crate::poison(dir.path(), why);
    assert!(BodyStore::open(dir.path(), options()).is_ok());
}

#[test]
fn a_closed_store_frees_a_half_written_blob_file_and_keeps_a_damaged_one_that_it_needs() {
    let dir = tempfile::tempdir().unwrap();
    drop(with_two_files(dir.path(), options(), BYTES));
    flip(&oldest_file(dir.path(), "blob"), -1);
    let names = || {
        let files = std::fs::read_dir(dir.path()).unwrap();
        std::collections::BTreeSet::from_iter(files.map(|it| it.unwrap().file_name()))
    };
    let before = names();
    std::fs::write(dir.path().join("000099.blob"), content(1, BYTES)).unwrap();
    crate::delete_unfinished_blobs(dir.path()).unwrap();
    assert_eq!(names(), before);
}
