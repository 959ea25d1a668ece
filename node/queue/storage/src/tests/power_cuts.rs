//! Logs as a power cut leaves them.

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
fn bodies_open_after_a_power_cut_that_left_zeros_or_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let (tx, rx) = mpsc::channel();
    put_body(&store, 1, LONG, move || tx.send(()).unwrap());
    rx.recv().unwrap();
    let log = wal(dir.path());
    let synced = log.metadata().unwrap().len() as usize;
    let mut writer = store.begin(id(2));
    writer.write(content(2, 700_000).into()).unwrap();
    store.write_out();
    let whole = std::fs::read(&log).unwrap();
    for border in [synced, synced + 512, synced + 40_000, whole.len() - 4096] {
        let border = border.next_multiple_of(512);
        for end in [border + 4096, whole.len()] {
            let gap = border..end.min(whole.len());
            let killed = with_gap(dir.path(), &log, gap.clone());
            let store = BodyStore::open(killed.path(), options()).unwrap();
            assert_eq!(read_body(&store, 1).unwrap(), content(1, LONG), "{gap:?}");
        }
    }
}

#[test]
fn a_gap_in_bodies_that_were_synced_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let log = wal(dir.path());
    let size = || log.metadata().unwrap().len() as usize;
    let synced = [1, 2].map(|number| {
        let (tx, rx) = mpsc::channel();
        put_body(&store, number, LONG, move || tx.send(()).unwrap());
        rx.recv().unwrap();
        size()
    });
    let mut writer = store.begin(id(3));
    writer.write(content(3, 700_000).into()).unwrap();
    store.write_out();
    for page in (synced[0].next_multiple_of(4096)..synced[1] - 4096).step_by(16_384) {
        let killed = with_gap(dir.path(), &log, page..page + 4096);
        let error = BodyStore::open(killed.path(), options()).err().unwrap();
        assert!(
            matches!(error, StoreError::Damaged { .. }),
            "{page}: {error}"
        );
    }
}
