//! A network of machines. Each machine has a namespace, an address and a link to the test process, which forwards
//! packets between them. Cuts affect only traffic between nodes. Senders and primaries always reach every machine.

pub(crate) mod firewall;
pub(crate) mod name_servers;
pub(crate) mod ports;
pub(crate) mod relay;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::world::must;
use crate::faults::partition::Link;
use relay::{Quality, Relays};

/// The address of the test process, where the primaries listen.
pub(super) const HOME: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

const SMTP_PORT: u16 = 25;
/// Another SMTP port, for clients that should come from many addresses.
const FLOOD_PORT: u16 = 2525;
/// The last byte of these addresses. There are enough of them that a limit per client alone does not stop the
/// flood.
const FLOOD_HOSTS: std::ops::RangeInclusive<u8> = 2..=60;
/// The address of all senders in a public network (RFC 5737).
pub const SENDERS_ADDRESS: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 7);
/// The name server of a public network.
pub const DNS: SocketAddr = SocketAddr::new(IpAddr::V4(HOME), 53);
/// The name server that nodes ask before [`DNS`], if they have two.
pub(super) const FIRST_DNS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 77, 0, 153)), 53);
/// Nothing listens here.
const CLOSED_PORT: u16 = 9;
pub(crate) const PORTAL_PORT: u16 = 443;
pub(crate) const SUBMISSION_PORT: u16 = 587;
const CLUSTER_PORT: u16 = 7400;
/// The place where packets are dropped: before address translation, so that a rule can name the machines.
const CHAIN: [&str; 4] = ["-w", "-t", "raw", "PREROUTING"];

/// The configuration line for a node that is not upgraded yet.
pub(super) fn level_setting(level: Option<u32>) -> String {
    level.map_or_else(String::new, |level| format!("sandbox_level = {level}\n"))
}

#[derive(Debug)]
pub struct Network {
    machines: u8,
    wan_profile: &'static str,
    level: Option<u32>,
    snapshot_every: Option<u64>,
    /// The variables that all nodes get.
    pub(super) environment: Vec<(&'static str, String)>,
    is_public: bool,
    name_servers: Vec<SocketAddr>,
    /// `None`: packets are forwarded directly, and a cut link drops them.
    relays: Option<Relays>,
    cut: BTreeSet<Link>,
}

impl Network {
    /// # Panics
    /// The network cannot be created. It needs separate namespaces.
    pub fn new(machines: u8) -> Self {
        must(
            "ip",
            &["address", "add", &format!("{HOME}/32"), "dev", "lo"],
        );
        let mut network = Self {
            machines: 0,
            wan_profile: "lan",
            level: None,
            snapshot_every: None,
            environment: Vec::new(),
            is_public: false,
            name_servers: Vec::new(),
            relays: None,
            cut: BTreeSet::new(),
        };
        for _ in 0..machines {
            network.add_machine();
        }
        network
    }

    /// A network whose links can be made slow or lossy. They are good at first. The nodes use `wan_profile`.
    pub fn with_relays(machines: u8, wan_profile: &'static str, seed: u64) -> Self {
        let mut network = Self::new(machines);
        let all: Vec<Link> = links(machines).collect();
        let (relays, ports) =
            Relays::start(&all, cluster_address, seed).expect("relays of a network");
        for ((from, to), port) in ports {
            let (from, to) = (address(from).to_string(), address(to).to_string());
            let (cluster, port) = (CLUSTER_PORT.to_string(), port.to_string());
            must(
                "iptables",
                &[
                    "-w",
                    "-t",
                    "nat",
                    "-A",
                    "PREROUTING",
                    "-s",
                    &from,
                    "-d",
                    &to,
                    "-p",
                    "tcp",
                    "--dport",
                    &cluster,
                    "-j",
                    "REDIRECT",
                    "--to-ports",
                    &port,
                ],
            );
        }
        network.relays = Some(relays);
        network.wan_profile = wan_profile;
        network
    }

