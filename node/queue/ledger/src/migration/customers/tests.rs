use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::command::Verb;

use super::*;
use crate::account::AccountChange;
use crate::{
    AccountAct, Act, Batch, Command, Disposal, FETCH_EVERY_MIN, Kv, Logged, Member, MemoryKv,
    Month, PlanChange, Primary, Refusal, Reply, Seq, Source, apply_batch, level, query,
};

const NOW: Timestamp = Timestamp(1_800_000_000_000);

struct World {
    kv: MemoryKv,
    index: u64,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            kv: MemoryKv::new(),
            index: 100,
        };
        world.enter(Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: vec![1],
            ca_key: vec![1],
            first: Member {
                id: NodeId(1),
                name: "oslo".to_owned(),
                region: String::new(),
                cluster_address: String::new(),
                smtp_name: String::new(),
                smtp_address: String::new(),
            },
            level: level::PREVIOUS,
        });
        world
    }

    fn enter(&mut self, command: Command) {
        self.index += 1;
        let batch = Batch {
            at: NOW,
            commands: vec![command],
        };
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new()).unwrap();
        assert!(!matches!(replies[0], Reply::Refused(_)), "{replies:?}");
    }

    fn run<T>(&mut self, work: impl FnOnce(&mut Tx<'_>) -> Result<T, KvError>) -> T {
        self.index += 1;
        let when = Logged {
            index: self.index,
            position: 0,
            at: NOW,
        };
        work(&mut Tx::new(&mut self.kv, when, &mut Vec::new())).unwrap()
    }

    /// Returns whether a row has changed.
    fn rewrite(&mut self) -> bool {
        let before = self.kv.clone();
        for rewrite in REWRITES {
            for (key, value) in self.kv.scan(rewrite.prefix, &[], usize::MAX).unwrap() {
                self.run(|tx| (rewrite.row)(tx, &key, &value));
            }
        }
        self.kv != before
    }

    fn add_domain(&mut self, name: &str) {
        self.enter(Command::SetDomain {
            domain: domain(name),
            primary: Primary {
                host: "mx.example".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        });
    }

    fn add_customer(&mut self, name: &str, account: &str) {
        self.add_domain(name);
        let add = AccountChange::Add {
            password: "hash".to_owned(),
            domains: vec![domain(name)],
        };
        self.enter(of_account(account, add));
        self.enter(Command::SwitchInboxes {
            domain: domain(name),
            on: true,
        });
    }

    fn add_untyped(&mut self, table: &[u8], what: &str) {
        self.index += 1;
        let entry = proto::AuditRow {
            at_ms: NOW.0,
            by: "root".to_owned(),
            what: what.to_owned(),
            ..proto::AuditRow::default()
        };
        let key = tables::audited(table, Seq::new(self.index, 0));
        row::put(&mut self.kv, &key, &entry);
    }

    /// The row that level 6 left when it removed a domain with a plan.
    fn add_unclosed_usage(&mut self, name: &str) {
        self.enter(Command::SetPlan {
            name: "basic".to_owned(),
            change: PlanChange {
                currency: Some("EUR".to_owned()),
                price: Some(3_100),
                ..PlanChange::default()
            },
            must_be_new: false,
            must_exist: false,
        });
        let old = proto::UsageRow {
            accepted_messages: 2,
            accepted_bytes: 700,
            peak_bytes: 700,
            plan: "basic".to_owned(),
            until_ms: NOW.0 - 1_000,
            ..proto::UsageRow::default()
        };
        row::put(&mut self.kv, &tables::usage(month(), &domain(name)), &old);
    }
}

fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}

fn month() -> Month {
    Month::containing(NOW)
}

fn of_account(name: &str, change: AccountChange) -> Command {
    let name = name.to_owned();
    Command::OfAccount { name, change }
}

fn texts<const N: usize>(texts: [&str; N]) -> Vec<String> {
    texts.map(str::to_owned).into()
}

