//! A ledger in memory, for tests.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::{
    Batch, Command, KvError, KvRead, Member, MemoryKv, Observation, Outcome, PolicyChange, Primary,
    Reply, Row, Verdict, Zone, ZoneCheck, apply_batch, query,
};
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, NodeId, Recipient, Timestamp};

use super::state::{DomainState, Service, States};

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

    pub(crate) fn enter(&mut self, command: Command) -> Reply {
        self.index += 1;
        let batch = Batch {
            at: self.now,
            commands: vec![command],
        };
        let mut replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new()).unwrap();
        assert!(!matches!(replies[0], Reply::Refused(_)), "{replies:?}");
        replies.remove(0)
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

    pub(crate) fn pass(&mut self, time: Duration) {
        self.now = self.now.plus(time);
    }

    pub(crate) fn set(&mut self, name: &str, change: PolicyChange) {
        let domain = domain(name);
        self.enter(Command::SetPolicy { domain, change });
    }

    /// Records that the zone names the node `n1.example`, or what its fault is.
    pub(crate) fn read_zone(&mut self, name: &str, fault: Result<&str, &str>) {
        let zone = fault.map_err(str::to_owned).map(|fault| Zone {
            nodes: vec!["n1.example".to_owned()],
            fault: fault.to_owned(),
            fix: "add the lines of `domain dns`".to_owned(),
        });
        let checks = vec![ZoneCheck {
            domain: domain(name),
            zone,
            members: 0,
        }];
        self.enter(Command::RecordZones { checks });
    }

    pub(crate) fn observe(&mut self, name: &str, is_up: bool) {
        let down = (!is_up).then(|| "connection refused".to_owned());
        let seen = vec![Observation {
            domain: domain(name),
            down,
        }];
        self.enter(Command::Observe {
            node: NodeId(1),
            seen,
        });
    }

    /// The primary answers about the oldest queued message.
    pub(crate) fn settle(&mut self, name: &str, verdict: Verdict, reply: &str) {
        let (domain, node) = (domain(name), NodeId(1));
        let row = query::queued(&self.kv, &domain, None, 1).unwrap().remove(0);
        let acquire = Command::AcquireLease {
            domain: domain.clone(),
            node,
            ttl_ms: 10_000,
        };
        let Reply::Lease { epoch, .. } = self.enter(acquire) else {
            panic!("there is one node");
        };
        let outcomes = vec![Outcome {
            message: row.message,
            recipient: 0,
            verdict,
            reply: reply.to_owned(),
        }];
        self.enter(Command::Settle {
            domain,
            node,
            epoch,
            outcomes,
        });
    }

    /// In a cluster whose one node takes mail.
    pub(crate) fn state(&self, name: &str) -> DomainState {
        let live = Some(Arc::new(["n1.example".to_owned()].into()));
        self.state_with(
            name,
            &Service {
                obstacle: None,
                live,
            },
        )
    }

    pub(crate) fn state_with(&self, name: &str, service: &Service) -> DomainState {
        States::new(&self.kv, service, self.now)
            .of(&domain(name))
            .unwrap()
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
