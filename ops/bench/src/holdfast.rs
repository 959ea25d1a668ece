//! Holdfast nodes: on this machine, as `holdfast dev` starts them, or far apart.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::child::{
    Guard, cpu_time, free_ports, memory_mb, run, signal_to, wait_for, wait_for_greeting,
};
use crate::network::{Network, RoundTrips, SITES};
use crate::profile::Recording;
use crate::{DOMAIN, Server};

/// A line for each message, as Postfix writes.
const LOG: &str = "info,openraft=error";

/// A domain in a file for `domain apply`. It keeps no delivered mail, as after its first day, and as Postfix.
pub(crate) fn domain_entry(name: &str, primary: SocketAddr) -> String {
    format!("[[domain]]\nname = \"{name}\"\nprimary = \"{primary}\"\nkeep_delivered = \"none\"\n")
}

pub(crate) struct Sandbox {
    binary: PathBuf,
    primary: SocketAddr,
    nodes: Vec<Node>,
    /// The nodes that the benchmark has started itself.
    started: Vec<Guard>,
    dev: Option<Guard>,
    pub(crate) network: Option<Network>,
    /// Where the profiles of its loads go, if they are wanted.
    pub(crate) profile_dir: Option<PathBuf>,
    dir: tempfile::TempDir,
}

/// What all nodes have done since their start.
#[derive(Clone, Copy)]
pub(crate) struct Counters {
    pub(crate) cpu: Duration,
    pub(crate) flushes: f64,
    pub(crate) entries: f64,
}

struct Node {
    /// It is 0 while the node is stopped.
    pid: u32,
    cluster: SocketAddr,
    smtp: SocketAddr,
    metrics: SocketAddr,
    portal: Option<SocketAddr>,
    config: PathBuf,
    log: PathBuf,
}

impl Sandbox {
    /// Starts three nodes. `options` are further ones for `holdfast dev`.
    pub(crate) fn start(binary: &Path, scratch: &Path, options: &[&str]) -> io::Result<Self> {
        Self::start_nodes(binary, scratch, 3, options)
    }

    pub(crate) fn start_nodes(
        binary: &Path,
        scratch: &Path,
        count: u16,
        options: &[&str],
    ) -> io::Result<Self> {
        let dir = tempfile::tempdir_in(scratch)?;
        let primary = SocketAddr::from(([127, 0, 0, 1], free_ports(1)?));
        let mut sandbox = Command::new(binary)
            .args([
                "dev",
                "--json",
                "--nodes",
                &count.to_string(),
                "--domain",
                DOMAIN,
            ])
            .args(["--smtp-port", &free_ports(count)?.to_string()])
            .args(["--primary", &primary.to_string()])
            .arg("--dir")
            .arg(dir.path().join("dev"))
            .args(options)
            .env("HOLDFAST_LOG", LOG)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut first = String::new();
        if let Some(out) = sandbox.stdout.take() {
            BufReader::new(out).read_line(&mut first)?;
        }
        let sandbox = Guard(sandbox);
        let layout: serde_json::Value = serde_json::from_str(&first)?;
        let nodes = layout["nodes"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|node| {
                Some(Node {
                    pid: node["pid"].as_u64()?.try_into().ok()?,
                    smtp: node["smtp"].as_str()?.parse().ok()?,
                    cluster: node["cluster"].as_str()?.parse().ok()?,
                    metrics: node["metrics"].as_str()?.parse().ok()?,
                    portal: Some(node["portal"].as_str()?.parse().ok()?),
                    config: node["config"].as_str()?.into(),
                    log: node["log"].as_str()?.into(),
                })
            })
            .collect::<Option<Vec<_>>>()
            .filter(|nodes| nodes.len() == usize::from(count))
            .ok_or_else(|| io::Error::other(format!("holdfast dev said {first}")))?;
        let sandbox = Self {
            binary: binary.to_owned(),
            primary,
            nodes,
            started: Vec::new(),
            dev: Some(sandbox),
            network: None,
            profile_dir: None,
            dir,
        };
        sandbox.apply_domains(&domain_entry(DOMAIN, primary))?;
        Ok(sandbox)
    }

    /// Starts a node at each site. The first one creates the cluster, and so leads.
    pub(crate) fn start_far_apart<const N: usize>(
        binary: &Path,
        scratch: &Path,
        round_trips: RoundTrips<N>,
    ) -> io::Result<Self> {
        Self::start_with_profile(binary, scratch, round_trips, "global")
    }

