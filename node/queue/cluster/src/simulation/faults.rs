//! The faults of hosts and links, and those that a seed chooses for the three hosts of a `Stage`.

use std::fmt;

use holdfast_system::simulated::mix;

use super::HOSTS;

/// The faults of a seed begin within this many milliseconds.
const FAULTS_MS: u64 = 40_000;

/// A fault, and its time.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    /// The number of the fault within its seed.
    pub(super) number: usize,
    pub(super) at: u64,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// The host loses its power for this time. `tear`: a part of the pending writes reaches the disk.
    Crash { host: usize, ms: u64, tear: bool },
    /// All hosts lose their power at the same moment.
    Blackout { ms: u64 },
    /// The same, and the wall clocks are so many hours later when the hosts come back.
    DaysPass { ms: u64, hours: u64 },
    /// The host is cut off from all others.
    Isolate { host: usize, ms: u64 },
    /// No data arrives in one direction.
    OneWay { from: usize, to: usize, ms: u64 },
    /// One host's connections to another one are refused.
    Refused { from: usize, to: usize, ms: u64 },
    /// Large packets are lost in one direction.
    OnlySmall { from: usize, to: usize, ms: u64 },
    /// The host stops running.
    Pause { host: usize, ms: u64 },
    /// The host's wall clock is wrong.
    Skew { host: usize, ms: i64 },
    /// The host's next flush fails.
    DiskFails { host: usize },
    /// Bytes of a body change on the host's disk.
    Rot { host: usize },
    /// Requests of the host reach the leader after their messages were cancelled or delivered.
    LateRequests { host: usize },
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>3}: {:>6} ms {:?}", self.number, self.at, self.kind)
    }
}

struct Dice(u64);

impl Dice {
    fn roll(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0) % below
    }

    fn host(&mut self) -> usize {
        usize::try_from(self.roll(HOSTS as u64)).unwrap()
    }
}

/// The faults of this seed, in the order of their times.
pub(super) fn faults(seed: u64) -> Vec<Fault> {
    let mut dice = Dice(seed ^ 0xfa);
    // Only one disk may fail, because data that two of three disks lose is lost.
    let bad_disk = dice.host();
    let mut disk_fails = false;
    let count = 2 + dice.roll(7);
    let mut faults: Vec<Fault> = (0..count)
        .map(|_| {
            let at = dice.roll(FAULTS_MS);
            let host = dice.host();
            let ms = 100 + dice.roll(12_000);
            let kind = match dice.roll(16) {
                0..=5 => Kind::Crash {
                    host,
                    ms,
                    tear: dice.roll(2) == 0,
                },
                6..=8 => Kind::Isolate { host, ms },
                9..=10 => {
                    let to = (host + 1 + usize::from(dice.roll(2) == 0)) % HOSTS;
                    Kind::OneWay { from: host, to, ms }
                }
                11..=12 => Kind::Pause { host, ms },
                13 => Kind::Skew {
                    host,
                    ms: i64::try_from(dice.roll(600_000)).unwrap() - 300_000,
                },
                14 if !disk_fails => {
                    disk_fails = true;
                    Kind::DiskFails { host: bad_disk }
                }
                _ => Kind::Rot { host: bad_disk },
            };
            Fault {
                number: 0,
                at,
                kind,
            }
        })
        .collect();
    // A separate random generator, so that old seeds keep their meaning.
    let mut dice = Dice(seed ^ 0xb1ac);
    if dice.roll(3) == 0 {
        let at = dice.roll(FAULTS_MS);
        let ms = 100 + dice.roll(12_000);
        faults.push(Fault {
            number: 0,
            at,
            kind: Kind::Blackout { ms },
        });
    }
    faults.push(Fault {
        number: 0,
        at: dice.roll(FAULTS_MS),
        kind: Kind::LateRequests { host: dice.host() },
    });
    let mut dice = Dice(seed ^ 0xda75);
    for _ in 0..dice.roll(3) {
        let at = dice.roll(FAULTS_MS);
        let ms = 100 + dice.roll(3_000);
        // All of them together stay within the default lifetime of queued mail.
        let hours = 13 + dice.roll(36);
        faults.push(Fault {
            number: 0,
            at,
            kind: Kind::DaysPass { ms, hours },
        });
    }
    let mut dice = Dice(seed ^ 0x11c5);
    for _ in 0..dice.roll(4) {
        let at = dice.roll(FAULTS_MS);
        let from = dice.host();
        let ms = 100 + dice.roll(25_000);
        let to = (from + 1 + usize::from(dice.roll(2) == 0)) % HOSTS;
        let kind = match dice.roll(2) {
            0 => Kind::Refused { from, to, ms },
            _ => Kind::OnlySmall { from, to, ms },
        };
        faults.push(Fault {
            number: 0,
            at,
            kind,
        });
    }
    faults.sort_by_key(|fault| fault.at);
    for (number, fault) in faults.iter_mut().enumerate() {
        fault.number = number;
    }
    faults
}
