//! Begins and ends the faults of a plan on real nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::faults::partition::Link;
use holdfast_cluster_tests::faults::storm::{Blow, What};
use holdfast_cluster_tests::harness::{
    Behaviour, ClonedNode, DOMAINS, Image, Newcomer, Quality, Run, lacks, wait_for,
    wait_while_moving,
};
use holdfast_cluster_tests::history::Fault;

/// So long after a storm, the operator waits for a copy of a damaged message.
const COPY_AWAITED: Duration = Duration::from_secs(30);

/// A run and its current faults. Each fault is known by its index in the plan.
pub(super) struct Storm {
    // These two come first, because their files must go before the disks of the run.
    images: BTreeMap<usize, Image>,
    clones: BTreeMap<usize, ClonedNode>,
    run: Run,
    cut: BTreeMap<usize, BTreeSet<Link>>,
    newcomers: BTreeMap<usize, Newcomer>,
    /// Nodes whose disks have been full. They may end by themselves.
    filled: BTreeSet<String>,
}

/// Ends come before beginnings at the same moment, so that there are never too many faults.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    Ends,
    Begins,
}

impl Storm {
    /// Deals the blows, and waits until the cluster is healthy again.
    pub(super) fn over(mut run: Run, blows: &[Blow]) -> Run {
        let mut images = BTreeMap::new();
        for (at, blow) in blows.iter().enumerate() {
            if let What::SetBack { machine } = blow.what {
                images.insert(at, run.take_image(&node(machine)));
            }
        }
        let mut storm = Self {
            images,
            clones: BTreeMap::new(),
            run,
            cut: BTreeMap::new(),
            newcomers: BTreeMap::new(),
            filled: BTreeSet::new(),
        };
        storm.rage(blows);
        let mut run = storm.abate();
        let calm = Instant::now();
        wait_while_moving("a healthy cluster", || {
            for name in run.sandbox.names() {
                let code = run.sandbox.ended(&name);
                assert_eq!(code, None, "{name} cannot go on, although all is well");
            }
            let status = run.sandbox.status().unwrap_or_default();
            // A message without a 250 may have had its only copy in a store that the storm has damaged. Only an
            // operator ends it. If its sender has got the 250, the rules find it lost.
            let damaged = status["copies"]["damaged"].as_array().into_iter().flatten();
            for id in damaged.filter_map(|it| it["id"].as_str()) {
                if calm.elapsed() > COPY_AWAITED {
                    run.recorder
                        .note(format!("{id} is damaged, and is given up"));
                    let node = &run.sandbox.names()[0];
                    run.sandbox
                        .must(node, &["mail", "discard", "--on-hold", id, "--yes"]);
                }
            }
            let is_healthy = status["healthy"] == true;
            is_healthy
                .then_some(())
                .ok_or_else(|| (lacks(&status), status["copies"]["damaged"].clone()))
        });
        run.compare_bodies();
        run
    }

    fn rage(&mut self, blows: &[Blow]) {
        let mut moments = Vec::new();
        for (at, blow) in blows.iter().enumerate() {
            moments.push((blow.begins, Turn::Begins, at));
            moments.push((blow.ends, Turn::Ends, at));
        }
        moments.sort_unstable();
        let mut begun = Instant::now();
        // If a step takes long, the later ones are delayed, but keep their order.
        for (when, turn, at) in moments {
            sleep(when.saturating_sub(begun.elapsed()));
            let what = &blows[at].what;
            match turn {
                Turn::Begins => {
                    self.run.recorder.note(format!("{at} begins: {what:?}"));
                    let before = Instant::now();
                    self.begin(at, what);
                    if waits_for_the_cluster(what) {
                        // The later faults keep their lengths.
                        begun += before.elapsed();
                    }
                }
                Turn::Ends => {
                    self.run.recorder.note(format!("{at} ends"));
                    self.end(at, what);
                }
            }
        }
    }

