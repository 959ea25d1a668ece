//! What is deleted leaves the files of the ledger.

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
fn the_row_of_a_deleted_body_leaves_all_files_of_the_ledger() {
    let stores = Stores::new();
    let dir = stores.dir.path().join("ledger");
    let digest = blake3::hash(&content(1, 100));
    (1..=2).for_each(|n| stores.put(n, 100));
    stores.ledger.rewrite(u64::MAX).unwrap();
    // The compression may take the first and last bytes for a repetition.
    let digest = &digest.as_bytes()[8..24];
    assert_eq!(files_with(&dir, digest).len(), 1);
    stores.delete(&[1]);
    // The current view is older than the deletion. The next entry replaces it.
    stores.ledger.commit(stores.ledger.batch(), &[]).unwrap();
    stores.ledger.rewrite(u64::MAX).unwrap();
    assert_eq!(files_with(&dir, digest), [""; 0]);
    stores.restart().expect(2, 100);
}
