//! A ledger in memory, for tests.

use std::cell::Cell;

use holdfast_ledger::{
    Batch, Command, KvError, KvRead, Member, MemoryKv, Primary, Reply, Row, apply_batch,
};
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, NodeId, Recipient, Timestamp};

pub(crate) struct TestState {
    pub(crate) kv: MemoryKv,
    pub(crate) now: Timestamp,
    index: u64,
}

pub(crate) fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}

impl TestState {
    pub(crate) fn at_level(level: u32) -> Self {
        let mut state = Self {
            kv: MemoryKv::new(),
            // 2027-01-15 08:00 UTC
            now: Timestamp(1_800_000_000_000),
            index: 0,
        };
        state.enter(Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: Vec::new(),
            ca_key: Vec::new(),
            first: Member {
                id: NodeId(1),
                name: "n1".to_owned(),
                region: "eu".to_owned(),
                cluster_address: "n1.example:7400".to_owned(),
                smtp_name: "n1.example".to_owned(),
                smtp_address: "n1.example:25".to_owned(),
            },
            level,
        });
        state
    }

    pub(crate) fn enter(&mut self, command: Command) {
        self.index += 1;
        let batch = Batch {
            at: self.now,
            commands: vec![command],
        };
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new()).unwrap();
        assert!(!matches!(replies[0], Reply::Refused(_)), "{replies:?}");
    }

    pub(crate) fn add(&mut self, name: &str) {
        self.enter(Self::new_domain(name));
    }

    pub(crate) fn new_domain(name: &str) -> Command {
        Command::SetDomain {
            domain: domain(name),
            primary: Primary {
                host: "mail.example".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        }
    }

    pub(crate) fn accept(&mut self, name: &str) {
        let body = BodyRef {
            id: MessageId::new(self.now, self.index.into()),
            len: 1,
            digest: [0; 32],
        };
        let to = Address::parse(&format!("joe@{name}"), false).unwrap();
        let envelope = Envelope::new(body, vec![Recipient::new(to)]);
        self.enter(Command::Accept { envelope });
    }
}

/// Counts what is read.
pub(crate) struct Counting<'a> {
    kv: &'a MemoryKv,
    /// Calls of `get` and `scan`.
    pub(crate) calls: Cell<usize>,
    pub(crate) rows: Cell<usize>,
}

impl<'a> Counting<'a> {
    pub(crate) fn new(kv: &'a MemoryKv) -> Self {
        Self {
            kv,
            calls: Cell::new(0),
            rows: Cell::new(0),
        }
    }

    fn count(&self, rows: usize) {
        self.calls.update(|calls| calls + 1);
        self.rows.update(|all| all + rows);
    }
}

impl KvRead for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.count(1);
        self.kv.get(key)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let rows = self.kv.scan(prefix, from, limit);
        rows.inspect(|rows| self.count(rows.len()))
    }
}
