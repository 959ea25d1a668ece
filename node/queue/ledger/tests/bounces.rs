//! Random commands, compared with a very simple model of what each sender was told. No sender is told twice or
//! about delivered mail, and at the end every sender who should be told was told. A message is accepted if, and
//! only if, one of its domains has room.

mod audit;
mod bootstrap;

use std::collections::BTreeMap;

use holdfast_ledger::{
    Batch, Command, Disposal, MemoryKv, Outcome, PolicyChange, Primary, Refusal, Reply, ReportFate,
    ReportOutcome, Seq, Verdict, apply_batch, query,
};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, BodyRef, Domain, Envelope, MessageId, NodeId, Notify, Recipient, ReversePath,
    Timestamp,
};

const START: u64 = 1_800_000_000_000;
const DOMAINS: [&str; 3] = ["a.example", "b.example", "a.example.org"];
const STEPS: u64 = 2500;

#[test]
fn every_sender_is_told_once_and_only_of_mail_that_failed() {
    for seed in 0..24 {
        World::new(seed).run();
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

struct World {
    seed: u64,
    random: u64,
    kv: MemoryKv,
    index: u64,
    now: u64,
    sent: BTreeMap<MessageId, Sent>,
    leases: BTreeMap<Domain, u64>,
    sender_epoch: u64,
    notified: usize,
    full: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            random: seed,
            kv: MemoryKv::new(),
            index: 0,
            now: START,
            sent: BTreeMap::new(),
            leases: BTreeMap::new(),
            sender_epoch: 0,
            notified: 0,
            full: 0,
        }
    }

    fn run(mut self) {
        self.enter(bootstrap::at_level(holdfast_ledger::level::NEWEST));
        for name in DOMAINS {
            let domain = Domain::parse(name).unwrap();
            self.enter(Command::SetDomain {
                domain: domain.clone(),
                primary: Primary {
                    host: "mx.example".to_owned(),
                    port: 25,
                },
                must_be_new: true,
                must_exist: false,
            });
            let reply = self.enter(Command::AcquireLease {
                domain: domain.clone(),
                node: NodeId(1),
                ttl_ms: 60_000,
            });
            let Reply::Lease { epoch, .. } = reply else {
                panic!("{reply:?}");
            };
            self.leases.insert(domain, epoch);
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
        self.now += 400 * 24 * 3_600_000;
        for name in DOMAINS {
            let domain = Domain::parse(name).unwrap();
            let change = PolicyChange {
                hold_ms: Some(1),
                ..PolicyChange::default()
            };
            self.enter(Command::SetPolicy {
                domain: domain.clone(),
                change,
            });
            let all = self.queued(&domain);
            for seqs in all.chunks(100) {
                self.review_these(&domain, seqs.to_vec());
            }
        }
        self.now += 3_600_000;
        self.lease_bounce_sender();
        while !query::pending_dsns(&self.kv, None, 1).unwrap().is_empty() {
            self.report();
        }
        self.compare();
        for sent in self.sent.values() {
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
                assert_eq!(
                    notified,
                    usize::from(wanted),
                    "seed {}: {fate:?}",
                    self.seed
                );
            }
        }
        assert!(
            self.notified > 20 && self.full > 5,
            "seed {}: hardly anything happened",
            self.seed
        );
    }

    fn set_policy(&mut self) {
        let spans = [0, 1000, 600_000, u64::MAX];
        let hold = [0, 3_600_000, 36_000_000][self.below(3) as usize];
        let change = PolicyChange {
            hold_ms: Some(hold),
            delay_ms: Some([0, 1_800_000][self.below(2) as usize]),
            probation_ms: Some(spans[self.below(4) as usize]),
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
        let reply = self.enter(Command::LeaseBounceSender {
            node: NodeId(1),
            ttl_ms: 60_000,
            epoch: 0,
        });
        let Reply::Lease { epoch, .. } = reply else {
            panic!("{reply:?}");
        };
        self.sender_epoch = epoch;
    }

    fn accept(&mut self) {
        let envelope = self.envelope();
        let id = envelope.id;
        let len = envelope.body.len;
        let domains: Vec<Domain> = domains_of(&envelope);
        let room = domains.iter().any(|domain| {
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
                self.sent.insert(id, sent);
            }
            Reply::Refused(Refusal::FullForNow | Refusal::FullForGood) => {
                assert!(!room, "what fits is accepted");
                self.full += 1;
            }
            other => panic!("{other:?}"),
        }
    }

    fn settle(&mut self) {
        let domain = self.domain();
        let rows = query::queued(&self.kv, &domain, None, 8).unwrap();
        let mut outcomes = Vec::new();
        for row in rows {
            for recipient in &row.pending {
                let verdict = match self.below(7) {
                    0 | 1 => Verdict::Refused,
                    2 => Verdict::Delivered,
                    3 => Verdict::Relayed,
                    4 => Verdict::Deferred,
                    5 => Verdict::InDoubt,
                    _ => continue,
                };
                outcomes.push(Outcome {
                    message: row.message,
                    recipient: *recipient,
                    verdict,
                    reply: "550 said".to_owned(),
                });
            }
        }
        let reply = self.enter(Command::Settle {
            domain: domain.clone(),
            node: NodeId(1),
            epoch: self.leases[&domain],
            outcomes: outcomes.clone(),
        });
        assert_eq!(reply, Reply::Done);
        let refused = self.refused(&domain);
        for outcome in outcomes {
            let kept = refused.contains(&(outcome.message, outcome.recipient));
            let sent = self.sent.get_mut(&outcome.message);
            // A notification to a customer's own domain is also in the queue.
            let Some(sent) = sent else { continue };
            sent.fates[outcome.recipient as usize] = match outcome.verdict {
                Verdict::Delivered => Fate::Delivered,
                Verdict::Relayed => Fate::Relayed,
                Verdict::Deferred
                | Verdict::InDoubt
                | Verdict::Blocked
                | Verdict::Stalled
                | Verdict::Spared => Fate::Waiting,
                Verdict::Refused if kept => Fate::Refused,
                Verdict::Refused
                | Verdict::RefusedAsSpam
                | Verdict::RefusedForAll
                | Verdict::RefusedRecipient => Fate::Failed,
            };
        }
    }

    fn dispose(&mut self) {
        let domain = self.domain();
        let (how, fate) = [
            (Disposal::Requeue, Fate::Waiting),
            (Disposal::Discard, Fate::Discarded),
            (Disposal::Bounce, Fate::Failed),
        ][self.below(3) as usize];
        let queued = how != Disposal::Requeue && self.below(4) == 0;
        let mut messages: Vec<MessageId> = self.refused(&domain).iter().map(|row| row.0).collect();
        messages.truncate(2);
        if messages.is_empty() {
            return;
        }
        let before = self.refused(&domain);
        let waiting = self.waiting(&domain);
        let reply = self.enter(Command::Dispose {
            domain: domain.clone(),
            how,
            messages: messages.clone(),
            queued,
            by: "ann".to_owned(),
            states: Vec::new(),
        });
        assert!(
            matches!(reply, Reply::Disposed { more: false, .. }),
            "{reply:?}"
        );
        let also = waiting.into_iter().filter(|_| queued);
        for (id, recipient) in before.into_iter().chain(also) {
            if let Some(sent) = self.sent.get_mut(&id)
                && messages.contains(&id)
            {
                sent.fates[recipient as usize] = fate;
            }
        }
    }

    fn review(&mut self) {
        let domain = self.domain();
        let mut seqs = self.queued(&domain);
        seqs.truncate(50);
        self.review_these(&domain, seqs);
    }

    fn review_these(&mut self, domain: &Domain, seqs: Vec<Seq>) {
        let before: Vec<_> = self
            .refused(domain)
            .into_iter()
            .chain(self.waiting(domain))
            .collect();
        let reply = self.enter(Command::Review {
            domain: domain.clone(),
            seqs,
        });
        assert!(matches!(reply, Reply::Disposed { .. }), "{reply:?}");
        let refused = self.refused(domain);
        let waiting = self.waiting(domain);
        let policy = query::policy(&self.kv, domain).unwrap();
        let now = query::now(&self.kv).unwrap();
        for row in before {
            let Some(sent) = self.sent.get_mut(&row.0) else {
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
        let pending = pending[self.below(pending.len() as u64) as usize].clone();
        let stale = self.below(5);
        let original = query::envelope(&self.kv, pending.about).unwrap().unwrap();
        let ReversePath::Mailbox(sender) = &original.reverse_path else {
            panic!("nothing is due to <>");
        };
        let id = MessageId::new(Timestamp(self.now), u128::from(self.next()));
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
            node: NodeId(1),
            epoch: self.sender_epoch - u64::from(stale == 0),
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
        self.notified += 1;
        let sent = self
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
                    assert_eq!(fate, expected, "seed {}", self.seed);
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
        let reports = query::reports(&self.kv, None, 5).unwrap();
        let outcomes = reports
            .into_iter()
            .map(|report| ReportOutcome {
                seq: report.seq,
                fate: [
                    ReportFate::Delivered,
                    ReportFate::Deferred,
                    ReportFate::Dropped,
                ][self.below(3) as usize],
                reply: String::new(),
            })
            .collect();
        let reply = self.enter(Command::SettleReports {
            node: NodeId(1),
            epoch: self.sender_epoch,
            outcomes,
        });
        assert_eq!(reply, Reply::Done);
    }

    fn compare(&self) {
        audit::audit(&self.kv);
        for name in DOMAINS {
            let domain = Domain::parse(name).unwrap();
            for (fate, rows) in [
                (Fate::Waiting, self.waiting(&domain)),
                (Fate::Refused, self.refused(&domain)),
            ] {
                let mut expected: Vec<(MessageId, u32)> = self
                    .sent
                    .iter()
                    .flat_map(|(id, sent)| {
                        (0..)
                            .zip(&sent.fates)
                            .map(move |(n, fate)| (*id, n, *fate, sent))
                    })
                    .filter(|(_, n, found, sent)| {
                        let to = &sent.envelope.recipients[*n as usize].address;
                        *found == fate && to.domain() == Some(&domain)
                    })
                    .map(|(id, n, ..)| (id, n))
                    .collect();
                let mut rows: Vec<_> = rows
                    .into_iter()
                    .filter(|row| self.sent.contains_key(&row.0))
                    .collect();
                rows.sort_unstable();
                expected.sort_unstable();
                assert_eq!(rows, expected, "seed {}: {fate:?}", self.seed);
            }
        }
    }

    fn queued(&self, domain: &Domain) -> Vec<Seq> {
        let queued = query::queued(&self.kv, domain, None, usize::MAX).unwrap();
        let refused = query::refused(&self.kv, domain, usize::MAX).unwrap();
        let seqs: Vec<_> = queued
            .into_iter()
            .chain(refused)
            .map(|row| row.seq)
            .collect();
        let known = |seq: &Seq| self.sent.values().any(|sent| sent.seq == *seq);
        seqs.into_iter().filter(known).collect()
    }

    fn refused(&self, domain: &Domain) -> Vec<(MessageId, u32)> {
        rows(query::refused(&self.kv, domain, usize::MAX).unwrap())
    }

    fn waiting(&self, domain: &Domain) -> Vec<(MessageId, u32)> {
        rows(query::queued(&self.kv, domain, None, usize::MAX).unwrap())
    }

    fn enter(&mut self, command: Command) -> Reply {
        self.index += 1;
        let batch = Batch {
            at: Timestamp(self.now),
            commands: vec![command],
        };
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new()).unwrap();
        replies.into_iter().next().unwrap()
    }

    fn envelope(&mut self) -> Envelope {
        let id = MessageId::new(Timestamp(self.now), u128::from(self.next()));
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
        let recipients = (0..=self.below(3))
            .map(|n| Address::parse(&format!("{n}@{}", self.domain()), false).unwrap())
            .map(|address| Recipient {
                notify,
                ..Recipient::new(address)
            })
            .collect();
        // External senders, customers, and the null sender.
        let from = [
            "ann@sender.example",
            "ann@sender.example",
            "joe@a.example",
            "",
        ][self.below(4) as usize];
        let body = BodyRef {
            id,
            len: self.below(100_000),
            digest: [0; 32],
        };
        Envelope {
            reverse_path: match from {
                "" => ReversePath::Null,
                from => ReversePath::Mailbox(Address::parse(from, false).unwrap()),
            },
            ..Envelope::new(body, recipients)
        }
    }

    fn domain(&mut self) -> Domain {
        Domain::parse(DOMAINS[self.below(3) as usize]).unwrap()
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// SplitMix64: small, and equal on every platform.
    fn next(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

fn rows(rows: Vec<query::QueueEntry>) -> Vec<(MessageId, u32)> {
    rows.into_iter()
        .flat_map(|row| row.pending.into_iter().map(move |n| (row.message, n)))
        .collect()
}

fn domains_of(envelope: &Envelope) -> Vec<Domain> {
    envelope.domains().into_iter().collect()
}

fn wants(envelope: &Envelope, recipient: u32, kind: Kind) -> bool {
    let notify = envelope.recipients[recipient as usize].notify;
    envelope.reverse_path != ReversePath::Null
        && match kind {
            Kind::Relayed => notify.is_some_and(|notify| notify.success),
            _ => notify.is_none_or(|notify| notify.failure),
        }
}
