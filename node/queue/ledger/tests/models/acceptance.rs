//! Random commands, compared with a very simple model: whether each recipient of every accepted message is waiting,
//! delivered or refused. No accepted mail may be lost, and accepted, completed and stored mail must add up in the
//! bills.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::{
    AttemptStatus, Command, Month, PolicyChange, Refusal, Reply, State, Usage, query,
};
use holdfast_mail::{Domain, Envelope, MessageId, Timestamp};

use crate::commands::{self, address};
use crate::{ALL, Random, Who, World, audit, domain};

/// 2027-01-31T12:53:20Z: the month changes early in every run.
const START: u64 = 1_801_400_000_000;
const DOMAINS: [&str; 4] = ["a.example", "b.example", "a.example.org", "example"];
const STEPS: u64 = 1500;

#[test]
fn no_accepted_message_is_lost_or_brought_back() {
    for seed in 0..24 {
        World::<Acceptance>::new(Random::SplitMix(seed), START).run();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Waiting,
    Delivered,
    Refused,
}

#[derive(Default)]
struct Acceptance {
    offered: Vec<Envelope>,
    accepted: BTreeMap<MessageId, Vec<Fate>>,
    cancelled: BTreeSet<MessageId>,
    epochs: BTreeMap<Domain, u64>,
    /// The stored bytes of each domain, multiplied by milliseconds.
    byte_ms: BTreeMap<Domain, u128>,
}

impl World<Acceptance> {
    fn run(mut self) {
        self.enter(commands::bootstrap());
        self.enter(commands::set_plan("basic", None, true));
        for step in 0..STEPS {
            self.now += self.below(300_000);
            match self.below(20) {
                0 => self.set_domain(),
                1 => self.remove_domain(),
                2..=7 => self.accept(),
                8 => self.cancel(),
                9..=11 => self.acquire(),
                12 => assert!(matches!(self.enter(Command::Sweep), Reply::Swept { .. })),
                _ => self.record(),
            }
            if step % 50 == 0 {
                self.compare();
            }
        }
        self.compare();
        assert!(self.model.accepted.len() > 50, "hardly anything happened");
    }

    fn set_domain(&mut self) {
        let domain = self.domain();
        let reply = self.enter(commands::set_domain(domain.clone(), false));
        assert_eq!(reply, Reply::Done);
        // The model knows no probation: what is refused stays in the list of refused mail.
        let change = PolicyChange {
            probation_ms: Some(u64::MAX),
            ..PolicyChange::default()
        };
        let reply = self.enter(Command::SetPolicy { domain, change });
        assert_eq!(reply, Reply::Done);
    }

    fn remove_domain(&mut self) {
        let domain = self.domain();
        let known = query::domain(&self.kv, &domain).unwrap().is_some();
        let is_expected = self.model.offered.iter().any(|envelope| {
            let fates = self.model.accepted.get(&envelope.id).into_iter().flatten();
            envelope
                .recipients
                .iter()
                .zip(fates)
                .any(|(recipient, fate)| {
                    *fate != Fate::Delivered && recipient.address.domain() == Some(&domain)
                })
        });
        let reply = self.enter(Command::RemoveDomain {
            domain: domain.clone(),
        });
        match (known, is_expected) {
            (false, _) => assert_eq!(reply, Reply::Refused(Refusal::UnknownDomain)),
            (true, true) => assert_eq!(reply, Reply::Refused(Refusal::DomainHasMail)),
            (true, false) => {
                assert_eq!(reply, Reply::Done);
                self.model.epochs.remove(&domain);
            }
        }
    }

    /// Accepts a new message, or an old one again.
    fn accept(&mut self) {
        let envelope = if self.below(4) == 0 && !self.model.offered.is_empty() {
            self.pick_offered()
        } else {
            self.offer()
        };
        let known_domains = envelope.recipients.iter().all(|recipient| {
            let domain = recipient.address.domain().unwrap();
            query::domain(&self.kv, domain).unwrap().is_some()
        });
        let id = envelope.id;
        let recipients = envelope.recipients.len();
        match self.enter(Command::Accept { envelope }) {
            Reply::Accepted { .. } => {
                assert!(
                    !self.model.cancelled.contains(&id),
                    "the sender was told 4xx"
                );
                self.model
                    .accepted
                    .entry(id)
                    .or_insert_with(|| vec![Fate::Waiting; recipients]);
            }
            Reply::Refused(Refusal::Cancelled) => assert!(self.model.cancelled.contains(&id)),
            Reply::Refused(Refusal::UnknownDomain) => {
                assert!(!known_domains && !self.model.accepted.contains_key(&id));
            }
            Reply::Refused(Refusal::Stale) => {
                let waits = |fates: &Vec<Fate>| fates.iter().any(|f| *f != Fate::Delivered);
                assert!(!self.model.accepted.get(&id).is_some_and(waits));
            }
            other => panic!("{other:?}"),
        }
    }

    fn cancel(&mut self) {
        let id = if self.below(2) == 0 && !self.model.offered.is_empty() {
            self.pick_offered().id
        } else {
            self.offer().id
        };
        match self.enter(Command::Cancel { message: id }) {
            Reply::Cancelled => {
                assert!(
                    !self.model.accepted.contains_key(&id),
                    "the sender was told 250"
                );
                self.model.cancelled.insert(id);
            }
            Reply::AlreadyAccepted => assert!(self.model.accepted.contains_key(&id)),
            Reply::Refused(Refusal::Stale) => {}
            other => panic!("{other:?}"),
        }
    }

    fn acquire(&mut self) {
        let domain = self.domain();
        if let Reply::Lease { epoch, .. } = self.enter(commands::acquire_lease(domain.clone())) {
            let before = self.model.epochs.insert(domain, epoch);
            assert!(before.is_none_or(|before| before < epoch));
        }
    }

    fn record(&mut self) {
        let domain = self.domain();
        let lease = self.model.epochs.get(&domain).copied();
        let right = lease.is_some() && self.below(8) != 0;
        let epoch = lease.filter(|_| right).unwrap_or(5);
        let count = if self.model.offered.is_empty() {
            0
        } else {
            self.below(12)
        };
        let verdicts: Vec<_> = (0..count).map(|_| self.verdict()).collect();
        let reply = self.enter(commands::settle(domain.clone(), epoch, &verdicts, "said"));
        if !right {
            assert_eq!(reply, Reply::Refused(Refusal::Fenced));
            return;
        }
        assert_eq!(reply, Reply::Done);
        for ((message, recipient), verdict) in verdicts {
            let envelope = self
                .model
                .offered
                .iter()
                .find(|it| it.id == message)
                .unwrap();
            let recipient = recipient as usize;
            let here = envelope
                .recipients
                .get(recipient)
                .is_some_and(|r| r.address.domain() == Some(&domain));
            let Some(fates) = self.model.accepted.get_mut(&message) else {
                continue;
            };
            if here && fates[recipient] == Fate::Waiting {
                fates[recipient] = match verdict {
                    AttemptStatus::Delivered => Fate::Delivered,
                    AttemptStatus::Refused => Fate::Refused,
                    _ => Fate::Waiting,
                };
            }
        }
    }

    /// Checks every recipient against the model.
    fn compare(&self) {
        audit::audit(&self.kv);
        let mut open = BTreeMap::new();
        for record in query::domains(&self.kv, None, ALL).unwrap() {
            for (who, state) in self.open(&record.name) {
                assert_eq!(
                    open.insert(who, state),
                    None,
                    "{who:?} is in one queue only"
                );
            }
        }
        let mut expected = BTreeMap::new();
        for (id, fates) in &self.model.accepted {
            for (index, fate) in (0..).zip(fates) {
                let state = match fate {
                    Fate::Waiting => State::Queued,
                    Fate::Refused => State::Refused,
                    Fate::Delivered => continue,
                };
                expected.insert((*id, index), state);
            }
        }
        assert_eq!(open, expected);
        self.compare_usage();
    }

    fn compare_usage(&self) {
        let months = [
            Month::containing(Timestamp(START)),
            Month::containing(Timestamp(START)).next(),
        ];
        let now = Month::containing(query::now(&self.kv).unwrap());
        for domain in DOMAINS.map(domain) {
            let usages: Vec<Usage> = months
                .iter()
                .filter(|month| **month <= now)
                .flat_map(|month| query::usage(&self.kv, &domain, *month).unwrap())
                .collect();
            let sum = |of: fn(&Usage) -> u64| usages.iter().map(of).sum::<u64>();
            let stored = query::counts(&self.kv, &domain).unwrap();
            assert_eq!(
                sum(|usage| usage.accepted.messages),
                sum(|usage| usage.delivered.messages) + stored.messages,
                "messages of {domain} do not add up"
            );
            assert_eq!(
                sum(|usage| usage.accepted.bytes),
                sum(|usage| usage.delivered.bytes) + stored.bytes,
                "bytes of {domain} do not add up"
            );
            // The rest below a byte-day is dropped each month.
            let stored = self.model.byte_ms.get(&domain).unwrap_or(&0) / 86_400_000;
            let billed = u128::from(sum(|usage| usage.byte_days));
            assert!(
                (stored.saturating_sub(2)..=stored).contains(&billed),
                "{billed} of {stored} byte-days of {domain}"
            );
        }
    }

    /// The proposer's clock is up to five seconds behind.
    fn enter(&mut self, command: Command) -> Reply {
        let mut batch = self.batch(command);
        batch.at = Timestamp(self.now - self.below(5_000).min(self.now - START));
        let before = query::now(&self.kv).unwrap();
        let stored = DOMAINS.map(domain).map(|domain| {
            let bytes = query::counts(&self.kv, &domain).unwrap().bytes;
            (domain, u128::from(bytes))
        });
        let reply = self.apply(&batch);
        let passed = query::now(&self.kv).unwrap().since(before).as_millis();
        for (domain, bytes) in stored {
            *self.model.byte_ms.entry(domain).or_default() += bytes * passed;
        }
        reply
    }

    /// A new message.
    fn offer(&mut self) -> Envelope {
        let id = self.random_id();
        let to = (0..=self.below(4))
            .map(|n| address(&format!("{n}@{}", self.domain())))
            .collect();
        let envelope = commands::envelope(id, self.below(100_000), to);
        self.model.offered.push(envelope.clone());
        envelope
    }

    fn verdict(&mut self) -> (Who, AttemptStatus) {
        use AttemptStatus::{Deferred, Delivered, Refused};
        let who = (self.pick_offered().id, self.below(5) as u32);
        (who, self.pick(&[Deferred, Refused, Delivered, Delivered]))
    }

    /// Mostly a recent message.
    fn pick_offered(&mut self) -> Envelope {
        let count = self.model.offered.len();
        let span = if self.below(3) == 0 {
            count
        } else {
            count.min(12)
        };
        let back = self.below(span as u64) as usize;
        self.model.offered[count - 1 - back].clone()
    }

    fn domain(&mut self) -> Domain {
        domain(self.pick(&DOMAINS))
    }
}