    /// Changes the quality of every link.
    ///
    /// # Panics
    /// The network has no relays.
    pub fn set_quality(&self, quality: Quality) {
        self.relays.as_ref().expect("relays").set(quality);
    }

    /// Changes the quality of one link in one direction.
    ///
    /// # Panics
    /// The network has no relays, or no such link.
    pub fn set_line(&self, link: &Link, quality: Quality) {
        self.relays
            .as_ref()
            .expect("relays")
            .set_line(link, quality);
    }

    /// The bytes between the nodes, if there are relays.
    pub fn carried(&self) -> u64 {
        self.relays.as_ref().map_or(0, Relays::carried)
    }

    /// Adds a machine and returns its number.
    pub fn add_machine(&mut self) -> u8 {
        self.machines += 1;
        let machine = self.machines;
        let space = namespace(machine);
        let line = line(machine);
        let gateway = Ipv4Addr::new(10, 77, machine, 1).to_string();
        let ours = format!("{gateway}/30");
        let theirs = format!("{}/30", address(machine));
        must("ip", &["netns", "add", &space]);
        must(
            "ip",
            &[
                "link", "add", &line, "type", "veth", "peer", "name", "eth0", "netns", &space,
            ],
        );
        must("ip", &["address", "add", &ours, "dev", &line]);
        must("ip", &["link", "set", &line, "up"]);
        must(
            "ip",
            &["-n", &space, "address", "add", &theirs, "dev", "eth0"],
        );
        must("ip", &["-n", &space, "link", "set", "eth0", "up"]);
        must("ip", &["-n", &space, "link", "set", "lo", "up"]);
        must(
            "ip",
            &["-n", &space, "route", "add", "default", "via", &gateway],
        );
        machine
    }

    pub(super) fn set_wan_profile(&mut self, wan_profile: &'static str) {
        self.wan_profile = wan_profile;
    }

    /// The feature level of new nodes. `None`: the newest.
    pub fn set_level(&mut self, level: Option<u32>) {
        self.level = level;
    }

    /// After how many entries new nodes write a snapshot and delete the log before it.
    pub fn set_snapshot_every(&mut self, entries: u64) {
        self.snapshot_every = Some(entries);
    }

    pub(super) fn empty_tables_of_phrases(&mut self) {
        self.environment
            .push(("HOLDFAST_NO_PHRASES", "1".to_owned()));
    }

    /// Gives the senders a public address, so that nodes check them. New nodes ask [`DNS`], and have a portal
    /// and a port for submission.
    pub fn make_public(&mut self) {
        let (address, port) = (SENDERS_ADDRESS.to_string(), SMTP_PORT.to_string());
        must("ip", &["address", "add", &address, "dev", "lo"]);
        let chain = ["-w", "-t", "nat", "-A", "POSTROUTING"];
        let rule = [
            "-p",
            "tcp",
            "--dport",
            &port,
            "-j",
            "SNAT",
            "--to-source",
            &address,
        ];
        must("iptables", &[&chain[..], &rule].concat());
        self.is_public = true;
        self.name_servers = vec![DNS];
    }

    /// New nodes ask [`FIRST_DNS`] and [`DNS`].
    pub(super) fn give_two_name_servers(&mut self) {
        self.name_servers = vec![FIRST_DNS, DNS];
    }

    /// Changes the quality of all lines that lead to a machine.
    pub(super) fn set_lines_to(&self, machine: u8, quality: Quality) {
        let relays = self.relays.as_ref().expect("relays");
        relays.set_lines_to(machine, quality);
    }

    /// Whether a machine's new connections to the servers of the test are refused from now on.
    pub(super) fn set_closed(&self, machine: u8, is_closed: bool) {
        let change = if is_closed { "-A" } else { "-D" };
        let from = address(machine);
        let rule = format!(
            "-w -t nat {change} PREROUTING -s {from} -d {HOME} -p tcp -j REDIRECT --to-ports {CLOSED_PORT}"
        );
        must("iptables", &Vec::from_iter(rule.split(' ')));
    }

