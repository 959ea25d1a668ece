//! Three Holdfast nodes, as `holdfast dev` starts them.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::child::{
    Guard, cpu_time, free_ports, memory_mb, run, signal_to, wait_for, wait_for_greeting,
};
use crate::{DOMAIN, Server};

/// A line for each message, as Postfix writes.
const LOG: &str = "info,openraft=error";

pub(crate) struct Sandbox {
    binary: PathBuf,
    primary: SocketAddr,
    nodes: Vec<Node>,
    /// The nodes that were restarted; before the sandbox, so that they stop first.
    restarted: Vec<Guard>,
    _sandbox: Guard,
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
    pid: u32,
    cluster: SocketAddr,
    smtp: SocketAddr,
    metrics: SocketAddr,
    config: PathBuf,
    log: PathBuf,
}

impl Sandbox {
    /// Starts the nodes. `options` are further ones for `holdfast dev`.
    pub(crate) fn start(binary: &Path, scratch: &Path, options: &[&str]) -> io::Result<Self> {
        let dir = tempfile::tempdir_in(scratch)?;
        let primary = SocketAddr::from(([127, 0, 0, 1], free_ports(1)?));
        let mut sandbox = Command::new(binary)
            .args(["dev", "--json", "--nodes", "3", "--domain", DOMAIN])
            .args(["--smtp-port", &free_ports(3)?.to_string()])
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
                    config: node["config"].as_str()?.into(),
                    log: node["log"].as_str()?.into(),
                })
            })
            .collect::<Option<Vec<_>>>()
            .filter(|nodes| nodes.len() == 3)
            .ok_or_else(|| io::Error::other(format!("holdfast dev said {first}")))?;
        Ok(Self {
            binary: binary.to_owned(),
            primary,
            nodes,
            restarted: Vec::new(),
            _sandbox: sandbox,
            dir,
        })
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

    /// Whether the first node is the leader.
    pub(crate) fn first_leads(&self) -> io::Result<bool> {
        Ok(self.status()?["nodes"][0]["role"] == "leader")
    }

    /// `status` also answers if it fails because a node is behind.
    fn status(&self) -> io::Result<serde_json::Value> {
        let mut status = self.command(&["status", "--json"]);
        let status = status.stderr(Stdio::inherit()).output()?;
        Ok(serde_json::from_slice(&status.stdout)?)
    }

    pub(crate) fn pid(&self, node: usize) -> u32 {
        self.nodes[node].pid
    }

    /// Where a node listens for the others.
    pub(crate) fn cluster_listener(&self, node: usize) -> SocketAddr {
        self.nodes[node].cluster
    }

    /// Restarts a node with the timers for distant nodes, and has the others call it at `address`. `started` gets its
    /// new process id.
    pub(crate) fn move_behind(
        &mut self,
        node: usize,
        address: SocketAddr,
        started: impl FnOnce(u32),
    ) -> io::Result<()> {
        let Node {
            config, cluster, ..
        } = &self.nodes[node];
        let text = fs::read_to_string(config)?
            .replace(
                &format!("\naddress = \"{cluster}\""),
                &format!("\naddress = \"{address}\""),
            )
            .replace("wan_profile = \"lan\"", "wan_profile = \"global\"");
        fs::write(config, text)?;
        self.stop(node)?;
        // 0.3.0 forgets the round trips to the old address only when a probe fails. It probes every five seconds.
        std::thread::sleep(Duration::from_secs(6));
        started(self.serve(node)?);
        self.nodes[node].wait_for_log("the cluster has this node's new cluster.address")
    }

    fn stop(&self, node: usize) -> io::Result<()> {
        let pid = self.pid(node);
        signal_to(pid, Signal::TERM)?;
        // The sandbox does not reap it at once: a zombie has no memory.
        wait_for("the end of a node", || {
            Ok(memory_mb(pid, "status", "VmRSS:").is_err())
        })
    }

    fn serve(&mut self, node: usize) -> io::Result<u32> {
        let node = &mut self.nodes[node];
        let process = Command::new(&self.binary)
            .arg("serve")
            .arg("--config")
            .arg(&node.config)
            .env("HOLDFAST_LOG", LOG)
            .stdin(Stdio::null())
            .stderr(fs::File::options().append(true).open(&node.log)?)
            .spawn()?;
        node.pid = process.id();
        self.restarted.push(Guard(process));
        Ok(node.pid)
    }

    /// Runs a command at the first node.
    pub(crate) fn ask(&self, arguments: &[&str]) -> io::Result<()> {
        run(&mut self.command(arguments)).map(drop)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .args(arguments)
            .arg("--config")
            .arg(&self.nodes[0].config);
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
        let mut metrics = String::new();
        for node in &self.nodes {
            let mut stream = TcpStream::connect(node.metrics)?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut metrics)?;
        }
        let lines = metrics.lines().filter(|line| counts(line));
        Ok(lines
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum())
    }
}

impl Node {
    fn wait_for_log(&self, text: &str) -> io::Result<()> {
        wait_for(text, || Ok(fs::read_to_string(&self.log)?.contains(text)))
    }
}

impl Server for Sandbox {
    fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.smtp).collect()
    }

    fn follower(&self) -> io::Result<SocketAddr> {
        Ok(self.nodes[usize::from(self.first_leads()?)].smtp)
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
            entries: serde_json::from_value(self.status()?["nodes"][0]["applied"].take())?,
        }))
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
