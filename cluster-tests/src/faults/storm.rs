//! Plans many faults that overlap. The plan depends only on the seed.
//!
//! A storm contains only faults that the cluster promises to survive. No disk is lost, and only one fixed
//! minority loses bodies. Only a few faults happen at
//! the same time. The nodes that stop by themselves are a minority; more nodes stop only during a power cut. No
//! machine has two disk faults at once. Only the clocks of one fixed minority are wrong. Every fault ends.
//!
//! Only a disk of that minority is set back, and only while all other nodes work. A clone runs only while its original
//! answers: otherwise the node has moved, as far as the cluster can know.
//!
//! The tests play these kinds of storm:
//!
//! - **Plain** (soak): up to four faults at once, while nodes join and leave.
//! - **With people**: the same faults without joins, wrong clocks and bad name servers. Senders have a public address
//!   and are authenticated, unknown or forged, and their DNS fails at times. Primaries refuse unknown users and spam,
//!   and defer full mailboxes. One domain passes sessions through, and the other has a quota. `src/office/deeds.rs`
//!   plans what an operator and a customer do meanwhile.
//! - **With outages**: kills, pauses, power cuts and partitions, while the primaries are down and up for 45 seconds
//!   each. The webhook fails once for each event.
//! - **Scripted** (soak): each ailment of a half-well node strikes the holder of a lease, while an operator holds and
//!   deletes mail, names a new primary, and pauses. The nodes know no phrases (`HOLDFAST_NO_PHRASES`), as in storms
//!   with an even seed.
//! - **Slow** (soak): nodes stay half well for up to a minute, and links are refused or lose large packets for up to
//!   100 seconds, while an operator pauses, holds and deletes.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::time::Duration;

use super::partition::{Link, SHAPES, Shape};
use crate::harness::{Ailment, Block, DnsFailure, Filter, Loss, Quality};
use crate::random::Random;

/// A fault with a beginning and an end. Machines have numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blow {
    pub begins: Duration,
    pub ends: Duration,
    pub what: What,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    Kill {
        machine: u8,
    },
    /// The node is killed, and its body store loses data.
    BodiesLost {
        machine: u8,
        loss: Loss,
    },
    Pause {
        machine: u8,
    },
    /// The power of all these machines is cut at the same moment.
    PowerCut {
        machines: BTreeSet<u8>,
    },
    /// Every write and sync fails.
    FailingDisk {
        machine: u8,
    },
    /// The node runs and answers, and cannot do all its work.
    HalfWell {
        machine: u8,
        ailment: Ailment,
    },
    /// Not even a small write succeeds.
    FullDisk {
        machine: u8,
    },
    ClockJump {
        machine: u8,
        ahead_ms: i64,
    },
    Cut {
        name: &'static str,
        links: BTreeSet<Link>,
    },
    Filtered {
        links: BTreeSet<Link>,
        filter: Filter,
    },
    /// The node is killed, and returns as a follower with the disk that it had before the storm.
    SetBack {
        machine: u8,
    },
    /// A copy of the node runs at another address.
    Cloned {
        machine: u8,
    },
    BadLine {
        link: Link,
        quality: Quality,
    },
    /// The primary of the domain with this number is down.
    PrimaryAway {
        domain: usize,
    },
    /// The primary is up and misbehaves.
    PrimaryBad {
        domain: usize,
    },
    /// A new node joins and leaves again.
    Newcomer,
}

/// The kinds of faults. Each comes once before any comes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Kill,
    BodiesLost,
    Pause,
    PowerCutOfOne,
    PowerCutOfMost,
    PowerCutOfAll,
    FailingDisk,
    SlowDisk,
    FullDisk,
    ClockJump,
    Partition,
    OneWayCut,
    RefusedLink,
    SmallPackets,
    SetBack,
    Cloned,
    BadLine,
    SlowLine,
    Blocked,
    BadNameServer,
    PrimaryAway,
    PrimaryBad,
    Newcomer,
}