    fn begin(&mut self, at: usize, what: &What) {
        for machine in what.stills() {
            self.revive(&node(machine));
        }
        match what {
            What::SetBack { .. } => self.filled.clone().iter().for_each(|it| self.revive(it)),
            What::Cloned { machine } => self.revive(&node(*machine)),
            _ => {}
        }
        let run = &mut self.run;
        match what {
            What::Kill { machine } => run.kill(&node(*machine)),
            What::BodiesLost { machine, loss } => {
                run.kill(&node(*machine));
                run.lose_bodies(&node(*machine), *loss);
            }
            What::Pause { machine } => run.pause(&node(*machine)),
            What::PowerCut { machines } => {
                let nodes: Vec<String> = machines.iter().copied().map(node).collect();
                run.cut_power(&nodes);
            }
            What::FailingDisk { machine } => run.fail_disk(&node(*machine)),
            What::HalfWell { machine, ailment } => run.afflict(&node(*machine), *ailment),
            What::FullDisk { machine } => {
                let name = node(*machine);
                run.began(Fault::DiskFull, std::slice::from_ref(&name));
                run.sandbox.machine(&name).disk.fill(0);
                self.filled.insert(name);
            }
            What::ClockJump { machine, ahead_ms } => {
                let name = node(*machine);
                run.began(Fault::ClockJump, std::slice::from_ref(&name));
                run.sandbox.turn_clock(&name, *ahead_ms);
            }
            What::Cut { links, .. } => {
                self.cut.insert(at, links.clone());
                self.cut_what_is_cut();
            }
            What::Filtered { links, filter } => run.filter(links, *filter),
            What::SetBack { .. } => run.set_back(&self.images[&at]),
            What::Cloned { machine } => {
                self.clones.insert(at, run.start_clone(&node(*machine)));
            }
            What::BadLine { link, quality } => run.set_line(link, *quality),
            What::PrimaryAway { domain } => run.primary_goes_down(DOMAINS[*domain]),
            What::PrimaryBad { domain } => run.primary_behaves(DOMAINS[*domain], Behaviour::Bad),
            What::Newcomer => {
                self.newcomers.insert(at, run.add_newcomer());
            }
        }
    }

    fn end(&mut self, at: usize, what: &What) {
        let run = &mut self.run;
        match what {
            What::Kill { machine }
            | What::BodiesLost { machine, .. }
            | What::SetBack { machine } => run.restart(&node(*machine)),
            What::Pause { machine } => run.resume(&node(*machine)),
            What::PowerCut { machines } => {
                let nodes: Vec<String> = machines.iter().copied().map(node).collect();
                run.restart_all(&nodes);
            }
            What::FailingDisk { machine } => {
                let name = node(*machine);
                run.sandbox.kill(&name);
                run.restart(&name);
                run.ended(Fault::DiskFails, &[name]);
            }
            What::HalfWell { machine, ailment } => run.cure(&node(*machine), *ailment),
            What::FullDisk { machine } => {
                let name = node(*machine);
                run.sandbox.machine(&name).disk.make_room();
                run.ended(Fault::DiskFull, std::slice::from_ref(&name));
                self.revive(&name);
            }
            What::ClockJump { machine, .. } => {
                let name = node(*machine);
                run.sandbox.turn_clock(&name, 0);
                run.ended(Fault::ClockJump, &[name]);
            }
            What::Cut { .. } => {
                self.cut.remove(&at);
                self.cut_what_is_cut();
            }
            What::Filtered { links, filter } => run.end_filter(links, *filter),
            What::Cloned { .. } => run.stop_clone(self.clones.remove(&at).expect("a clone")),
            What::BadLine { link, .. } => run.set_line(link, Quality::default()),
            What::PrimaryAway { domain } => run.primary_comes_up(DOMAINS[*domain]),
            What::PrimaryBad { domain } => run.primary_behaves(DOMAINS[*domain], Behaviour::Flaky),
            What::Newcomer => self.newcomers[&at].leave(),
        }
    }

    fn cut_what_is_cut(&mut self) {
        let links = self.cut.values().flatten().copied().collect();
        self.run.cut(&links);
    }

    /// Starts a node that has ended by itself.
    fn revive(&mut self, name: &str) {
        if let Some(code) = self.run.sandbox.ended(name) {
            assert!(
                self.filled.contains(name),
                "{name} ended by itself with {code}"
            );
            self.run.restart(name);
        }
    }

    /// Ends the storm: all faults are over, and new nodes have left.
    fn abate(mut self) -> Run {
        for name in self.run.sandbox.names() {
            // A new node ends after it has left.
            if !self
                .newcomers
                .values()
                .any(|newcomer| newcomer.name == name)
            {
                self.revive(&name);
            }
        }
        for newcomer in self.newcomers.values() {
            let what = format!("{} to leave", newcomer.name);
            wait_for(&what, || self.run.has_left(newcomer).then_some(()));
        }
        self.run
    }
}

fn waits_for_the_cluster(what: &What) -> bool {
    matches!(what, What::SetBack { .. } | What::Cloned { .. })
}

fn node(machine: u8) -> String {
    format!("n{machine}")
}