#[test]
fn an_untyped_entry_of_the_audit_says_the_same_after_it_has_got_its_type() {
    let of_ann = |change| Act::Account {
        name: "ann".to_owned(),
        change,
    };
    let only = || of_ann(AccountAct::GotOnlyDomain("a.test".to_owned()));
    let several = || of_ann(AccountAct::GotDomains);
    let mut entries = vec![
        ("account ann: added for [a.test]", only()),
        ("account ann: domains set to [a.test]", only()),
        ("account ann: domains set to [a.test, b.test]", several()),
        ("account ann: added for []", several()),
        ("account ann: signed in", of_ann(AccountAct::SignedIn)),
        (
            "account ann: failed to sign in",
            of_ann(AccountAct::SignInFailed),
        ),
        ("account ann: unlocked", of_ann(AccountAct::Other)),
        ("primary set to mx.a.test, port 25", Act::PrimarySet),
        ("domain erased", Act::DomainErased),
        ("(erased)", Act::Other),
    ];
    let words = "requeue discard bounce hold release delete undelete redeliver dismiss purge";
    for (number, word) in (1..).zip(words.split(' ')) {
        let how = <Disposal as crate::wire::field::Field>::from_wire("", number).unwrap();
        entries.push((word, Act::Disposed(how)));
    }
    let mut world = World::new();
    let parts = [tables::AUDIT, tables::SIGN_INS];
    for ((sentence, _), table) in entries.iter().zip(parts.iter().cycle()) {
        world.add_untyped(table, sentence);
    }
    let before = query::audit(&world.kv).unwrap();
    let read = before.iter().map(|it| (it.what.as_str(), it.act.clone()));
    assert_eq!(Vec::from_iter(read), entries);

    assert!(world.rewrite());
    assert_eq!(query::audit(&world.kv).unwrap(), before);
    for table in parts {
        let stored: Vec<proto::AuditRow> =
            row::list(&world.kv, table, &[], usize::MAX, row::decode).unwrap();
        assert!(stored.iter().all(|it| it.act.is_some()));
    }
    assert!(!world.rewrite());
}

#[test]
fn an_erasure_finds_an_account_by_an_untyped_entry() {
    for is_rewritten in [false, true] {
        let mut world = World::new();
        world.add_customer("a.test", "ann");
        world.add_untyped(tables::AUDIT, "account ann: added for [a.test]");
        let domain = || domain("a.test");
        world.enter(Command::RemoveDomain { domain: domain() });
        if is_rewritten {
            world.rewrite();
        }
        world.enter(Command::EraseDomain { domain: domain() });
        world.enter(Command::ContinueErasure { domain: domain() });
        assert!(query::account(&world.kv, "ann").unwrap().is_none());
        let audit = query::audit(&world.kv).unwrap();
        assert_eq!(
            (&audit[0].what[..], &audit[0].act),
            ("(erased)", &Act::Other)
        );
    }
}

#[test]
fn the_usage_of_a_removed_domain_is_closed_and_its_bill_stays() {
    let mut world = World::new();
    world.add_unclosed_usage("gone.test");
    world.add_domain("here.test");
    world.add_unclosed_usage("here.test");
    let (gone, here) = (domain("gone.test"), domain("here.test"));
    let bills = |kv: &MemoryKv| [&gone, &here].map(|it| query::usage(kv, it, month()).unwrap());
    let before = bills(&world.kv);
    assert_eq!(before[0][0].bill.as_ref().unwrap().amount, 3_100);

    assert!(world.rewrite());
    assert_eq!(bills(&world.kv), before);
    assert!(
        query::own_usage(&world.kv, &here, month())
            .unwrap()
            .is_some()
    );
    assert_eq!(world.run(|tx| usage::of_former_owner(tx, &gone)), None);
    assert!(!world.rewrite());

    world.add_domain("gone.test");
    assert_eq!(query::own_usage(&world.kv, &gone, month()), Ok(None));
    assert_eq!(bills(&world.kv), before);
}

#[test]
fn a_new_owner_who_shares_a_line_of_the_bill_sees_nothing_of_the_former_one() {
    let mut world = World::new();
    world.add_unclosed_usage("a.test");
    world.add_domain("a.test");
    assert!(!world.rewrite());
    let name = domain("a.test");
    let own = query::own_usage(&world.kv, &name, month())
        .unwrap()
        .unwrap();
    assert_eq!((own.accepted.messages, own.peak_bytes), (0, 0));
    let lines = query::usage(&world.kv, &name, month()).unwrap();
    assert_eq!(
        Vec::from_iter(lines.iter().map(|it| it.accepted.messages)),
        [2]
    );
}

