//! The work for one message does not depend on how many have gone before it.

use holdfast_ledger::{AttemptStatus, Command, Disposal, SWEEP_FINISHED_MAX, level, query};
use holdfast_mail::MessageId;

use crate::{DAY, HOME, NODE, World, domain};

fn first(world: &World) -> Option<MessageId> {
    let row = query::queued(&world.kv, &domain(HOME), None, 1)
        .unwrap()
        .pop();
    row.map(|row| row.message)
}

#[test]
fn no_reader_steps_over_the_delivered_mail_to_find_the_first_queued_message() {
    const MESSAGES: usize = 1_000;
    let mut world = World::at_level(level::NEWEST);
    let messages: Vec<_> = (0..MESSAGES).map(|_| world.accept(HOME)).collect();
    for message in messages {
        assert_eq!(first(&world), Some(message));
        world.settle(HOME, message, AttemptStatus::Delivered);
    }
    assert_eq!(first(&world), None);
    let late = world.accept(HOME);
    assert_eq!(first(&world), Some(late));
    assert!(
        world.kv.stepped_over.get() <= MESSAGES,
        "{:?}",
        world.kv.stepped_over
    );
}

#[test]
fn mail_that_returns_to_its_old_place_is_first_again_also_across_an_upgrade() {
    let mut world = World::at_level(level::PREVIOUS);
    let [a, b, c] = [(); 3].map(|()| world.accept(HOME));
    world.dispose(HOME, Disposal::Hold, a);
    let level = level::NEWEST;
    let members = vec![NODE];
    world.enter(Command::RaiseLevel { level, members });
    world.accept(HOME);
    assert_eq!(first(&world), Some(b));
    world.settle(HOME, b, AttemptStatus::Delivered);
    assert_eq!(first(&world), Some(c));
    world.dispose(HOME, Disposal::Release, a);
    assert_eq!(first(&world), Some(a));
}

#[test]
fn a_long_sweep_does_not_step_over_what_it_has_removed() {
    const MESSAGES: usize = 10 * SWEEP_FINISHED_MAX;
    let mut world = World::at_level(level::NEWEST);
    for _ in 0..MESSAGES {
        let message = world.accept(HOME);
        world.dispose(HOME, Disposal::Discard, message);
    }
    world.now += 30 * DAY;
    world.kv.stepped_over.set(0);
    world.sweep();
    assert_eq!(query::finished_total(&world.kv), Ok(Default::default()));
    assert!(
        world.kv.stepped_over.get() <= MESSAGES,
        "{:?}",
        world.kv.stepped_over
    );
}
