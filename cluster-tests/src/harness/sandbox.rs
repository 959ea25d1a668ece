//! A cluster of real node processes. `holdfast dev` starts them on this machine, or each node has a machine of its
//! own.

mod node;
mod processes;
mod unpacked;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;

use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;

use super::command::ask;
use super::machine::memory::{self, Memory};
use super::machine::{self, Size};
use super::network::{Network, ports};
use super::newcomer::Newcomer;
use super::world::attempt;
use super::{PATIENCE, wait_for, wait_while_moving, wait_without_failing};
pub use node::Node;
pub use unpacked::Unpacked;

/// The settings of a domain whose tests are about the queue. The nodes ask its primary about no recipient, so that they
/// queue the mail that it refuses. And they keep no copies on its first day, so that bodies are deleted.
const ONLY_QUEUES: [&str; 4] = ["--recipients", "any", "--keep-delivered", "none"];

/// Names another binary to test.
const BINARY_VARIABLE: &str = "HOLDFAST_BIN";
/// The number of ports in the configuration of a node of `holdfast dev`.
const PORTS_OF_A_NODE: u16 = 7;
const LOOPBACK: &str = "127.0.0.1:";

#[derive(Deserialize)]
struct Announcement {
    nodes: Vec<Node>,
}

/// Stops the nodes and removes its folder when dropped. After a panic the folder stays.
pub struct Sandbox {
    folder: Option<TempDir>,
    dev: Option<Child>,
    nodes: Vec<Node>,
    /// The nodes that this process started. The others are children of `holdfast dev`.
    ours: HashMap<String, Child>,
    dead: BTreeSet<String>,
    /// The nodes whose disks have no power.
    dark: BTreeSet<String>,
    paused: BTreeSet<String>,
    /// The binary with which a new machine starts.
    first_binary: PathBuf,
    /// The variables that all nodes get.
    environment: Vec<(&'static str, String)>,
    /// The server for notifications from nodes on separate machines.
    relay_via: Option<SocketAddr>,
    /// The memory limit of each node on a separate machine.
    memory_bytes: Option<u64>,
    /// The memory limits of nodes, or why a limit could not be set.
    memories: BTreeMap<String, Result<Memory, String>>,
}

impl Sandbox {
    /// Starts a cluster of `count` nodes for `domain`.
    pub fn start(count: u16, domain: &str, primary: SocketAddr) -> Self {
        Self::start_with(count, domain, primary, &[])
    }

    /// Starts a cluster with more options for `holdfast dev`.
    pub fn start_with(count: u16, domain: &str, primary: SocketAddr, options: &[&str]) -> Self {
        Self::start_by(&binary(), count, domain, primary, options)
    }

    /// Starts a cluster of another binary, which also writes the configurations.
    pub fn start_by(
        binary: &Path,
        count: u16,
        domain: &str,
        primary: SocketAddr,
        options: &[&str],
    ) -> Self {
        let folder = new_folder();
        let nodes = count.to_string();
        let port = ports::free(count).to_string();
        let mut options = [&["--nodes", &nodes], options].concat();
        if !options.contains(&"--smtp-port") {
            options.extend(["--smtp-port", &port]);
        }
        let sandbox = Self::start_in(folder, binary, domain, primary, &options);
        sandbox.set_up(
            "n1",
            &[&["domain", "set", domain], &ONLY_QUEUES[..]].concat(),
        );
        sandbox
    }

    /// Adds a further domain for a test of the queue.
    pub fn add_queue(&self, domain: &str, primary: &str) {
        let add = ["domain", "add", domain, "--primary", primary];
        self.set_up("n1", &[&add[..], &ONLY_QUEUES].concat());
    }

    fn start_in(
        folder: TempDir,
        binary: &Path,
        domain: &str,
        primary: SocketAddr,
        options: &[&str],
    ) -> Self {
        let errors = folder.path().join("dev.err");
        let mut dev = Command::new(binary)
            .arg("dev")
            .arg("--dir")
            .arg(folder.path())
            .args(["--domain", domain, "--primary", &primary.to_string()])
            .arg("--json")
            .args(options)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(&errors).expect("a file for errors"))
            .spawn()
            .expect("the holdfast binary starts");
        let stdout = dev.stdout.take().expect("a pipe");
        let (said, hear) = mpsc::channel();
        thread::spawn(move || {
            let mut line = String::new();
            // The test may have ended already.
            drop(
                BufReader::new(stdout)
                    .read_line(&mut line)
                    .map(|_| said.send(line)),
            );
        });
        let line = hear.recv_timeout(PATIENCE).unwrap_or_default();
        let nodes = match serde_json::from_str::<Announcement>(&line) {
            Ok(announced) => announced.nodes,
            Err(_) => {
                drop(dev.kill());
                let kept = folder.keep();
                let errors = fs::read_to_string(errors).unwrap_or_default();
                panic!("no cluster came up in {}:\n{errors}", kept.display());
            }
        };
        Self {
            folder: Some(folder),
            dev: Some(dev),
            nodes,
            ours: HashMap::new(),
            dead: BTreeSet::new(),
            dark: BTreeSet::new(),
            paused: BTreeSet::new(),
            first_binary: binary.to_owned(),
            environment: Vec::new(),
            relay_via: None,
            memory_bytes: None,
            memories: BTreeMap::new(),
        }
    }

