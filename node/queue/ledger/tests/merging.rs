//! Domains that an older version stored under two names become one, in any situation. No mail is lost or doubled,
//! and all counts stay exact.

mod audit;
mod bootstrap;

use std::collections::BTreeSet;

use holdfast_ledger::mail::domain::names;
use holdfast_ledger::{
    Batch, Command, Disposal, MemoryKv, Outcome, PlanChange, PolicyChange, Primary, Reply, Route,
    Verdict, apply_batch, level, query,
};
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, NodeId, Recipient, Timestamp};

const START: u64 = 1_800_000_000_000;

const NAMES: [&str; 10] = [
    "grün.test",
    "xn--grn-ioa.test",
    "pc.grün.test",
    "pc.xn--grn-ioa.test",
    "PC.Grün.test",
    "büro.xn--grn-ioa.test",
    "xn--bro-hoa.xn--grn-ioa.test",
    "xn--bro-hoa.grün.test",
    "café.example",
    "xn--caf-dma.example",
];

#[test]
fn every_message_arrives_under_its_domains_own_name() {
    for seed in 0..300 {
        let mut world = World::new(seed);
        for _ in 0..100 {
            world.now += world.below(100_000);
            let command = world.command();
            world.enter(command);
        }
        let before = queued(&world.kv);
        world.merge();
        assert_eq!(queued(&world.kv), before, "seed {seed}");
        world.deliver_all();
        assert_eq!(
            query::total(&world.kv),
            Ok(query::Counts::default()),
            "seed {seed}"
        );
    }
}

/// Message and recipient of all mail in any state, for both names.
fn queued(kv: &MemoryKv) -> Vec<(MessageId, u32)> {
    let mut found = Vec::new();
    for domain in query::domains_with_mail(kv, None, usize::MAX).unwrap() {
        let rows = [
            query::queued(kv, &domain, None, usize::MAX),
            query::refused(kv, &domain, usize::MAX),
            query::on_hold(kv, &domain, None, usize::MAX),
        ];
        for row in rows.into_iter().flat_map(Result::unwrap) {
            found.extend(row.pending.iter().map(|to| (row.message, *to)));
        }
    }
    found.sort_unstable();
    let distinct: BTreeSet<_> = found.iter().collect();
    assert_eq!(distinct.len(), found.len(), "nothing is queued twice");
    found
}

struct World {
    random: u64,
    kv: MemoryKv,
    index: u64,
    now: u64,
    messages: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            kv: MemoryKv::new(),
            index: 0,
            now: START,
            messages: 0,
        };
        world.enter(bootstrap::at_level(level::NEWEST));
        world.enter(Command::SetPlan {
            name: "basic".to_owned(),
            change: PlanChange {
                currency: Some("EUR".to_owned()),
                ..PlanChange::default()
            },
            must_be_new: true,
            must_exist: false,
        });
        world
    }

    fn command(&mut self) -> Command {
        let domain = self.domain();
        match self.below(18) {
            0 | 1 => Command::SetDomain {
                domain,
                primary: Primary {
                    host: "mx.example".to_owned(),
                    port: 25,
                },
                must_be_new: false,
                must_exist: false,
            },
            2 => Command::SetRoute {
                domain,
                route: Route {
                    direct: self.below(4) > 0,
                    ..Route::default()
                },
            },
            3 => Command::Subscribe {
                domain,
                plan: Some("basic".to_owned()),
                extra_steps: None,
                follow: false,
            },
            4 => Command::SetPolicy {
                domain,
                change: PolicyChange {
                    listed_only: Some(self.below(2) == 0),
                    ..PolicyChange::default()
                },
            },
            5 => Command::SetRecipients {
                domain,
                add: vec![self.below(5).to_string()],
                remove: vec![],
                clear: false,
            },
            6 => Command::AcquireLease {
                domain,
                node: NodeId(1),
                ttl_ms: 600_000,
            },
            7 | 8 => self.settle(domain),
            9 => Command::Dispose {
                domain,
                how: [Disposal::Hold, Disposal::Delete, Disposal::Release][self.below(3) as usize],
                messages: vec![],
                queued: false,
                by: "ann".to_owned(),
                states: Vec::new(),
            },
            10 => Command::RemoveDomain { domain },
            11 => Command::StageRecipients {
                domain,
                import: self.import(),
                piece: 1,
                add: vec![self.below(5).to_string()],
                remove: vec![],
            },
            12 => Command::ImportRecipients {
                domain,
                import: self.import(),
                clear: self.below(2) == 0,
                added: 1,
                removed: 0,
            },
            _ => self.accept(),
        }
    }

    /// One of a few ids, so that some imports are both staged and completed.
    fn import(&mut self) -> MessageId {
        MessageId::new(Timestamp(START), self.below(4).into())
    }

    fn accept(&mut self) -> Command {
        self.messages += 1;
        let id = MessageId::new(Timestamp(self.now), self.messages.into());
        let recipients = (0..1 + self.below(4))
            .map(|n| Address::from_stored(&format!("{n}@{}", self.name())).unwrap())
            .map(Recipient::new)
            .collect();
        let body = BodyRef {
            id,
            len: self.below(1000),
            digest: [0; 32],
        };
        Command::Accept {
            envelope: Envelope {
                smtputf8: true,
                ..Envelope::new(body, recipients)
            },
        }
    }

    /// A result for the first queued message of the domain, under its lease.
    fn settle(&mut self, domain: Domain) -> Command {
        let lease = query::lease(&self.kv, &domain).unwrap();
        let queued = query::queued(&self.kv, &domain, None, 1).unwrap();
        let verdicts = [Verdict::Delivered, Verdict::Deferred, Verdict::Refused];
        let outcomes = queued
            .iter()
            .flat_map(|row| row.pending.iter().map(|to| (row.message, *to)))
            .map(|(message, recipient)| Outcome {
                message,
                recipient,
                verdict: verdicts[self.below(3) as usize],
                reply: String::new(),
            })
            .collect();
        Command::Settle {
            domain,
            node: NodeId(1),
            epoch: lease.map_or(0, |lease| lease.epoch),
            outcomes,
        }
    }

    /// Merges the names as the leader does.
    fn merge(&mut self) {
        for _ in 0..100 {
            let pairs = names::to_merge(&self.kv).unwrap();
            if pairs.is_empty() {
                return;
            }
            for (from, into) in pairs {
                self.enter(Command::MergeDomain { from, into });
            }
            self.now += 20_000;
        }
        panic!("{:?} stay two", names::to_merge(&self.kv));
    }

    /// Delivers everything, so that all counts must become zero.
    fn deliver_all(&mut self) {
        for domain in query::domains_with_mail(&self.kv, None, usize::MAX).unwrap() {
            assert_eq!(Domain::parse(domain.as_str()).as_ref(), Ok(&domain));
            self.enter(Command::Dispose {
                domain,
                how: Disposal::Discard,
                messages: vec![],
                queued: true,
                by: "ann".to_owned(),
                states: Vec::new(),
            });
        }
    }

    fn enter(&mut self, command: Command) -> Reply {
        self.index += 1;
        let batch = Batch {
            at: Timestamp(self.now),
            commands: vec![command],
        };
        let batch = Batch::decode(&batch.encode()).unwrap();
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new()).unwrap();
        audit::audit(&self.kv);
        replies.into_iter().next().unwrap()
    }

    fn name(&mut self) -> &'static str {
        NAMES[self.below(NAMES.len() as u64) as usize]
    }

    fn domain(&mut self) -> Domain {
        Domain::from_stored(self.name()).unwrap()
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % limit
    }
}
