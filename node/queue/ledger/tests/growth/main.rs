//! Nothing gets slower with the depth of a queue, or larger with the age of a cluster.

mod age;
#[path = "../bootstrap/mod.rs"]
mod bootstrap;
mod depth;
mod erasure;
mod people;
mod sent_list;
mod width;

use std::cell::Cell;
use std::collections::BTreeSet;

use holdfast_ledger::{
    AttemptResult, AttemptStatus, Batch, Command, Disposal, Kv, KvError, KvRead, MemoryKv, Primary,
    Reply, Row, apply_batch, level, query,
};
use holdfast_mail::{
    Address, Authentication, BodyRef, Domain, Envelope, MessageId, NodeId, Proof, Recipient,
    ReversePath, Timestamp,
};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const NODE: NodeId = NodeId(1);
const HOME: &str = "home.example";

/// The rows that one command may change, because all customers wait for it.
const CHANGED_ROWS_MAX: usize = 1_500;
/// A Sweep has a limit for each of several tables.
const SWEPT_ROWS_MAX: usize = 4 * CHANGED_ROWS_MAX;

/// Rows in memory. Like a store before its compaction, it steps over the deleted rows in a scan.
#[derive(Default)]
struct Store {
    rows: MemoryKv,
    deleted: BTreeSet<Vec<u8>>,
    stepped_over: Cell<usize>,
    changed: BTreeSet<Vec<u8>>,
}

impl KvRead for Store {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.rows.get(key)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let rows = self.rows.scan(prefix, from, limit)?;
        let last = rows.last().filter(|_| rows.len() == limit);
        let is_passed =
            |key: &&Vec<u8>| key.starts_with(prefix) && last.is_none_or(|(last, _)| *key < last);
        let passed = self
            .deleted
            .range(prefix.max(from).to_vec()..)
            .take_while(is_passed)
            .count();
        self.stepped_over.update(|all| all + passed);
        Ok(rows)
    }
}

impl Kv for Store {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.changed.insert(key.to_vec());
        self.deleted.remove(key);
        self.rows.put(key, value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.changed.insert(key.to_vec());
        self.deleted.insert(key.to_vec());
        self.rows.delete(key);
    }
}

/// A cluster with one node and one domain.
struct World {
    kv: Store,
    index: u64,
    now: u64,
    /// The tables that have had a row after some command.
    used: BTreeSet<u8>,
}

impl World {
    fn at_level(level: u32) -> Self {
        let mut world = Self {
            kv: Store::default(),
            index: 0,
            now: 1_800_000_000_000,
            used: BTreeSet::new(),
        };
        world.enter(bootstrap::at_level(level));
        let host = "mx.example".into();
        let port = 25;
        world.enter(Command::SetDomain {
            domain: domain(HOME),
            primary: Primary { host, port },
            must_be_new: true,
            must_exist: false,
        });
        world
    }

    /// Each command takes a millisecond, none is refused, and none changes many rows.
    fn enter(&mut self, command: Command) -> Reply {
        (self.index, self.now) = (self.index + 1, self.now + 1);
        let batch = Batch {
            at: Timestamp(self.now),
            commands: vec![command],
        };
        let reply = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new())
            .unwrap()
            .remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}: {batch:?}");
        let changed = std::mem::take(&mut self.kv.changed).len();
        let most = match batch.commands[0] {
            Command::Sweep => SWEPT_ROWS_MAX,
            _ => CHANGED_ROWS_MAX,
        };
        assert!(changed <= most, "{changed} rows changed: {batch:?}");
        let mut from = vec![0];
        while let Some((key, _)) = self.kv.rows.scan(&[], &from, 1).unwrap().pop() {
            self.used.insert(key[0]);
            from = vec![key[0] + 1];
        }
        reply
    }

    fn new_id(&self) -> MessageId {
        MessageId::new(Timestamp(self.now), self.index.into())
    }

    fn envelope(&self, from: &str, to: &str) -> Envelope {
        let address = |text| Address::parse(text, false).unwrap();
        let id = self.new_id();
        let len = 100;
        let digest = [0; 32];
        let mut envelope = Envelope::new(
            BodyRef { id, len, digest },
            vec![Recipient::new(address(to))],
        );
        if !from.is_empty() {
            envelope.authentication = Some(Authentication {
                proof: Proof::Unknown,
                ..Authentication::by_login()
            });
            envelope.reverse_path = ReversePath::Mailbox(address(from));
        }
        envelope
    }

    fn accept(&mut self, to: &str) -> MessageId {
        let mut envelope = self.envelope("ann@sender.example", &format!("joe@{to}"));
        level::fit(&mut envelope, query::level(&self.kv).unwrap());
        let id = envelope.id;
        self.enter(Command::Accept { envelope });
        id
    }

    /// Records the primary's answer under a new lease, which is never released.
    fn settle(&mut self, to: &str, message: MessageId, verdict: AttemptStatus) {
        let acquire = Command::AcquireLease {
            domain: domain(to),
            node: NODE,
            ttl_ms: 6_000,
        };
        let Reply::Lease { epoch, .. } = self.enter(acquire) else {
            panic!("no other node has the lease");
        };
        let outcome = AttemptResult {
            message,
            recipient: 0,
            verdict,
            reply: "an answer".into(),
            is_by_filter: false,
            is_client_named: false,
        };
        self.enter(Command::Settle {
            domain: domain(to),
            node: NODE,
            epoch,
            outcomes: vec![outcome],
        });
    }

    fn dispose(&mut self, to: &str, how: Disposal, message: MessageId) {
        let disposed = self.enter(Command::Dispose {
            domain: domain(to),
            how,
            messages: vec![message],
            queued: how == Disposal::Discard,
            by: "ann".into(),
            states: Vec::new(),
        });
        assert!(
            matches!(disposed, Reply::Disposed { messages: 1, .. }),
            "{disposed:?}"
        );
    }

    /// What the leader does every hour.
    fn sweep(&mut self) {
        while self.enter(Command::Sweep) == (Reply::Swept { more: true })
            || query::is_sweeping_answers(&self.kv).unwrap()
        {}
    }
}

fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}