    /// Starts a cluster with each node on a machine of its own in `network`. The nodes send notifications to
    /// `relay_via`. This needs separate namespaces.
    pub fn on_machines(
        binary: &Path,
        count: u8,
        network: &Network,
        size: Size,
        relay_via: SocketAddr,
    ) -> Self {
        let folder = new_folder();
        machine::prepare(folder.path());
        let mut sandbox = Self {
            folder: Some(folder),
            dev: None,
            nodes: Vec::new(),
            ours: HashMap::new(),
            dead: BTreeSet::new(),
            dark: BTreeSet::new(),
            paused: BTreeSet::new(),
            first_binary: binary.to_owned(),
            environment: network.environment.clone(),
            relay_via: Some(relay_via),
            memory_bytes: size.memory_bytes,
            memories: BTreeMap::new(),
        };
        for number in 1..=count {
            sandbox.add_machine(number, network, size);
        }
        sandbox.wait_until_healthy();
        sandbox
    }

    /// Adds a machine with an empty disk. Its node joins the cluster, or founds it.
    pub fn add_machine(&mut self, number: u8, network: &Network, size: Size) {
        let name = self.start_machine(number, network, size);
        if self.nodes.len() > 1 {
            self.enter(&name);
            return;
        }
        self.wait_for_answer(&name);
        self.set_up(&name, &["cluster", "init"]);
    }

    /// Starts a dead node that is no longer a member, with an empty data directory, and lets it join.
    pub fn reset(&mut self, name: &str) {
        self.restore_power(name);
        fs::remove_dir_all(&self.node(name).data_dir).expect("the old data goes");
        self.restart(name);
        self.enter(name);
    }

    /// Waits until a node that was started answers commands.
    pub fn wait_for_answer(&self, name: &str) {
        let what = format!("the first answer of {name}");
        wait_for(&what, || self.status_of(name).map(drop));
    }

    fn enter(&self, name: &str) {
        self.wait_for_answer(name);
        wait_for(&format!("{name} in the cluster"), || {
            let_in(self.node(name), &self.members_without(name)).then_some(())
        });
    }

    /// Adds a machine with an empty disk. Its node joins and leaves while the test continues.
    pub(super) fn add_newcomer(&mut self, number: u8, network: &Network, size: Size) -> Newcomer {
        let members = self.nodes.clone();
        let name = self.start_machine(number, network, size);
        Newcomer::start(self.node(&name).clone(), members)
    }

    /// Starts a node that belongs to no cluster yet on a new machine. Returns its name.
    fn start_machine(&mut self, number: u8, network: &Network, size: Size) -> String {
        let folder = self.folder().expect("the sandbox's folder").to_owned();
        let settings = network.settings();
        let relay_via = self.relay_via.expect("a sandbox of machines");
        let node = machine::new(&folder, number, &settings, size, relay_via);
        let name = node.name.clone();
        self.nodes.push(node);
        if self.memory_bytes.is_some() {
            memory::take_before(self.machine(&name).disk.image(), size.disk_bytes)
                .expect("memory for a disk");
        }
        self.restart_as(&name, &self.first_binary.clone(), &[]);
        name
    }

    /// The other running members.
    fn members_without(&self, name: &str) -> Vec<Node> {
        let mut members = self.alive();
        members.retain(|member| member != name);
        members
            .iter()
            .map(|member| self.node(member).clone())
            .collect()
    }

    /// Starts a node beside those of `holdfast dev`, in the region of `model` and with its own ports. The node
    /// belongs to no cluster yet.
    ///
    /// # Panics
    /// The node does not start, or `model` has a machine of its own.
    pub fn add_beside(&mut self, name: &str, model: &str) {
        self.add_beside_as(name, model, &binary());
    }

