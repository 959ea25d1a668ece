//! A ledger in memory, for the tests of this folder.

use holdfast_ledger::{Batch, Command, Member, MemoryKv, Primary, Reply, apply_batch};
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, NodeId, Recipient, Timestamp};

pub(super) struct TestState {
    pub(super) kv: MemoryKv,
    pub(super) now: Timestamp,
    index: u64,
}

pub(super) fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}

impl TestState {
    pub(super) fn at_level(level: u32) -> Self {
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

    pub(super) fn enter(&mut self, command: Command) {
        self.index += 1;
        let batch = Batch {
            at: self.now,
            commands: vec![command],
        };
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new()).unwrap();
        assert!(!matches!(replies[0], Reply::Refused(_)), "{replies:?}");
    }

    pub(super) fn add(&mut self, name: &str) {
        self.enter(Self::new_domain(name));
    }

    pub(super) fn new_domain(name: &str) -> Command {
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

    pub(super) fn accept(&mut self, name: &str) {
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