    pub(crate) fn start_with_profile<const N: usize>(
        binary: &Path,
        scratch: &Path,
        round_trips: RoundTrips<N>,
        wan_profile: &str,
    ) -> io::Result<Self> {
        let dir = tempfile::tempdir_in(scratch)?;
        let network = Network::start(round_trips)?;
        let machines = network.machines.iter().zip(1..=SITES);
        let nodes = machines.map(|(machine, number)| {
            let addresses = [
                (machine.far, 7400),
                (machine.near, 25),
                (machine.near, 9400),
            ];
            Node::configure(dir.path(), number, addresses, wan_profile)
        });
        let mut sandbox = Self {
            binary: binary.to_owned(),
            primary: SocketAddr::from((network.machines[0].gateway, 2525)),
            nodes: nodes.collect::<io::Result<_>>()?,
            started: Vec::new(),
            dev: None,
            network: Some(network),
            profile_dir: None,
            dir,
        };
        for node in 0..sandbox.nodes.len() {
            sandbox.serve_without_cluster(node)?;
            if node == 0 {
                sandbox.ask(&["cluster", "init"])?;
            } else {
                sandbox.join(node)?;
            }
        }
        sandbox.apply_domains(&domain_entry(DOMAIN, sandbox.primary))?;
        Ok(sandbox)
    }

    /// Starts one more node on this machine, which is no member yet. Returns its number.
    pub(crate) fn add_node(&mut self) -> io::Result<usize> {
        let (node, port) = (self.nodes.len(), free_ports(3)?);
        let addresses = [0, 1, 2].map(|at| (Ipv4Addr::LOCALHOST, port + at));
        let new = Node::configure(self.dir.path(), node + 1, addresses, "lan")?;
        self.nodes.push(new);
        self.serve_without_cluster(node)?;
        Ok(node)
    }

    fn serve_without_cluster(&mut self, node: usize) -> io::Result<()> {
        self.serve(node)?;
        wait_for("a new node", || {
            let page = self.nodes[node].page("/readyz");
            Ok(page.is_ok_and(|page| page.contains("no cluster")))
        })
    }

    /// Returns when the node votes.
    pub(crate) fn join(&self, node: usize) -> io::Result<()> {
        let invitation = run(&mut self.command(0, &["cluster", "invite", "--json"]))?;
        let invitation: serde_json::Value = serde_json::from_slice(&invitation)?;
        let token = invitation["token"].as_str().unwrap_or_default();
        run(&mut self.command(node, &["cluster", "join", token])).map(drop)
    }

    /// Whether the node has so many messages, with their bodies.
    pub(crate) fn has_mail(&self, node: usize, messages: usize) -> io::Result<bool> {
        let status = &self.status()?["nodes"][node];
        Ok(status["held"] == messages && status["bodies_missing"] == 0)
    }

    /// The CPU time that the nodes have used together.
    pub(crate) fn cpu_time(&self) -> io::Result<Duration> {
        Ok(self.cpu_times()?.into_iter().sum())
    }

    /// Changes settings of the domain. All nodes know them a moment later.
    pub(crate) fn set_domain(&self, settings: &[&str]) -> io::Result<()> {
        self.ask(&[&["domain", "set", DOMAIN], settings].concat())
    }

    /// Adds or changes the domains of a file for `domain apply`.
    pub(crate) fn apply_domains(&self, toml: &str) -> io::Result<()> {
        let file = self.dir.path().join("domains.toml");
        fs::write(&file, toml)?;
        self.ask(&["domain", "apply", &file.to_string_lossy()])
    }

    /// Moves the clocks of all nodes forward. They notice it within a second.
    pub(crate) fn advance_clock(&self, time: &str) -> io::Result<()> {
        let mut command = Command::new(&self.binary);
        command.args(["dev", "clock", "--dir"]);
        command.arg(self.dir.path().join("dev"));
        run(command.args(["advance", time]))?;
        std::thread::sleep(Duration::from_secs(1));
        Ok(())
    }

    /// The number of messages in the cluster.
    pub(crate) fn queued(&self) -> io::Result<usize> {
        Ok(serde_json::from_value(
            self.status()?["held_messages"].take(),
        )?)
    }

    /// The number of the node that leads.
    pub(crate) fn leader(&self) -> io::Result<usize> {
        let status = self.status()?;
        let leads = |node: &usize| status["nodes"][*node]["role"] == "leader";
        let leader = (0..self.nodes.len()).find(leads);
        leader.ok_or_else(|| io::Error::other("no node leads"))
    }

    pub(crate) fn node_ids(&self) -> io::Result<Vec<u64>> {
        let status = self.status()?;
        let id = |node: usize| status["nodes"][node]["id"].as_u64();
        let ids: Option<_> = (0..self.nodes.len()).map(id).collect();
        ids.ok_or_else(|| io::Error::other("the status has no ids of nodes"))
    }