#[test]
fn choices_that_had_lapsed_below_level_9_stay_off() {
    for (from_level, is_inherited) in [(8, false), (9, true)] {
        let mut world = World::new();
        for (name, account) in [("a.test", "ann"), ("b.test", "bob")] {
            world.add_customer(name, account);
            world.enter(Command::SetSource {
                domain: domain(name),
                source: Some(Source {
                    every_ms: FETCH_EVERY_MIN.as_millis() as u64,
                    ..Source::default()
                }),
            });
            world.enter(Command::SetPeopleFeed {
                domain: domain(name),
                version: Seq::new(world.index, 0).0,
                account: account.to_owned(),
                may_remove: 0,
            });
            world.enter(Command::SetAutomaticLinks {
                domain: domain(name),
                account: account.to_owned(),
                after_ms: 1_800_000,
                tells_return: false,
                portal_url: String::new(),
            });
        }
        world.enter(of_account("ann", AccountChange::Remove));
        world.run(|tx| lift(tx, from_level));
        world.enter(of_account("bob", AccountChange::Remove));
        for (name, is_on) in [("a.test", is_inherited), ("b.test", true)] {
            let feeder = query::people_feeder(&world.kv, &domain(name)).unwrap();
            let links = query::automatic_links(&world.kv, &domain(name)).unwrap();
            assert_eq!(
                [feeder.is_some(), links.after.is_some()],
                [is_on; 2],
                "{name}"
            );
        }
    }
}

#[test]
fn a_state_of_the_first_release_has_level_4_and_begins_to_count_usage() {
    assert_eq!(query::recorded_level(&MemoryKv::new()), Ok(None));
    let mut world = World::new();
    world.kv.delete(tables::LEVEL);
    world.kv.delete(tables::USAGE);
    assert_eq!(query::recorded_level(&world.kv), Ok(Some(4)));
    world.run(|tx| lift(tx, 4));
    assert_eq!(query::usage_since(&world.kv), Ok(Some(NOW)));
}

#[test]
fn the_commands_of_level_7_give_a_person_aliases_an_address_and_a_link() {
    let mut world = World::new();
    world.add_customer("a.test", "ann");
    let mut apply = |verb: Verb| world.run(|tx| apply_retired(tx, &verb));
    let names = |writes_as| {
        Verb::SetInboxNames(proto::SetInboxNames {
            domain: "a.test".to_owned(),
            names: texts(["joe"]),
            aliases: texts(["sales info"]),
            writes_as: texts([writes_as]),
        })
    };
    let address = |account: &str| {
        Verb::SetPrivateAddresses(proto::SetPrivateAddresses {
            domain: "a.test".to_owned(),
            account: account.to_owned(),
            names: texts(["joe"]),
            addresses: texts(["joe@home.example"]),
        })
    };
    let link = Verb::AddMailedKeys(proto::AddMailedKeys {
        domain: "a.test".to_owned(),
        account: "ann".to_owned(),
        names: texts(["joe"]),
        hashes: vec![vec![7; 32].into()],
        ..proto::AddMailedKeys::default()
    });
    let refused = |why| Some(Reply::Refused(why));
    assert_eq!(apply(names("other")), refused(Refusal::Malformed));
    assert_eq!(apply(address("eve")), refused(Refusal::UnknownAccount));
    assert_eq!(apply(link.clone()), refused(Refusal::NoLinkByMail));
    for verb in [names("sales"), address("ann"), link] {
        assert_eq!(apply(verb), Some(Reply::Done));
    }
    assert_eq!(apply(Command::Sweep.to_wire()), None);

    let home = domain("a.test");
    let joe = query::inbox(&world.kv, &home, "joe").unwrap().unwrap();
    let entry = joe.entry();
    assert_eq!(entry.aliases, ["sales", "info"]);
    assert_eq!(entry.writes_as, ["sales"]);
    assert_eq!(entry.private, "joe@home.example");
    let maker = query::key_maker(&world.kv, &home, joe.key(&[7; 32]).unwrap(), NOW);
    assert_eq!(maker.unwrap().unwrap().name, "ann");
}
