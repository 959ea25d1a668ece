//! Domains that an older version stored under two names become one, in any situation. No mail is lost or doubled,
//! and all counts stay exact.

use std::collections::BTreeSet;

use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{AttemptStatus, Batch, Command, Disposal, PolicyChange, Route, query};
use holdfast_mail::{Address, Domain, MessageId, Timestamp};

use crate::commands::{self, NODE};
use crate::{ALL, Random, START, Who, World, audit, pending};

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
    for seed in 0..300_u64 {
        let random = Random::Linear {
            state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            increment: 1_442_695_040_888_963_407,
        };
        let mut world = World::<Merging>::new(random, START);
        world.enter(commands::bootstrap());
        world.enter(commands::set_plan("basic", None, true));
        for _ in 0..100 {
            world.now += world.below(100_000);
            let command = world.command();
            world.enter(command);
        }
        let before = world.all_open();
        world.merge();
        assert_eq!(world.all_open(), before, "seed {seed}");
        world.deliver_all();
        assert_eq!(
            query::total(&world.kv),
            Ok(query::Counts::default()),
            "seed {seed}"
        );
    }
}

#[derive(Default)]
struct Merging {
    messages: u64,
}

impl World<Merging> {
    /// The open recipients in any state, for both names.
    fn all_open(&self) -> BTreeSet<Who> {
        let mut found = BTreeSet::new();
        for domain in query::domains_with_mail(&self.kv, None, ALL).unwrap() {
            for (who, _) in self.open(&domain) {
                assert!(found.insert(who), "nothing is queued twice");
            }
        }
        found
    }

    fn command(&mut self) -> Command {
        let domain = self.domain();
        match self.below(18) {
            0 | 1 => commands::set_domain(domain, false),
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
                node: NODE,
                ttl_ms: 600_000,
            },
            7 | 8 => self.settle(domain),
            9 => {
                let how = self.pick(&[Disposal::Hold, Disposal::Delete, Disposal::Release]);
                commands::dispose(domain, how, &[], false, &[])
            }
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
        self.model.messages += 1;
        let id = MessageId::new(Timestamp(self.now), self.model.messages.into());
        let to = (0..1 + self.below(4))
            .map(|n| Address::from_stored(&format!("{n}@{}", self.pick(&NAMES))).unwrap())
            .collect();
        let mut envelope = commands::envelope(id, self.below(1000), to);
        envelope.smtputf8 = true;
        Command::Accept { envelope }
    }

    /// A result for the first queued message of the domain, under its lease.
    fn settle(&mut self, domain: Domain) -> Command {
        let lease = query::lease(&self.kv, &domain).unwrap();
        let queued = query::queued(&self.kv, &domain, None, 1).unwrap();
        let choices = [
            AttemptStatus::Delivered,
            AttemptStatus::Deferred,
            AttemptStatus::Refused,
        ];
        let verdicts: Vec<_> = (pending(queued).into_iter())
            .map(|who| (who, self.pick(&choices)))
            .collect();
        commands::settle(domain, lease.map_or(0, |lease| lease.epoch), &verdicts, "")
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
        for domain in query::domains_with_mail(&self.kv, None, ALL).unwrap() {
            assert_eq!(Domain::parse(domain.as_str()).as_ref(), Ok(&domain));
            self.enter(commands::dispose(domain, Disposal::Discard, &[], true, &[]));
        }
    }

    /// The names pass through the bytes of the log.
    fn enter(&mut self, command: Command) {
        let batch = Batch::decode(&self.batch(command).encode()).unwrap();
        self.apply(&batch);
        audit::audit(&self.kv);
    }

    fn domain(&mut self) -> Domain {
        Domain::from_stored(self.pick(&NAMES)).unwrap()
    }
}
