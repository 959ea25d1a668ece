use holdfast_mail::{
    Address, BodyRef, Domain, Envelope, MessageId, NodeId, Recipient, Timestamp, Unreached,
};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::command::Verb;
use prost::Message;

use super::*;
use crate::mail::recipients::name_set::NameSet;
use crate::mail::round::ServerRecord;
use crate::{
    AttemptResult, AttemptStatus, Batch, Command, Disposal, Kv, KvRead, Logged, Member, MemoryKv,
    Primary, Reply, Seq, State, apply_batch, level, query, row,
};

const NOW: Timestamp = Timestamp(1_800_000_000_000);
const NODE: NodeId = NodeId(1);

/// A cluster at level 10 with one domain.
struct World {
    kv: MemoryKv,
    index: u64,
    now: Timestamp,
    domain: Domain,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            kv: MemoryKv::new(),
            index: 0,
            now: NOW,
            domain: Domain::parse("example.org").unwrap(),
        };
        world.enter(Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: Vec::new(),
            ca_key: Vec::new(),
            first: Member {
                id: NODE,
                ..Member::from_proto(proto::Member::default())
            },
            level: level::PREVIOUS,
        });
        world.add_domain("example.org");
        world
    }

    fn enter(&mut self, command: Command) -> Reply {
        self.index += 1;
        let batch = Batch {
            at: self.now,
            commands: vec![command],
        };
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new());
        let reply = replies.unwrap().remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{batch:?}: {reply:?}");
        reply
    }

    fn add_domain(&mut self, name: &str) -> Domain {
        let domain = Domain::from_stored(name).unwrap();
        self.enter(Command::SetDomain {
            domain: domain.clone(),
            primary: Primary {
                host: "mx.example".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        });
        domain
    }

    fn accept(&mut self, to: &str) -> (MessageId, Seq) {
        let id = MessageId::new(self.now, self.index.into());
        let body = BodyRef {
            id,
            len: 100,
            digest: [0; 32],
        };
        let to = Recipient::new(Address::from_stored(to).unwrap());
        let envelope = Envelope::new(body, vec![to]);
        self.enter(Command::Accept { envelope });
        (id, Seq::new(self.index, 0))
    }

    fn dispose(&mut self, how: Disposal, messages: &[MessageId]) -> Reply {
        self.enter(Command::Dispose {
            domain: self.domain.clone(),
            how,
            messages: messages.to_vec(),
            queued: false,
            by: "ann".to_owned(),
            states: Vec::new(),
        })
    }

    fn lease(&mut self, domain: &Domain) -> u64 {
        self.enter(Command::AcquireLease {
            domain: domain.clone(),
            node: NODE,
            ttl_ms: 60_000,
        });
        Seq::new(self.index, 0).0
    }

    fn with_tx(&mut self, work: impl FnOnce(&mut Tx<'_>)) {
        self.index += 1;
        let when = Logged {
            index: self.index,
            position: 0,
            at: self.now,
        };
        work(&mut Tx::new(&mut self.kv, when, &mut Vec::new()));
    }

    fn rewrite(&mut self) {
        self.with_tx(|tx| {
            for rewrite in REWRITES {
                for (key, value) in tx.kv.scan(rewrite.prefix, &[], usize::MAX).unwrap() {
                    (rewrite.row)(tx, &key, &value).unwrap();
                }
            }
        });
    }

    /// Rewrites the rows. That must change some, and keep the answer to the question. A second time changes none.
    fn rewrite_keeps<T: PartialEq + std::fmt::Debug>(&mut self, ask: impl Fn(&MemoryKv) -> T) -> T {
        let old = self.kv.clone();
        self.rewrite();
        assert_ne!(self.kv, old);
        assert_eq!(ask(&self.kv), ask(&old));
        let new = self.kv.clone();
        self.rewrite();
        assert_eq!(self.kv, new);
        ask(&new)
    }

    fn row<R: Message + Default>(&self, key: &[u8]) -> R {
        row::get(&self.kv, key).unwrap().unwrap()
    }

    /// One message on hold, after one that level 5 has deleted. Returns the deleted one.
    fn delete_at_level_5(&mut self) -> (MessageId, Seq) {
        let (id, seq) = self.accept("ann@example.org");
        let (held, _) = self.accept("bob@example.org");
        self.dispose(Disposal::Delete, &[id]);
        self.dispose(Disposal::Hold, &[held]);
        let [old, new] =
            [tables::ON_HOLD, tables::DELETED].map(|it| tables::in_queue(it, &self.domain, seq));
        let deleted = self.kv.get(&new).unwrap().unwrap();
        self.kv.delete(&new);
        self.kv.put(&old, &deleted);
        (id, seq)
    }

    fn doubt_at_level_9(&mut self) {
        let health = proto::HealthRow {
            taken: 3,
            acceptance_history: Some(proto::AcceptanceHistory {
                mailboxes: vec![7],
                doubted_since_ms: 5,
                newest_accepted_ms: 4,
                ..proto::AcceptanceHistory::default()
            }),
            ..proto::HealthRow::default()
        };
        row::put(&mut self.kv, &tables::health(&self.domain), &health);
    }
}

fn single_name() -> proto::RecipientRow {
    proto::RecipientRow {
        since_ms: 7,
        names: Vec::new(),
    }
}

#[test]
fn deleted_mail_leaves_the_table_of_mail_on_hold() {
    let mut world = World::new();
    let (_, seq) = world.delete_at_level_5();
    let domain = world.domain.clone();
    let (deleted, oldest, ..) = world.rewrite_keeps(|kv| {
        (
            query::open_at(kv, &domain, &[State::Deleted], seq).unwrap(),
            query::oldest_on_hold(kv, &domain).unwrap(),
            query::on_hold(kv, &domain, None, 9),
            query::counts(kv, &domain),
        )
    });
    assert_eq!(deleted.len(), 1);
    assert!(oldest.unwrap().seq > seq);
    assert_eq!(world.kv.scan(tables::ON_HOLD, &[], 9).unwrap().len(), 1);
}

#[test]
fn mail_that_level_5_has_deleted_can_be_undeleted() {
    let mut world = World::new();
    let (id, _) = world.delete_at_level_5();
    world.dispose(Disposal::Undelete, &[]);
    let queued = query::queued(&world.kv, &world.domain, None, 9).unwrap();
    assert_eq!(Vec::from_iter(queued.iter().map(|it| it.message)), [id]);
}

#[test]
fn rows_of_single_names_become_pages() {
    let mut world = World::new();
    let domain = world.domain.clone();
    for name in ["ann", "bob", "joe"] {
        row::put(
            &mut world.kv,
            &tables::listed(&domain, name),
            &single_name(),
        );
    }
    row::put(&mut world.kv, &tables::lost(&domain, "eve"), &single_name());
    let loss = proto::LostRow { names: 1, at_ms: 9 };
    row::put(&mut world.kv, &tables::lost(&domain, ""), &loss);
    let [bob, zoe] = ["bob", "zoe"].map(str::to_owned);
    (NameSet::listed(&domain).change(&mut world.kv, [&bob], [&zoe])).unwrap();

    let (listed, lost, _) = world.rewrite_keeps(|kv| {
        (
            query::recipients(kv, &domain, None, 9).unwrap(),
            query::lost_names(kv, &domain, None, 9).unwrap(),
            query::loss(kv, &domain),
        )
    });
    assert_eq!(listed, ["ann", "joe", "zoe"]);
    assert_eq!(lost, ["eve"]);
    for key in [tables::listed(&domain, "ann"), tables::lost(&domain, "eve")] {
        assert_eq!(world.row::<proto::RecipientRow>(&key).names.len(), 1);
    }
}

#[test]
fn the_rows_of_a_retired_domain_are_rewritten_too() {
    let mut world = World::new();
    let key = tables::set_aside(&world.domain, &tables::listed(&world.domain, "ann"));
    row::put(&mut world.kv, &key, &single_name());
    world.rewrite();
    assert_eq!(world.row::<proto::RecipientRow>(&key).names, ["ann"]);
}

#[test]
fn an_acceptance_history_becomes_an_answer_log() {
    let mut world = World::new();
    world.doubt_at_level_9();
    let domain = world.domain.clone();
    let (log, _) = world.rewrite_keeps(|kv| {
        let log = query::answer_log(kv, &domain).unwrap();
        (log, query::health(kv, &domain))
    });
    assert_eq!(log.kept().1, NOW);
    let health: proto::HealthRow = world.row(&tables::health(&domain));
    assert_eq!(health.acceptance_history, None);
}

#[test]
fn mail_that_a_doubt_keeps_stays_kept_with_and_without_the_rewrite() {
    for (is_doubted, is_rewritten) in [(false, false), (true, false), (true, true)] {
        let mut world = World::new();
        let domain = world.domain.clone();
        let (message, seq) = world.accept("ann@example.org");
        if is_doubted {
            world.doubt_at_level_9();
        }
        if is_rewritten {
            world.rewrite();
        }
        for _ in 0..2 {
            let epoch = world.lease(&domain);
            world.enter(Command::Settle {
                domain: domain.clone(),
                node: NODE,
                epoch,
                outcomes: vec![AttemptResult {
                    message,
                    recipient: 0,
                    verdict: AttemptStatus::RefusedForAll,
                    reply: "550 unknown".to_owned(),
                    is_by_filter: false,
                    is_client_named: false,
                }],
            });
            world.now = Timestamp(world.now.0 + 86_400_000);
            world.enter(Command::Review {
                domain: domain.clone(),
                seqs: vec![seq],
                routine: Vec::new(),
            });
        }
        let open = query::counts(&world.kv, &domain).unwrap().messages;
        assert_eq!(open, u64::from(is_doubted));
    }
}

#[test]
fn an_outage_gets_the_type_of_its_text() {
    let mut world = World::new();
    let domain = world.domain.clone();
    let why = Some("Connection refused".to_owned());
    world.enter(Command::Observe {
        node: NODE,
        seen: vec![crate::Observation::current(domain.clone(), why)],
    });
    let (outages, reach) = world.rewrite_keeps(|kv| {
        let outages = query::outages(kv, &domain).unwrap();
        (outages, query::reach(kv, &domain).unwrap().unwrap())
    });
    assert_eq!([outages[0].how, reach.how], [Unreached::Refused; 2]);
    let outages: proto::OutagesRow = world.row(&tables::outages(&domain));
    let reach: proto::ReachRow = world.row(&tables::reach(&domain));
    let stored = [outages.outages[0].how(), reach.how()];
    assert_eq!(stored, [proto::Unreached::Refused; 2]);
}

#[test]
fn rounds_lose_the_fields_of_level_8() {
    let mut world = World::new();
    let domain = world.domain.clone();
    let (_, seq) = world.accept("ann@example.org");
    let key = tables::queued(&domain, seq);
    let notes = proto::RoundNotes {
        tried_by: 1,
        is_last: true,
        ..proto::RoundNotes::default()
    };
    let queued = proto::QueueRow {
        blocked_nodes: vec![1],
        round: Some(proto::RoundNotes {
            likeness: 7,
            answers_differ: true,
            has_welcome_node: true,
            ..notes
        }),
        ..world.row(&key)
    };
    row::put(&mut world.kv, &key, &queued);
    let mut server = ServerRecord::default();
    server.stalled(NODE, NOW);
    let mut old = server.0.clone();
    old.nodes[0].refusals = 2;
    old.common.push(proto::rounds_row::CommonAnswer::default());
    row::put(&mut world.kv, &tables::rounds(&domain), &old);

    world.rewrite_keeps(|kv| {
        let round = query::queued_at(kv, &domain, seq).unwrap().unwrap().round;
        let server = ServerRecord::read(kv, &domain).unwrap();
        (round.is_last(), round.failed, server.has_stalled(NODE, NOW))
    });
    assert_eq!(world.row::<proto::QueueRow>(&key).round, Some(notes));
    assert_eq!(ServerRecord::read(&world.kv, &domain), Ok(server));
}

#[test]
fn all_names_are_merged_at_once_although_they_have_leases() {
    let mut world = World::new();
    for name in ["grün.test", "blü.test"] {
        let domain = world.add_domain(name);
        world.accept(&format!("ann@{name}"));
        world.lease(&domain);
    }
    world.with_tx(|tx| merge_names(tx).unwrap());
    assert_eq!(names::to_merge(&world.kv), Ok(Vec::new()));
    for name in ["grün.test", "blü.test"] {
        let own = Domain::parse(name).unwrap();
        assert_eq!(query::pending(&world.kv, &own), Ok(1));
    }
    assert_eq!(world.kv.scan(tables::AUDIT, &[], 9).unwrap().len(), 2);
}

#[test]
fn only_the_migration_decodes_retired_commands() {
    let encoded = |verb| proto::Command { verb: Some(verb) }.encode_to_vec();
    let outcome = |verdict: proto::Verdict| proto::Outcome {
        message: vec![0; 16].into(),
        verdict: verdict.into(),
        ..proto::Outcome::default()
    };
    let verbs = [
        Verb::NotePassed(proto::NotePassed::default()),
        Verb::Settle(proto::Settle {
            domain: "example.org".to_owned(),
            outcomes: [proto::Verdict::Spared, proto::Verdict::Delivered]
                .map(outcome)
                .into(),
            ..proto::Settle::default()
        }),
        Verb::Audited(proto::Audited {
            command: encoded(Verb::SetInboxNames(proto::SetInboxNames::default())).into(),
            ..proto::Audited::default()
        }),
    ];
    let commands = verbs.map(encoded).map(|bytes| {
        assert!(Command::decode(&bytes).is_err());
        retired::decode_command(&bytes).unwrap()
    });
    let [
        Command::Note,
        Command::Settle { outcomes, .. },
        Command::Audited { command, .. },
    ] = &commands
    else {
        panic!("{commands:?}");
    };
    assert_eq!(outcomes.len(), 1);
    assert_eq!(**command, Command::Note);
}
