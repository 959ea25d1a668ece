//! Random operations on a body store, compared with a list of its bodies.

use std::collections::BTreeSet;

use holdfast_fuzz::Random;

use super::*;
use crate::Writer;

const STEPS: u64 = 200;

/// So few that a body often has two writers, or is written again.
const BODIES: usize = 16;

fn len_of(n: u64) -> usize {
    let lens = [0, 1, 4095, 4096, 4097, 262_144, 262_145, 600_000];
    lens[n as usize % lens.len()]
}

struct OpenBody {
    n: u64,
    written: usize,
    writer: Writer,
}

impl OpenBody {
    fn write(&mut self, bytes_max: usize) {
        let end = len_of(self.n).min(self.written + bytes_max);
        let piece = content(self.n, end).split_off(self.written);
        self.writer.write(piece.into()).unwrap();
        self.written = end;
    }
}

struct ModelRun {
    open: Vec<OpenBody>,
    stores: Stores,
    stored: BTreeSet<u64>,
    has_holes: bool,
    random: Random,
}

impl ModelRun {
    fn step(&mut self) {
        if !self.has_holes {
            self.stores.bodies.refuse_holes();
        }
        let n = self.random.below(BODIES) as u64;
        let chosen = (!self.open.is_empty()).then(|| self.random.below(self.open.len()));
        match (self.random.below(20), chosen) {
            (0..=2, Some(at)) => self.open[at].write(self.random.below(2 * CHUNK_BYTES)),
            (3..=6, Some(at)) => self.finish(at),
            (7, Some(at)) => drop(self.open.swap_remove(at)),
            (8..=10, _) => {
                self.stores.delete(&[n]);
                self.stored.remove(&n);
            }
            (11, _) => self.sweep(Sweep::Space),
            (12, _) => self.sweep(Sweep::Erasure),
            (13, _) => self.crash(),
            _ => {
                let writer = self.stores.bodies.begin(id(n));
                let mut body = OpenBody {
                    n,
                    written: 0,
                    writer,
                };
                body.write(self.random.below(2 * CHUNK_BYTES));
                self.open.push(body);
            }
        }
        let expected: Vec<_> = self.stored.iter().rev().copied().map(id).collect();
        assert_eq!(self.stores.bodies.ids(None, usize::MAX).unwrap(), expected);
    }

    fn finish(&mut self, at: usize) {
        let mut body = self.open.swap_remove(at);
        body.write(len_of(body.n));
        if self.random.below(2) == 0 {
            finish(body.writer, body.written).unwrap();
        } else {
            finish_before_entry(body.writer, body.written);
            append(&self.stores.ledger, 0..1);
        }
        self.stored.insert(body.n);
    }

    fn sweep(&mut self, purpose: Sweep) {
        self.stores.bodies.sweep(purpose).unwrap();
        self.check_bodies();
        let stored = self.stored.iter().map(|n| (*n, len_of(*n)));
        let whole_chunks = |it: &OpenBody| (it.n, it.written - it.written % CHUNK_BYTES);
        let kept = stored.chain(self.open.iter().map(whole_chunks));
        if self.has_holes {
            self.stores
                .expect_space_of(kept.clone().map(|(_, len)| len));
        }
        if self.has_holes || purpose == Sweep::Erasure {
            self.stores.expect_only_bytes_of(kept);
        }
    }

    fn crash(&mut self) {
        if self.random.below(2) == 0 {
            self.stores.bodies.write_out();
        }
        let after = self.stores.after_crash();
        self.open.clear();
        self.stores = after;
        self.check_bodies();
    }

    fn check_bodies(&self) {
        for n in 0..BODIES as u64 {
            if self.stored.contains(&n) {
                self.stores.expect(n, len_of(n));
            } else {
                self.stores.expect_absent(n);
            }
        }
    }
}

#[test]
fn after_any_writes_deletions_sweeps_and_crashes_the_store_has_its_bodies_and_nothing_else() {
    for round in 0..2 * holdfast_fuzz::times() {
        let seed = holdfast_fuzz::seed().wrapping_add(round);
        println!("round {round}, seed {seed}");
        let mut run = ModelRun {
            open: Vec::new(),
            stores: Stores::open(in_memory()),
            stored: BTreeSet::new(),
            has_holes: round % 2 == 0,
            random: Random::new(seed),
        };
        (0..STEPS).for_each(|_| run.step());
        run.sweep(Sweep::Erasure);
    }
}
