//! Bodies come back as they were written, and go.

use super::*;

#[test]
fn bodies_of_every_size_come_back_and_go() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let sizes = [0, 1, 511, 262_143, 262_144, 262_145, 3 << 20];
    for (n, len) in sizes.into_iter().enumerate() {
        let (tx, rx) = mpsc::channel();
        assert!(!store.present(id(n as u64)).unwrap());
        put_body(&store, n as u64, len, move || tx.send(()).unwrap());
        rx.recv().unwrap();
        assert!(store.present(id(n as u64)).unwrap());
    }
    drop(store);
    let store = BodyStore::open(dir.path(), options()).unwrap();
    for (n, len) in sizes.into_iter().enumerate() {
        assert!(store.present(id(n as u64)).unwrap());
        assert_eq!(
            read_body(&store, n as u64).unwrap(),
            content(n as u64, len),
            "{len}"
        );
    }
    assert_eq!(store.ids(Some(id(5)), 3).unwrap(), [id(4), id(3), id(2)]);
    store.delete(&[id(2), id(6)]).unwrap();
    assert!(!store.present(id(6)).unwrap());
    assert_eq!(
        store.ids(None, 99).unwrap(),
        [id(5), id(4), id(3), id(1), id(0)]
    );
}

#[test]
fn the_digest_is_that_of_all_bytes_however_they_come_and_whenever_it_is_asked() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let all = content(1, 600_000);
    for step in [50_000, crate::CHUNK_BYTES, crate::CHUNK_BYTES + 1] {
        let mut writer = store.begin(id(1));
        let mut len = 0;
        for piece in all.chunks(step) {
            writer.write(piece.to_vec().into()).unwrap();
            len += piece.len();
            assert_eq!(writer.digest(), *blake3::hash(&all[..len]).as_bytes());
            assert!(writer.tail() == all[len - len % crate::CHUNK_BYTES..len]);
        }
    }
}

#[test]
fn deleted_bodies_free_their_space_though_nothing_new_comes() {
    fn used(dir: &Path) -> u64 {
        let files = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
        // RocksDB deletes files meanwhile.
        let len = |file: std::fs::DirEntry| match file.metadata() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
            found => found.unwrap().len(),
        };
        files.map(len).sum()
    }
    const MIB: usize = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    for n in 0..80 {
        put_body(&store, n, MIB, || {});
    }
    let ids: Vec<MessageId> = (0..79).map(id).collect();
    store.delete(&ids).unwrap();
    assert!(used(dir.path()) > 60 * MIB as u64);
    store.reclaim(MIB as u64).unwrap();
    assert!(used(dir.path()) > 60 * MIB as u64, "too little is free");
    store.reclaim(u64::MAX).unwrap();
    // The remaining body shares its file with deleted ones. RocksDB deletes files with a short delay.
    let until = Instant::now() + Duration::from_secs(20);
    while used(dir.path()) > 40 * MIB as u64 {
        assert!(Instant::now() < until, "{} are left", used(dir.path()));
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(read_body(&store, 79).unwrap(), content(79, MIB));
}

#[test]
fn a_queue_that_only_grows_is_not_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    // Ids from three nodes do not come in order, so the files overlap, and RocksDB compacts them.
    for file in 0..8 {
        (0..4).for_each(|n| put_body(&store, 8 * n + file, 10_000, || {}));
        store.settle();
        store.plan_garbage_collection().unwrap();
    }
    let until = Instant::now() + Duration::from_secs(20);
    while store.counter("rocksdb.compact.write.bytes") == 0 {
        assert!(Instant::now() < until, "nothing was compacted");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(store.counter("rocksdb.blobdb.gc.bytes.relocated"), 0);
}

#[test]
fn a_body_without_its_end_is_not_present() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let mut writer = store.begin(id(1));
    writer.write(content(1, 600_000).into()).unwrap();
    drop(writer);
    assert!(!store.present(id(1)).unwrap());
    assert_eq!(store.ids(None, 9).unwrap(), [id(1)]);
    store.delete(&[id(1)]).unwrap();
    assert_eq!(store.ids(None, 9).unwrap(), []);
}

#[test]
fn a_changed_byte_is_noticed_before_the_last_chunk_is_handed_out() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let (tx, rx) = mpsc::channel();
    put_body(&store, 1, 600_000, move || tx.send(()).unwrap());
    rx.recv().unwrap();
    store.spoil(id(1));
    let error = read_body(&store, 1).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
}

#[test]
fn a_body_that_is_not_what_was_written_of_it_gets_no_end() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    for (len, flip) in [(3, 1), (4, 0), (2, 0)] {
        let mut writer = store.begin(id(1));
        writer.write("abc".into()).unwrap();
        let mut digest = writer.digest();
        digest[0] ^= flip;
        let (tx, rx) = mpsc::channel();
        writer.finish(len, digest, move |result| tx.send(result).unwrap());
        assert!(rx.recv().unwrap().is_err(), "{len} {flip}");
        assert!(!store.present(id(1)).unwrap());
    }
}

