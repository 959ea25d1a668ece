//! Random commands, compared with a very simple model of what each sender was told. No sender is told twice or
//! about delivered mail, and at the end every sender who should be told was told. A message is accepted if, and
//! only if, one of its domains has room.

use std::collections::BTreeMap;

use holdfast_ledger::{
    AttemptStatus, Command, Disposal, PolicyChange, Refusal, Reply, ReportFate, Seq, query,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    BodyRef, Domain, Envelope, MessageId, Notify, Recipient, ReversePath, Timestamp,
};

use crate::commands::{self, NODE, address};
use crate::{HOUR, Random, START, Who, World, audit, domain, pending};

const DOMAINS: [&str; 3] = ["a.example", "b.example", "a.example.org"];
const STEPS: u64 = 2500;

#[test]
fn every_sender_is_told_once_and_only_of_mail_that_failed() {
    for seed in 0..24 {
        World::<Bounces>::new(Random::SplitMix(seed), START).run();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Waiting,
    Refused,
    Delivered,
    /// Delivered. The sender is told on request.
    Relayed,
    /// Returned. The sender is told if that is allowed.
    Failed,
    Discarded,
}

struct Sent {
    envelope: Envelope,
    seq: Seq,
    fates: Vec<Fate>,
    notified: Vec<u32>,
    told_late: Vec<u32>,
}

#[derive(Default)]
struct Bounces {
    sent: BTreeMap<MessageId, Sent>,
    leases: BTreeMap<Domain, u64>,
    sender_epoch: u64,
    notified: usize,
    full: usize,
}

impl World<Bounces> {
    fn run(mut self) {
        self.enter(commands::bootstrap());
        for domain in DOMAINS.map(domain) {
            self.enter(commands::set_domain(domain.clone(), true));
            let epoch = self.lease(commands::acquire_lease(domain.clone()));
            self.model.leases.insert(domain, epoch);
        }
        self.lease_bounce_sender();
        for step in 0..STEPS {
            self.now += self.below(60_000);
            match self.below(20) {
                0 => self.set_policy(),
                1 => self.lease_bounce_sender(),
                2..=7 => self.accept(),
                8..=12 => self.settle(),
                13 => self.dispose(),
                14..=16 => self.review(),
                17 => self.settle_reports(),
                _ => self.report(),
            }
            if step % 25 == 0 {
                self.compare();
            }
        }
        self.compare();
        // All mail expires, and all notifications are written.
        self.now += 400 * 24 * HOUR;
        for domain in DOMAINS.map(domain) {
            let change = PolicyChange {
                lifetime_ms: Some(1),
                ..PolicyChange::default()
            };
            self.enter(Command::SetPolicy {
                domain: domain.clone(),
                change,
            });
            let all = self.seqs(&domain);
            for seqs in all.chunks(100) {
                self.review_these(&domain, seqs.to_vec());
            }
        }
        self.now += HOUR;
        self.lease_bounce_sender();
        while !query::pending_dsns(&self.kv, None, 1).unwrap().is_empty() {
            self.report();
        }
        self.compare();
        for sent in self.model.sent.values() {
            for (recipient, fate) in (0..).zip(&sent.fates) {
                let kind = match fate {
                    Fate::Failed => Some(Kind::Failed),
                    Fate::Relayed => Some(Kind::Relayed),
                    _ => None,
                };
                let wanted = kind.is_some_and(|kind| wants(&sent.envelope, recipient, kind));
                let notified = sent
                    .notified
                    .iter()
                    .filter(|notified| **notified == recipient)
                    .count();
                assert_eq!(notified, usize::from(wanted), "{fate:?}");
            }
        }
        assert!(
            self.model.notified > 20 && self.model.full > 5,
            "hardly anything happened"
        );
    }

    fn set_policy(&mut self) {
        let change = PolicyChange {
            lifetime_ms: Some(self.pick(&[0, HOUR, 10 * HOUR])),
            delay_ms: Some(self.pick(&[0, HOUR / 2])),
            probation_ms: Some(self.pick(&[0, 1000, 600_000, u64::MAX])),
            quota_bytes: Some(self.below(3) * 200_000),
            quota_messages: Some(self.below(3) * 6),
            full_for_good: Some(self.below(2) == 0),
            ..PolicyChange::default()
        };
        let domain = self.domain();
        assert_eq!(
            self.enter(Command::SetPolicy { domain, change }),
            Reply::Done
        );
    }

    fn lease_bounce_sender(&mut self) {
        self.model.sender_epoch = self.lease(commands::lease_bounce_sender());
    }

    /// Returns the epoch.
    fn lease(&mut self, command: Command) -> u64 {
        match self.enter(command) {
            Reply::Lease { epoch, .. } => epoch,
            other => panic!("{other:?}"),
        }
    }

    fn accept(&mut self) {
        let envelope = self.envelope();
        let id = envelope.id;
        let len = envelope.body.len;
        let room = envelope.domains().iter().any(|domain| {
            let policy = query::policy(&self.kv, domain).unwrap();
            let stored = query::counts(&self.kv, domain).unwrap();
            policy
                .quota_messages
                .is_none_or(|quota| stored.messages < quota)
                && policy
                    .quota_bytes
                    .is_none_or(|quota| stored.bytes + len <= quota)
        });
        let count = envelope.recipients.len();
        match self.enter(Command::Accept {
            envelope: envelope.clone(),
        }) {
            Reply::Accepted { seq } => {
                assert!(room, "no more is accepted than the quota allows");
                let sent = Sent {
                    envelope,
                    seq,
                    fates: vec![Fate::Waiting; count],
                    notified: vec![],
                    told_late: vec![],
                };
                self.model.sent.insert(id, sent);
            }
            Reply::Refused(Refusal::FullForNow | Refusal::FullForGood) => {
                assert!(!room, "what fits is accepted");
                self.model.full += 1;
            }
            other => panic!("{other:?}"),
        }
    }

    fn settle(&mut self) {
        let domain = self.domain();
        let rows = query::queued(&self.kv, &domain, None, 8).unwrap();
        let mut verdicts = Vec::new();
        for who in pending(rows) {
            let verdict = match self.below(7) {
                0 | 1 => AttemptStatus::Refused,
                2 => AttemptStatus::Delivered,
                3 => AttemptStatus::Relayed,
                4 => AttemptStatus::Deferred,
                5 => AttemptStatus::InDoubt,
                _ => continue,
            };
            verdicts.push((who, verdict));
        }
        let epoch = self.model.leases[&domain];
        let settle = commands::settle(domain.clone(), epoch, &verdicts, "550 said");
        assert_eq!(self.enter(settle), Reply::Done);
        let refused = pending(self.refused(&domain));
        for (who, verdict) in verdicts {
            // A notification to a customer's own domain is also in the queue.
            let Some(sent) = self.model.sent.get_mut(&who.0) else {
                continue;
            };
            sent.fates[who.1 as usize] = match verdict {
                AttemptStatus::Delivered => Fate::Delivered,
                AttemptStatus::Relayed => Fate::Relayed,
                AttemptStatus::Refused if refused.contains(&who) => Fate::Refused,
                AttemptStatus::Refused => Fate::Failed,
                _ => Fate::Waiting,
            };
        }
    }

    fn dispose(&mut self) {
        let domain = self.domain();
        let (how, fate) = self.pick(&[
            (Disposal::Requeue, Fate::Waiting),
            (Disposal::Discard, Fate::Discarded),
            (Disposal::Bounce, Fate::Failed),
        ]);
        let queued = how != Disposal::Requeue && self.below(4) == 0;
        let before = pending(self.refused(&domain));
        let messages: Vec<MessageId> = before.iter().take(2).map(|who| who.0).collect();
        if messages.is_empty() {
            return;
        }
        let waiting = pending(self.queued(&domain));
        let reply = self.enter(commands::dispose(domain, how, &messages, queued, &[]));
        assert!(
            matches!(reply, Reply::Disposed { more: false, .. }),
            "{reply:?}"
        );
        let also = waiting.into_iter().filter(|_| queued);
        for (id, recipient) in before.into_iter().chain(also) {
            if let Some(sent) = self.model.sent.get_mut(&id)
                && messages.contains(&id)
            {
                sent.fates[recipient as usize] = fate;
            }
        }
    }

    fn review(&mut self) {
        let domain = self.domain();
        let mut seqs = self.seqs(&domain);
        seqs.truncate(50);
        self.review_these(&domain, seqs);
    }

    fn review_these(&mut self, domain: &Domain, seqs: Vec<Seq>) {
        let before = pending([self.refused(domain), self.queued(domain)].concat());
        let reply = self.enter(Command::Review {
            domain: domain.clone(),
            seqs,
            routine: Vec::new(),
        });
        assert!(matches!(reply, Reply::Disposed { .. }), "{reply:?}");
        let refused = pending(self.refused(domain));
        let waiting = pending(self.queued(domain));
        let policy = query::policy(&self.kv, domain).unwrap();
        let now = query::now(&self.kv).unwrap();
        for row in before {
            let Some(sent) = self.model.sent.get_mut(&row.0) else {
                continue;
            };
            let fate = &mut sent.fates[row.1 as usize];
            if refused.contains(&row) {
                assert_eq!(*fate, Fate::Refused);
            } else if waiting.contains(&row) {
                *fate = Fate::Waiting;
            } else {
                let end = policy.expires_at(sent.envelope.received_at);
                assert!(
                    end.is_some_and(|end| end <= now),
                    "nothing goes before its time"
                );
                *fate = Fate::Failed;
            }
        }
    }

    /// The node with the lease for notifications, or an earlier one, writes a notification.
    fn report(&mut self) {
        let pending = query::pending_dsns(&self.kv, None, 20).unwrap();
        if pending.is_empty() {
            return;
        }
        let pending = self.pick(&pending);
        let stale = self.below(5);
        let original = query::envelope(&self.kv, pending.about).unwrap().unwrap();
        let ReversePath::Mailbox(sender) = &original.reverse_path else {
            panic!("nothing is due to <>");
        };
        let id = self.random_id();
        let envelope = Envelope {
            id,
            reverse_path: ReversePath::Null,
            recipients: vec![Recipient::new(sender.clone())],
            body: BodyRef {
                id,
                len: 1000,
                digest: [0; 32],
            },
            received_at: Timestamp(self.now),
            ..original
        };
        let command = Command::Report {
            node: NODE,
            epoch: self.model.sender_epoch - u64::from(stale == 0),
            about: pending.about,
            kind: pending.kind,
            version: pending.version - u64::from(stale == 1),
            envelope,
            merged: Vec::new(),
        };
        let reply = self.enter(command.clone());
        let early = pending.not_before > query::now(&self.kv).unwrap();
        if stale == 0 {
            assert_eq!(reply, Reply::Refused(Refusal::Fenced));
            return;
        }
        if stale == 1 || early {
            assert_eq!(reply, Reply::Refused(Refusal::DsnChanged));
            return;
        }
        assert!(matches!(reply, Reply::Accepted { .. }), "{reply:?}");
        assert_eq!(self.enter(command), reply, "said again, it is the same");
        self.model.notified += 1;
        let sent = self
            .model
            .sent
            .get_mut(&pending.about)
            .expect("no answer to an answer");
        for who in pending.recipients {
            match pending.kind {
                Kind::Failed | Kind::Relayed => {
                    let fate = sent.fates[who.recipient as usize];
                    let expected = match pending.kind {
                        Kind::Relayed => Fate::Relayed,
                        _ => Fate::Failed,
                    };
                    assert_eq!(fate, expected);
                    sent.notified.push(who.recipient);
                }
                Kind::Delayed => {
                    assert!(
                        !sent.told_late.contains(&who.recipient),
                        "told once that it is late"
                    );
                    sent.told_late.push(who.recipient);
                }
            }
        }
    }

    fn settle_reports(&mut self) {
        use ReportFate::{Deferred, Delivered, Dropped};
        let epoch = self.model.sender_epoch;
        let reports = query::reports(&self.kv, None, 5).unwrap();
        let fates = (reports.iter()).map(|it| (it.seq, self.pick(&[Delivered, Deferred, Dropped])));
        let settle = commands::settle_reports(epoch, fates);
        assert_eq!(self.enter(settle), Reply::Done);
    }

    fn compare(&self) {
        audit::audit(&self.kv);
        for domain in DOMAINS.map(domain) {
            for (fate, rows) in [
                (Fate::Waiting, self.queued(&domain)),
                (Fate::Refused, self.refused(&domain)),
            ] {
                let mut found = pending(rows);
                found.retain(|who| self.model.sent.contains_key(&who.0));
                found.sort_unstable();
                assert_eq!(found, self.expected(&domain, fate), "{fate:?}");
            }
        }
    }

    /// The domain's recipients that have this fate in the model, sorted.
    fn expected(&self, domain: &Domain, fate: Fate) -> Vec<Who> {
        let mut expected = Vec::new();
        for (id, sent) in &self.model.sent {
            for (index, to) in (0..).zip(&sent.envelope.recipients) {
                if sent.fates[index as usize] == fate && to.address.domain() == Some(domain) {
                    expected.push((*id, index));
                }
            }
        }
        expected
    }

    /// The queued and the refused messages, without notifications.
    fn seqs(&self, domain: &Domain) -> Vec<Seq> {
        let rows = self.queued(domain).into_iter().chain(self.refused(domain));
        let known = |seq: &Seq| self.model.sent.values().any(|sent| sent.seq == *seq);
        rows.map(|row| row.seq).filter(known).collect()
    }

    fn enter(&mut self, command: Command) -> Reply {
        self.apply(&self.batch(command))
    }

    fn envelope(&mut self) -> Envelope {
        let id = self.random_id();
        let notify = match self.below(5) {
            0 => Some(Notify::default()),
            1 => Some(Notify {
                failure: true,
                ..Notify::default()
            }),
            2 => Some(Notify {
                success: true,
                ..Notify::default()
            }),
            _ => None,
        };
        let to = (0..=self.below(3))
            .map(|n| address(&format!("{n}@{}", self.domain())))
            .collect();
        // External senders, customers, and the null sender.
        let external = "ann@sender.example";
        let from = self.pick(&[external, external, "joe@a.example", ""]);
        let mut envelope = commands::envelope(id, self.below(100_000), to);
        if !from.is_empty() {
            envelope.reverse_path = ReversePath::Mailbox(address(from));
        }
        for to in &mut envelope.recipients {
            to.notify = notify;
        }
        envelope
    }

    fn domain(&mut self) -> Domain {
        domain(self.pick(&DOMAINS))
    }
}

fn wants(envelope: &Envelope, recipient: u32, kind: Kind) -> bool {
    let notify = envelope.recipients[recipient as usize].notify;
    envelope.reverse_path != ReversePath::Null
        && match kind {
            Kind::Relayed => notify.is_some_and(|notify| notify.success),
            _ => notify.is_none_or(|notify| notify.failure),
        }
}
