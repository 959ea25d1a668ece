//! What was called durable is in the files, and damage is noticed.

use super::*;

#[test]
fn an_entry_is_in_the_files_and_synced_before_its_callback() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let synced = store.counter("rocksdb.wal.synced");
    let (tx, rx) = mpsc::channel();
    let path = dir.path().to_owned();
    store
        .append(vec![(0, "0")], move |result| {
            result.unwrap();
            tx.send(as_if_killed(&path)).unwrap();
        })
        .unwrap();
    let killed = rx.recv().unwrap();
    assert_eq!(indexes(&open(killed.path())), [0]);
    assert!(store.counter("rocksdb.wal.synced") > synced);
}

#[test]
fn a_vote_is_in_the_files_and_synced_when_it_is_called_durable() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let synced = store.counter("rocksdb.wal.synced");
    futures::executor::block_on(store.put_meta_durable(b"vote", b"seven")).unwrap();
    let killed = as_if_killed(dir.path());
    let vote = open(killed.path()).meta(b"vote").unwrap();
    assert_eq!(vote.as_deref(), Some(&b"seven"[..]));
    assert!(store.counter("rocksdb.wal.synced") > synced);
}

#[test]
fn a_body_is_in_the_files_and_synced_when_it_is_called_durable() {
    let stores = Stores::new();
    // The first body creates the column family, for which RocksDB may sync by itself.
    stores.put(1, 1_000);
    let synced = stores.ledger.counter("rocksdb.wal.synced");
    let (tx, rx) = mpsc::channel();
    let path = stores.dir.path().to_owned();
    let mut writer = stores.write(2, 300_000);
    let digest = writer.digest();
    writer.finish(300_000, digest, move |result| {
        result.unwrap();
        tx.send(as_if_killed(&path)).unwrap();
    });
    Stores::open(rx.recv().unwrap()).expect(2, 300_000);
    assert!(stores.ledger.counter("rocksdb.wal.synced") > synced);
}

#[test]
fn the_flush_of_an_entry_covers_the_row_of_its_body() {
    let stores = Stores::new();
    finish_before_entry(stores.write(1, 1_000), 1_000);
    stores.expect(1, 1_000);
    stores.after_crash().expect_absent(1);
    append(&stores.ledger, 0..1);
    stores.after_crash().expect(1, 1_000);
}

#[test]
fn a_body_has_no_row_before_its_chunks_are_synced() {
    let stores = Stores::new();
    let held = stores.hold_flushes();
    let (done, result) = callback();
    let mut writer = stores.write(1, 300_000);
    let digest = writer.digest();
    writer.finish_before_entry(300_000, digest, done);
    append(&stores.ledger, 0..1);
    stores.expect_absent(1);
    stores.after_crash().expect_absent(1);
    assert!(result.try_recv().is_err());
    drop(held);
    result.recv().unwrap().unwrap();
    stores.expect(1, 300_000);
}

#[test]
fn the_mark_is_written_when_nothing_more_comes() {
    let dir = tempfile::tempdir().unwrap();
    let marked = || {
        let mark = crate::durability_mark::Mark::open(&dir.path().join("MARK"), true);
        mark.unwrap().unwrap().reached().write
    };
    let store = open(dir.path());
    append(&store, 0..10);
    std::thread::sleep(Duration::from_millis(1500));
    assert_eq!(marked(), 10, "after a while");
    append(&store, 10..12);
    drop(store);
    assert_eq!(marked(), 12, "at the end");
}

#[test]
fn a_log_whose_mark_is_missing_or_damaged_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 0..3);
    drop(store);
    let mark = dir.path().join("MARK");
    let whole = std::fs::read(&mark).unwrap();
    for damaged in [None, Some(vec![]), Some(vec![0; whole.len()])] {
        match damaged {
            None => std::fs::remove_file(&mark).unwrap(),
            Some(bytes) => std::fs::write(&mark, bytes).unwrap(),
        }
        let error = Store::open(dir.path(), options()).err().unwrap();
        assert!(matches!(error, StoreError::MarkLost { .. }), "{error}");
    }
    // An incomplete mark in a directory without a database.
    let young = tempfile::tempdir().unwrap();
    std::fs::write(young.path().join("MARK"), b"torn").unwrap();
    append(&open(young.path()), 0..1);
    std::fs::write(&mark, whole).unwrap();
    assert_eq!(indexes(&open(dir.path())), [0, 1, 2]);
}

