//! An erasure changes a limited number of messages in each entry, whatever there is to erase.

use holdfast_ledger::{Command, Disposal, KvRead, Primary, Reply, level, query};

use crate::{HOME, World, domain};

#[test]
fn an_erasure_takes_small_steps_and_leaves_no_row_with_an_address() {
    const OTHER: &str = "other.example";
    let mut world = World::at_level(level::NEWEST);
    let host = "mx.example".into();
    let port = 25;
    world.enter(Command::SetDomain {
        domain: domain(OTHER),
        primary: Primary { host, port },
        must_be_new: true,
        must_exist: false,
    });
    for number in 0..3_000 {
        world.accept(OTHER);
        let message = world.accept(HOME);
        match number % 3 {
            0 => world.dispose(HOME, Disposal::Discard, message),
            1 => world.dispose(HOME, Disposal::Hold, message),
            _ => {}
        }
    }
    let kept = |world: &World| {
        let messages = query::bodies(&world.kv, None, usize::MAX).unwrap().len();
        messages
            + query::finished(&world.kv, &domain(HOME), None, usize::MAX)
                .unwrap()
                .len()
    };
    let has_address = |world: &World| {
        let rows = world.kv.scan(&[], &[], usize::MAX).unwrap();
        let address = format!("@{HOME}");
        (rows.iter()).any(|(_, value)| String::from_utf8_lossy(value).contains(&address))
    };
    assert!(has_address(&world));
    let domain = domain(HOME);
    let step = Command::ContinueErasure {
        domain: domain.clone(),
    };
    world.enter(Command::EraseDomain { domain });
    let mut before = kept(&world);
    while world.enter(step.clone()) == (Reply::Swept { more: true }) {
        let after = kept(&world);
        assert!(before - after <= 2 * 256, "{before} to {after}");
        before = after;
    }
    assert_eq!((before, kept(&world)), (3_000, 3_000));
    assert!(!has_address(&world));
}

#[test]
fn a_retired_domain_with_much_mail_is_purged_in_parts() {
    let mut world = World::at_level(level::NEWEST);
    for _ in 0..600 {
        let message = world.accept(HOME);
        world.dispose(HOME, Disposal::Discard, message);
    }
    let home = || domain(HOME);
    world.enter(Command::CancelDomain { domain: home() });
    world.now += crate::DAY;
    world.enter(Command::EndCancellation { domain: home() });
    for left in [344, 88, 0] {
        let reply = world.enter(Command::PurgeRetired { domain: home() });
        assert_eq!(reply, Reply::Swept { more: left > 0 });
        assert_eq!(query::finished_total(&world.kv).unwrap().discarded, left);
    }
    assert_eq!(query::retired(&world.kv, &home()), Ok(None));
}
