//! Tests of both stores on a real disk. For crashes, the tests start this test binary as a child and end it with
//! `kill -9`.

mod bodies;
mod damage;
mod downgrade;
mod durability;
mod failures;
mod model;
mod moving;
mod old_store;
mod power_cuts;
mod rewriting;
mod space;
mod stores;
mod views;

use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use holdfast_ledger::{Kv, KvRead};
use holdfast_mail::{MessageId, Timestamp};
use parking_lot::Mutex;

use crate::{BodyStore, CHUNK_BYTES, FlushTimes, Options, Store, StoreError, Sweep};
use stores::*;

fn options() -> Options {
    Options {
        fatal: Arc::new(|why| panic!("the store failed: {why}")),
        flush_times: FlushTimes::default(),
        failures: crate::Failures::default(),
    }
}

fn open(dir: &Path) -> Store {
    Store::open(dir, options()).unwrap()
}

fn append(store: &Store, range: std::ops::Range<u64>) {
    let entries = range
        .map(|index| (index, index.to_string().into_bytes()))
        .collect();
    let (tx, rx) = mpsc::channel();
    store
        .append(entries, move |result| tx.send(result).unwrap())
        .unwrap();
    rx.recv().unwrap().unwrap();
}

fn indexes(store: &Store) -> Vec<u64> {
    let rows = store.log_limited(0, u64::MAX, usize::MAX).unwrap();
    for (index, bytes) in &rows {
        assert_eq!(bytes, index.to_string().as_bytes());
    }
    rows.into_iter().map(|(index, _)| index).collect()
}

#[test]
fn log_and_meta_are_there_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 0..10);
    futures::executor::block_on(store.put_meta_durable(b"vote", b"seven")).unwrap();
    store.truncate_after(Some(7)).unwrap();
    append(&store, 8..12);
    store.purge(2).unwrap();
    drop(store);
    let store = open(dir.path());
    assert_eq!(indexes(&store), (3..12).collect::<Vec<_>>());
    assert_eq!(store.log_bounds().unwrap(), Some((3, 11)));
    assert_eq!(store.meta(b"vote").unwrap().unwrap(), b"seven");
}

#[test]
fn an_empty_log_has_no_bounds_even_after_a_purge_of_all() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    assert_eq!(store.log_bounds().unwrap(), None);
    append(&store, 0..5);
    store.purge(4).unwrap();
    assert_eq!(store.log_bounds().unwrap(), None);
    drop(store);
    assert_eq!(open(dir.path()).log_bounds().unwrap(), None);
}

#[test]
fn a_limited_read_gives_at_least_one_entry() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&store, 0..10);
    assert_eq!(store.log_limited(3, 8, 0).unwrap().len(), 1);
    assert_eq!(store.log_limited(3, 8, 2).unwrap().len(), 2);
    assert_eq!(store.log_limited(3, 8, 1000).unwrap().len(), 5);
}

#[test]
fn callbacks_fire_in_the_order_of_the_writes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let fired = Arc::new(Mutex::new(Vec::new()));
    for index in 0..200 {
        let fired = fired.clone();
        store
            .append(vec![(index, index.to_string())], move |result| {
                result.unwrap();
                fired.lock().push(index);
            })
            .unwrap();
    }
    // Votes and entries share a queue, so every earlier entry is durable with the vote.
    futures::executor::block_on(store.put_meta_durable(b"vote", b"x")).unwrap();
    assert_eq!(*fired.lock(), (0..200).collect::<Vec<_>>());
}

/// The longest write-ahead log.
fn wal(dir: &Path) -> PathBuf {
    std::fs::read_dir(dir)
        .unwrap()
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ext| ext == "log"))
        .max_by_key(|path| path.metadata().unwrap().len())
        .unwrap()
}

#[test]
fn a_scan_does_not_step_over_deleted_rows_after_its_prefix() {
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut batch = store.batch();
    batch.put(b"a\xff1", b"");
    for number in 0..100 {
        batch.delete(&[b'b', number]);
    }
    store.commit(batch, &[]).unwrap();
    set_perf_stats(PerfStatsLevel::EnableCount);
    for kv in [&store.view() as &dyn KvRead, &store.batch()] {
        for (prefix, rows, steps) in [(&b"a"[..], 1, 0), (b"a\xff", 1, 0), (b"b", 0, 100)] {
            let mut counts = PerfContext::default();
            counts.reset();
            assert_eq!(kv.scan(prefix, b"", 9).unwrap().len(), rows);
            assert_eq!(counts.metric(PerfMetric::InternalDeleteSkippedCount), steps);
        }
    }
}

#[test]
fn a_batch_sees_its_own_changes_and_a_view_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut batch = store.batch();
    for key in ["a1", "a3", "b1"] {
        batch.put(key.as_bytes(), b"old");
    }
    store.commit(batch, &[(b"applied", b"1".to_vec())]).unwrap();
    let before = store.view();
    let mut batch = store.batch();
    batch.put(b"a2", b"new");
    batch.put(b"a3", b"new");
    batch.delete(b"a1");
    let rows = |kv: &dyn KvRead, from: &[u8], limit| -> Vec<String> {
        let rows = kv.scan(b"a", from, limit).unwrap();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        rows.iter()
            .map(|(key, value)| format!("{}={}", text(key), text(value)))
            .collect()
    };
    assert_eq!(rows(&batch, b"", 9), ["a2=new", "a3=new"]);
    assert_eq!(rows(&batch, b"", 1), ["a2=new"]);
    assert_eq!(rows(&batch, b"a3", 9), ["a3=new"]);
    assert_eq!(batch.get(b"a1").unwrap(), None);
    store.commit(batch, &[]).unwrap();
    assert_eq!(rows(&before, b"", 9), ["a1=old", "a3=old"]);
    assert_eq!(rows(&store.view(), b"", 9), ["a2=new", "a3=new"]);
}

