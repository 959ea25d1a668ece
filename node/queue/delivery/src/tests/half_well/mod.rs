//! Delivery in simulated clusters whose nodes are *half well*, that is, impaired but running: a disk is full or slow, a
//! line is slow, the servers refuse an address, or port 25 is closed. People pause, hold and delete mail meanwhile, and
//! change primaries.
//!
//! The simulated network has no name servers, so none of them is bad here.
//!
//! `servers.rs` is the world outside, `people.rs` acts, and `rules.rs` judges. `seeds.rs` mixes all this with the other
//! faults, and `stories.rs`, `rounds.rs` and `distance.rs` tell one case at a time.

mod distance;
mod people;
mod rounds;
mod rules;
mod seeds;
mod servers;
mod stories;

use std::cell::RefCell;
use std::collections::BTreeMap;

use holdfast_cluster::WanProfile;
use holdfast_cluster::simulation::stage::Stage;
use holdfast_cluster_proto::Blocked;
use holdfast_context::rank::rank;
use holdfast_ledger::query;
use holdfast_mail::{Domain, MessageId};
use tokio::sync::oneshot;

use people::{Instruction, Stop};
use rules::Waits;
use servers::Servers;

const HOSTS: usize = Stage::HOSTS;

/// How often the rules are checked, and the conditions of stories, milliseconds.
const LOOK_EVERY: u64 = 100;

/// The servers have the ports after this one. At port 25 are the nodes themselves, which get no mail.
const FIRST_PORT: u16 = 10_000;

/// A message of this size takes half a minute over a slow line.
const LARGE: usize = 300_000;

/// All that outlives the crashes of hosts. Times are milliseconds of the simulation.
#[derive(Default)]
struct World {
    servers: Servers,
    /// The recipient of each message whose sender got `250`.
    accepted: BTreeMap<MessageId, Mailbox>,
    orders: Vec<Instruction>,
}

/// The local part says how the servers treat the mailbox.
type Mailbox = (&'static str, Domain);

thread_local! {
    static WORLD: RefCell<World> = RefCell::default();
}

fn world<T>(work: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(work)
}

fn now() -> u64 {
    holdfast_net::simulated::switch()
        .expect("a simulation")
        .now()
}

/// One run.
struct Scene {
    stage: Stage,
    domains: Vec<Domain>,
    waits: Waits,
    /// Otherwise each domain has a server of its own.
    has_one_server: bool,
}

impl Scene {
    fn begin(seed: u64, profile: WanProfile) -> Self {
        WORLD.take();
        Self {
            stage: Stage::begin(seed, profile, servers::start_node),
            domains: Vec::new(),
            waits: Waits::default(),
            has_one_server: false,
        }
    }

    /// Lets time pass until that is so. Returns how long it took. `None`: longer than `ms`.
    fn until(&mut self, ms: u64, is_so: impl Fn(&Stage) -> bool) -> Option<u64> {
        let begun = now();
        while !is_so(&self.stage) {
            if now() - begun >= ms {
                return None;
            }
            (0..LOOK_EVERY).for_each(|_| self.stage.step());
            world(|world| self.waits.look(world, &self.stage));
        }
        Some(now() - begun)
    }

    #[track_caller]
    fn within(&mut self, ms: u64, what: &str, is_so: impl Fn(&mut World) -> bool) {
        let took = self.until(ms, |_| world(&is_so));
        assert!(took.is_some(), "not within {ms} ms: {what}");
        println!("{what} after {took:?} ms");
    }

    fn pass(&mut self, ms: u64) {
        self.until(ms, |_| false);
    }

    fn leader(&self) -> usize {
        self.stage.leader(0).expect("a leader")
    }

    /// Adds a domain for each of these hosts, for which that host comes first.
    fn add_domains(&mut self, hosts: &[usize]) -> Vec<Domain> {
        let nodes = self.stage.nodes().to_vec();
        let mut names = (0..).map(|number| {
            Domain::parse(&format!("d{}-{number}.example", self.domains.len())).unwrap()
        });
        let of = |host: &usize| names.find(|it| rank(it, nodes[*host], &nodes) == Some(0));
        let added: Vec<Domain> = hosts.iter().filter_map(of).collect();
        for domain in &added {
            self.domains.push(domain.clone());
            let server = if self.has_one_server {
                0
            } else {
                self.domains.len() as u16
            };
            let domain = domain.clone();
            let port = FIRST_PORT + server;
            self.stage
                .spawn(0, move |it| people::add_domain(it, domain, port));
        }
        let know_them = |stage: &Stage| {
            let mut views = (0..HOSTS).filter_map(|host| Some(stage.replica(host)?.view()));
            views.all(|view| {
                added
                    .iter()
                    .all(|it| query::domain(&view, it).unwrap().is_some())
            })
        };
        self.until(30_000, know_them).expect("the domains");
        added
    }

    /// Brings a message to a host, which may not accept it.
    fn offer(&mut self, host: usize, to: Mailbox, bytes: usize) {
        self.stage
            .spawn(host, move |it| people::send(it, to, bytes));
    }

    /// Has the leader accept a message for this mailbox in each domain.
    fn send(&mut self, local: &'static str, domains: &[Domain], bytes: usize) {
        let wanted = world(|it| it.accepted.len()) + domains.len();
        for domain in domains {
            self.offer(self.leader(), (local, domain.clone()), bytes);
        }
        self.within(30_000, "the messages are accepted", |world| {
            world.accepted.len() == wanted
        });
    }

    fn order(&mut self, host: usize, stop: Stop, domain: &Domain, lasts_ms: Option<u64>) {
        let domain = domain.clone();
        self.stage
            .spawn(host, move |it| people::order(it, stop, domain, lasts_ms));
    }

    /// The servers that a host reports as refusing it, or as out of its reach.
    fn blocks(&mut self, host: usize) -> Vec<Blocked> {
        let (tell, told) = oneshot::channel();
        self.stage.spawn(host, move |cluster| async move {
            let mut reports = cluster.reports().await.into_iter();
            let own = reports.find(|it| it.member.id == cluster.me().id).unwrap();
            tell.send(own.status.unwrap().blocked).unwrap();
        });
        self.until(5_000, |_| !told.is_empty()).expect("a status");
        told.blocking_recv().unwrap()
    }

    /// Returns the rules that were broken.
    fn broken_rules(self) -> Vec<String> {
        let mut broken = self.stage.end();
        broken.extend(world(|it| rules::disobeyed(it)));
        broken.extend(self.waits.broken());
        broken
    }

    /// Returns what has happened, if no rule was broken.
    #[track_caller]
    fn end(self) -> World {
        assert_eq!(self.broken_rules(), [""; 0]);
        WORLD.take()
    }
}