const KINDS: [Kind; 23] = [
    Kind::Kill,
    Kind::BodiesLost,
    Kind::Pause,
    Kind::PowerCutOfOne,
    Kind::PowerCutOfMost,
    Kind::PowerCutOfAll,
    Kind::FailingDisk,
    Kind::SlowDisk,
    Kind::FullDisk,
    Kind::ClockJump,
    Kind::Partition,
    Kind::OneWayCut,
    Kind::RefusedLink,
    Kind::SmallPackets,
    Kind::SetBack,
    Kind::Cloned,
    Kind::BadLine,
    Kind::SlowLine,
    Kind::Blocked,
    Kind::BadNameServer,
    Kind::PrimaryAway,
    Kind::PrimaryBad,
    Kind::Newcomer,
];

/// The largest number of faults at the same time.
const BLOWS_MAX: usize = 4;
/// The largest number of new nodes in a storm, because their disks use memory until the test ends.
const NEWCOMERS_MAX: usize = 3;
/// The time between the beginnings of two faults.
const GAP_MILLIS: (u64, u64) = (200, 1_400);
/// In a slow storm, the gaps, the ailments of half-well nodes and the filters of links are so many times longer.
pub const SLOWNESS: u32 = 10;
/// How often another machine or moment is tried if a fault is not allowed.
const DRAWS_MAX: usize = 4;

const HOUR_MS: i64 = 3_600_000;
const JUMPS_MS: [i64; 4] = [
    HOUR_MS,
    -HOUR_MS,
    10 * 365 * 24 * HOUR_MS,
    -10 * 365 * 24 * HOUR_MS,
];

/// A link between continents, one with many losses, and one that is nearly blocked.
const BAD_LINES: [Quality; 3] = [
    Quality {
        delay: Duration::from_millis(120),
        jitter: Duration::from_millis(60),
        loss_one_in: 200,
        bytes_per_second: 0,
    },
    Quality {
        delay: Duration::from_millis(5),
        jitter: Duration::from_millis(5),
        loss_one_in: 4,
        bytes_per_second: 0,
    },
    Quality {
        delay: Duration::from_millis(20),
        jitter: Duration::ZERO,
        loss_one_in: 0,
        bytes_per_second: 16 << 10,
    },
];

/// The environment of a storm.
struct Sea {
    machines: u8,
    domains: usize,
    length: Duration,
    slowness: u32,
    /// The machines whose clocks may be wrong and whose data may vanish: a minority.
    liars: Vec<u8>,
}

/// A storm for this number of machines and domains, which ends after `length`. The faults are sorted by their
/// beginnings.
pub fn plan(seed: u64, machines: u8, domains: usize, length: Duration) -> Vec<Blow> {
    plan_with(1, seed, machines, domains, length)
}

/// A storm in which nodes stay half well for longer than the rules let mail wait.
pub fn plan_slow(seed: u64, machines: u8, domains: usize, length: Duration) -> Vec<Blow> {
    plan_with(SLOWNESS, seed, machines, domains, length)
}

fn plan_with(
    slowness: u32,
    seed: u64,
    machines: u8,
    domains: usize,
    length: Duration,
) -> Vec<Blow> {
    let mut random = Random::new(seed);
    let mut liars: Vec<u8> = (1..=machines).collect();
    random.shuffle(&mut liars);
    liars.truncate(usize::from(machines - 1) / 2);
    let sea = Sea {
        machines,
        domains,
        length,
        slowness,
        liars,
    };
    let mut deck: Vec<Kind> = Vec::new();
    let mut blows = Vec::new();
    let mut now = Duration::ZERO;
    loop {
        now += Duration::from_millis(random.between(GAP_MILLIS.0, GAP_MILLIS.1)) * slowness;
        if now >= length {
            return blows;
        }
        if deck.is_empty() {
            deck = KINDS.to_vec();
            if newcomers(&blows) == NEWCOMERS_MAX {
                deck.retain(|kind| *kind != Kind::Newcomer);
            }
            random.shuffle(&mut deck);
        }
        // A fault that is not allowed now stays available for later.
        let dealt = deck.iter().enumerate().find_map(|(at, kind)| {
            let mut draws = (0..DRAWS_MAX).map(|_| sea.draw(*kind, now, &mut random));
            let blow = draws.find(|blow| sea.is_lawful(blow, &blows))?;
            Some((at, blow))
        });
        if let Some((at, blow)) = dealt {
            deck.remove(at);
            blows.push(blow);
        }
    }
}

