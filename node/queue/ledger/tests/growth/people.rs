//! A change for all people takes effect at once, and no command writes more than some of them.

use holdfast_ledger::customers::account::AccountChange;
use holdfast_ledger::customers::inbox::{self, Entry, INBOXES_MAX, Inbox, LinkState, NEW_KEYS_MAX};
use holdfast_ledger::{Batch, Command, KvRead, Refusal, Reply, apply_batch, level, query};
use holdfast_mail::Timestamp;

use crate::{DAY, HOME, HOUR, World, domain};

/// These need several steps.
const MANY: usize = 3 * NEW_KEYS_MAX + 1;

fn company() -> World {
    let mut world = World::at_level(level::NEWEST);
    world.enter(Command::OfAccount {
        name: "ann".to_owned(),
        change: AccountChange::Add {
            password: String::new(),
            domains: vec![domain(HOME)],
        },
    });
    world.enter(reading(true));
    world
}

fn reading(on: bool) -> Command {
    let domain = domain(HOME);
    Command::SwitchInboxes { domain, on }
}

fn entry(number: usize) -> Entry {
    Entry {
        name: format!("p{number:05}"),
        aliases: vec![format!("alias{number}")],
        private: format!("p{number}@private.example"),
        ..Entry::default()
    }
}

fn removal(number: usize) -> Entry {
    Entry {
        is_removed: true,
        ..entry(number)
    }
}

/// Returns the command that imports the entries.
fn stage(world: &mut World, entries: impl Iterator<Item = Entry>) -> Command {
    let entries = Vec::from_iter(entries);
    let (import, people) = (world.new_id(), entries.len() as u64);
    let version = query::people_version(&world.kv, &domain(HOME)).unwrap();
    for entries in inbox::parts(entries) {
        world.enter(Command::StagePeople {
            domain: domain(HOME),
            import,
            version,
            entries,
        });
    }
    Command::ImportPeople {
        domain: domain(HOME),
        import,
        account: "ann".to_owned(),
        version,
        source: 0,
        people,
        clear: false,
        added: 0,
        removed: 0,
    }
}

fn upload(world: &mut World, entries: impl Iterator<Item = Entry>) {
    let import = stage(world, entries);
    world.enter(import);
}

fn give_keys(world: &mut World, numbers: impl Iterator<Item = usize>) {
    let names = Vec::from_iter(numbers.map(|number| entry(number).name));
    for names in names.chunks(NEW_KEYS_MAX) {
        world.enter(Command::AddInboxKeys {
            domain: domain(HOME),
            account: "ann".to_owned(),
            names: names.to_vec(),
            hashes: vec![[1; 32]; names.len()],
            expires_at: Timestamp(world.now + HOUR),
        });
    }
}

fn people(world: &World) -> Vec<Inbox> {
    query::inboxes(&world.kv, &domain(HOME)).unwrap()
}

/// Sweeps to the end, which must change nothing visible and leave nothing staged. Returns the people.
fn settle(world: &mut World) -> Vec<Inbox> {
    let version = |world: &World| query::people_version(&world.kv, &domain(HOME)).unwrap();
    let before = (people(world), version(world));
    assert!(query::has_people_to_sweep(&world.kv, Timestamp(world.now)).unwrap());
    while world.enter(Command::Sweep) == (Reply::Swept { more: true }) {}
    assert_eq!((people(world), version(world)), before);
    for table in [0x81, 0x82] {
        assert!(world.kv.scan(&[table], &[], 1).unwrap().is_empty());
    }
    let (all, _) = before;
    let aliases: u64 = all.iter().map(|it| it.aliases.len() as u64).sum();
    let size = query::people_size(&world.kv, &domain(HOME)).unwrap();
    assert_eq!(size, (all.len() as u64, aliases));
    all
}

#[test]
fn the_largest_list_takes_effect_in_one_command_and_a_larger_one_not_at_all() {
    let mut world = company();
    let import = stage(&mut world, (0..INBOXES_MAX).map(entry));
    assert!(people(&world).is_empty());
    world.enter(import);
    assert_eq!(settle(&mut world).len(), INBOXES_MAX);

    let two_for_one = [entry(INBOXES_MAX), entry(INBOXES_MAX + 1), removal(0)];
    let commands = vec![stage(&mut world, two_for_one.into_iter())];
    let at = Timestamp(world.now);
    world.index += 1;
    let batch = Batch { at, commands };
    let replies = apply_batch(&mut world.kv, world.index, &batch, &mut Vec::new());
    assert_eq!(replies, Ok(vec![Reply::Refused(Refusal::TooManyInboxes)]));
    world.now += HOUR;
    assert_eq!(settle(&mut world)[0].entry(), entry(0));

    world.enter(reading(false));
    let is_wanted = |inbox: &Inbox, _| inbox.name.ends_with('9');
    let page = query::people_page(&world.kv, &domain(HOME), at, is_wanted, 998, 1).unwrap();
    assert_eq!(page.counts.in_state(LinkState::NoPrivateAddress), 10_000);
    assert_eq!((page.matching, page.rows.len()), (1_000, 1));
    assert_eq!(page.rows[0].0.name, "p09989");
}

#[test]
fn changes_that_are_not_written_yet_apply_in_their_order() {
    let mut world = company();
    let last = MANY - 1;
    upload(&mut world, (0..MANY).map(entry));
    give_keys(&mut world, MANY - 10..MANY);
    settle(&mut world);
    give_keys(&mut world, 0..MANY - 10);

    // A later key is not prolonged, and the earlier ones are although their rows are written after their old end.
    let until = Timestamp(world.now + DAY);
    world.enter(Command::ProlongInboxKeys {
        domain: domain(HOME),
        until,
    });
    give_keys(&mut world, last..MANY);
    world.now += 2 * HOUR;
    let all = settle(&mut world);
    assert!(all.iter().all(|it| it.keys[0].expires_at == until));
    assert!(all[last].keys[1].expires_at < until);

    // A name that returns has only its new key.
    upload(&mut world, (0..MANY).step_by(2).map(removal));
    let removed = query::inbox(&world.kv, &domain(HOME), &entry(last).name);
    assert_eq!(removed, Ok(None));
    give_keys(&mut world, last..MANY);
    let all = settle(&mut world);
    assert_eq!(all.len(), MANY / 2 + 1);
    assert_eq!(all[MANY / 2].keys.len(), 1);
    assert_eq!(all[MANY / 2].private, None);

    // Turning inboxes off also deletes the private addresses that are still staged.
    upload(&mut world, (0..MANY).map(entry));
    world.enter(reading(false));
    world.enter(reading(true));
    give_keys(&mut world, last - 1..last);
    world.enter(Command::EndInboxKeys {
        domain: domain(HOME),
    });
    give_keys(&mut world, last..MANY);
    let all = settle(&mut world);
    assert!(all.iter().all(|it| it.private.is_none()));
    assert_eq!(all.iter().position(|it| !it.keys.is_empty()), Some(last));
}

#[test]
fn the_longest_entries_go_into_smaller_parts() {
    let long = |number| {
        let aliases = (0..inbox::ALIASES_MAX).map(|alias| format!("{alias:064}"));
        Entry {
            aliases: aliases.collect(),
            ..entry(number)
        }
    };
    assert_eq!(inbox::parts((0..50).map(long).collect()).len(), 3);
    let mut world = company();
    upload(&mut world, (0..50).map(long));
    assert_eq!(settle(&mut world).len(), 50);
}
