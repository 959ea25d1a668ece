//! The list of sent mail outlives the messages, is bounded, and belongs to one customer.

use holdfast_ledger::customers::account::AccountChange;
use holdfast_ledger::query::{self, SentMail};
use holdfast_ledger::{AttemptStatus, Command, KvRead, Primary, Reply, Seq, level};
use holdfast_mail::MessageId;

use crate::{HOME, World, domain};

const FAR: &str = "far.example";

fn with_account() -> World {
    let mut world = World::at_level(level::NEWEST);
    let change = AccountChange::Add {
        password: String::new(),
        domains: vec![domain(HOME)],
    };
    let name = "ann".into();
    world.enter(Command::OfAccount { name, change });
    world
}

fn add_domain(world: &mut World, name: &str) {
    let host = "mx.example".into();
    world.enter(Command::SetDomain {
        domain: domain(name),
        primary: Primary { host, port: 25 },
        must_be_new: true,
        must_exist: false,
    });
}

fn send(world: &mut World, to: &str, recipients: usize) -> MessageId {
    let mut envelope = world.envelope(&format!("ann@{HOME}"), &format!("bob@{to}"));
    envelope.account = Some("ann".into());
    envelope.recipients = vec![envelope.recipients[0].clone(); recipients];
    let (id, account) = (envelope.id, "ann".into());
    world.enter(Command::Submit { account, envelope });
    id
}

fn listed(world: &World) -> Vec<SentMail> {
    let all = query::sent_positions(&world.kv, &domain(HOME), Seq(u64::MAX), 100).unwrap();
    let read = |seq| query::sent_mail(&world.kv, &domain(HOME), seq).unwrap();
    all.into_iter().filter_map(read).collect()
}

#[test]
fn only_the_sender_sees_its_mail_and_what_failed() {
    let mut world = with_account();
    for verdict in [AttemptStatus::Delivered, AttemptStatus::Refused] {
        let id = send(&mut world, FAR, 1);
        world.settle(FAR, id, verdict);
    }
    let [failed, delivered] = <[SentMail; 2]>::try_from(listed(&world)).unwrap();
    assert_eq!(failed.failed[0].reply, "an answer");
    assert!(delivered.failed.is_empty() && delivered.disclosed.is_empty());
    assert_eq!(query::envelope(&world.kv, delivered.message), Ok(None));
    assert_eq!(
        query::sent_mail(&world.kv, &domain(FAR), failed.seq),
        Ok(None)
    );
    world.enter(Command::RemoveDomain {
        domain: domain(HOME),
    });
    add_domain(&mut world, HOME);
    assert!(listed(&world).is_empty());
}

#[test]
fn a_full_list_keeps_the_newest_messages() {
    let mut world = with_account();
    let ids = [(); 30].map(|()| send(&mut world, HOME, 1_000));
    let kept = Vec::from_iter(listed(&world).iter().rev().map(|it| it.message));
    assert_eq!(kept, ids[4..]);
}

#[test]
fn an_erasure_reaches_the_list_of_the_customer_and_those_of_others() {
    let mut world = with_account();
    add_domain(&mut world, FAR);
    send(&mut world, FAR, 1);
    let erase = |world: &mut World, name: &str| {
        world.enter(Command::EraseDomain {
            domain: domain(name),
        });
        let step = Command::ContinueErasure {
            domain: domain(name),
        };
        while world.enter(step.clone()) == (Reply::Swept { more: true }) {}
    };
    erase(&mut world, FAR);
    assert_eq!(listed(&world)[0].recipients[0].1, "erased@erased.invalid");
    erase(&mut world, HOME);
    for table in [0x8c, 0x8d] {
        assert!(world.kv.scan(&[table], &[], 1).unwrap().is_empty());
    }
}