    /// Does what [`Self::add_beside`] does, with another binary.
    pub fn add_beside_as(&mut self, name: &str, model: &str, binary: &Path) {
        let model = self.node(model).clone();
        let folder = self.folder().expect("the sandbox's folder").to_owned();
        let text = fs::read_to_string(&model.config).expect("a configuration");
        let first = ports::free(PORTS_OF_A_NODE);
        let (text, ports) = on_other_ports(&text, first);
        let text = text
            .replace(&format!("\"{}\"", model.name), &format!("\"{name}\""))
            .replace(&format!("\"{}.", model.name), &format!("\"{name}."));
        let config = folder.join(format!("{name}.toml"));
        fs::write(&config, text).expect("a configuration");
        let other = |address: SocketAddr| {
            let at = ports.iter().position(|port| *port == address.port());
            let at = at.expect("a port of the configuration");
            SocketAddr::new(address.ip(), first + at as u16)
        };
        self.nodes.push(Node {
            name: name.to_owned(),
            pid: 0,
            smtp: other(model.smtp),
            cluster: other(model.cluster),
            data_dir: folder.join(name),
            config,
            log: folder.join(format!("{name}.log")),
            portal: model.portal.map(other),
            finger: model.finger.map(other),
            atrn: model.atrn.map(other),
            submission: model.submission.map(other),
            machine: None,
        });
        self.restart_as(name, binary, &[]);
        self.wait_for_answer(name);
    }

    /// Lets a node without a cluster join, with an invitation from `member`. Returns the lines of its progress.
    pub fn join(&self, name: &str, member: &str) -> String {
        let invited = self.must(member, &["cluster", "invite"]);
        let token = invited["token"].as_str().expect("a token");
        let joined = self.ask(name, &["cluster", "join", token]);
        assert!(joined.status.success(), "{name} joins: {joined:?}");
        String::from_utf8_lossy(&joined.stderr).into_owned()
    }

    /// The nodes that this test has not stopped.
    pub fn alive(&self) -> Vec<String> {
        let is_alive = |name: &String| !self.dead.contains(name) && !self.paused.contains(name);
        self.names().into_iter().filter(is_alive).collect()
    }