#[test]
fn a_replaced_state_is_whole_and_an_interrupted_one_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut batch = store.batch();
    batch.put(b"old", b"1");
    store.commit(batch, &[]).unwrap();
    let all = |store: &Store| -> Vec<(Vec<u8>, Vec<u8>)> {
        store.view().rows().map(Result::unwrap).collect()
    };
    let torn = (0..3000u32)
        .map(|n| Ok((n.to_be_bytes().to_vec(), vec![])))
        .chain([Err(io::Error::other("the snapshot is cut short"))]);
    assert!(store.replace_state(torn, &[]).is_err());
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.view().get(b"old").unwrap().unwrap(), b"1");
    assert_eq!(all(&store), [(b"old".to_vec(), b"1".to_vec())]);
    let rows: Vec<_> = (0..3000u32)
        .map(|n| (n.to_be_bytes().to_vec(), b"new".to_vec()))
        .collect();
    store
        .replace_state(
            rows.clone().into_iter().map(Ok),
            &[(b"applied", b"9".to_vec())],
        )
        .unwrap();
    assert_eq!(all(&store), rows);
    assert_eq!(store.view().get(b"old").unwrap(), None);
    drop(store);
    let store = open(dir.path());
    assert_eq!(all(&store), rows);
    assert_eq!(store.meta(b"applied").unwrap().unwrap(), b"9");
}

/// A number of RocksDB's own statistics.
pub(crate) fn counter(statistics: Result<Option<String>, rocksdb::Error>, name: &str) -> u64 {
    let statistics = statistics.unwrap().unwrap();
    let line = statistics.lines().find(|line| line.starts_with(name));
    let count = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    count.unwrap_or_else(|| panic!("no counter {name}"))
}

/// A copy of the directory, as if the process had been killed now. It begins again if RocksDB deletes a file meanwhile.
fn as_if_killed(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir_in(dir.parent().unwrap()).unwrap();
    if copy_files(dir, copy.path()) {
        copy
    } else {
        as_if_killed(dir)
    }
}

/// Returns false if a file has gone meanwhile.
fn copy_files(from: &Path, to: &Path) -> bool {
    std::fs::create_dir_all(to).unwrap();
    let mut files = std::fs::read_dir(from).unwrap().map(Result::unwrap);
    files.all(|file| {
        let (from, to) = (file.path(), to.join(file.file_name()));
        if from.is_dir() {
            return copy_files(&from, &to);
        }
        let copied = std::fs::copy(&from, to);
        assert!(copied.is_ok() || !from.exists(), "{copied:?}");
        copied.is_ok()
    })
}

/// Set in the child of [`what_was_called_durable_survives_kill_9`].
const CHILD: &str = "HOLDFAST_TEST_KILL_CHILD";

#[test]
fn what_was_called_durable_survives_kill_9() {
    if let Some(dir) = std::env::var_os(CHILD) {
        child(&PathBuf::from(dir));
    }
    let dir = tempfile::tempdir().unwrap();
    for round in 0..5u64 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "tests::what_was_called_durable_survives_kill_9",
                "--exact",
                "--nocapture",
            ])
            .env(CHILD, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let reports = Arc::new(Mutex::new(Vec::new()));
        let reader = std::thread::spawn({
            let reports = reports.clone();
            move || {
                for line in lines.map_while(Result::ok) {
                    reports.lock().push(line);
                }
            }
        });
        // Wait until the child has reported something, then kill it at a random moment.
        while !reports
            .lock()
            .iter()
            .any(|line| line.contains("durable-entry"))
        {
            std::thread::sleep(Duration::from_millis(2));
        }
        std::thread::sleep(Duration::from_millis(13 * (round + 1)));
        child.kill().unwrap();
        child.wait().unwrap();
        reader.join().unwrap();
        let reports = reports.lock();
        let last = |kind: &str| -> Option<u64> {
            reports
                .iter()
                .filter_map(|line| line.rsplit_once(kind)?.1.trim().parse().ok())
                .max()
        };
        let (store, bodies) = open_in(dir.path(), options());
        let entry = last("durable-entry ").unwrap();
        assert!(
            store.log_bounds().unwrap().unwrap().1 >= entry,
            "entry {entry} was lost"
        );
        assert_eq!(indexes(&store).first(), Some(&0));
        if let Some(body) = last("durable-body ") {
            for n in 0..=body {
                assert_eq!(
                    read_body(&bodies, n).unwrap(),
                    content(n, 10_000),
                    "body {n} was lost"
                );
            }
        }
    }
}

/// Appends entries until it is killed, and reports which are durable.
fn child(dir: &Path) -> ! {
    let (store, bodies) = open_in(dir, options());
    let mut index = store.log_bounds().unwrap().map_or(0, |(_, last)| last + 1);
    let mut body = bodies
        .ids(None, usize::MAX)
        .unwrap()
        .len()
        .saturating_sub(1) as u64;
    let report = |text: String| {
        let mut out = io::stdout().lock();
        // If the parent is gone, this process ends soon too.
        let _gone = writeln!(out, "{text}").and_then(|()| out.flush());
    };
    loop {
        let entry = index;
        store
            .append(vec![(entry, entry.to_string())], move |result| {
                result.unwrap();
                report(format!("durable-entry {entry}"));
            })
            .unwrap();
        index += 1;
        let n = body;
        let mut writer = bodies.begin(id(n));
        writer.write(content(n, 10_000).into()).unwrap();
        let digest = writer.digest();
        writer.finish(10_000, digest, move |result| {
            result.unwrap();
            report(format!("durable-body {n}"));
        });
        body += 1;
        std::thread::sleep(Duration::from_micros(300));
    }
}