fn one_of<T: Clone>(these: &[T], random: &mut Random) -> T {
    these[random.between(0, these.len() as u64 - 1) as usize].clone()
}

fn newcomers(blows: &[Blow]) -> usize {
    let of_newcomers = |blow: &&Blow| blow.what == What::Newcomer;
    blows.iter().filter(of_newcomers).count()
}

impl Sea {
    fn draw(&self, kind: Kind, begins: Duration, random: &mut Random) -> Blow {
        let mut all: Vec<u8> = (1..=self.machines).collect();
        random.shuffle(&mut all);
        let (machine, other) = (all[0], all[1]);
        let domain = random.between(0, self.domains as u64 - 1) as usize;
        let half_well = |ailment| {
            let longest_millis = 6_000 * u64::from(self.slowness);
            (What::HalfWell { machine, ailment }, longest_millis)
        };
        let filtered = |links, filter| {
            let longest_millis = 10_000 * u64::from(self.slowness);
            (What::Filtered { links, filter }, longest_millis)
        };
        let one_link = || BTreeSet::from([(machine, other)]);
        let inward = || all[1..].iter().map(|from| (*from, machine));
        // Some faults are longer than an election and a lease. Without a quorum they are shorter.
        let (what, longest_millis) = match kind {
            Kind::Kill => (What::Kill { machine }, 5_000),
            Kind::BodiesLost => {
                let (machine, loss) = (one_of(&self.liars, random), one_of(&Loss::ALL, random));
                (What::BodiesLost { machine, loss }, 1_000)
            }
            Kind::Pause => (What::Pause { machine }, 9_000),
            Kind::PowerCutOfOne => (power_cut(&all[..1]), 5_000),
            Kind::PowerCutOfMost => (power_cut(&all[..all.len() / 2 + 1]), 2_000),
            Kind::PowerCutOfAll => (power_cut(&all), 2_000),
            Kind::FailingDisk => (What::FailingDisk { machine }, 5_000),
            Kind::SlowDisk => half_well(Ailment::SlowDisk),
            Kind::SlowLine => half_well(Ailment::SlowLine),
            Kind::Blocked => half_well(Ailment::Blocked(Block::draw(random))),
            Kind::BadNameServer => half_well(Ailment::BadNameServer(random.pick(&DnsFailure::ALL))),
            Kind::FullDisk if random.one_in(2) => half_well(Ailment::FullDisk),
            Kind::FullDisk => (What::FullDisk { machine }, 6_000),
            Kind::ClockJump => {
                let machine = one_of(&self.liars, random);
                let ahead_ms = one_of(&JUMPS_MS, random);
                (What::ClockJump { machine, ahead_ms }, 8_000)
            }
            Kind::Partition => {
                let fits = |shape: &&Shape| shape.machines == self.machines;
                let shapes: Vec<&Shape> = SHAPES.iter().filter(fits).collect();
                let shape = one_of(&shapes, random);
                let name = shape.name;
                let links = shape.links(machine);
                (What::Cut { name, links }, 7_000)
            }
            Kind::OneWayCut => {
                let links = one_link();
                let name = "one line in one direction";
                (What::Cut { name, links }, 7_000)
            }
            Kind::RefusedLink if random.one_in(2) => filtered(one_link(), Filter::Refuses),
            Kind::RefusedLink => filtered(inward().collect(), Filter::Refuses),
            Kind::SmallPackets if random.one_in(2) => filtered(one_link(), Filter::SMALL_PACKETS),
            Kind::SmallPackets => {
                let links = inward().flat_map(|(from, to)| [(from, to), (to, from)]);
                filtered(
                    links.collect(),
                    random.pick(&[Filter::TUNNEL, Filter::SMALL_PACKETS, Filter::Loses(5)]),
                )
            }
            Kind::SetBack => {
                let machine = one_of(&self.liars, random);
                (What::SetBack { machine }, 500)
            }
            Kind::Cloned => (What::Cloned { machine }, 6_000),
            Kind::BadLine => {
                let link = (machine, other);
                let quality = one_of(&BAD_LINES, random);
                (What::BadLine { link, quality }, 8_000)
            }
            Kind::PrimaryAway => (What::PrimaryAway { domain }, 8_000),
            Kind::PrimaryBad => (What::PrimaryBad { domain }, 8_000),
            Kind::Newcomer => (What::Newcomer, 10_000),
        };
        let lasts = Duration::from_millis(random.between(100, longest_millis));
        Blow {
            begins,
            ends: self.length.min(begins + lasts),
            what,
        }
    }

