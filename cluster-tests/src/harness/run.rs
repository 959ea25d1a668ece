//! One test run: a cluster, its senders, the primaries of two domains, and the judgement at the end.

mod faults;
mod half_well;
mod images;
mod primaries;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::machine::Size;
use super::network::name_servers::NameServers;
use super::network::{HOME, Network};
use super::primary::{Behaviour, Primary, SENDERS};
use super::sandbox::{Sandbox, binary, lacks};
use super::sender::{Load, Session};
use super::watch::{Watch, look};
use super::{
    PREVIOUS_LEVEL, is_alone, wait_for, wait_for_many, wait_while_moving, wait_without_failing,
    within,
};
use crate::books::Books;
use crate::figures::Figures;
use crate::history::{Event, Fault, Recorder};
use crate::invariants::delivery::acknowledged_mail_lost;
use crate::invariants::{self, Verdict};
use crate::office::Desk;
use crate::random::{SEED_VARIABLE, seed};
pub use half_well::Ailment;
pub use images::{ClonedNode, Image};

/// There are two domains, so that a message can go to both.
pub const DOMAINS: [&str; 2] = ["example.test", "other.test"];

/// How long after a fault the cluster may take until it accepts mail again.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(30);
/// The pause between two requests to deliver in [`Run::drain`].
const DELIVER_EVERY: Duration = Duration::from_secs(2);
pub struct Run {
    pub sandbox: Sandbox,
    pub recorder: Arc<Recorder>,
    pub load: Arc<Load>,
    pub seed: u64,
    /// `None`: the nodes use the network of this machine.
    network: Option<Network>,
    /// The size of each machine.
    size: Size,
    minority: BTreeSet<String>,
    /// The nodes that were separated first, until all links are repaired.
    parted: Vec<String>,
    primaries: Vec<Primary>,
    /// The server that gets the notifications of nodes on separate machines.
    reports: Option<Primary>,
    /// `None`: the primaries have no names.
    name_servers: Option<NameServers>,
    senders: Vec<JoinHandle<()>>,
    watches: Vec<Watch>,
}

impl Run {
    /// Three nodes, two protected domains, and both primaries down. There are no senders yet.
    pub fn start() -> Self {
        let (recorder, primaries) = surroundings(Ipv4Addr::LOCALHOST.into());
        let primary = primaries[0].address();
        let sandbox = Sandbox::start(3, DOMAINS[0], primary);
        Self::with(recorder, primaries, sandbox, None, Size::ORDINARY)
    }

    /// Starts `count` nodes, each on a machine of its own with a disk of `disk_bytes`. This needs separate
    /// namespaces.
    pub fn on_machines(count: u8, disk_bytes: u64) -> Self {
        let size = Size {
            disk_bytes,
            ..Size::ORDINARY
        };
        Self::on_machines_of(count, size)
    }

    /// Starts `count` nodes on machines of this size.
    pub fn on_machines_of(count: u8, size: Size) -> Self {
        Self::in_network(&binary(), count, Network::new(count), size)
    }

    /// Starts `count` nodes that delete their log after this many entries.
    pub fn with_short_logs(count: u8, entries: u64) -> Self {
        let mut network = Network::new(count);
        network.set_snapshot_every(entries);
        Self::in_network(&binary(), count, network, Size::ORDINARY)
    }

    /// Starts `count` nodes whose links can be made slow or lossy.
    pub fn over_relays(count: u8, wan_profile: &'static str) -> Self {
        let network = Network::with_relays(count, wan_profile, seed());
        Self::in_network(&binary(), count, network, Size::ORDINARY)
    }

    /// Starts `count` nodes of the previous feature level, which can be upgraded, over such links.
    pub fn before_an_upgrade(count: u8, wan_profile: &'static str) -> Self {
        let mut network = Network::with_relays(count, wan_profile, seed());
        network.set_level(Some(PREVIOUS_LEVEL));
        let mut run = Self::in_network(&binary(), count, network, Size::ORDINARY);
        if let Some(network) = &mut run.network {
            network.set_level(None);
        }
        run
    }

