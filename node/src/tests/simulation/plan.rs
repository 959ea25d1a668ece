//! What a seed chooses. Each seed has its own mix of faults: some kinds are off, and others are frequent. So rare kinds
//! meet each other.
//!
//! A change here gives all seeds a new meaning. Then find new ones for `seeds.txt` and `cluster-tests/mutants.txt`.

use std::fmt;

use holdfast_ledger::level;
use holdfast_ledger::members::drill::KINDS as DRILLS;
use holdfast_system::simulated::mix;

/// Faults that belong to no work begin within this time.
const FAULTS_MS: u64 = 40_000;

#[derive(Clone, Debug)]
pub(super) struct RunPlan {
    pub(super) seed: u64,
    pub(super) cluster: ClusterPlan,
    pub(super) episodes: Vec<Episode>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterPlan {
    pub(super) nodes: usize,
    /// The feature level at the beginning.
    pub(super) level: u32,
    /// The nodes' cluster addresses are their MX names, and not IP addresses.
    pub(super) uses_names: bool,
    /// Logs are purged so soon that a node which returns needs a snapshot.
    pub(super) has_short_log: bool,
    /// Each message has one of these sizes, in bytes.
    pub(super) sizes: &'static [usize],
    pub(super) has_books: bool,
}

/// A fault, or a piece of the operator's work.
#[derive(Clone, Debug)]
pub(super) struct Episode {
    pub(super) number: usize,
    /// The work from whose beginning `at_ms` counts. `None`: from the first healthy cluster.
    pub(super) during: Option<usize>,
    pub(super) at_ms: u64,
    pub(super) target: Target,
    pub(super) kind: EpisodeKind,
    /// Decides the details.
    pub(super) dice: Dice,
}

/// Which host is meant is decided when the episode begins.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Leader,
    /// The host of the operator's last command, or the node that the work is about.
    Busy,
    Nth(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum EpisodeKind {
    Fault { kind: FaultKind, ms: u64 },
    Work(WorkKind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    Crash,
    Restart,
    Blackout,
    DaysPass,
    Isolation,
    Split,
    Link(LinkFault),
    Pause,
    WrongClock,
    HangingDisk,
    LateRequests,
    PrimaryDown,
}

/// A fault of one direction between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkFault {
    Cut,
    Refused,
    OnlySmallPackets,
    OnlyOpenConnections,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WorkKind {
    Join,
    Leave,
    Replace,
    Move,
    Upgrade,
    Restore,
    Clone,
    DamagedBody,
    Drill(&'static str),
    AddDomains,
}

const FAULTS: [FaultKind; 15] = [
    FaultKind::Crash,
    FaultKind::Restart,
    FaultKind::Blackout,
    FaultKind::DaysPass,
    FaultKind::Isolation,
    FaultKind::Split,
    FaultKind::Link(LinkFault::Cut),
    FaultKind::Link(LinkFault::Refused),
    FaultKind::Link(LinkFault::OnlySmallPackets),
    FaultKind::Link(LinkFault::OnlyOpenConnections),
    FaultKind::Pause,
    FaultKind::WrongClock,
    FaultKind::HangingDisk,
    FaultKind::LateRequests,
    FaultKind::PrimaryDown,
];

#[derive(Clone)]
pub(super) struct Dice(u64);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(mix(seed))
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0) % limit
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len() as u64) as usize]
    }
}

impl fmt::Debug for Dice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl RunPlan {
    pub(super) fn from_seed(seed: u64) -> Self {
        let dice = &mut Dice::new(seed);
        let mut plan = Self {
            seed,
            cluster: ClusterPlan::choose(dice),
            episodes: Vec::new(),
        };
        let faults = fault_mix(dice);
        let longest_ms = dice.pick(&[3_000, 12_000, 12_000, 45_000]);
        let fault = |dice: &mut Dice| EpisodeKind::Fault {
            kind: dice.pick(&faults),
            ms: 100 + dice.below(longest_ms),
        };
        if dice.one_in(4) {
            plan.add_faults_without_a_spare(dice);
            return plan;
        }
        for _ in 0..dice.pick(&[0, 3, 6, 12, 20]) {
            let (at_ms, kind) = (dice.below(FAULTS_MS), fault(dice));
            plan.add(None, at_ms, kind, dice);
        }
        let mut works = Vec::from_iter((0..dice.below(4)).map(|_| any_work(dice)));
        if plan.cluster.level < level::NEWEST {
            works.push(WorkKind::Upgrade);
        }
        for work in works {
            let at_ms = dice.below(FAULTS_MS);
            let number = plan.add(None, at_ms, EpisodeKind::Work(work), dice);
            for _ in 0..dice.below(5) {
                // Most steps of a change take less than a second.
                let within_ms = dice.pick(&[500, 3_000, 15_000]);
                let (at_ms, kind) = (dice.below(within_ms), fault(dice));
                plan.add(Some(number), at_ms, kind, dice);
            }
        }
        plan
    }

