//! A customer who does one thing again and again reaches a bound, and takes nothing from the others.

use std::time::Duration;

use holdfast_ledger::customers::account::AccountChange;
use holdfast_ledger::customers::allowance;
use holdfast_ledger::customers::allowance::{ACTS_PER_DAY, Allowance, BOUNCES_PER_HOUR, Bound};
use holdfast_ledger::customers::inbox::{ALIASES_MAX, ALL_ALIASES_MAX};
use holdfast_ledger::{
    AttemptResult, AttemptStatus, Batch, Command, Disposal, Member, MemoryKv, PolicyChange,
    Primary, REPORT_KEPT, Refusal, Reply, apply_batch, level, query,
};
use holdfast_mail::{
    Address, BodyRef, Domain, Envelope, MessageId, NodeId, Recipient, ReversePath, Timestamp,
};

const NODE: NodeId = NodeId(1);
const DAY: Duration = Duration::from_secs(86_400);

struct World {
    kv: MemoryKv,
    index: u64,
    now: Timestamp,
}

fn noisy() -> Domain {
    Domain::parse("noisy.example").unwrap()
}

fn address(text: &str) -> Address {
    Address::parse(text, false).unwrap()
}

impl World {
    /// `noisy.example` has the account `nick`, a quota of 1,000 bytes, and no probation.
    fn new() -> Self {
        let mut world = Self {
            kv: MemoryKv::new(),
            index: 0,
            now: Timestamp(1_800_000_000_000),
        };
        let text = |it: &str| it.to_owned();
        let first = Member {
            id: NODE,
            name: text("n1"),
            region: text("eu"),
            cluster_address: text("n1.example:7400"),
            smtp_name: text("n1.example"),
            smtp_address: text("n1.example:25"),
        };
        let primary = Primary {
            host: text("mail.example"),
            port: 25,
        };
        let policy = PolicyChange {
            quota_bytes: Some(1_000),
            probation_ms: Some(0),
            ..PolicyChange::default()
        };
        let account = AccountChange::Add {
            password: text("hash"),
            domains: vec![noisy()],
        };
        for command in [
            Command::Bootstrap {
                cluster_id: [1; 16],
                ca_certificate: vec![],
                ca_key: vec![],
                first,
                level: level::NEWEST,
            },
            Command::SetDomain {
                domain: noisy(),
                primary,
                must_be_new: true,
                must_exist: false,
            },
            Command::SetPolicy {
                domain: noisy(),
                change: policy,
            },
            Command::OfAccount {
                name: text("nick"),
                change: account,
            },
        ] {
            assert_eq!(world.enter(command), Reply::Done);
        }
        world
    }

    fn enter(&mut self, command: Command) -> Reply {
        self.index += 1;
        let batch = Batch {
            at: self.now,
            commands: vec![command],
        };
        apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new())
            .unwrap()
            .remove(0)
    }

    fn by(&mut self, who: &str, command: Command) -> Reply {
        let who = who.to_owned();
        let from = String::new();
        let says = "a change".to_owned();
        self.enter(Command::Audited {
            who,
            from,
            says,
            command: Box::new(command),
        })
    }

    fn envelope(&self, to: &str, len: u64) -> Envelope {
        let body = BodyRef {
            id: MessageId::new(self.now, self.index.into()),
            len,
            digest: [0; 32],
        };
        Envelope::new(body, vec![Recipient::new(address(to))])
    }

    fn accept(&mut self, from: ReversePath, len: u64) -> MessageId {
        let envelope = Envelope {
            reverse_path: from,
            client: "192.0.2.25".to_owned(),
            ..self.envelope("joe@noisy.example", len)
        };
        let id = envelope.id;
        assert!(matches!(
            self.enter(Command::Accept { envelope }),
            Reply::Accepted { .. }
        ));
        id
    }

    fn dispose(&mut self, by: &str, how: Disposal, messages: &[MessageId]) -> Reply {
        let messages = messages.to_vec();
        let by = by.to_owned();
        let queued = !how.is_for_finished_mail();
        self.enter(Command::Dispose {
            domain: noisy(),
            how,
            messages,
            queued,
            by,
            states: vec![],
        })
    }

    fn invite(&mut self, mailbox: &str) -> Reply {
        let by = "nick".to_owned();
        let mailbox = mailbox.to_owned();
        self.enter(Command::InviteColleague {
            domain: noisy(),
            by,
            mailbox,
            secret_hash: [7; 32],
            may_read: false,
        })
    }

    fn reached(&self) -> Vec<Bound> {
        let policy = query::policy(&self.kv, &noisy()).unwrap();
        Allowance::read(&self.kv, &noisy())
            .unwrap()
            .reached(&policy, self.now)
    }
}

