//! At the feature level of the previous release, `apply` does exactly what that release did. Otherwise old and new
//! nodes would differ during an upgrade.
//!
//! `released/0.6.0-level10.gz` is a [`Recording`] of random logs that the ledger of 0.6.0 applied. It never changes: a
//! difference is a fault of today's code. `LOG=NAME` with `--nocapture` prints what each entry of one log does. This
//! file also compiles in a checkout of the release, so the two outputs can be compared.
//!
//! The next release records its logs in a checkout of its own commit, in the same way:
//!
//! 1. Collect the entries that the scenarios, the models and `allowances.rs` apply.
//! 2. Make thousands of logs from them. Play one to three sources, in turn or interleaved, and move their times, ids
//!    and positions to the new log. Change a field now and then, let the clock jump by seconds to months, and add what
//!    nodes would propose for the rows: leases, outcomes, reviews, notifications and sweeps. Drop most refused commands,
//!    and all that the release proposes only at a lower level.
//! 3. Let half of the logs begin with older rows. Those in this recording come from levels 4 to 9, and can be used again
//!    after a `RaiseLevel`.
//! 4. Compile the ledger with `-C instrument-coverage`. Keep each scenario once, and then the logs that reach the most
//!    new code for their size.

use std::collections::BTreeSet;
use std::env;
use std::fmt::Write as _;

use holdfast_ledger::{
    Batch, Command, Kv, KvError, KvRead, MemoryKv, Replies, Reply, Row, apply_batch,
};
use prost::Message;

const RECORDING: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/released/0.6.0-level10.gz"
);

const ENTRIES_MIN: usize = 35_000;
const LOGS_WITH_OLD_ROWS_MIN: usize = 400;

/// 0.6.0 has four more commands, which it proposes only below level 10.
const VERBS_MIN: usize = 152;

#[derive(Message)]
struct Recording {
    #[prost(message, repeated, tag = "1")]
    logs: Vec<RecordedLog>,
}

#[derive(Message)]
struct RecordedLog {
    #[prost(string, tag = "1")]
    name: String,
    /// The state before the first entry. It is empty if the log begins with `Bootstrap`.
    #[prost(message, repeated, tag = "2")]
    rows: Vec<RecordedRow>,
    #[prost(message, repeated, tag = "3")]
    entries: Vec<RecordedEntry>,
    /// The [`DigestedKv::digest`] after each entry. Inside the entries, these would hinder the compression.
    #[prost(fixed32, repeated, tag = "4")]
    digests: Vec<u32>,
}

#[derive(Message)]
struct RecordedRow {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    value: Vec<u8>,
}

#[derive(Message)]
struct RecordedEntry {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(bytes, tag = "2")]
    batch: Vec<u8>,
    #[prost(bytes, tag = "3")]
    replies: Vec<u8>,
}

#[test]
fn the_logs_of_the_previous_release_give_its_rows_and_replies() {
    let only = env::var("LOG").ok();
    let mut logs = recording().logs;
    logs.retain(|log| only.as_ref().is_none_or(|name| *name == log.name));
    assert!(!logs.is_empty(), "there is no such log");
    let differences: Vec<_> = logs
        .iter()
        .filter_map(|log| replay(log, only.is_some()).err())
        .collect();
    assert!(
        differences.is_empty(),
        "{} of {} logs differ:\n{}",
        differences.len(),
        logs.len(),
        differences.join("\n")
    );
}

#[test]
fn the_logs_carry_out_all_commands_also_on_old_rows() {
    let logs = recording().logs;
    let with_old_rows = logs.iter().filter(|log| !log.rows.is_empty()).count();
    assert!(with_old_rows >= LOGS_WITH_OLD_ROWS_MIN, "{with_old_rows}");

    let entries: Vec<_> = logs.iter().flat_map(|log| &log.entries).collect();
    assert!(entries.len() >= ENTRIES_MIN, "{} entries", entries.len());

    let mut verbs = BTreeSet::new();
    for entry in entries {
        let commands = Batch::decode(&entry.batch).unwrap().commands;
        let replies = Replies::decode(&entry.replies).unwrap().0;
        for (command, reply) in commands.iter().zip(replies) {
            if !matches!(reply, Reply::Refused(_)) {
                verbs.extend([command.verb(), innermost(command).verb()]);
            }
        }
    }
    assert!(verbs.len() >= VERBS_MIN, "{}: {verbs:?}", verbs.len());
}