    /// As many nodes are off as the cluster can lose. So each of some long faults, one after the other, stops all mail,
    /// and the nodes must say so. Faults of links are the hardest to notice.
    fn add_faults_without_a_spare(&mut self, dice: &mut Dice) {
        const TURNS: u64 = 3;
        const TURN_MS: u64 = 40_000;
        for _ in 0..self.cluster.nodes / 2 {
            let (kind, ms) = (FaultKind::Crash, TURNS * TURN_MS);
            self.add(None, 0, EpisodeKind::Fault { kind, ms }, dice);
        }
        // What a link does to a message depends on its size.
        if !dice.one_in(3) {
            self.cluster.sizes = &[3_000, 270_000];
        }
        let small = LinkFault::OnlySmallPackets;
        let of_links = [LinkFault::Cut, LinkFault::Refused, small, small].map(FaultKind::Link);
        for turn in 0..TURNS {
            let kinds = dice.pick(&[&FAULTS[..], &of_links, &of_links]);
            let (kind, ms) = (dice.pick(kinds), 25_000 + dice.below(10_000));
            let at_ms = turn * TURN_MS + 5_000 + dice.below(5_000);
            self.add(None, at_ms, EpisodeKind::Fault { kind, ms }, dice);
        }
    }

    fn add(
        &mut self,
        during: Option<usize>,
        at_ms: u64,
        kind: EpisodeKind,
        dice: &mut Dice,
    ) -> usize {
        let number = self.episodes.len();
        let target = match dice.below(4) {
            0 => Target::Leader,
            1 if during.is_some() => Target::Busy,
            _ => Target::Nth(dice.below(60) as usize),
        };
        self.episodes.push(Episode {
            number,
            during,
            at_ms,
            target,
            kind,
            dice: Dice::new(dice.below(u64::MAX)),
        });
        number
    }

    /// The faults during a work are left out with that work.
    pub(super) fn with_episodes(&self, is_kept: impl Fn(usize) -> bool) -> Self {
        let mut plan = self.clone();
        (plan.episodes).retain(|it| is_kept(it.number) && it.during.is_none_or(&is_kept));
        plan
    }

    pub(super) fn episode_numbers(&self) -> String {
        Vec::from_iter(self.episodes.iter().map(|it| it.number.to_string())).join(",")
    }
}

impl ClusterPlan {
    fn choose(dice: &mut Dice) -> Self {
        const SMALL: &[usize] = &[300];
        const USUAL: &[usize] = &[300, 300, 3_000, 3_000, 20_000];
        /// Bodies above 256 KiB have a connection of their own.
        const ALL: &[usize] = &[300, 300, 3_000, 3_000, 20_000, 20_000, 20_000, 270_000];
        let nodes = dice.pick(&[3, 3, 3, 5]);
        // Without this draw, the seeds in `seeds.txt` would play other episodes.
        dice.below(1);
        Self {
            nodes,
            level: dice.pick(&[
                level::PREVIOUS,
                level::PREVIOUS,
                level::NEWEST,
                level::NEWEST,
                level::NEWEST,
            ]),
            uses_names: dice.one_in(2),
            has_short_log: dice.one_in(2),
            sizes: dice.pick(&[SMALL, SMALL, USUAL, USUAL, USUAL, ALL, ALL, ALL]),
            has_books: dice.one_in(4),
        }
    }
}

/// The kinds that are on, each as often as its weight says.
fn fault_mix(dice: &mut Dice) -> Vec<FaultKind> {
    let one_in = dice.pick(&[1, 2, 4]);
    let mut kinds = vec![dice.pick(&FAULTS)];
    for kind in FAULTS {
        let weight = match kind {
            _ if !dice.one_in(one_in) => 0,
            FaultKind::Blackout | FaultKind::DaysPass => 1,
            _ => dice.pick(&[1, 2, 4, 8]),
        };
        kinds.extend(std::iter::repeat_n(kind, weight));
    }
    kinds
}

fn any_work(dice: &mut Dice) -> WorkKind {
    let (_, drill) = dice.pick(&DRILLS);
    dice.pick(&[
        WorkKind::Join,
        WorkKind::Leave,
        WorkKind::Replace,
        WorkKind::Move,
        WorkKind::Restore,
        WorkKind::Clone,
        WorkKind::Clone,
        WorkKind::DamagedBody,
        WorkKind::Drill(drill),
        WorkKind::AddDomains,
    ])
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>3}: {:>6} ms", self.number, self.at_ms)?;
        if let Some(work) = self.during {
            write!(f, " into {work}")?;
        }
        write!(f, ": {:?} at {:?}", self.kind, self.target)
    }
}

impl fmt::Display for RunPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", self.cluster)?;
        self.episodes.iter().try_for_each(|it| writeln!(f, "{it}"))
    }
}