#[test]
fn colleagues_share_their_places_in_the_audit_and_the_loss_is_known() {
    let mut world = World::new();
    world.by("root", Command::Note);
    for number in 0..25 {
        let mailbox = format!("c{number}");
        let name = format!("c{number}@noisy.example");
        assert_eq!(world.invite(&mailbox), Reply::Done);
        let password = "hash".to_owned();
        world.by(
            &name,
            Command::JoinDomain {
                domain: noisy(),
                name: name.clone(),
                secret_hash: [7; 32],
                password,
            },
        );
        for _ in 0..450 {
            assert_eq!(
                world.by(&name, Command::EndPause { domain: noisy() }),
                Reply::Done
            );
        }
        world.by(
            &name,
            Command::OfAccount {
                name: name.clone(),
                change: AccountChange::Remove,
            },
        );
    }
    let audit = query::audit(&world.kv).unwrap();
    assert_eq!((audit[0].by.as_str(), audit.len()), ("root", 501));
    assert_eq!(
        Allowance::read(&world.kv, &noisy())
            .unwrap()
            .audit_lost_until(),
        Some(world.now)
    );
}

#[test]
fn invitations_end_for_the_day() {
    let mut world = World::new();
    for _ in 0..ACTS_PER_DAY {
        assert_eq!(world.invite("c"), Reply::Done);
        let by = "nick".to_owned();
        let name = "c@noisy.example".to_owned();
        assert_eq!(
            world.enter(Command::RemoveColleague {
                domain: noisy(),
                by,
                name
            }),
            Reply::Done
        );
    }
    assert_eq!(world.invite("c"), Reply::Refused(Refusal::TooManyNotices));
    assert_eq!(world.reached(), [Bound::Notices]);
    world.now = world.now.plus(DAY);
    assert_eq!((world.invite("c"), world.reached()), (Reply::Done, vec![]));
}

#[test]
fn a_customer_who_bounces_again_and_again_must_purge_and_still_gets_mail() {
    let mut world = World::new();
    let first = world.accept(ReversePath::Null, 900);
    assert_eq!(
        world.dispose("nick", Disposal::Bounce, &[first]),
        Reply::Disposed {
            messages: 1,
            more: false
        }
    );
    let next = [400, 400].map(|len| world.accept(ReversePath::Null, len));
    assert_eq!(
        world.dispose("nick", Disposal::Bounce, &next),
        Reply::Disposed {
            messages: 1,
            more: true
        }
    );
    assert_eq!(
        world.dispose("nick", Disposal::Discard, &next),
        Reply::Refused(Refusal::PurgeFirst)
    );
    assert_eq!(world.reached(), [Bound::FinishedMail]);
    let incoming = world.accept(ReversePath::Null, 600);
    assert_eq!(allowance::most_stored(&world.kv), Ok(2_300));
    assert_eq!(
        world.dispose("root", Disposal::Bounce, &next),
        Reply::Disposed {
            messages: 1,
            more: false
        }
    );
    world.dispose("nick", Disposal::Purge, &[first]);
    assert_eq!(
        world.dispose("nick", Disposal::Bounce, &[incoming]),
        Reply::Disposed {
            messages: 1,
            more: false
        }
    );
}

