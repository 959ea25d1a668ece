//! Random commands, compared with simple models. All models drive the same [`World`]. Each chooses its own commands,
//! and has its own checks.

mod acceptance;
#[path = "../audit/mod.rs"]
mod audit;
mod books;
#[path = "../bootstrap/mod.rs"]
mod bootstrap;
mod bounces;
mod commands;
mod merging;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{Batch, Command, MemoryKv, Reply, State, apply_batch};
use holdfast_mail::{Domain, MessageId, Timestamp};

/// 2027-01-15T08:00:00Z.
const START: u64 = 1_800_000_000_000;
const HOUR: u64 = 3_600_000;
const ALL: usize = usize::MAX;

/// A message, and the index of one of its recipients.
type Who = (MessageId, u32);

/// A ledger with its clock, and what the model `M` expects of it.
struct World<M> {
    kv: MemoryKv,
    index: u64,
    now: u64,
    random: Random,
    model: M,
}

impl<M: Default> World<M> {
    /// The ledger is empty. The output of a test that fails ends with the state that its run began with.
    fn new(random: Random, now: u64) -> Self {
        println!("{random:?}");
        Self {
            kv: MemoryKv::new(),
            index: 0,
            now,
            random,
            model: M::default(),
        }
    }

    fn batch(&self, command: Command) -> Batch {
        Batch {
            at: Timestamp(self.now),
            commands: vec![command],
        }
    }

    /// Applies the next entry of the log, which has one command.
    fn apply(&mut self, batch: &Batch) -> Reply {
        self.index += 1;
        let replies = apply_batch(&mut self.kv, self.index, batch, &mut Vec::new());
        replies.unwrap().remove(0)
    }

    fn queued(&self, domain: &Domain) -> Vec<QueueEntry> {
        query::queued(&self.kv, domain, None, ALL).unwrap()
    }

    fn refused(&self, domain: &Domain) -> Vec<QueueEntry> {
        query::refused(&self.kv, domain, ALL).unwrap()
    }

    /// The domain's rows that have open recipients.
    fn rows(&self, domain: &Domain) -> Vec<(State, QueueEntry)> {
        let on_hold = query::on_hold(&self.kv, domain, None, ALL).unwrap();
        let on_hold = on_hold.into_iter().map(|row| match row.discard_at {
            None => (State::OnHold, row),
            Some(_) => (State::Deleted, row),
        });
        let queued = self.queued(domain).into_iter();
        let refused = self.refused(domain).into_iter();
        (queued.map(|row| (State::Queued, row)))
            .chain(refused.map(|row| (State::Refused, row)))
            .chain(on_hold)
            .collect()
    }

    /// The domain's open recipients.
    fn open(&self, domain: &Domain) -> Vec<(Who, State)> {
        let mut open = Vec::new();
        for (state, row) in self.rows(domain) {
            open.extend(row.pending.iter().map(|to| ((row.message, *to), state)));
        }
        open
    }

    fn random_id(&mut self) -> MessageId {
        MessageId::new(Timestamp(self.now), self.random.draw().into())
    }

    fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        values[self.below(values.len() as u64) as usize].clone()
    }

    fn below(&mut self, end: u64) -> u64 {
        self.random.draw() % end
    }
}

/// The state of a generator. The models' few seeds are known to reach rare cases, and to find the mutants, with the
/// generator that each has. Run `ops/dev/mutants` after a change to the order of the draws.
#[derive(Debug)]
enum Random {
    SplitMix(u64),
    Linear { state: u64, increment: u64 },
}

impl Random {
    fn draw(&mut self) -> u64 {
        match self {
            Self::SplitMix(state) => {
                *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
                let mut z = *state;
                z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
                z ^ (z >> 31)
            }
            Self::Linear { state, increment } => {
                *state = (state.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(*increment);
                *state >> 33
            }
        }
    }
}

fn pending(rows: Vec<QueueEntry>) -> Vec<Who> {
    rows.into_iter()
        .flat_map(|row| row.pending.into_iter().map(move |to| (row.message, to)))
        .collect()
}

fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}
