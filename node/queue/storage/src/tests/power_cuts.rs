//! Logs and segments as a power cut leaves them.

use super::*;

/// Longer than a block of the log, so that a record has several parts.
const LONG: usize = 80_000;

/// A log with `durable` synced entries and one unsynced entry, and the position where that one begins.
fn with_an_unsynced_end(dir: &Path, durable: u64) -> (PathBuf, usize) {
    let store = open(dir);
    append(&store, 0..durable);
    let synced = wal(dir).metadata().unwrap().len() as usize;
    let mut batch = store.batch();
    batch.put(b"late", &[b'x'; LONG]);
    store.commit(batch, &[]).unwrap();
    store.write_out();
    let log = wal(dir);
    assert!(log.metadata().unwrap().len() as usize > synced + LONG);
    // A drop would sync the log.
    std::mem::forget(store);
    (log, synced)
}

/// After a power cut, the log has its new length, but its last pages are empty.
#[test]
fn a_log_whose_last_pages_were_never_written_opens_with_all_that_was_durable() {
    let dir = tempfile::tempdir().unwrap();
    let (log, synced) = with_an_unsynced_end(dir.path(), 20);
    let whole = std::fs::read(&log).unwrap();
    let borders = (synced..whole.len()).filter(|at| at % 4096 == 0 || *at == synced);
    for border in borders {
        let killed = as_if_killed(dir.path());
        let mut cut = whole.clone();
        cut[border..].fill(0);
        std::fs::write(killed.path().join(log.file_name().unwrap()), cut).unwrap();
        let store = open(killed.path());
        assert_eq!(indexes(&store), (0..20).collect::<Vec<_>>(), "{border}");
        assert_eq!(store.view().get(b"late").unwrap(), None, "{border}");
        drop(store);
        assert_eq!(indexes(&open(killed.path())).len(), 20, "{border}");
    }
}

#[test]
fn a_log_with_pages_missing_before_its_end_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let (log, synced) = with_an_unsynced_end(dir.path(), 2000);
    let whole = std::fs::read(&log).unwrap();
    let pages = (4096..synced - 4096).step_by(4096);
    // Also with zeros at the end, as after a power cut.
    let ends = [whole.len(), whole.len() - 8192];
    for (page, end) in pages.flat_map(|page| ends.map(|end| (page, end))) {
        let killed = as_if_killed(dir.path());
        let mut damaged = whole.clone();
        damaged[page..page + 4096].fill(0);
        damaged[end..].fill(0);
        std::fs::write(killed.path().join(log.file_name().unwrap()), damaged).unwrap();
        let error = Store::open(killed.path(), options()).err().unwrap();
        assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
    }
}

fn put_row(store: &Store, row: u8) {
    let mut batch = store.batch();
    batch.put(&[row], &[b'x'; 5_000]);
    store.commit(batch, &[]).unwrap();
}

/// A copy of a database in which a part of the log reads as zeros.
fn with_gap(dir: &Path, log: &Path, gap: std::ops::Range<usize>) -> tempfile::TempDir {
    let killed = as_if_killed(dir);
    let mut damaged = std::fs::read(log).unwrap();
    damaged[gap].fill(0);
    std::fs::write(killed.path().join(log.file_name().unwrap()), damaged).unwrap();
    killed
}

/// A disk may write the pages after the last sync in any order.
#[test]
fn a_log_whose_unsynced_end_has_a_gap_opens_with_all_that_was_durable() {
    const ROWS: u8 = 30;
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 0..20);
    let log = wal(dir.path());
    let synced = log.metadata().unwrap().len() as usize;
    (0..ROWS).for_each(|row| put_row(&store, row));
    store.write_out();
    let len = log.metadata().unwrap().len() as usize;
    // A drop would sync the log.
    std::mem::forget(store);
    for page in (0..len - 4096).step_by(4096) {
        let gap = page.max(synced)..page + 4096;
        let killed = with_gap(dir.path(), &log, gap);
        let store = open(killed.path());
        assert_eq!(indexes(&store), (0..20).collect::<Vec<_>>(), "{page}");
        let view = store.view();
        let rows: Vec<u8> = view.rows().map(|row| row.unwrap().0[0]).collect();
        let before_gap = page.saturating_sub(synced) / 5_100;
        assert!((before_gap..usize::from(ROWS)).contains(&rows.len()));
        let first: Vec<u8> = (0..ROWS).take(rows.len()).collect();
        assert_eq!(rows, first, "{page}: nothing from behind the gap");
    }
}

#[test]
fn a_log_with_a_gap_in_what_was_synced_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for row in 0..10 {
        put_row(&store, row);
        let index = u64::from(row);
        append(&store, index..index + 1);
    }
    let log = wal(dir.path());
    let synced = log.metadata().unwrap().len() as usize;
    (10..15).for_each(|row| put_row(&store, row));
    store.write_out();
    std::mem::forget(store);
    for page in (8192..synced - 4096).step_by(4096) {
        let killed = with_gap(dir.path(), &log, page..page + 4096);
        let error = Store::open(killed.path(), options()).err().unwrap();
        assert!(
            matches!(error, StoreError::Damaged { .. }),
            "{page}: {error}"
        );
    }
}

#[test]
fn a_log_that_lost_pages_that_were_durable_keeps_the_node_from_voting() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 0..2000);
    drop(store);
    let log = wal(dir.path());
    let mut damaged = std::fs::read(&log).unwrap();
    let half = damaged.len() / 2;
    damaged[half..].fill(0);
    std::fs::write(&log, damaged).unwrap();
    let error = Store::open(dir.path(), options()).err().unwrap();
    assert!(
        matches!(error, StoreError::ShorterThanMark { .. }),
        "{error}"
    );
}

#[test]
fn a_torn_write_to_a_segment_harms_only_bodies_that_were_not_acknowledged() {
    let stores = Stores::open(in_memory());
    stores.put(1, LONG);
    let segment = stores.segments().remove(0);
    let synced = std::fs::read(&segment).unwrap();
    let _held = stores.hold_flushes();
    let mut writer = stores.write(2, 300_000);
    let digest = writer.digest();
    writer.finish(300_000, digest, drop);
    stores.bodies.write_out();
    stores.ledger.write_out();
    let whole = std::fs::read(&segment).unwrap();
    assert!(whole.len() > synced.len() + 300_000);
    // A disk may tear any block that it writes, so the write must begin in a new one.
    assert!(synced.len().is_multiple_of(BLOCK) && whole.starts_with(&synced));

    let tears: [fn(&mut Vec<u8>, usize); 3] = [
        |bytes, at| bytes.truncate(at),
        |bytes, at| bytes[at..].fill(0),
        |bytes, at| bytes[at..at + 512].fill(0x55),
    ];
    for tear in tears {
        for at in [synced.len(), synced.len() + 512, whole.len() - BLOCK] {
            let killed = as_if_killed(stores.dir.path());
            let torn = files(&killed.path().join("bodies"), "segment").remove(0);
            change_file(&torn, |bytes| tear(bytes, at));
            let after = Stores::open(killed);
            after.bodies.reader(id(1)).unwrap().check_files().unwrap();
            after.expect_absent(2);
            after.put(2, 300_000);
            after.bodies.sweep(Sweep::Space).unwrap();
            after.expect(1, LONG);
            after.expect(2, 300_000);
            after.expect_only_bytes_of([(1, LONG), (2, 300_000)]);
        }
    }
}
