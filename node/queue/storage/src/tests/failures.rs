//! Writes and flushes that fail, and what the next start makes of them.

use super::*;

#[test]
fn a_database_that_lost_its_last_writes_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 0..10);
    futures::executor::block_on(store.put_meta_durable(b"vote", b"seven")).unwrap();
    drop(store);
    // A tolerant recovery would take this for a torn tail. It contains only the vote.
    let file = std::fs::OpenOptions::new()
        .write(true)
        .open(wal(dir.path()))
        .unwrap();
    file.set_len(file.metadata().unwrap().len() - 1).unwrap();
    let error = Store::open(dir.path(), options()).err().unwrap();
    assert!(
        matches!(
            error,
            StoreError::ShorterThanMark {
                found: 10,
                mark: 11,
                ..
            }
        ),
        "{error}"
    );
}

#[test]
fn a_poisoned_directory_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    crate::poison(dir.path(), "fsync: input/output error");
    let error = Store::open(dir.path(), options()).err().unwrap();
    assert!(matches!(error, StoreError::Poisoned { .. }), "{error}");
}

#[test]
fn a_second_start_is_told_to_look_and_not_to_empty_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let _running = open(dir.path());
    let error = Store::open(dir.path(), options()).err().unwrap();
    assert!(matches!(error, StoreError::NotOpened { .. }), "{error}");
    assert!(
        !error.to_string().contains("empty its data directory"),
        "{error}"
    );
}

/// Options that record each end of the process.
fn reporting_options() -> (Options, Arc<Mutex<Vec<String>>>) {
    let reported = Arc::new(Mutex::new(Vec::new()));
    let options = Options {
        fatal: {
            let reported = reported.clone();
            Arc::new(move |why| reported.lock().push(why))
        },
        ..options()
    };
    (options, reported)
}

fn full() -> io::Error {
    io::Error::other("IO error: While appending to file: 000004.log: Disk quota exceeded")
}

fn lost() -> io::Error {
    io::Error::other("IO error: Input/output error: While fsync: 000004.log")
}

const AFTERMATHS: [&str; 2] = [
    "IO error: Writer has previous error.",
    "IO error: Seen error. Skip writing buffer.",
];

fn aftermath() -> io::Error {
    io::Error::other(AFTERMATHS[0])
}

#[test]
fn a_write_after_an_error_is_known_by_its_words() {
    for text in AFTERMATHS {
        assert!(crate::is_secondary_error(&io::Error::other(text)), "{text}");
    }
    assert!(!crate::is_secondary_error(&lost()));
}

#[test]
fn a_failed_write_poisons_the_directory_but_a_full_disk_does_not() {
    for (error, poisoned) in [(full(), false), (lost(), true)] {
        let (options, reported) = reporting_options();
        let dir = tempfile::tempdir().unwrap();
        options.failed(dir.path(), "a write", &error);
        assert_eq!(crate::refuse_poisoned(dir.path()).is_err(), poisoned);
        assert_eq!(reported.lock().len(), 1, "the process ends either way");
    }
}

#[test]
fn a_failed_write_to_a_segment_is_never_retried() {
    let (reporting, reported) = reporting_options();
    let stores = Stores::open_with(tempfile::tempdir().unwrap(), reporting);
    let obstacle = stores.folder().join("00000001.segment");
    std::fs::create_dir(&obstacle).unwrap();
    assert!(finish(stores.write(1, 5_000), 5_000).is_err());
    assert!(!reported.lock().is_empty(), "the process ends");

    // The disk would work again.
    std::fs::remove_dir(&obstacle).unwrap();
    assert!(finish(stores.write(2, 5_000), 5_000).is_err());
    assert!(stores.bodies.sweep(Sweep::Space).is_err());
    assert_eq!(stores.segments().len(), 0);
    (1..=2).for_each(|n| stores.expect_absent(n));

    let again = BodyStore::open(&stores.folder(), stores.ledger.clone(), options());
    let error = again.err().unwrap();
    assert!(matches!(error, StoreError::Poisoned { .. }), "{error}");
}

/// Otherwise a node would stay poisoned for ever because its disk was full once.
#[test]
fn what_fails_because_of_an_earlier_failure_is_judged_by_that_one_in_either_order() {
    for (cause, poisoned) in [(full(), false), (lost(), true)] {
        for aftermath_first in [false, true] {
            let (options, reported) = reporting_options();
            let dir = tempfile::tempdir().unwrap();
            if !aftermath_first {
                options.failed(dir.path(), "a flush", &cause);
            }
            std::thread::scope(|scope| {
                scope.spawn(|| options.failed(dir.path(), "a write", &aftermath()));
                if aftermath_first {
                    std::thread::sleep(crate::CAUSE_POLL * 4);
                    options.failed(dir.path(), "a flush", &cause);
                }
            });
            assert_eq!(crate::refuse_poisoned(dir.path()).is_err(), poisoned);
            assert_eq!(reported.lock().len(), 2);
        }
    }
    let (options, _) = reporting_options();
    let dir = tempfile::tempdir().unwrap();
    options.failed(dir.path(), "a write", &aftermath());
    assert!(
        crate::refuse_poisoned(dir.path()).is_err(),
        "the cause is not known"
    );
}

#[test]
fn an_error_that_is_final_poisons_after_one_that_passes_too() {
    let (options, _) = reporting_options();
    let dir = tempfile::tempdir().unwrap();
    options.failed(dir.path(), "a write", &full());
    options.failed(dir.path(), "a flush", &lost());
    assert!(crate::refuse_poisoned(dir.path()).is_err());
}

#[test]
fn a_directory_that_was_poisoned_for_an_error_that_passes_is_used_again() {
    let dir = tempfile::tempdir().unwrap();
    append(&open(dir.path()), 0..3);
    let why = format!("a write in {} failed: {}", dir.path().display(), full());
    crate::poison(dir.path(), &why);
    assert_eq!(indexes(&open(dir.path())), [0, 1, 2]);
    assert_eq!(indexes(&open(dir.path())), [0, 1, 2]);
}