    /// Whether `next` may begin in addition to `blows`, which all began earlier.
    fn is_lawful(&self, next: &Blow, blows: &[Blow]) -> bool {
        let meanwhile: Vec<&What> = blows
            .iter()
            .filter(|blow| blow.ends > next.begins)
            .map(|blow| &blow.what)
            .collect();
        let still: BTreeSet<u8> = meanwhile.iter().flat_map(|what| what.stills()).collect();
        let disks: BTreeSet<u8> = meanwhile.iter().flat_map(|what| what.disks()).collect();
        let stilled = next.what.stills();
        let minority = usize::from(self.machines - 1) / 2;
        let is_power_cut = matches!(next.what, What::PowerCut { .. });
        let can_be_borne = stilled.is_empty()
            || (still.len() <= minority
                && (is_power_cut || still.len() + stilled.len() <= minority));
        meanwhile.len() < BLOWS_MAX
            && newcomers(blows) < NEWCOMERS_MAX + usize::from(next.what != What::Newcomer)
            && !meanwhile.iter().any(|what| what.is_undone_with(&next.what))
            && !meanwhile
                .iter()
                .any(|what| what.excludes(&next.what) || next.what.excludes(what))
            && stilled.is_disjoint(&still)
            && next.what.disks().is_disjoint(&disks)
            && can_be_borne
    }
}

fn power_cut(machines: &[u8]) -> What {
    What::PowerCut {
        machines: machines.iter().copied().collect(),
    }
}

impl What {
    /// The machines that stop during the fault.
    pub fn stills(&self) -> BTreeSet<u8> {
        match self {
            Self::Kill { machine }
            | Self::BodiesLost { machine, .. }
            | Self::SetBack { machine }
            | Self::Pause { machine }
            | Self::FailingDisk { machine } => BTreeSet::from([*machine]),
            Self::PowerCut { machines } => machines.clone(),
            _ => BTreeSet::new(),
        }
    }

    /// The machines whose disks have a fault during this time.
    fn disks(&self) -> BTreeSet<u8> {
        match self {
            Self::HalfWell {
                machine,
                ailment: Ailment::SlowDisk | Ailment::FullDisk,
            }
            | Self::FullDisk { machine }
            | Self::SetBack { machine }
            | Self::BodiesLost { machine, .. }
            | Self::FailingDisk { machine } => BTreeSet::from([*machine]),
            Self::PowerCut { machines } => machines.clone(),
            _ => BTreeSet::new(),
        }
    }

    /// The machines that may not answer, or may lack entries, during this time.
    fn hinders(&self) -> BTreeSet<u8> {
        match self {
            Self::Cut { links, .. } | Self::Filtered { links, .. } => {
                links.iter().flat_map(|(from, to)| [*from, *to]).collect()
            }
            Self::BadLine { link, .. } => BTreeSet::from([link.0, link.1]),
            Self::HalfWell {
                machine,
                ailment: Ailment::SlowLine,
            } => BTreeSet::from([*machine]),
            _ => &self.stills() | &self.disks(),
        }
    }