    /// The last entry that a node has applied; 0 if it does not answer.
    pub(crate) fn applied(&self, node: usize) -> io::Result<u64> {
        Ok(serde_json::from_value(
            self.status()?["nodes"][node]["applied"].take(),
        )?)
    }

    /// `status` also answers if it fails because a node is behind.
    fn status(&self) -> io::Result<serde_json::Value> {
        let mut status = self.command(0, &["status", "--json"]);
        let status = status.stderr(Stdio::inherit()).output()?;
        Ok(serde_json::from_slice(&status.stdout)?)
    }

    pub(crate) fn pid(&self, node: usize) -> u32 {
        self.nodes[node].pid
    }

    pub(crate) fn config(&self, node: usize) -> &Path {
        &self.nodes[node].config
    }

    pub(crate) fn portal(&self, node: usize) -> io::Result<SocketAddr> {
        let portal = self.nodes[node].portal;
        portal.ok_or_else(|| io::Error::other("only a node of `holdfast dev` has a portal"))
    }

    /// From now on the node's line drops so many of 100 packets. Nodes on one machine have no such line.
    pub(crate) fn set_loss(&self, node: usize, percent: f64) {
        if let Some(network) = &self.network {
            network.set_loss(node, percent);
        }
    }

    /// The algorithms of the connections to the first node's cluster port, as the kernel names them.
    pub(crate) fn congestion_control(&self) -> io::Result<String> {
        let port = format!(":{}", self.nodes[0].cluster.port());
        let mut ss = self.command_at(1, "ss");
        let listed = run(ss.args(["-tinH", "state", "established", "dport", "=", &port]))?;
        let listed = String::from_utf8_lossy(&listed);
        // The details of a connection are on a line of their own.
        let details = listed.lines().filter(|line| line.starts_with('\t'));
        let names = BTreeSet::from_iter(details.filter_map(|line| line.split_whitespace().next()));
        Ok(Vec::from_iter(names).join(", "))
    }

    pub(crate) fn serve_until_ready(&mut self, node: usize) -> io::Result<()> {
        self.serve(node)?;
        self.nodes[node].wait_until_ready()
    }

    /// A command on the machine of a node.
    fn command_at(&self, node: usize, program: impl AsRef<OsStr>) -> Command {
        match &self.network {
            Some(network) => network.machines[node].command(program),
            None => Command::new(program),
        }
    }

    pub(crate) fn stop(&mut self, node: usize) -> io::Result<()> {
        self.end(node, Signal::TERM)
    }

    fn end(&mut self, node: usize, signal: Signal) -> io::Result<()> {
        let pid = std::mem::take(&mut self.nodes[node].pid);
        signal_to(pid, signal)?;
        // The sandbox does not reap it at once: a zombie has no memory.
        wait_for("the end of a node", || {
            Ok(memory_mb(pid, "status", "VmRSS:").is_err())
        })
    }

    pub(crate) fn serve(&mut self, node: usize) -> io::Result<()> {
        let mut command = self.command_at(node, &self.binary);
        let node = &mut self.nodes[node];
        let process = command
            .arg("serve")
            .arg("--config")
            .arg(&node.config)
            .env("HOLDFAST_LOG", LOG)
            .stdin(Stdio::null())
            .stderr(
                fs::File::options()
                    .create(true)
                    .append(true)
                    .open(&node.log)?,
            )
            .spawn()?;
        node.pid = process.id();
        self.started.push(Guard(process));
        Ok(())
    }

    /// Runs a command at the first node.
    pub(crate) fn ask(&self, arguments: &[&str]) -> io::Result<()> {
        run(&mut self.command(0, arguments)).map(drop)
    }

    fn command(&self, node: usize, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .args(arguments)
            .arg("--config")
            .arg(&self.nodes[node].config);
        command
    }

    /// The most resident memory that a node has had since its start, MB.
    pub(crate) fn peak_memory_mb(&self) -> io::Result<f64> {
        self.most_memory_mb("VmHWM:")
    }

    fn most_memory_mb(&self, field: &str) -> io::Result<f64> {
        let mut each = self
            .nodes
            .iter()
            .map(|node| memory_mb(node.pid, "status", field));
        each.try_fold(0.0, |most, one| Ok(f64::max(most, one?)))
    }

    /// Has the nodes ask this rspamd.
    pub(crate) fn ask_rspamd(&self, rspamd: SocketAddr) -> io::Result<()> {
        for node in &self.nodes {
            let config = fs::read_to_string(&node.config)?;
            let filters = format!("\n[filters]\nrspamd = \"{rspamd}\"\n");
            fs::write(&node.config, config + &filters)?;
            signal_to(node.pid, Signal::HUP)?;
            node.wait_for_log("the configuration was read again")?;
        }
        Ok(())
    }