    /// The nodes that this test has killed.
    pub fn dead(&self) -> Vec<String> {
        self.dead.iter().cloned().collect()
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    pub fn node(&self, name: &str) -> &Node {
        self.nodes
            .iter()
            .find(|node| node.name == name)
            .expect("a node of the sandbox")
    }

    pub fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    /// The folder for files that explain a failure.
    pub fn folder(&self) -> Option<&Path> {
        self.folder.as_ref().map(TempDir::path)
    }

    /// The cluster's status from one node. `None` if it does not answer.
    pub fn status_of(&self, node: &str) -> Option<Value> {
        status_of(self.node(node))
    }

    /// The cluster's status from the first node that answers.
    pub fn status(&self) -> Option<Value> {
        self.nodes
            .iter()
            .filter(|node| !self.dead.contains(&node.name) && !self.paused.contains(&node.name))
            .find_map(|node| self.status_of(&node.name))
    }

    /// The leader, if it has a quorum.
    pub fn leader(&self) -> Option<String> {
        let status = self.status()?;
        (status["quorum"] == true).then(|| status["leader"].as_str().map(str::to_owned))?
    }

    /// Waits until every member answers and has caught up.
    ///
    /// # Panics
    /// A member does not answer, or stays behind.
    pub fn wait_until_healthy(&self) {
        // A healthy cluster may still refuse to spare a node, because another one is behind.
        const LAG_MAX: u64 = 16;
        wait_while_moving("a healthy cluster", || {
            let status = self.status().unwrap_or_default();
            let nodes = status["nodes"].as_array().into_iter().flatten();
            let is_behind = |node: &Value| node["lag"].as_u64() > Some(LAG_MAX);
            if status["healthy"] == true && !nodes.clone().any(is_behind) {
                return Ok(());
            }
            Err(lacks(&status))
        });
    }

    /// Waits until no mail is open. A primary has a message some time before the cluster has recorded that.
    pub fn wait_until_empty(&self) {
        wait_while_moving("an empty queue", || {
            match self
                .status()
                .and_then(|status| status["held_messages"].as_u64())
            {
                Some(0) => Ok(()),
                open => Err(open),
            }
        });
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        for child in self.ours.values_mut() {
            drop(child.kill());
            drop(child.wait());
        }
        if let Some(dev) = &mut self.dev {
            drop(dev.kill());
            drop(dev.wait());
            // It would take some seconds for its nodes to stop in order: the leader's followers stop, too.
            let is_left = |node: &&Node| {
                let is_ours = self.ours.contains_key(&node.name);
                !is_ours && !self.dead.contains(&node.name) && is_running(node.pid)
            };
            let left: Vec<u32> = self.nodes.iter().filter(is_left).map(|it| it.pid).collect();
            left.iter().for_each(|pid| signal("KILL", *pid));
            // This may run during a panic, so it must not fail.
            wait_without_failing(|| match left.iter().find(|pid| is_running(**pid)) {
                Some(pid) => Err(*pid),
                None => Ok(()),
            });
        }
        let is_failing = thread::panicking();
        for node in &self.nodes {
            let (Some(machine), Some(folder)) = (&node.machine, &self.folder) else {
                continue;
            };
            if is_failing {
                // The disk is in memory, so the data that should stay must be copied.
                let kept = folder.path().join(format!("{}.data", node.name));
                drop(attempt("cp", &["-a".as_ref(), machine.disk.path(), &kept]));
            }
            drop(attempt("umount", &[machine.disk.path()]));
        }
        if self.dev.is_none()
            && let Some(folder) = &self.folder
        {
            drop(attempt("umount", &[folder.path().join("disks")]));
        }
        if thread::panicking()
            && let Some(folder) = self.folder.take()
        {
            eprintln!(
                "the nodes' logs and data are kept in {}",
                folder.keep().display()
            );
        }
    }
}

fn new_folder() -> TempDir {
    let folder = tempfile::Builder::new().prefix("holdfast-test-").tempdir();
    folder.expect("a temporary folder")
}

/// A configuration with new ports on loopback, starting at `first`, and the old ports.
fn on_other_ports(text: &str, first: u16) -> (String, Vec<u16>) {
    let mut pieces = text.split(LOOPBACK);
    let mut other = pieces.next().unwrap_or_default().to_owned();
    let mut ports = Vec::new();
    for piece in pieces {
        let digits = piece.bytes().take_while(u8::is_ascii_digit).count();
        let (port, rest) = piece.split_at(digits);
        let port: u16 = port.parse().expect("a port");
        // The relay is no part of the node.
        if other.ends_with("relay_via = \"") {
            other += &format!("{LOOPBACK}{piece}");
            continue;
        }
        let known = ports.iter().position(|known| *known == port);
        let at = known.unwrap_or_else(|| {
            ports.push(port);
            ports.len() - 1
        });
        other += &format!("{LOOPBACK}{}{rest}", usize::from(first) + at);
    }
    assert!(
        ports.len() <= usize::from(PORTS_OF_A_NODE),
        "a sandbox whose nodes have no other ports: {ports:?}"
    );
    (other, ports)
}

/// What each node lacks according to `status`. It changes while nodes catch up.
pub fn lacks(status: &Value) -> Vec<String> {
    let of_node = |node: &Value| {
        format!(
            "{} lacks {} entries and {} bodies",
            node["name"], node["lag"], node["bodies_missing"]
        )
    };
    let nodes = status["nodes"].as_array().into_iter().flatten();
    nodes.map(of_node).collect()
}

fn status_of(node: &Node) -> Option<Value> {
    serde_json::from_slice(&ask(node, &["status"]).stdout).ok()
}

/// Lets a new node join with an invitation from any member. Returns whether the node is a member.
pub(super) fn let_in(newcomer: &Node, members: &[Node]) -> bool {
    // An earlier call may have succeeded without getting the answer.
    if status_of(newcomer).is_some_and(|status| status["cluster_id"].is_string()) {
        return true;
    }
    let token = members.iter().find_map(|member| {
        let invited = ask(member, &["cluster", "invite"]).stdout;
        let invitation: Value = serde_json::from_slice(&invited).ok()?;
        invitation["token"].as_str().map(str::to_owned)
    });
    token.is_some_and(|token| ask(newcomer, &["cluster", "join", &token]).status.success())
}

/// Sends a signal to a process that is not a child of this one. The standard library can only signal children.
pub(crate) fn signal(name: &str, pid: u32) {
    assert_ne!(pid, 0, "0 would be all processes of the test itself");
    let sent = Command::new("sh")
        .args(["-c", &format!("kill -{name} {pid}")])
        .status();
    assert!(sent.is_ok(), "sh cannot be run");
}

/// Whether a process still runs. A zombie counts as ended only when its last thread is gone, because until then its
/// listeners keep their ports.
fn is_running(pid: u32) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else {
        return false;
    };
    threads
        .flatten()
        .filter_map(|thread| state_of(&thread.path()))
        .any(|state| state != "Z" && state != "X")
}

/// The kernel's letter for the state of a process: T is stopped, Z a zombie.
fn state_of(process: &Path) -> Option<String> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    let behind_its_name = stat.rsplit(')').next()?;
    let state = behind_its_name.split_whitespace().next()?;
    Some(state.to_owned())
}

/// The binary under test.
pub fn binary() -> PathBuf {
    std::env::var_os(BINARY_VARIABLE).map_or_else(binary_with_failpoints, PathBuf::from)
}

/// The binary that was built with the tests. It is in the nearest folder above this test's executable that has one.
pub fn binary_with_failpoints() -> PathBuf {
    let test = std::env::current_exe().expect("this test's path");
    let mut candidates = test.ancestors().map(|folder| folder.join("holdfast"));
    let found = candidates.find(|it| it.is_file());
    found.expect("`holdfast` is not built: run the tests with `ops/test`")
}
