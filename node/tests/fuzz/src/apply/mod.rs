//! Applies any log. Every command gets a reply, the counts match the rows, and two replicas have the same rows.

use std::collections::BTreeSet;

use holdfast_ledger::{Batch, Command, Effect, MemoryKv, Reply, apply_batch, level, query};
use holdfast_mail::Timestamp;

use crate::choices::Choices;
use command::{bootstrap, command};

#[path = "../../../../queue/ledger/tests/audit/mod.rs"]
mod audit;
mod by_name;
mod command;
mod credentials;
mod notices;
mod people;
mod provider;
mod sign_on;

const START: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;

/// The most entries from one input, which bounds its cost.
const ENTRIES_MAX: u64 = 120;

/// Applies commands and times that the bytes choose, and the bytes themselves if they decode as an entry.
pub fn apply(data: &[u8]) {
    let mut log = Log::default();
    if let Ok(batch) = Batch::decode(data)
        && !batch.commands.iter().any(founds_below_previous_level)
    {
        log.enter(batch);
    }
    let mut log = Log::default();
    let mut choices = Choices::new(data);
    // At the previous level, `raise_level` has something to do.
    let previous = Some(level::PREVIOUS);
    if let Some(level) = [None, previous, previous, Some(level::NEWEST)][choices.below(4) as usize]
    {
        log.enter(batch(START, vec![bootstrap(level)]));
    }
    let mut now = START;
    while !choices.is_over() && log.index < ENTRIES_MAX {
        now = match choices.below(16) {
            0 => now + 30 * HOUR_MS,
            1 => now - HOUR_MS,
            2 => u64::MAX - choices.below(3),
            step => now.saturating_add(step * 20_000),
        };
        let count = [1, 1, 1, 2, 3, 0][choices.below(6) as usize];
        let commands = (0..count)
            .map(|_| command(&mut choices, now, &log))
            .collect();
        log.enter(batch(now, commands));
        if now > START + 1000 * HOUR_MS {
            now = START;
        }
    }
}

/// A log and two replicas of its state.
#[derive(Default)]
struct Log {
    kv: MemoryKv,
    twin: MemoryKv,
    index: u64,
    clock: Timestamp,
    /// Ids the log gave to members, and epochs it gave to leases.
    given: BTreeSet<u64>,
    epochs: BTreeSet<u64>,
    last_epoch: u64,
}

impl Log {
    fn enter(&mut self, batch: Batch) {
        self.index += 1;
        let before = self.kv.clone();
        let mut effects = Vec::new();
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut effects)
            .expect("the rows can be read, so every command is answered");
        assert_eq!(replies.len(), batch.commands.len());

        let read = Batch::decode(&batch.encode()).expect("what was encoded can be decoded");
        let again = apply_batch(&mut self.twin, self.index, &read, &mut Vec::new());
        assert_eq!(again.as_ref(), Ok(&replies), "replicas answer alike");
        assert_eq!(self.kv, self.twin, "replicas arrive at the same rows");

        let refused = |reply: &Reply| matches!(reply, Reply::Refused(_));
        if replies.iter().all(refused) {
            assert!(
                state(&self.kv).eq(state(&before)),
                "a refusal changes nothing"
            );
            assert_eq!(effects, [], "a refusal announces nothing");
        }
        let clock = query::now(&self.kv).expect("the clock");
        assert!(clock >= self.clock, "logged time goes back");
        self.clock = clock;
        for (command, reply) in batch.commands.iter().zip(&replies) {
            assert_eq!(Reply::decode(&reply.encode()).as_ref(), Ok(reply));
            match reply {
                Reply::Member(id) => assert!(self.given.insert(id.0), "{id} was given twice"),
                Reply::Lease { epoch, .. } if renews(command, *epoch) => {}
                Reply::Lease { epoch, .. } => {
                    assert!(*epoch > self.last_epoch, "an epoch is not the latest");
                    self.last_epoch = *epoch;
                    self.epochs.insert(*epoch);
                }
                _ => {}
            }
        }
        for effect in &effects {
            if let Effect::BodyReleased { body } = effect {
                let live = query::envelope(&self.kv, *body).expect("rows");
                assert_eq!(live, None, "a body is released that is needed");
            }
        }
        audit::audit(&self.kv);
    }
}

/// Such a log is converted, and never applied.
fn founds_below_previous_level(command: &Command) -> bool {
    matches!(command, Command::Bootstrap { level, .. } if *level < level::PREVIOUS)
}

/// The bounce sender keeps its epoch.
fn renews(command: &Command, given: u64) -> bool {
    matches!(command, Command::LeaseBounceSender { epoch, .. } if *epoch == given)
}

/// All rows but the clock's.
fn state(kv: &MemoryKv) -> impl Iterator<Item = (&[u8], &[u8])> {
    kv.rows().filter(|(key, _)| *key != [0x01])
}

fn batch(at: u64, commands: Vec<Command>) -> Batch {
    Batch {
        at: Timestamp(at),
        commands,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_bytes_choose_each_command_of_the_ledger() {
        let mut missing: BTreeSet<&str> = Command::VERBS.iter().copied().collect();
        for number in 0..=u16::MAX {
            let bytes = number.to_be_bytes();
            missing.remove(command(&mut Choices::new(&bytes), START, &Log::default()).verb());
        }
        assert_eq!(missing, BTreeSet::new());
    }
}
