//! Views of different ages share a cache. Each must read what a copy of the rows from its moment has.

use holdfast_ledger::{Kv, KvRead, MemoryKv};

use super::open;

#[test]
fn each_view_reads_the_rows_of_its_moment_whatever_other_views_have_read() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut dice = blake3::Hasher::new().update(b"views").finalize_xof();
    let mut model = MemoryKv::new();
    let mut views = vec![(store.view(), model.clone())];
    for step in 0..20_000_u32 {
        let mut roll = [0; 5];
        dice.fill(&mut roll);
        let [action, table, row, which, size] = roll;
        let key = [table % 3, row % 6];
        if action % 8 == 0 {
            let mut batch = store.batch();
            for kv in [&mut batch as &mut dyn Kv, &mut model] {
                match size % 8 {
                    0..3 => kv.delete(&key),
                    // Too long for the cache.
                    3 => kv.put(&key, &step.to_be_bytes().repeat(10_000)),
                    _ => kv.put(&key, &step.to_be_bytes()),
                }
            }
            store.commit(batch, &[]).unwrap();
            views.insert(0, (store.view(), model.clone()));
            views.truncate(4);
        }
        let (view, copy) = &views[usize::from(which) % views.len()];
        assert!(view.get(&key) == copy.get(&key), "step {step}");
        let head = |kv: &dyn KvRead| kv.scan(&key[..1], &[], usize::from(size % 8));
        assert!(head(view) == head(copy), "step {step}");
        let before = [key[0] + which % 2, 6];
        let part = |kv: &dyn KvRead| kv.scan_part(&key, &before, usize::from(size % 8));
        assert!(part(view) == part(copy), "step {step}");
    }
}

#[test]
fn a_row_is_read_from_the_database_once_however_often_it_changes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let reads =
        || ["rocksdb.number.keys.read", "rocksdb.number.db.seek"].map(|it| store.counter(it));
    let before = reads();
    for count in 0..100 {
        assert_eq!(store.view().get(b"setting").unwrap(), None);
        assert_eq!(store.view().scan(b"m", &[], usize::MAX).unwrap(), []);
        let mut batch = store.batch();
        assert_eq!(batch.get(b"count").unwrap().unwrap_or(vec![0]), [count]);
        batch.put(b"count", &[count + 1]);
        store.commit(batch, &[]).unwrap();
    }
    assert_eq!(reads(), [before[0] + 2, before[1] + 1]);
}

#[test]
fn prefetched_rows_need_no_single_reads_and_an_old_view_leaves_no_old_rows_behind() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let key = |row: u16| [b"q", &row.to_be_bytes()[..]].concat();
    let write = |rows: std::ops::Range<u16>, value: Option<&[u8]>| {
        let mut batch = store.batch();
        for key in rows.map(key) {
            match value {
                Some(value) => batch.put(&key, value),
                None => batch.delete(&key),
            }
        }
        store.commit(batch, &[]).unwrap();
    };
    // The single reads that these rows need after a prefetch. All must have this value.
    let reads = |rows: Vec<u16>, value: &[u8]| {
        let view = store.view();
        let before = store.counter("rocksdb.number.keys.read");
        view.prefetch(rows.iter().copied().map(key).collect());
        for row in rows {
            assert_eq!(view.get(&key(row)).unwrap().unwrap(), value, "row {row}");
        }
        store.counter("rocksdb.number.keys.read") - before
    };
    write(0..5_000, Some(b"old"));
    assert_eq!(reads((0..100).rev().step_by(3).collect(), b"old"), 0);

    // Far rows are read one by one, behind other rows and behind deleted ones.
    assert_eq!(reads((100..1_100).step_by(100).collect(), b"old"), 9);
    write(2_010..3_000, None);
    assert_eq!(reads((2_000..2_010).chain([3_000]).collect(), b"old"), 1);

    let old = store.view();
    write(4_000..4_100, Some(b"new"));
    old.prefetch((4_000..4_100).map(key).collect());
    assert_eq!(reads((4_000..4_100).collect(), b"new"), 0);
    assert_eq!(old.get(&key(4_000)).unwrap().unwrap(), b"old");
}

#[test]
fn an_empty_table_is_not_searched_for_each_message_and_its_first_row_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let key = |number: u32| [b"t", &number.to_be_bytes()[..]].concat();
    let empty = store.view();
    assert!((0..10_000).all(|number| empty.get(&key(number)).unwrap().is_none()));
    assert!(store.counter("rocksdb.number.keys.read") < 1100);

    let mut batch = store.batch();
    batch.put(&key(20_000), b"row");
    store.commit(batch, &[]).unwrap();
    assert!((10_000..20_000).all(|number| store.view().get(&key(number)).unwrap().is_none()));
    assert_eq!(store.view().get(&key(20_000)).unwrap().unwrap(), b"row");
    assert_eq!(empty.get(&key(20_000)).unwrap(), None);
}