fn recording() -> Recording {
    let unpacked = std::process::Command::new("gzip")
        .args(["-dc", RECORDING])
        .output()
        .expect("gzip is installed");
    assert!(unpacked.status.success(), "{RECORDING} cannot be read");
    Recording::decode(&unpacked.stdout[..]).unwrap()
}

/// The error describes the first entry that differs.
fn replay(log: &RecordedLog, prints_entries: bool) -> Result<(), String> {
    assert_eq!(log.entries.len(), log.digests.len());
    let mut kv = DigestedKv::default();
    for row in &log.rows {
        kv.put(&row.key, &row.value);
    }
    for (entry, digest) in log.entries.iter().zip(&log.digests) {
        let place = format!("log {}, entry {}", log.name, entry.index);
        let batch = Batch::decode(&entry.batch).map_err(|error| format!("{place}: {error}"))?;
        let place = format!("{place}, {}", verbs(&batch));
        kv.written.clear();
        let replies = apply_batch(&mut kv, entry.index, &batch, &mut Vec::new())
            .map(Replies)
            .map_err(|error| format!("{place}: {error}"))?;
        if prints_entries {
            println!("{place}: {}", hex(&entry.batch));
            println!("  {replies:?}\n{}", kv.written_rows());
        }
        if replies.encode() != entry.replies {
            let released = Replies::decode(&entry.replies);
            return Err(format!("{place}: {replies:?} instead of {released:?}"));
        }
        if kv.digest() != *digest {
            return Err(format!("{place}: the rows differ"));
        }
    }
    Ok(())
}

fn verbs(batch: &Batch) -> String {
    let commands = batch.commands.iter();
    let verbs: Vec<_> = commands.map(|it| innermost(it).verb()).collect();
    verbs.join(" + ")
}

fn innermost(command: &Command) -> &Command {
    match command {
        Command::Audited { command, .. } | Command::Receive { command, .. } => innermost(command),
        _ => command,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Rows with the sum of their hashes, so that a digest of all rows does not have to read them.
#[derive(Default)]
struct DigestedKv {
    rows: MemoryKv,
    sum: u64,
    written: BTreeSet<Vec<u8>>,
}

impl DigestedKv {
    fn digest(&self) -> u32 {
        (self.sum >> 32) as u32
    }

    fn written_rows(&self) -> String {
        let mut text = String::new();
        for key in &self.written {
            let value = self.rows.get(key).unwrap();
            let value = value.map_or("deleted".to_owned(), |value| hex(&value));
            writeln!(text, "  {} = {value}", hex(key)).unwrap();
        }
        text
    }
}

impl KvRead for DigestedKv {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.rows.get(key)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        self.rows.scan(prefix, from, limit)
    }
}

impl Kv for DigestedKv {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.delete(key);
        self.sum = self.sum.wrapping_add(row_hash(key, value));
        self.rows.put(key, value);
    }

    fn delete(&mut self, key: &[u8]) {
        if let Some(old) = self.rows.get(key).unwrap() {
            self.sum = self.sum.wrapping_sub(row_hash(key, &old));
        }
        self.rows.delete(key);
        self.written.insert(key.to_vec());
    }
}

/// FNV-1a. The value comes first, so that its last byte also reaches the upper half of the hash.
fn row_hash(key: &[u8], value: &[u8]) -> u64 {
    let key_len = (key.len() as u64).to_le_bytes();
    let bytes = value.iter().chain(key).chain(&key_len);
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}