    /// The lines in the nodes' configurations that belong to this network.
    pub(super) fn settings(&self) -> String {
        let timing = format!("wan_profile = \"{}\"\n", self.wan_profile);
        let every = self.snapshot_every;
        let snapshots = every.map(|entries| format!("sandbox_snapshot_every = {entries}\n"));
        let servers = Vec::from_iter(self.name_servers.iter().map(ToString::to_string));
        let dns = (!servers.is_empty()).then(|| format!("dns.servers = {servers:?}\n"));
        let portal = || {
            format!(
                "portal.listen = \"0.0.0.0:{PORTAL_PORT}\"\nsubmission.listen = \"0.0.0.0:{SUBMISSION_PORT}\"\n"
            )
        };
        let public = self.is_public.then(portal);
        level_setting(self.level)
            + &snapshots.unwrap_or_default()
            + &dns.unwrap_or_default()
            + &public.unwrap_or_default()
            + &timing
    }

    /// From now on, clients of the flood port come from many addresses.
    pub fn disguise_floods(&self) {
        let host = |last| Ipv4Addr::new(10, 77, 0, last);
        for last in FLOOD_HOSTS {
            must(
                "ip",
                &["address", "add", &format!("{}/32", host(last)), "dev", "lo"],
            );
        }
        let hosts = format!(
            "{}-{}",
            host(*FLOOD_HOSTS.start()),
            host(*FLOOD_HOSTS.end())
        );
        let port = FLOOD_PORT.to_string();
        must(
            "iptables",
            &[
                "-w",
                "-t",
                "nat",
                "-A",
                "POSTROUTING",
                "-p",
                "tcp",
                "--dport",
                &port,
                "-j",
                "SNAT",
                "--to-source",
                &hosts,
            ],
        );
    }

    /// Drops packets on exactly these links from now on.
    pub fn cut(&mut self, links: &BTreeSet<Link>) {
        if let Some(relays) = &self.relays {
            relays.cut(|link| links.contains(link));
        } else {
            for link in self.cut.difference(links) {
                rule("-D", *link);
            }
            for link in links.difference(&self.cut) {
                rule("-A", *link);
            }
        }
        self.cut.clone_from(links);
    }

    /// The links that are cut.
    pub fn cut_links(&self) -> &BTreeSet<Link> {
        &self.cut
    }
}

/// All links between this number of machines.
pub(super) fn links(machines: u8) -> impl Iterator<Item = Link> {
    (1..=machines).flat_map(move |from| {
        (1..=machines)
            .filter(move |to| *to != from)
            .map(move |to| (from, to))
    })
}

fn rule(what: &str, (from, to): Link) {
    let [wait, table, raw, chain] = CHAIN;
    let (from, to) = (address(from).to_string(), address(to).to_string());
    must(
        "iptables",
        &[
            wait, table, raw, what, chain, "-s", &from, "-d", &to, "-j", "DROP",
        ],
    );
}

pub(super) fn namespace(machine: u8) -> String {
    format!("machine{machine}")
}

/// The device of the test process that leads to a machine.
pub(super) fn line(machine: u8) -> String {
    format!("line{machine}")
}

pub(super) fn address(machine: u8) -> IpAddr {
    Ipv4Addr::new(10, 77, machine, 2).into()
}

/// The name of the node that has this address.
pub(super) fn node_at(ip: IpAddr) -> Option<String> {
    let machine = (1..=u8::MAX).find(|machine| address(*machine) == ip)?;
    Some(format!("n{machine}"))
}

pub(super) fn smtp_address(machine: u8) -> SocketAddr {
    (address(machine), SMTP_PORT).into()
}

pub(super) fn flood_address(machine: u8) -> SocketAddr {
    (address(machine), FLOOD_PORT).into()
}

pub(super) fn cluster_address(machine: u8) -> SocketAddr {
    (address(machine), CLUSTER_PORT).into()
}