#[test]
fn bounces_beyond_the_bound_have_no_words_and_wait_until_their_turn_or_a_redelivery() {
    let mut world = World::new();
    let acquire = Command::AcquireLease {
        domain: noisy(),
        node: NODE,
        ttl_ms: 60_000,
    };
    let lease = Command::LeaseBounceSender {
        node: NODE,
        ttl_ms: 60_000,
        epoch: 0,
    };
    let (
        Reply::Lease { epoch, .. },
        Reply::Lease {
            epoch: of_sender, ..
        },
    ) = (world.enter(acquire), world.enter(lease))
    else {
        panic!("there is one node");
    };
    let mut messages = Vec::new();
    let mut replies = Vec::new();
    for number in 0..3 * BOUNCES_PER_HOUR {
        let victim = format!("v{number}@victims.example");
        let message = world.accept(ReversePath::Mailbox(address(&victim)), 10);
        let reply = "550 5.1.1 Claim your prize".to_owned();
        let outcomes = vec![AttemptResult {
            message,
            recipient: 0,
            verdict: AttemptStatus::Refused,
            reply,
            is_by_filter: false,
            is_client_named: false,
        }];
        world.enter(Command::Settle {
            domain: noisy(),
            node: NODE,
            epoch,
            outcomes,
        });
        let pending = query::pending_dsns(&world.kv, None, 1).unwrap().remove(0);
        messages.push(message);
        replies.push(pending.recipients[0].reply.clone());
        let kind = pending.kind;
        let version = pending.version;
        let envelope = world.envelope(&victim, 7);
        let report = Command::Report {
            node: NODE,
            epoch: of_sender,
            about: message,
            kind,
            version,
            merged: vec![],
            envelope,
        };
        assert!(matches!(world.enter(report), Reply::Accepted { .. }));
    }
    let (within, beyond) = replies.split_at(BOUNCES_PER_HOUR as usize);
    assert!(
        within.iter().all(|it| it.ends_with("prize")) && beyond.iter().all(|it| it == "550 5.1.1")
    );
    let reports = query::reports(&world.kv, None, usize::MAX).unwrap();
    let due_within = |hours: u32| {
        reports
            .iter()
            .filter(|it| it.next_at <= world.now.plus(DAY / 24 * hours))
            .count()
    };
    assert_eq!([0, 1, 2].map(due_within), [100, 200, 300]);
    assert!(
        reports
            .iter()
            .all(|it| it.expires_at == it.next_at.plus(REPORT_KEPT))
    );
    assert!(world.reached().contains(&Bound::Bounces(DAY / 12)));

    for message in messages {
        world.dispose("nick", Disposal::Redeliver, &[message]);
        let outcomes = vec![AttemptResult {
            message,
            recipient: 0,
            verdict: AttemptStatus::Delivered,
            reply: "250 ok".to_owned(),
            is_by_filter: false,
            is_client_named: false,
        }];
        world.enter(Command::Settle {
            domain: noisy(),
            node: NODE,
            epoch,
            outcomes,
        });
    }
    assert!(query::reports(&world.kv, None, 1).unwrap().is_empty());
    assert_eq!(world.reached(), []);
    assert_eq!(allowance::stored(&world.kv, &noisy()).unwrap(), 0);
}

#[test]
fn the_aliases_of_a_domain_have_an_end_and_can_always_be_taken_away() {
    let mut world = World::new();
    let mut set = |inbox: u64, aliases: usize| {
        let aliases = (0..aliases).map(|it| format!("a{it}")).collect();
        world.enter(Command::SetAliases {
            domain: noisy(),
            name: format!("i{inbox}"),
            aliases,
        })
    };
    let full = ALL_ALIASES_MAX / ALIASES_MAX as u64;
    assert!((0..full).all(|inbox| set(inbox, ALIASES_MAX) == Reply::Done));
    assert_eq!(set(full, 1), Reply::Refused(Refusal::TooManyAliases));
    assert_eq!(
        [set(0, ALIASES_MAX - 1), set(full, 1)],
        [Reply::Done, Reply::Done]
    );
}