    /// Starts `count` nodes of `binary` over such links. Their senders have a public address, and the nodes ask the
    /// DNS of an [`Office`](crate::office::Office).
    pub fn in_public(binary: &Path, count: u8) -> Self {
        Self::in_public_on(binary, count, Size::ORDINARY)
    }

    /// The same on machines of this size.
    pub fn in_public_on(binary: &Path, count: u8, size: Size) -> Self {
        let mut network = Network::with_relays(count, "lan", seed());
        network.make_public();
        Self::in_network(binary, count, network, size)
    }

    /// Starts `count` nodes over such links. They ask two name servers, and know the primaries by name.
    pub fn with_names(count: u8) -> Self {
        Self::with_names_in(Network::with_relays(count, "lan", seed()), count)
    }

    /// The same with nodes that know no phrase of a server's answers.
    pub fn with_names_without_phrases(count: u8) -> Self {
        let mut network = Network::with_relays(count, "lan", seed());
        network.empty_tables_of_phrases();
        Self::with_names_in(network, count)
    }

    /// As [`Self::with_names`], with connections from node to node, and with timers so long that load seldom causes an election.
    pub fn with_names_without_relays(count: u8) -> Self {
        let mut network = Network::new(count);
        network.set_wan_profile("global");
        Self::with_names_in(network, count)
    }

    fn with_names_in(mut network: Network, count: u8) -> Self {
        network.give_two_name_servers();
        let name_servers = NameServers::start();
        let mut run = Self::in_network(&binary(), count, network, Size::ORDINARY);
        name_servers.zone.says(&run.mx_records());
        run.name_servers = Some(name_servers);
        for primary in &run.primaries {
            let domain = primary.domain();
            let name = name_of(primary);
            let allow = ["domain", "route", domain, "--private-addresses", "allow"];
            run.sandbox.set_up("n1", &allow);
            run.sandbox
                .set_up("n1", &["domain", "set", domain, "--primary", &name]);
        }
        run
    }

    fn in_network(binary: &Path, count: u8, network: Network, size: Size) -> Self {
        let (recorder, primaries) = surroundings(HOME.into());
        let mut reports = Primary::new(SENDERS, HOME.into(), seed(), Arc::clone(&recorder));
        reports.behave(Behaviour::Reliable);
        reports.come_up();
        let sandbox = Sandbox::on_machines(binary, count, &network, size, reports.address());
        let first = primaries[0].address().to_string();
        sandbox.add_queue(DOMAINS[0], &first);
        let mut run = Self::with(recorder, primaries, sandbox, Some(network), size);
        run.reports = Some(reports);
        run
    }

    fn with(
        recorder: Arc<Recorder>,
        primaries: Vec<Primary>,
        sandbox: Sandbox,
        network: Option<Network>,
        size: Size,
    ) -> Self {
        let other = primaries[1].address().to_string();
        sandbox.add_queue(DOMAINS[1], &other);
        for node in sandbox.names() {
            for domain in DOMAINS {
                wait_for(&format!("{domain} at {node}"), || {
                    let shown = sandbox.ask(&node, &["domain", "show", domain]);
                    shown.status.success().then_some(())
                });
            }
        }
        let nodes = sandbox
            .nodes()
            .iter()
            .map(|node| (node.name.clone(), node.smtp))
            .collect();
        let seed = seed();
        let load = Arc::new(Load::new(nodes, &DOMAINS, seed, Arc::clone(&recorder)));
        Self {
            sandbox,
            recorder,
            load,
            seed,
            network,
            size,
            minority: BTreeSet::new(),
            parted: Vec::new(),
            primaries,
            reports: None,
            name_servers: None,
            senders: Vec::new(),
            watches: Vec::new(),
        }
    }

    pub fn send(&mut self, senders: usize) {
        self.senders = self.load.start(senders);
    }

    /// Waits until `count` more messages have been acknowledged.
    pub fn wait_for_acknowledged(&self, count: usize) {
        let before = self.recorder.acknowledged();
        wait_for_many(count, "more acknowledgements", || {
            self.recorder.acknowledged() - before
        });
    }