    /// Whether the cluster promises to survive this fault only without the other.
    fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            // A slow line to any node delays the answers of the original.
            (
                Self::Cloned { .. },
                Self::HalfWell {
                    ailment: Ailment::SlowLine,
                    ..
                },
            ) => true,
            (Self::Cloned { machine }, _) => other.hinders().contains(machine),
            (Self::SetBack { machine }, _) => other.hinders().iter().any(|it| it != machine),
            _ => false,
        }
    }

    /// Whether the end of one fault would also end the other.
    fn is_undone_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::ClockJump { machine, .. }, Self::ClockJump { machine: of, .. }) => machine == of,
            (Self::BadLine { link, .. }, Self::BadLine { link: of, .. }) => link == of,
            (
                Self::HalfWell { machine, ailment },
                Self::HalfWell {
                    machine: of,
                    ailment: its,
                },
            ) => machine == of && discriminant(ailment) == discriminant(its),
            (Self::HalfWell { machine, ailment }, Self::BadLine { link, .. })
            | (Self::BadLine { link, .. }, Self::HalfWell { machine, ailment }) => {
                *ailment == Ailment::SlowLine && link.1 == *machine
            }
            (Self::Filtered { filter, .. }, Self::Filtered { filter: its, .. }) => {
                filter.fault() == its.fault()
            }
            (Self::PrimaryAway { .. } | Self::PrimaryBad { .. } | Self::Cloned { .. }, _) => {
                self == other
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTH: Duration = Duration::from_secs(40);

    fn storms() -> impl Iterator<Item = (u8, Vec<Blow>)> {
        (0..200).flat_map(|seed| [3, 5].map(|machines| (machines, plan(seed, machines, 2, LENGTH))))
    }

    fn under_way(storm: &[Blow], at: Duration) -> impl Iterator<Item = &Blow> {
        storm
            .iter()
            .filter(move |blow| blow.begins <= at && at < blow.ends)
    }

    fn is_of(kind: Kind, what: &What, machines: u8) -> bool {
        match what {
            What::Kill { .. } => kind == Kind::Kill,
            What::BodiesLost { .. } => kind == Kind::BodiesLost,
            What::Pause { .. } => kind == Kind::Pause,
            What::PowerCut { machines: dark } => {
                kind == match dark.len() {
                    1 => Kind::PowerCutOfOne,
                    some if some == usize::from(machines) => Kind::PowerCutOfAll,
                    _ => Kind::PowerCutOfMost,
                }
            }
            What::FailingDisk { .. } => kind == Kind::FailingDisk,
            What::HalfWell { ailment, .. } => {
                kind == match ailment {
                    Ailment::FullDisk => Kind::FullDisk,
                    Ailment::SlowDisk => Kind::SlowDisk,
                    Ailment::SlowLine => Kind::SlowLine,
                    Ailment::Blocked(_) => Kind::Blocked,
                    Ailment::BadNameServer(_) => Kind::BadNameServer,
                }
            }
            What::FullDisk { .. } => kind == Kind::FullDisk,
            What::ClockJump { .. } => kind == Kind::ClockJump,
            // Some shapes cut only one link.
            What::Cut { links, .. } if links.len() == 1 => {
                [Kind::OneWayCut, Kind::Partition].contains(&kind)
            }
            What::Cut { .. } => kind == Kind::Partition,
            What::Filtered {
                filter: Filter::Refuses,
                ..
            } => kind == Kind::RefusedLink,
            What::Filtered { .. } => kind == Kind::SmallPackets,
            What::SetBack { .. } => kind == Kind::SetBack,
            What::Cloned { .. } => kind == Kind::Cloned,
            What::BadLine { .. } => kind == Kind::BadLine,
            What::PrimaryAway { .. } => kind == Kind::PrimaryAway,
            What::PrimaryBad { .. } => kind == Kind::PrimaryBad,
            What::Newcomer => kind == Kind::Newcomer,
        }
    }

    #[test]
    fn a_seed_gives_the_same_storm_each_time() {
        assert_eq!(plan(1, 3, 2, LENGTH), plan(1, 3, 2, LENGTH));
        assert_ne!(plan(1, 3, 2, LENGTH), plan(2, 3, 2, LENGTH));
    }

    #[test]
    fn every_kind_of_blow_comes_in_each_storm() {
        for (machines, storm) in storms() {
            for kind in KINDS {
                let mut blows = storm.iter();
                assert!(
                    blows.any(|blow| is_of(kind, &blow.what, machines)),
                    "{kind:?} is not in {storm:?}"
                );
            }
        }
    }

    #[test]
    fn blows_overlap_but_few_at_a_time_and_all_end() {
        let mut together = 0;
        let mut all = 0;
        for (_, storm) in storms() {
            assert!(storm.is_sorted_by_key(|blow| blow.begins));
            for blow in &storm {
                assert!(blow.begins < blow.ends && blow.ends <= LENGTH, "{blow:?}");
                let at_once = under_way(&storm, blow.begins).count();
                assert!(at_once <= BLOWS_MAX, "{blow:?}");
                together += usize::from(at_once > 1);
                all += 1;
            }
        }
        assert!(together > all / 2, "{together} of {all}");
    }

    #[test]
    fn no_machine_is_stopped_twice_and_most_stand_still_only_where_the_power_goes() {
        for (machines, storm) in storms() {
            for moment in &storm {
                let mut still = Vec::new();
                let mut without_power = 0;
                for blow in under_way(&storm, moment.begins) {
                    still.extend(blow.what.stills());
                    if let What::PowerCut { machines } = &blow.what {
                        without_power += machines.len();
                    }
                }
                let distinct: BTreeSet<u8> = still.iter().copied().collect();
                assert_eq!(distinct.len(), still.len(), "{moment:?}");
                let minority = usize::from(machines - 1) / 2;
                assert!(still.len() - without_power <= minority, "{moment:?}");
            }
        }
    }

    #[test]
    fn a_disk_has_one_fault_at_a_time() {
        for (_, storm) in storms() {
            for moment in &storm {
                let faults = under_way(&storm, moment.begins);
                let disks: Vec<u8> = faults.flat_map(|blow| blow.what.disks()).collect();
                let distinct: BTreeSet<u8> = disks.iter().copied().collect();
                assert_eq!(disks.len(), distinct.len(), "{moment:?}");
            }
        }
    }

    #[test]
    fn only_the_clocks_and_disks_of_one_minority_ever_lie() {
        for (machines, storm) in storms() {
            let lie = |blow: &Blow| match blow.what {
                What::ClockJump { machine, .. }
                | What::BodiesLost { machine, .. }
                | What::SetBack { machine } => Some(machine),
                _ => None,
            };
            let liars: BTreeSet<u8> = storm.iter().filter_map(lie).collect();
            assert!(liars.len() <= usize::from(machines - 1) / 2, "{liars:?}");
        }
    }

    #[test]
    fn a_disk_is_set_back_only_while_the_others_work_and_a_clone_runs_only_beside_its_original() {
        for (_, storm) in storms() {
            for moment in &storm {
                let faults = || under_way(&storm, moment.begins).map(|blow| &blow.what);
                let hindered: BTreeSet<u8> = faults().flat_map(What::hinders).collect();
                for what in faults() {
                    match what {
                        What::SetBack { machine } => assert_eq!(hindered, [*machine].into()),
                        What::Cloned { machine } => assert!(!hindered.contains(machine)),
                        _ => {}
                    }
                }
            }
        }
    }

    #[test]
    fn in_a_slow_storm_only_half_well_nodes_and_links_stay_so_for_long() {
        let storm = plan_slow(1, 3, 2, SLOWNESS * LENGTH);
        let is_long = |blow: &&Blow| blow.ends - blow.begins > Duration::from_secs(10);
        let long: Vec<&Blow> = storm.iter().filter(is_long).collect();
        assert!(!long.is_empty());
        assert!(
            long.iter()
                .all(|it| matches!(it.what, What::HalfWell { .. } | What::Filtered { .. }))
        );
    }

    #[test]
    fn a_long_storm_goes_on_when_no_more_newcomers_may_come() {
        let storm = plan(1, 3, 2, 10 * LENGTH);
        assert_eq!(newcomers(&storm), NEWCOMERS_MAX);
        assert!(storm.last().unwrap().begins > 9 * LENGTH);
    }
}
