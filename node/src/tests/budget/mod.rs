//! What one message costs three nodes, held to `budget.txt`. A change that moves a count must change that file too:
//! `BLESS=1 ops/test budget` writes it.
//!
//! Port 25, the sender checks and the delivery are real, and run in the simulation with default settings. Messages
//! come one at a time, so none shares an entry or a flush. Two rules keep background work out of the counts:
//!
//! - A read counts only if its task handles mail: the task writes to a store, or reads a key with a message's id.
//! - Timers and lost races only add work. So each node's count is its second lowest among many equal messages. The
//!   lowest may be of a message whose fingerprint shares a cached row.
//!
//! Work that is done once for many messages is not counted, such as reading a page of the queue or deleting bodies.
//! `ops/bench/run counts` includes batches, and what is not exact. `HOLDFAST_SEEDS=7` gives this test other delays.

mod outage;

use std::collections::HashSet;
use std::fs;

use holdfast_cluster::simulation::stage::Stage;
use holdfast_mail::MessageId;
use holdfast_storage::cost::{Access, Cost};

use outage::Outage;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/budget/budget.txt");

/// At the node that delivers, only about one turn in ten has no timer and no lost race.
const MESSAGES: usize = 108;

/// The table of removed nodes. Each request between nodes reads it, heartbeats too, so these reads are not counted.
const REMOVED: u8 = 0x11;

/// So many messages at each end of the queue are left out, because they create or remove the domain's rows.
const ENDS: usize = 4;

const LINES: [(Cost, &str); 10] = [
    (Cost::LogEntries, "entries appended to a log"),
    (Cost::LogBytes, "bytes appended to a log"),
    (Cost::Flushes, "flushes"),
    (Cost::Reads, "reads of the state"),
    (Cost::UncachedReads, "rows read from RocksDB"),
    (Cost::UncachedScans, "ranges read from RocksDB"),
    (Cost::RowsWritten, "rows written or deleted"),
    (Cost::BodyReads, "reads of a body store"),
    (Cost::BodyWrites, "writes to a body store"),
    (Cost::BodyBytes, "bytes written to a body store"),
];

/// The accesses for each message.
struct Costs(Vec<Vec<Access>>);

impl Costs {
    /// `turns` has all that the nodes did during each message's turn. A read with a message's id counts for that
    /// message in any turn, because the delivery reads ahead.
    fn attribute(ids: &[MessageId], turns: Vec<Vec<Access>>) -> Self {
        let named = |access: &Access| {
            let is_in_key = |id: &MessageId| access.key.windows(16).any(|it| it == id.to_bytes());
            ids.iter().position(is_in_key)
        };
        let handles_mail = |access: &&Access| !is_read(access.cost) || named(access).is_some();
        let of_mail = turns.iter().flatten().filter(handles_mail);
        let tasks: HashSet<_> = of_mail.map(|access| access.task).collect();
        let counts = |it: &Access| tasks.contains(&it.task) && !it.key.starts_with(&[REMOVED]);
        let mut messages: Vec<_> = ids.iter().map(|_| Vec::new()).collect();
        for (turn, accesses) in turns.into_iter().enumerate() {
            for access in accesses.into_iter().filter(counts) {
                messages[named(&access).unwrap_or(turn)].push(access);
            }
        }
        Self(messages.drain(ENDS..MESSAGES - ENDS).collect())
    }

    /// Also prints the details, which a failed test shows.
    fn of_all_hosts(&self, cost: Cost) -> usize {
        let of_host = |host| {
            let counts = |access: &&Access| access.host == host && access.cost == cost;
            let sum = |all: &Vec<Access>| all.iter().filter(counts).map(|it| it.amount).sum();
            let sums: Vec<usize> = self.0.iter().map(sum).collect();
            let mut ranks: Vec<usize> = (0..sums.len()).collect();
            ranks.sort_by_key(|at| sums[*at]);
            let chosen = ranks[1];
            println!("{cost:?} at host {host}: {sums:?}");
            if is_read(cost) && cost != Cost::BodyReads {
                let reads = self.0[chosen].iter().filter(counts);
                let tables: Vec<_> = reads.filter_map(|it| it.key.first()).collect();
                println!("  tables: {tables:02x?}");
            }
            sums[chosen]
        };
        (0..Stage::HOSTS).map(of_host).sum()
    }
}

fn is_read(cost: Cost) -> bool {
    matches!(
        cost,
        Cost::Reads | Cost::UncachedReads | Cost::UncachedScans | Cost::BodyReads
    )
}

fn table(accepted: &Costs, delivered: &Costs) -> String {
    let [accepted, delivered] =
        [("accepted", accepted), ("delivered", delivered)].map(|(name, costs)| {
            println!("each message that is {name}:");
            LINES.map(|(cost, _)| costs.of_all_hosts(cost))
        });
    let mut table = format!(
        "{:40} accepted delivered\n",
        "a message of 10 KiB, sum of three nodes"
    );
    for (at, (_, what)) in LINES.iter().enumerate() {
        table += &format!("{what:40} {:8} {:9}\n", accepted[at], delivered[at]);
    }
    table
}

/// The table, with the budget above each line that differs.
fn compared(budget: &str, counted: &str) -> String {
    let mut budget = budget.lines();
    let line = |now| match budget.next().unwrap_or_default() {
        stated if stated == now => format!("        {now}\n"),
        stated => format!("budget  {stated}\nnow     {now}\n"),
    };
    counted.lines().map(line).collect()
}

#[test]
fn a_message_costs_what_the_budget_says() {
    let seed = std::env::var("HOLDFAST_SEEDS").ok();
    let mut outage = Outage::begin(seed.and_then(|it| it.parse().ok()).unwrap_or(0));
    let accepted = outage.accept(MESSAGES);
    let ids = outage.queued(0);
    let delivered = outage.deliver(MESSAGES);
    outage.end();
    let counted = table(
        &Costs::attribute(&ids, accepted),
        &Costs::attribute(&ids, delivered),
    );
    if std::env::var_os("BLESS").is_some() {
        fs::write(FILE, &counted).unwrap();
    }
    let budget = fs::read_to_string(FILE).unwrap();
    assert!(
        counted == budget,
        "the cost of a message has changed:\n\n{}\nIf that is meant, run `BLESS=1 ops/test budget`, and give the \
         reason in the commit.",
        compared(&budget, &counted)
    );
}