    /// Sends messages of many packets to one node, until it acknowledges one.
    pub fn wait_until_accepted_at(&self, node: &str) {
        wait_while_moving(&format!("a 250 of {node}"), || match self.send_to(node) {
            Some(250) => Ok(()),
            code => Err(code),
        });
    }

    /// Sends a message of many packets, and returns the code of the answer.
    fn send_to(&self, node: &str) -> Option<u16> {
        let mut letter = self.load.letter();
        letter.size = 20_000;
        let session = Session::open(node, self.sandbox.node(node).smtp).ok()?;
        let (code, _) = session.give(&self.load, &letter, false)?;
        Some(code)
    }

    /// Waits until a message that begins now or later is acknowledged, and records how long that took.
    ///
    /// # Panics
    /// No message is acknowledged, or the test is alone and the wait was too long.
    pub fn wait_for_recovery(&self, from: Fault) {
        let begun = Instant::now();
        let next = self.load.next_attempt();
        let is_acknowledged = || (self.recorder.newest_acknowledged() >= next).then_some(());
        within(RECOVERY_TIME_MAX, || {
            wait_for(&format!("mail after {from:?}"), is_acknowledged)
        });
        let seconds = begun.elapsed().as_secs_f64();
        self.recorder.record(Event::Recovered { from, seconds });
    }

    /// From now on, regularly asks every node for the hash of its rows and for the lease holders.
    pub fn watch(&mut self) {
        self.watches
            .push(Watch::of_nodes(self.sandbox.nodes(), &self.recorder));
    }

    /// From now on, regularly asks every node for the colours of the domains. Green needs [`Self::mx_records`].
    pub fn watch_domains(&mut self) {
        self.watches
            .push(Watch::of_domains(self.sandbox.nodes(), &self.recorder));
    }

    /// The zones of both domains, which name all nodes.
    pub fn mx_records(&self) -> String {
        let mut records = Vec::new();
        for domain in DOMAINS {
            records.push(format!(
                "{domain}. MX 10 mail.{domain}.\nmail.{domain}. A {HOME}"
            ));
        }
        for node in self.sandbox.nodes() {
            let name = format!("{}.holdfast.test.", node.name);
            records.push(format!("{name} A {}", node.smtp.ip()));
            records.extend(DOMAINS.map(|domain| format!("{domain}. MX 20 {name}")));
        }
        records.join("\n")
    }

    /// Stops the senders after their current message.
    pub fn stop_sending(&mut self) {
        self.load.stop();
        for sender in self.senders.drain(..) {
            assert!(sender.join().is_ok(), "a sender panicked");
        }
    }

    /// Limits the number of messages that a domain may have queued.
    pub fn limit(&self, domain: &'static str, messages: usize) {
        let count = messages.to_string();
        self.sandbox
            .set_up("n1", &["domain", "set", domain, "--quota-messages", &count]);
        let domain = domain.to_owned();
        self.recorder.record(Event::Quota { domain, messages });
    }

    /// From now on the primary decides which recipients a domain has. Its answers are cached for this many seconds.
    pub fn verify(&self, domain: &'static str, keep_yes: u32, keep_no: u32) {
        let (yes, no) = (format!("{keep_yes}s"), format!("{keep_no}s"));
        let policy = [
            "--recipients",
            "verify",
            "--keep-yes",
            &yes,
            "--keep-no",
            &no,
        ];
        let set = [&["domain", "set", domain], &policy[..]].concat();
        self.sandbox.set_up("n1", &set);
        for node in self.sandbox.names() {
            wait_for(&format!("the policy at {node}"), || {
                let shown = self.sandbox.must(&node, &["domain", "show", domain]);
                shown.to_string().contains("\"verify\"").then_some(())
            });
        }
        self.recorder.record(Event::Verify {
            domain: domain.to_owned(),
            keep_yes: keep_yes.into(),
            keep_no: keep_no.into(),
        });
    }

    /// Limits the time for which a domain's mail is queued, minutes.
    pub fn hold_for_minutes(&self, domain: &'static str, minutes: u32) {
        let time = format!("{minutes}m");
        self.sandbox.set_up(
            "n1",
            &["domain", "set", domain, "--lifetime", &time, "--yes"],
        );
        self.recorder.record(Event::Hold {
            domain: domain.to_owned(),
            seconds: f64::from(minutes) * 60.0,
        });
    }

