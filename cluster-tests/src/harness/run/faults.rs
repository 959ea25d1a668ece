//! Causes faults of nodes and links, and records them.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread;
use std::time::Duration;

use super::Run;
use crate::faults::partition::Link;
use crate::harness::network::firewall::Filter;
use crate::harness::network::relay::Quality;
use crate::harness::newcomer::Newcomer;
use crate::harness::sandbox::signal;
use crate::history::{Event, Fault};
use crate::random::Random;

/// The time in which a new node starts, answers, and begins to join.
const JOIN_BEGINS: Duration = Duration::from_millis(1200);
/// The exit code of a node that is no longer a member.
const REMOVED: i32 = 7;

impl Run {
    pub fn kill(&mut self, node: &str) {
        self.began(Fault::Kill, &[node.to_owned()]);
        self.sandbox.kill(node);
        self.note_minority();
    }

    /// Starts a node that was killed or lost its power.
    pub fn restart(&mut self, node: &str) {
        self.restart_all(&[node.to_owned()]);
    }

    /// Starts several such nodes at once.
    pub fn restart_all(&mut self, nodes: &[String]) {
        self.note_minority_with(nodes, &self.cut_links());
        for node in nodes {
            self.sandbox.restart(node);
            for fault in [Fault::Kill, Fault::PowerCut] {
                self.ended(fault, std::slice::from_ref(node));
            }
        }
    }

    /// Starts a killed node with another binary or environment.
    pub fn restart_as(&mut self, node: &str, binary: &Path, environment: &[(&str, String)]) {
        self.note_minority_with(&[node.to_owned()], &self.cut_links());
        self.sandbox.restart_as(node, binary, environment);
        for fault in [Fault::Kill, Fault::PowerCut] {
            self.ended(fault, &[node.to_owned()]);
        }
    }

    /// Cuts the power of these nodes at the same moment. Unsynced data is lost.
    pub fn cut_power(&mut self, nodes: &[String]) {
        self.sandbox.cut_power(nodes);
        self.power_went(nodes);
    }

    /// Cuts the power when the disks have stored the new lengths of their files, but not all new pages. Returns how
    /// many files end in zeros.
    pub fn cut_power_before_last_pages(&mut self, nodes: &[String], random: &mut Random) -> usize {
        let torn = self.sandbox.cut_power_before_last_pages(nodes, random);
        self.power_went(nodes);
        torn
    }

    fn power_went(&mut self, nodes: &[String]) {
        // The event is recorded after the power cut, so everything that was acknowledged before counts as at risk.
        for node in nodes {
            self.began(Fault::PowerCut, std::slice::from_ref(node));
        }
        self.note_minority();
    }

    pub fn pause(&mut self, node: &str) {
        self.began(Fault::Pause, &[node.to_owned()]);
        self.sandbox.pause(node);
        self.note_minority();
    }

    pub fn resume(&mut self, node: &str) {
        self.note_minority_with(&[node.to_owned()], &self.cut_links());
        self.sandbox.resume(node);
        self.ended(Fault::Pause, &[node.to_owned()]);
    }

    /// Cuts exactly these links between machines from now on. An empty set repairs all.
    ///
    /// # Panics
    /// The nodes have no machines of their own.
    pub fn cut(&mut self, links: &BTreeSet<Link>) {
        let before = self.cut_links();
        if !links.is_subset(&before) {
            if before.is_empty() {
                self.parted = self.sandbox.names();
            }
            self.began(Fault::Partition, &self.parted);
        }
        // Links that are repaired must work before this returns.
        let in_both = before.intersection(links).copied().collect();
        self.note_minority_with(&[], &in_both);
        let network = self.network.as_mut().expect("machines of their own");
        network.cut(links);
        self.note_minority();
        if links.is_empty() {
            self.ended(Fault::Partition, &self.parted);
        }
    }

    /// Lets only some packets through these links. They do not count as cut, because a node may get mail committed
    /// over them.
    pub fn filter(&self, links: &BTreeSet<Link>, filter: Filter) {
        self.began(filter.fault(), &ends_of(links));
        links.iter().for_each(|link| filter.set(*link, true));
    }

    pub fn end_filter(&self, links: &BTreeSet<Link>, filter: Filter) {
        links.iter().for_each(|link| filter.set(*link, false));
        self.ended(filter.fault(), &ends_of(links));
    }

    /// Changes the quality of every link between machines.
    ///
    /// # Panics
    /// The nodes are not connected by relays.
    pub fn set_quality(&self, quality: Quality) {
        let network = self.network.as_ref().expect("machines of their own");
        network.set_quality(quality);
        let nodes = self.sandbox.names();
        if quality == Quality::default() {
            self.ended(Fault::BadLines, &nodes);
        } else {
            self.began(Fault::BadLines, &nodes);
        }
    }

    /// Changes the quality of one link in one direction.
    ///
    /// # Panics
    /// The nodes are not connected by relays.
    pub fn set_line(&self, link: &Link, quality: Quality) {
        let network = self.network.as_ref().expect("machines of their own");
        network.set_line(link, quality);
        let nodes = [link.0, link.1].map(|number| format!("n{number}"));
        if quality == Quality::default() {
            self.ended(Fault::BadLines, &nodes);
        } else {
            self.began(Fault::BadLines, &nodes);
        }
    }

