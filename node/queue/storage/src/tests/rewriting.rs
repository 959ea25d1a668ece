//! What is deleted leaves the files.

use super::*;

/// No compression finds a repetition in these.
const KEY: &[u8] = b"\xffqZ7wXv3KpL9mB2";
const TEXT: &[u8] = b"Hy4Tc8RjN6dGs1Fu";

/// The names of the files that have `text`.
fn files_with(dir: &Path, text: &[u8]) -> Vec<String> {
    let files = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    let has = |file: &std::fs::DirEntry| {
        let bytes = std::fs::read(file.path()).unwrap_or_default();
        bytes.windows(text.len()).any(|it| it == text)
    };
    let name = |file: std::fs::DirEntry| file.file_name().into_string().unwrap();
    files.filter(has).map(name).collect()
}

#[test]
fn a_deleted_row_and_a_purged_entry_leave_all_files_of_the_ledger() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let change = |change: &dyn Fn(&mut dyn Kv)| {
        let mut batch = store.batch();
        change(&mut batch);
        store.commit(batch, &[]).unwrap();
    };
    change(&|kv| kv.put(b"kept", b"1"));
    change(&|kv| kv.put(KEY, TEXT));
    store.append(vec![(0, TEXT), (1, b"1")], drop).unwrap();
    store.rewrite(u64::MAX).unwrap();
    let found = files_with(dir.path(), KEY);
    assert!(
        found.iter().any(|it| it.starts_with("MANIFEST")),
        "{found:?}"
    );
    assert_eq!(files_with(dir.path(), TEXT).len(), 2);

    let old = store.view();
    store.purge(0).unwrap();
    change(&|kv| kv.delete(KEY));
    assert!(store.has_view_before(store.last_write()).unwrap());
    drop(old);
    assert!(!store.has_view_before(store.last_write()).unwrap());
    assert!(store.rewrite(0).is_err(), "the disk is full");
    store.rewrite(u64::MAX).unwrap();
    for text in [KEY, TEXT] {
        assert_eq!(files_with(dir.path(), text), [""; 0]);
    }
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.view().get(b"kept").unwrap().unwrap(), b"1");
    assert_eq!(indexes(&store), [1]);
}

#[test]
fn a_deleted_body_leaves_the_files_that_it_shares_with_others() {
    let dir = tempfile::tempdir().unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    let content = |id: u128| match id % 10 {
        0 => TEXT.repeat(100),
        _ => vec![b'x'; 100_000],
    };
    for id in 1..=60 {
        let mut writer = store.begin(MessageId(id));
        let bytes = content(id);
        writer.write(bytes.clone().into()).unwrap();
        let digest = writer.digest();
        writer.finish(bytes.len() as u64, digest, drop);
        if id % 10 == 5 {
            store.settle();
        }
    }
    let deleted: Vec<_> = (1..=6).map(|n| MessageId(n * 10)).collect();
    store.delete(&deleted).unwrap();
    // There is space for two files at a time.
    let free = 4_000_000;
    let mut rounds = 0;
    let mut old = store.rewrite_keys(free).unwrap();
    assert_eq!(files_with(dir.path(), TEXT).len(), 5);
    while !old.are_gone().unwrap() {
        store.rewrite_oldest(&old, free).unwrap();
        rounds += 1;
    }
    assert!(rounds > 1);
    assert_eq!(files_with(dir.path(), TEXT), [""; 0]);
    for id in (1..60).filter(|id| id % 10 != 0) {
        let chunk = store.reader(MessageId(id)).unwrap().next().unwrap();
        assert_eq!(chunk.unwrap(), content(id));
    }
}

/// Leaves a store that is closed, with this body in a new blob file. Returns that file.
fn add_a_blob_file(dir: &Path, id: u128) -> PathBuf {
    let store = BodyStore::open(dir, options()).unwrap();
    let mut writer = store.begin(MessageId(id));
    let bytes = TEXT.repeat(100);
    writer.write(bytes.clone().into()).unwrap();
    let digest = writer.digest();
    writer.finish(bytes.len() as u64, digest, drop);
    store.settle();
    drop(store);
    let files = files_with(dir, TEXT).into_iter();
    dir.join(files.filter(|name| name.ends_with(".blob")).max().unwrap())
}

#[test]
fn the_blob_file_of_a_flush_that_never_ended_goes_at_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let whole = add_a_blob_file(dir.path(), 1);
    let bytes = std::fs::read(&whole).unwrap();
    let empty = dir.path().join("000001.blob");
    let half = dir.path().join("000002.blob");
    std::fs::write(&empty, b"").unwrap();
    std::fs::write(&half, &bytes[..bytes.len() / 2]).unwrap();
    let store = BodyStore::open(dir.path(), options()).unwrap();
    assert!(whole.exists() && !empty.exists() && !half.exists());
    assert!(!store.has_lost_data());
}

#[test]
fn a_store_that_has_lost_a_blob_file_is_rewritten_once_its_bodies_are_deleted() {
    for is_cut in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let [whole, lost] = [1, 2].map(|id| add_a_blob_file(dir.path(), id));
        let bytes = std::fs::read(&lost).unwrap();
        std::fs::remove_file(&lost).unwrap();
        if is_cut {
            std::fs::write(&lost, &bytes[..bytes.len() / 2]).unwrap();
        }
        let store = BodyStore::open(dir.path(), options()).unwrap();
        assert!(store.has_lost_data() && lost.exists() == is_cut);
        store.delete(&[MessageId(2)]).unwrap();
        let old = store.rewrite_keys(u64::MAX).unwrap();
        store.rewrite_oldest(&old, u64::MAX).unwrap();
        assert!(!whole.exists() && !lost.exists());
        let chunk = store.reader(MessageId(1)).unwrap().next().unwrap();
        assert_eq!(chunk.unwrap(), TEXT.repeat(100));
    }
}