    /// Waits for a leader and returns its name.
    pub fn leader(&self) -> String {
        wait_for("a leader", || self.sandbox.leader())
    }

    /// # Panics
    /// The cluster has more or fewer than three nodes.
    pub fn leader_and_followers(&self) -> [String; 3] {
        let leader = self.leader();
        let mut names = self.sandbox.names();
        names.sort_by_key(|name| *name != leader);
        names.try_into().expect("three nodes")
    }

    /// Removes a lost node from the cluster, and adds a new machine in its place.
    ///
    /// # Panics
    /// The new node does not join, or the nodes share a machine.
    pub fn replace(&mut self, lost: &str) {
        self.began(Fault::Replaced, &[lost.to_owned()]);
        self.sandbox.kill(lost);
        let other = self.sandbox.alive().into_iter().next();
        let other = other.expect("another node");
        self.sandbox.must(&other, &["cluster", "leave", lost]);
        self.forget(lost);
        self.add_next_machine();
        self.ended(Fault::Replaced, &[lost.to_owned()]);
    }

    /// Removes a node whose data is no longer usable from the cluster. It joins again on the same machine, with an
    /// empty directory.
    pub fn rejoin(&mut self, name: &str) {
        self.began(Fault::Replaced, &[name.to_owned()]);
        self.sandbox.kill(name);
        let other = self.sandbox.alive().into_iter().next();
        let other = other.expect("another node");
        self.sandbox.must(&other, &["cluster", "leave", name]);
        self.sandbox.reset(name);
        self.ended(Fault::Replaced, &[name.to_owned()]);
    }

    /// Waits until a node has the lease of the domain, and returns its name.
    pub fn holder(&self, domain: &str) -> String {
        wait_for(&format!("a lease of {domain}"), || {
            let status = self.sandbox.status()?;
            let mut domains = status["domains"].as_array()?.iter();
            let id = &domains.find(|it| it["domain"] == domain)?["lease_node"];
            let node = status["nodes"]
                .as_array()?
                .iter()
                .find(|it| it["id"] == *id)?;
            node["name"].as_str().map(str::to_owned)
        })
    }

    /// Waits until no mail is queued for `domain`.
    pub fn wait_until_delivered(&self, domain: &str) {
        wait_while_moving(&format!("the mail of {domain}"), || {
            let shown = self.sandbox.ask("n1", &["domain", "show", domain]).stdout;
            let shown: Value = serde_json::from_slice(&shown).unwrap_or_default();
            match shown["held_messages"].as_u64() {
                Some(0) => Ok(()),
                queued => Err(queued),
            }
        });
    }

    /// Waits until no acknowledged message is missing, every node has caught up and none has queued mail, and the
    /// cluster has settled. If that does not happen, the judgement reports what is missing. During this wait the
    /// primaries accept everything, and deferred mail is requested again, because the time between retries belongs
    /// to another test.
    ///
    /// # Panics
    /// All mail was delivered, but a node is still behind or has queued mail.
    pub fn drain(&self) {
        self.primaries_behave(Behaviour::Reliable);
        let mut asked = None::<Instant>;
        let drained = wait_without_failing(|| {
            if asked.is_none_or(|asked| asked.elapsed() > DELIVER_EVERY) {
                self.ask_for_delivery();
                asked = Some(Instant::now());
            }
            let missing = self.missing();
            let status = self.sandbox.status().unwrap_or_default();
            if is_at_rest(&status) {
                if missing == 0 {
                    return Ok(());
                }
                // What is missing may have failed without a notice.
                self.read_the_books(false);
            }
            // Renewals of leases change what a node lacks, which must not pass for movement of lost mail.
            let behind = (missing == 0).then(|| lacks(&status));
            Err((missing, status["held_messages"].clone(), behind))
        });
        if drained.is_some() {
            self.sandbox.settle();
            self.compare_replicas();
            self.read_the_books(true);
            return;
        }
        self.recorder.note("stopped waiting for the deliveries");
        self.read_the_books(true);
        assert!(
            self.missing() > 0,
            "all is delivered, but the cluster is not at rest: {:#}",
            self.sandbox.status().unwrap_or_default()
        );
    }