    /// From now on, the clients of a flood come from many addresses.
    ///
    /// # Panics
    /// The nodes have no machines of their own.
    pub fn disguise_floods(&self) {
        let network = self.network.as_ref().expect("machines of their own");
        network.disguise_floods();
    }

    /// Makes every write and sync of a running node fail.
    pub fn fail_disk(&mut self, node: &str) {
        self.began(Fault::DiskFails, &[node.to_owned()]);
        self.sandbox.fail_disk(node);
    }

    /// Destroys a node with its disk.
    pub fn lose(&mut self, node: &str) {
        self.began(Fault::Replaced, &[node.to_owned()]);
        self.sandbox.kill(node);
        self.note_minority();
    }

    /// Removes a node from the test's list of members.
    pub fn forget(&mut self, node: &str) {
        self.sandbox.forget(node);
        self.note_minority();
    }

    /// Adds a machine whose node joins. Returns its name.
    ///
    /// # Panics
    /// The node does not join, or the nodes share a machine.
    pub fn add_next_machine(&mut self) -> String {
        let network = self.network.as_mut().expect("machines of their own");
        let number = network.add_machine();
        self.sandbox.add_machine(number, network, self.size);
        format!("n{number}")
    }

    /// Adds a machine whose node joins while a member is killed. The killed node comes back after that.
    pub fn add_machine_while_killing(&mut self, victim: &str) {
        self.began(Fault::Kill, &[victim.to_owned()]);
        let pid = self.sandbox.pid(victim);
        let killing = thread::spawn(move || {
            thread::sleep(JOIN_BEGINS);
            signal("KILL", pid);
        });
        self.add_next_machine();
        assert!(killing.join().is_ok(), "the victim was not killed");
        self.sandbox.kill(victim);
        self.restart(victim);
    }

    /// Adds a machine whose node begins to join while the test continues.
    ///
    /// # Panics
    /// The nodes share a machine.
    pub fn add_newcomer(&mut self) -> Newcomer {
        let network = self.network.as_mut().expect("machines of their own");
        let number = network.add_machine();
        let newcomer = self.sandbox.add_newcomer(number, network, self.size);
        self.began(Fault::Membership, std::slice::from_ref(&newcomer.name));
        newcomer
    }

    /// Whether the new node has left. Then it is removed from the test's list of members.
    pub fn has_left(&mut self, newcomer: &Newcomer) -> bool {
        // A removed node is told so, and ends.
        if self.sandbox.ended(&newcomer.name) != Some(REMOVED) {
            return false;
        }
        self.forget(&newcomer.name);
        self.ended(Fault::Membership, std::slice::from_ref(&newcomer.name));
        true
    }

    pub fn began(&self, fault: Fault, nodes: &[String]) {
        let nodes = nodes.to_vec();
        self.recorder.record(Event::FaultBegan { fault, nodes });
    }

    pub fn ended(&self, fault: Fault, nodes: &[String]) {
        let nodes = nodes.to_vec();
        self.recorder.record(Event::FaultEnded { fault, nodes });
    }

    /// Records which nodes cannot reach a quorum after a fault has begun.
    fn note_minority(&mut self) {
        self.note_minority_with(&[], &self.cut_links());
    }

    /// Records which nodes could not reach a quorum if `returning` were up already and only `cut` were cut.
    fn note_minority_with(&mut self, returning: &[String], cut: &BTreeSet<Link>) {
        let minority = self.without_quorum(returning, cut);
        if minority != self.minority {
            self.minority.clone_from(&minority);
            let nodes = minority.into_iter().collect();
            self.recorder.record(Event::Minority { nodes });
        }
    }

    /// The nodes that cannot reach a quorum over links that work in both directions.
    fn without_quorum(&self, returning: &[String], cut: &BTreeSet<Link>) -> BTreeSet<String> {
        let members = self.sandbox.names();
        let mut alive: BTreeSet<String> = self.sandbox.alive().into_iter().collect();
        alive.extend(returning.iter().cloned());
        let number = |node: &String| {
            let machine = self.sandbox.node(node).machine.as_ref();
            machine.map_or(0, |machine| machine.number)
        };
        let hear_each_other = |a: &String, b: &String| {
            let (a, b) = (number(a), number(b));
            !cut.contains(&(a, b)) && !cut.contains(&(b, a))
        };
        let mut minority = BTreeSet::new();
        for node in &alive {
            let mut reached = BTreeSet::from([node.clone()]);
            let mut frontier = vec![node.clone()];
            while let Some(at) = frontier.pop() {
                for next in &alive {
                    if !reached.contains(next) && hear_each_other(&at, next) {
                        reached.insert(next.clone());
                        frontier.push(next.clone());
                    }
                }
            }
            if reached.len() < members.len() / 2 + 1 {
                minority.insert(node.clone());
            }
        }
        minority
    }

    fn cut_links(&self) -> BTreeSet<Link> {
        let network = self.network.as_ref();
        network.map_or_else(BTreeSet::new, |network| network.cut_links().clone())
    }
}

/// The nodes at the ends of these links.
fn ends_of(links: &BTreeSet<Link>) -> Vec<String> {
    let machines = BTreeSet::from_iter(links.iter().flat_map(|(from, to)| [from, to]));
    machines.iter().map(|number| format!("n{number}")).collect()
}