    /// How many checks of senders and questions to rspamd had a good result.
    pub(crate) fn good_results(&self) -> io::Result<f64> {
        self.sum_of_metrics(|line| {
            line.starts_with("holdfast_mail_sender_checks_total{") && line.contains("\"pass\"")
                || line.starts_with("holdfast_mail_filter_checks_total{")
                    && line.contains("\"no action\"")
        })
    }

    /// The sum of these lines, over all nodes.
    fn sum_of_metrics(&self, counts: fn(&str) -> bool) -> io::Result<f64> {
        let pages = self.nodes.iter().map(|node| node.page("/metrics"));
        let metrics = pages.collect::<io::Result<String>>()?;
        let lines = metrics.lines().filter(|line| counts(line));
        Ok(lines
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum())
    }
}

/// An orderly stop of all nodes takes seconds, and their data is not needed any more.
impl Drop for Sandbox {
    fn drop(&mut self) {
        // `holdfast dev` goes first, because it would report the end of each node.
        if let Some(dev) = &mut self.dev {
            let _guard_reports_it = dev.stop(Signal::KILL);
        }
        for node in 0..self.nodes.len() {
            let _has_ended_already = self.end(node, Signal::KILL);
        }
    }
}

impl Node {
    /// Writes the file of a node that does not run yet. Its limits are those of `holdfast dev`.
    fn configure(
        dir: &Path,
        number: usize,
        [cluster, smtp, metrics]: [(Ipv4Addr, u16); 3],
        wan_profile: &str,
    ) -> io::Result<Self> {
        let node = Self {
            pid: 0,
            cluster: cluster.into(),
            smtp: smtp.into(),
            metrics: metrics.into(),
            portal: None,
            config: dir.join(format!("n{number}.toml")),
            log: dir.join(format!("n{number}.log")),
        };
        let Self {
            cluster,
            smtp,
            metrics,
            ..
        } = node;
        let text = format!(
            r#"data_dir = "n{number}"
name = "n{number}"
region = "site{number}"
wan_profile = "{wan_profile}"
smtp.listen = ["{smtp}"]
smtp.name = "mx{number}.holdfast.example"
smtp.public_address = "{smtp}"
cluster.listen = "{cluster}"
cluster.address = "{cluster}"
metrics.listen = "{metrics}"
limits.connections_per_client_max = 1000
limits.disk_free_min_bytes = 67108864
"#
        );
        fs::write(&node.config, text)?;
        Ok(node)
    }

    /// The answer of the port for metrics, with its head.
    fn page(&self, path: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(self.metrics)?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut page = String::new();
        stream.read_to_string(&mut page)?;
        Ok(page)
    }

    fn wait_until_ready(&self) -> io::Result<()> {
        let is_ok = |page: String| page.split(' ').nth(1) == Some("200");
        wait_for("a ready node", || Ok(self.page("/readyz").is_ok_and(is_ok)))
    }

    fn wait_for_log(&self, text: &str) -> io::Result<()> {
        wait_for(text, || Ok(fs::read_to_string(&self.log)?.contains(text)))
    }
}

impl Server for Sandbox {
    fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.smtp).collect()
    }

    fn follower(&self) -> io::Result<SocketAddr> {
        let next = (self.leader()? + 1) % self.nodes.len();
        Ok(self.nodes[next].smtp)
    }

    fn primary(&self) -> SocketAddr {
        self.primary
    }

    fn release(&mut self) -> io::Result<()> {
        // Noticed by the probe.
        Ok(())
    }

    fn hold(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn counters(&self) -> io::Result<Option<Counters>> {
        Ok(Some(Counters {
            cpu: self.cpu_time()?,
            flushes: self
                .sum_of_metrics(|line| line.starts_with("holdfast_disk_flush_seconds_count"))?,
            entries: self.applied(0)? as f64,
        }))
    }

    fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn profile(&self, load: &str) -> io::Result<Option<Recording>> {
        let pids = Vec::from_iter(self.nodes.iter().map(|node| node.pid));
        let begin = |dir| Recording::begin(&pids, dir, load);
        self.profile_dir.as_deref().map(begin).transpose()
    }

    fn cpu_times(&self) -> io::Result<Vec<Duration>> {
        self.nodes.iter().map(|node| cpu_time(node.pid)).collect()
    }

    fn memory_mb(&self) -> io::Result<f64> {
        self.most_memory_mb("VmRSS:")
    }

    fn restart(&mut self) -> io::Result<Duration> {
        self.stop(2)?;
        let begin = Instant::now();
        self.serve(2)?;
        wait_for_greeting(self.nodes[2].smtp, Duration::from_secs(120))?;
        Ok(begin.elapsed())
    }
}