    fn ask_for_delivery(&self) {
        for (domain, node) in DOMAINS.iter().zip(self.sandbox.alive().iter().cycle()) {
            // A node that is still starting refuses. The next round asks again.
            drop(
                self.sandbox
                    .ask(node, &["mail", "deliver", "--domain", domain]),
            );
        }
    }

    /// How much acknowledged mail has not arrived yet.
    pub fn missing(&self) -> usize {
        match acknowledged_mail_lost::check(&self.recorder.history()) {
            Verdict::Broken { how } => how.len(),
            _ => 0,
        }
    }

    /// Records what the cluster lists.
    fn read_the_books(&self, is_at_rest: bool) {
        let alive = self.sandbox.alive();
        let nodes = alive.iter().map(|name| self.sandbox.node(name).clone());
        let books = Books {
            rows: Desk::new(nodes.collect(), &self.recorder).rows(),
            is_at_rest,
            counts: Vec::new(),
        };
        self.recorder.record(Event::Read(books));
    }

    /// Records the rows of all nodes until they are at the same entry. A node that has restarted may still write some.
    /// Returns whether they came to one.
    pub fn compare_replicas(&self) -> bool {
        let alive = self.sandbox.alive();
        let at_one_entry = wait_without_failing(|| {
            let nodes = alive.iter().map(|name| self.sandbox.node(name));
            let entries: BTreeSet<u64> = nodes
                .filter_map(|node| look(&node.name, &node.config, &self.recorder))
                .collect();
            if entries.len() == 1 {
                Ok(())
            } else {
                Err(entries)
            }
        });
        at_one_entry.is_some()
    }

    /// Checks the history against every rule. The rules in `tried` must have been tested.
    ///
    /// # Panics
    /// A rule is broken, or one in `tried` was not tested.
    pub fn judge(&self, tried: &[&str]) {
        let history = self.recorder.history();
        let report = invariants::check(&history);
        eprintln!("{report}");
        Figures::from_history(self.seed, &history, &report).leave();
        let untried: Vec<_> = tried.iter().filter(|rule| !report.is_tried(rule)).collect();
        if !report.is_broken() && untried.is_empty() {
            return;
        }
        panic!("broken or untried ({untried:?}):\n{report}");
    }
}

/// A new record, and the primaries of the two domains at that address. They are down.
fn surroundings(at: IpAddr) -> (Arc<Recorder>, Vec<Primary>) {
    let recorder = Arc::new(Recorder::default());
    if is_alone() {
        recorder.record(Event::Alone);
    }
    let primaries = DOMAINS
        .iter()
        .zip(seed()..)
        .map(|(domain, seed)| Primary::new(domain, at, seed, Arc::clone(&recorder)))
        .collect();
    (recorder, primaries)
}

/// A primary by its name in [`Run::mx_records`].
fn name_of(primary: &Primary) -> String {
    format!("mail.{}:{}", primary.domain(), primary.address().port())
}

/// Whether every node answers and has applied all entries, and no mail is queued.
fn is_at_rest(status: &Value) -> bool {
    let nodes = status["nodes"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    // Disks may be full on purpose, so the nodes need not be healthy.
    status["quorum"] == true
        && status["held_messages"] == 0
        && nodes.iter().all(|node| {
            node["reachable"] == true && node["lag"] == 0 && node["bodies_missing"] == 0
        })
}

impl Drop for Run {
    fn drop(&mut self) {
        self.load.stop();
        if !thread::panicking() {
            return;
        }
        eprintln!("repeat this run with {SEED_VARIABLE}={}", self.seed);
        if let Some(folder) = self.sandbox.folder() {
            let file = folder.join("history.jsonl");
            match std::fs::write(&file, self.recorder.json_lines()) {
                Ok(()) => eprintln!("what was seen is in {}", file.display()),
                Err(error) => eprintln!("what was seen could not be written: {error}"),
            }
        }
    }
}