#[test]
fn listing_bodies_reads_none_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    for n in 0..4 {
        let (tx, rx) = mpsc::channel();
        put_body(&store, n, 600_000, move || tx.send(()).unwrap());
        rx.recv().unwrap();
    }
    store.settle();
    let read = || store.counter("rocksdb.blobdb.blob.file.bytes.read");
    assert_eq!(read_body(&store, 1).unwrap(), content(1, 600_000));
    let before = read();
    assert!(before >= 600_000, "the counter counts");
    assert_eq!(store.ids(None, 9).unwrap(), [id(3), id(2), id(1), id(0)]);
    assert_eq!(read(), before);
}

#[test]
fn a_store_that_lost_durable_bodies_opens_with_the_others_and_knows_it() {
    let zeros: fn(&Path) = |log| {
        let mut bytes = std::fs::read(log).unwrap();
        bytes[8192..].fill(0);
        std::fs::write(log, bytes).unwrap();
    };
    let cut: fn(&Path) = |log| {
        let file = std::fs::File::options().write(true).open(log).unwrap();
        file.set_len(8192).unwrap();
    };
    let removed: fn(&Path) = |log| std::fs::remove_file(log).unwrap();
    for (damage, left) in [(zeros, 2), (cut, 2), (removed, 0)] {
        let dir = tempfile::tempdir().unwrap();
        let open = || BodyStore::open(dir.path(), options()).unwrap();
        let store = open();
        assert!(!store.has_lost_data());
        (0..10).for_each(|n| put_body(&store, n, 3_000, || {}));
        drop(store);
        let files = std::fs::read_dir(dir.path()).unwrap();
        let mut files = files.map(|file| file.unwrap().path());
        damage(
            &files
                .find(|it| it.extension() == Some("log".as_ref()))
                .unwrap(),
        );

        let store = open();
        assert!(store.has_lost_data());
        assert_eq!(store.ids(None, 99).unwrap().len(), left);
        drop(store);
        assert!(!open().has_lost_data(), "a loss is reported once");
    }
}

#[test]
fn a_blob_file_that_is_short_or_gone_is_noticed_before_any_body_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let open = || BodyStore::open(dir.path(), options()).unwrap();
    let store = open();
    (0..10).for_each(|n| put_body(&store, n, 3_000, || {}));
    store.settle();
    drop(store);
    assert!(!open().has_lost_data());
    let files = std::fs::read_dir(dir.path()).unwrap();
    let mut files = files.map(|file| file.unwrap().path());
    let blobs = files
        .find(|it| it.extension() == Some("blob".as_ref()))
        .unwrap();
    let file = std::fs::File::options().write(true).open(&blobs).unwrap();
    file.set_len(file.metadata().unwrap().len() - 1).unwrap();
    assert!(open().has_lost_data());
    std::fs::remove_file(&blobs).unwrap();
    assert!(open().has_lost_data());
}

#[test]
fn bodies_that_broke_off_are_listed_and_deleted_though_their_file_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let last = MessageId(u128::MAX);
    for broken_off in [MessageId(0), id(2), id(3), last] {
        let mut writer = store.begin(broken_off);
        writer.write(content(1, 600_000).into()).unwrap();
    }
    (1..5)
        .step_by(3)
        .for_each(|n| put_body(&store, n, 3_000, || {}));
    store.settle();
    drop(store);
    for file in std::fs::read_dir(dir.path()).unwrap() {
        let path = file.unwrap().path();
        if path.extension() == Some("blob".as_ref()) {
            std::fs::remove_file(path).unwrap();
        }
    }
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let all = [last, id(4), id(3), id(2), id(1), MessageId(0)];
    assert_eq!(store.ids(None, 9).unwrap(), all);
    assert!(all.iter().all(|id| store.read_rows(*id).is_err()));
    store.delete(&all).unwrap();
    assert_eq!(store.ids(None, 9).unwrap(), []);
}

#[test]
fn without_the_cache_a_read_finds_damage_in_a_table_that_was_read_before() {
    use std::os::unix::fs::FileExt;

    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    (0..10).for_each(|n| put_body(&store, n, 100, || {}));
    store.settle();
    assert!(store.end(id(1)).is_ok());
    let files = std::fs::read_dir(dir.path()).unwrap();
    let mut files = files.map(|file| file.unwrap().path());
    let table = files
        .find(|it| it.extension() == Some("sst".as_ref()))
        .unwrap();
    let table = std::fs::File::options().write(true).open(table).unwrap();
    table.write_all_at(&[0; 200], 100).unwrap();
    assert!(store.end(id(1)).is_ok(), "the cache hides it");
    store.empty_cache();
    let error = store.end(id(1)).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
}

#[test]
fn a_store_of_an_earlier_release_opens_without_a_mark() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    put_body(&store, 1, 3_000, || {});
    drop(store);
    std::fs::remove_file(dir.path().join("MARK")).unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    assert!(!store.has_lost_data() && store.present(id(1)).unwrap());
}
