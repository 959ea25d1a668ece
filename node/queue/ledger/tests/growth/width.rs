//! All customers wait while a command is applied. So the largest lists and envelopes must not make one command large.
//! `World::enter` checks each command.

use holdfast_ledger::{
    CACHED_ANSWERS_MAX, Command, Disposal, Primary, RECIPIENTS_MAX, RECIPIENTS_PER_COMMAND_MAX,
    Reply, level, query,
};
use holdfast_mail::{Address, Recipient};

use crate::{DAY, HOME, NODE, World, domain};

fn replace_recipients(world: &mut World, letter: char) {
    let import = world.new_id();
    let names = Vec::from_iter((0..RECIPIENTS_MAX).map(|n| format!("{letter}{n:06}")));
    for (piece, names) in (0..).zip(names.chunks(RECIPIENTS_PER_COMMAND_MAX)) {
        world.enter(Command::StageRecipients {
            domain: domain(HOME),
            import,
            piece,
            add: names.to_vec(),
            remove: Vec::new(),
        });
    }
    world.enter(Command::ImportRecipients {
        domain: domain(HOME),
        import,
        clear: true,
        added: names.len() as u64,
        removed: 0,
    });
}

#[test]
fn the_longest_list_of_recipients_is_replaced_confirmed_and_removed_in_small_commands() {
    let mut world = World::at_level(level::NEWEST);
    replace_recipients(&mut world, 'a');
    replace_recipients(&mut world, 'b');
    let known = |world: &World| {
        ["a054321", "b054321", "c"]
            .map(|name| query::is_listed_or_lost(&world.kv, &domain(HOME), name).unwrap())
    };
    assert_eq!(known(&world), [true, true, false]);
    let losses = query::losses(&world.kv, 9).unwrap();
    assert_eq!(losses.len(), 1);
    world.enter(Command::ConfirmRecipients {
        domain: domain(HOME),
        lost_at: losses[0].1.at,
    });
    assert_eq!(known(&world), [false, true, false]);
    world.enter(Command::RemoveDomain {
        domain: domain(HOME),
    });
    assert_eq!(known(&world), [false; 3]);
}

#[test]
fn a_full_verify_cache_is_forgotten_in_small_commands() {
    let mut world = World::at_level(level::NEWEST);
    let home = domain(HOME);
    let answer = |n: u64| Command::CacheAnswer {
        domain: domain(HOME),
        name: n.to_string(),
        node: NODE,
        takes: n == 7,
        reply: String::new(),
    };
    let names = |world: &World| {
        let answers = query::cached_answers(&world.kv, &home, None, 3).unwrap();
        Vec::from_iter(answers.into_iter().map(|(name, _)| name))
    };
    for n in 0..CACHED_ANSWERS_MAX {
        world.enter(answer(n));
    }
    let host = "new.example".into();
    world.enter(Command::SetDomain {
        domain: domain(HOME),
        primary: Primary { host, port: 25 },
        must_be_new: false,
        must_exist: true,
    });
    assert_eq!(query::cached_answer(&world.kv, &home, "8"), Ok(None));
    world.enter(answer(8));
    assert_eq!(names(&world), ["7", "8"]);
    let forget = Command::ForgetAnswers {
        domain: domain(HOME),
        names: Vec::new(),
    };
    while query::has_many_cached_answers(&world.kv, &home).unwrap() {
        world.enter(forget.clone());
    }
    assert_eq!(world.enter(forget), Reply::Done);
    assert!(names(&world).is_empty());
}

#[test]
fn a_sweep_of_large_envelopes_takes_several_commands() {
    let mut world = World::at_level(level::NEWEST);
    let to = |n| Recipient::new(Address::parse(&format!("{n:064}@{HOME}"), false).unwrap());
    let recipients = Vec::from_iter((0..1_000).map(to));
    for _ in 0..20 {
        let mut envelope = world.envelope("", "joe@home.example");
        envelope.recipients.clone_from(&recipients);
        let id = envelope.id;
        world.enter(Command::Accept { envelope });
        world.dispose(HOME, Disposal::Discard, id);
    }
    world.now += 30 * DAY;
    assert_eq!(world.enter(Command::Sweep), Reply::Swept { more: true });
    world.sweep();
    assert_eq!(query::finished_total(&world.kv), Ok(Default::default()));
}