#[test]
fn one_of_the_marks_two_slots_is_enough() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 0..3);
    drop(store);
    let path = dir.path().join("MARK");
    let whole = std::fs::read(&path).unwrap();
    for slot in [0, 4096] {
        let mut torn = whole.clone();
        torn[slot] ^= 1;
        std::fs::write(&path, torn).unwrap();
        assert_eq!(indexes(&open(dir.path())), [0, 1, 2]);
    }
}

#[test]
fn a_log_with_a_flipped_bit_is_whole_or_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for index in 0..40 {
        append(&store, index..index + 1);
    }
    drop(store);
    let wal = wal(dir.path());
    let whole = std::fs::read(&wal).unwrap();
    assert!(whole.len() > 1000, "the entries lie in the write-ahead log");
    let mut refused = 0;
    for place in (0..whole.len()).step_by(97) {
        let copy = as_if_killed(dir.path());
        let mut flipped = whole.clone();
        flipped[place] ^= 4;
        std::fs::write(copy.path().join(wal.file_name().unwrap()), flipped).unwrap();
        match Store::open(copy.path(), options()) {
            Ok(store) => assert_eq!(indexes(&store), (0..40).collect::<Vec<_>>()),
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 10, "{refused}");
}

#[test]
fn garbage_behind_a_log_that_rocksdb_would_read_for_ever_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 0..3);
    drop(store);
    let current = std::fs::read_to_string(dir.path().join("CURRENT")).unwrap();
    for log in [wal(dir.path()), dir.path().join(current.trim_end())] {
        let whole = std::fs::read(&log).unwrap();
        for kind in [5, 6, 7, 8, 11, 131] {
            let record = [&[0x55, 0x55, 0x55, 0x55, 0x2a, 0x01, kind][..], &[0x55; 57]].concat();
            std::fs::write(&log, [&whole[..], &record].concat()).unwrap();
            let error = Store::open(dir.path(), options()).err().unwrap();
            assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
        }
        std::fs::write(&log, whole).unwrap();
    }
    assert_eq!(indexes(&open(dir.path())), [0, 1, 2]);
}

#[test]
fn whatever_was_done_to_a_file_the_log_is_whole_or_the_damage_is_noticed() {
    const TRIALS: u64 = 120;
    let dir = tempfile::tempdir().unwrap();
    for life in 0..3 {
        let store = open(dir.path());
        for index in life * 20..(life + 1) * 20 {
            append(&store, index..index + 1);
        }
        futures::executor::block_on(store.put_meta_durable(b"vote", &[life as u8])).unwrap();
    }
    let all: Vec<u64> = (0..60).collect();
    let mut files: Vec<PathBuf> = std::fs::read_dir(dir.path())
        .unwrap()
        .map(|file| file.unwrap().path())
        .filter(|path| path.is_file() && path.metadata().unwrap().len() > 0)
        // Text for people, and options that are written at each start.
        .filter(|path| {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            !name.starts_with("LOG") && !name.starts_with("OPTIONS")
        })
        .collect();
    files.sort();
    let mut random = holdfast_fuzz::Random::new(holdfast_fuzz::seed());
    let mut refused = 0;
    let mut unharmed = 0;
    for trial in 0..TRIALS * holdfast_fuzz::times() {
        let file = random.pick(&files).unwrap();
        let name = file.file_name().unwrap().to_owned();
        let whole = std::fs::read(file).unwrap();
        let mut damaged = whole.clone();
        let at = random.below(whole.len());
        let how = random.below(5);
        match how {
            0 => damaged[at] ^= 1 << random.below(8),
            1 => damaged.truncate(at),
            2 => damaged[at..].iter_mut().take(64).for_each(|byte| *byte = 0),
            3 => damaged.extend((0..64).map(|_| random.draw() as u8)),
            _ => damaged = (0..whole.len()).map(|_| random.draw() as u8).collect(),
        }
        let copy = as_if_killed(dir.path());
        std::fs::write(copy.path().join(&name), damaged).unwrap();
        match Store::open(copy.path(), options()) {
            Err(_) => refused += 1,
            // Damage within a table is found when the row is read.
            Ok(store) => match store.log_limited(0, u64::MAX, usize::MAX) {
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::InvalidData),
                Ok(rows) => {
                    unharmed += 1;
                    let found: Vec<u64> = rows.into_iter().map(|(index, _)| index).collect();
                    assert_eq!(found, all, "{trial}: {name:?} {how} at {at}");
                    let vote = store.meta(b"vote").unwrap();
                    assert_eq!(vote, Some(vec![2]), "{trial}: {name:?} {how} at {at}");
                }
            },
        }
    }
    assert!(
        refused > 20 && unharmed > 5,
        "{refused} refused, {unharmed} unharmed"
    );
}
