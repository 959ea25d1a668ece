//! Below level 6, `apply` does what the second release 0.1.0 did. Otherwise old and new nodes would differ during an
//! upgrade.
//!
//! `released/0.1.0-level5.log` has random logs that the ledger of that release applied: mail, outcomes, reviews,
//! notifications, manual changes, settings and merges. A line is an entry: its index, its bytes, and a digest of all
//! rows and of the replies afterwards. The file never changes.

use holdfast_ledger::{Batch, MemoryKv, Replies, apply_batch};

#[test]
fn an_old_log_gives_the_rows_and_replies_of_its_release() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/released/0.1.0-level5.log"
    );
    let log = std::fs::read_to_string(path).unwrap();
    assert!(log.lines().count() >= 1_000, "the log is missing");
    let mut kv = MemoryKv::new();
    for (number, line) in (1..).zip(log.lines()) {
        let [index, entry, expected] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("line {number}");
        };
        if index == "1" {
            kv = MemoryKv::new();
        }
        let batch = Batch::decode(&from_hex(entry)).unwrap();
        let replies = apply_batch(&mut kv, index.parse().unwrap(), &batch, &mut Vec::new());
        let replies = Replies(replies.unwrap());
        let found = format!("{:016x}", digest(&kv, &replies.encode()));
        assert_eq!(found, expected, "line {number}: {batch:?}, {replies:?}");
    }
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// FNV-1a.
fn digest(kv: &MemoryKv, replies: &[u8]) -> u64 {
    let rows = kv.rows().flat_map(|(key, value)| key.iter().chain(value));
    rows.chain(replies)
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
        })
}
