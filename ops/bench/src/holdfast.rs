//! Three Holdfast nodes, as `holdfast dev` starts them.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::child::{Guard, cpu_time, free_ports, memory_mb, run, signal_to, wait_for_greeting};
use crate::{DOMAIN, Server};

pub(crate) struct Sandbox {
    binary: PathBuf,
    primary: SocketAddr,
    nodes: Vec<Node>,
    /// The node that was restarted; before the sandbox, so that it stops first.
    restarted: Option<Guard>,
    _sandbox: Guard,
    dir: tempfile::TempDir,
}

struct Node {
    pid: u32,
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
            .env("HOLDFAST_LOG", "info,openraft=error")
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
            restarted: None,
            _sandbox: sandbox,
            dir,
        })
    }

    /// The CPU time that each node has used.
    pub(crate) fn cpu_times(&self) -> io::Result<Vec<Duration>> {
        self.nodes.iter().map(|node| cpu_time(node.pid)).collect()
    }

    /// Changes settings of the domain. The first node knows them when this returns.
    pub(crate) fn set_domain(&self, settings: &[&str]) -> io::Result<()> {
        self.ask(&[&["domain", "set", DOMAIN], settings].concat())
    }

    /// Adds or changes the domains of a file for `domain apply`.
    pub(crate) fn apply_domains(&self, toml: &str) -> io::Result<()> {
        let file = self.dir.path().join("domains.toml");
        fs::write(&file, toml)?;
        self.ask(&["domain", "apply", &file.to_string_lossy()])
    }

    /// The number of messages in the cluster, by `status`. That also answers if it fails because a node is behind.
    pub(crate) fn queued(&self) -> io::Result<usize> {
        let status = self
            .command(&["status", "--json"])
            .stderr(Stdio::inherit())
            .output()?;
        let status: serde_json::Value = serde_json::from_slice(&status.stdout)?;
        Ok(serde_json::from_value(status["held_messages"].clone())?)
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

    /// Has the first node ask this rspamd.
    pub(crate) fn ask_rspamd(&self, rspamd: SocketAddr) -> io::Result<()> {
        let node = &self.nodes[0];
        let config = fs::read_to_string(&node.config)?;
        let filters = format!("\n[filters]\nrspamd = \"{rspamd}\"\n");
        fs::write(&node.config, config + &filters)?;
        signal_to(node.pid, Signal::HUP)?;
        let deadline = Instant::now() + Duration::from_secs(20);
        while !fs::read_to_string(&node.log)?.contains("the configuration was read again") {
            if Instant::now() > deadline {
                return Err(io::Error::other("a node does not read its configuration"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// How many checks of senders and questions to rspamd had a good result on the first node.
    pub(crate) fn good_results(&self) -> io::Result<usize> {
        let mut stream = TcpStream::connect(self.nodes[0].metrics)?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let mut metrics = String::new();
        stream.read_to_string(&mut metrics)?;
        let good = metrics.lines().filter(|line| {
            line.starts_with("holdfast_mail_sender_checks_total{") && line.contains("\"pass\"")
                || line.starts_with("holdfast_mail_filter_checks_total{")
                    && line.contains("\"no action\"")
        });
        let counts = good.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok());
        Ok(counts.sum())
    }
}

impl Server for Sandbox {
    fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.smtp).collect()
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

    fn memory_mb(&self) -> io::Result<f64> {
        self.most_memory_mb("VmRSS:")
    }

    fn restart(&mut self) -> io::Result<Duration> {
        let node = &mut self.nodes[2];
        signal_to(node.pid, Signal::TERM)?;
        let gone = Instant::now() + Duration::from_secs(60);
        // The sandbox does not reap it at once: a zombie has no memory.
        while memory_mb(node.pid, "status", "VmRSS:").is_ok() {
            if Instant::now() > gone {
                return Err(io::Error::other("a node does not stop"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let begin = Instant::now();
        let process = Guard(
            Command::new(&self.binary)
                .arg("serve")
                .arg("--config")
                .arg(&node.config)
                .stdin(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?,
        );
        wait_for_greeting(node.smtp, Duration::from_secs(120))?;
        let took = begin.elapsed();
        node.pid = process.0.id();
        self.restarted = Some(process);
        Ok(took)
    }
}
