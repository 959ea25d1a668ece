//! The cluster on which the pages are played, and how a line of a page is typed.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use holdfast_cluster_tests::harness::{Sandbox, node_binary, wait_for};
use holdfast_cluster_tests::story::{Mailbox, send};
use serde_json::Value;

use super::greylister::Greylister;
use super::{BOB, DOMAIN, JOE, Page, pages};

/// From these lines on, other tests cover the page: `recovery.rs` loses machines for good, and certificates expire
/// within a minute in `certificates.rs`.
const ELSEWHERE: [(&str, &str); 4] = [
    ("HoldfastStatesDiffer", "holdfast snapshot save --stopped"),
    ("HoldfastStrayNode", "mv "),
    ("HoldfastNoQuorum", "holdfast snapshot save --stopped"),
    ("HoldfastCertificateNotRenewed", "journalctl"),
];

/// Lines that only show something. They may report a problem with their exit code.
const LOOKS: [&str; 18] = [
    "holdfast access list",
    "holdfast audit",
    "holdfast cluster acme show",
    "holdfast cluster dns",
    "holdfast cluster recover inspect",
    "holdfast cluster status",
    "holdfast doctor",
    "holdfast domain check",
    "holdfast domain show",
    "holdfast drill list",
    "holdfast drill schedule list",
    "holdfast drill show",
    "holdfast events",
    "holdfast mail list",
    "holdfast mail trace",
    "holdfast status",
    "systemctl status",
    "timedatectl",
];

/// The cluster for all pages, one after the other.
pub(super) struct Stage {
    pub(super) sandbox: Sandbox,
    pub(super) mailbox: Mailbox,
    /// The senders' server, which refuses every notification.
    _senders: Mailbox,
    pub(super) greylister: Option<Greylister>,
    /// The node that the page is about. Commands that do not ask the cluster are typed on its machine.
    pub(super) affected: String,
    /// A node that will become a member.
    pub(super) new: String,
    /// The number of nodes so far.
    pub(super) count: usize,
    /// The values for the words in capital letters.
    pub(super) words: BTreeMap<&'static str, String>,
    /// The output of the last line.
    pub(super) said: String,
    pub(super) sent: usize,
    /// The running drill, and the number of earlier drills.
    pub(super) drill: Option<Child>,
    pub(super) drills_before: usize,
}

impl Stage {
    pub(super) fn new() -> Self {
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        let mut senders = Mailbox::new();
        senders.has_only(&[]);
        senders.come_up();
        let relay = ["--relay", &senders.address().to_string()];
        let sandbox = Sandbox::start_with(3, DOMAIN, mailbox.address(), &relay);
        let stage = Self {
            sandbox,
            mailbox,
            _senders: senders,
            greylister: None,
            affected: String::new(),
            new: String::new(),
            count: 3,
            words: BTreeMap::new(),
            said: String::new(),
            sent: 0,
            drill: None,
            drills_before: 0,
        };
        stage.make_scripts();
        stage
    }

    pub(super) fn play(&mut self, page: &Page) {
        self.affected = self.follower();
        self.words = BTreeMap::from([("DOMAIN", DOMAIN.to_owned())]);
        self.words.insert("NODE", self.affected.clone());
        (page.begin)(self);
        let text = fs::read_to_string(pages().join(page.name).with_extension("md"));
        let text = text.expect("the page");
        let lines: Vec<&str> = text
            .lines()
            .filter_map(|l| l.strip_prefix("    "))
            .collect();
        assert!(!lines.is_empty(), "{} says what to run", page.name);
        let mut before = page.before.iter().peekable();
        for line in lines {
            let is_elsewhere =
                |(name, first): &(&str, &str)| *name == page.name && line.starts_with(first);
            if ELSEWHERE.iter().any(is_elsewhere) {
                break;
            }
            if let Some((_, act)) = before.next_if(|(first, _)| line.starts_with(first)) {
                act(self);
            }
            self.enter(page.name, line);
        }
        assert!(before.next().is_none(), "{} says nothing of it", page.name);
        (page.end)(self);
    }

    /// Types a line and checks its exit code.
    pub(super) fn enter(&mut self, page: &str, line: &str) {
        let at = self.place(line);
        let typed = self.in_full(page, line, &at);
        let node = self.sandbox.node(&at);
        let path = std::env::var("PATH").unwrap_or_default();
        // A terminal, where a person answers yes.
        let mut command = Command::new("script");
        command.args(["--quiet", "--return", "--command", &typed, "/dev/null"]);
        let mut running = command
            .env("PATH", format!("{}:{path}", self.scripts().display()))
            .env("HOLDFAST_SOCKET", node.data_dir.join("admin.sock"))
            .env("SANDBOX_LOG", &node.log)
            .env("SANDBOX_TOLD", self.reported())
            .env("SANDBOX_RUNS", if self.is_dead(&at) { "" } else { "yes" })
            .env("TERM", "dumb")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("script(1) runs");
        let mut keys = running.stdin.take().expect("a terminal");
        // The command may ask nothing.
        drop(keys.write_all(b"yes\n"));
        let ended = running.wait_with_output().expect("its end");
        drop(keys);
        self.said = String::from_utf8_lossy(&ended.stdout).into_owned();
        let is_look = LOOKS.iter().any(|look| line.starts_with(look));
        let code = ended.status.code();
        assert!(
            code == Some(0) || is_look && code == Some(3),
            "{page}, on {at}: {typed}\nended with {code:?}:\n{}",
            self.said
        );
        self.obey(&at);
        if line == "holdfast cluster invite" {
            let token = self.said.split_whitespace();
            let token = token
                .into_iter()
                .find(|word| word.starts_with("holdfast1."));
            self.words
                .insert("TOKEN", token.expect("a token").to_owned());
        }
    }

    /// The node on whose machine a line is typed.
    fn place(&self, line: &str) -> String {
        let of_the_machine = [
            "holdfast doctor",
            "holdfast config",
            "holdfast cluster recover",
        ];
        if line.starts_with("holdfast cluster join") || line.starts_with("holdfast setup") {
            return self.new.clone();
        }
        let is_of_it = of_the_machine.iter().any(|first| line.starts_with(first));
        if is_of_it || !line.starts_with("holdfast ") {
            self.affected.clone()
        } else {
            self.member()
        }
    }

    /// The line with values for the words in capital letters.
    fn in_full(&self, page: &str, line: &str, at: &str) -> String {
        let is_word = |text: &str| text.len() > 1 && text.bytes().all(|b| b.is_ascii_uppercase());
        let config = self.sandbox.node(at).config.display().to_string();
        let file = fs::read_to_string(&config).expect("the node's file");
        let setting = |table: &str, key: &str| {
            let (_, settings) = file.split_once(table).expect(table);
            let value = settings.lines().find_map(|it| it.strip_prefix(key));
            value.expect(key).trim_start_matches(" = ").to_owned()
        };
        let words = line.split(' ').map(|word| match word {
            "setup" => format!("setup --config {config}"),
            "MX-NAME" => setting("[smtp]", "name"),
            "REGION" => setting("", "region"),
            "/etc/holdfast/holdfast.toml" => config.clone(),
            // In the page, a drill takes a minute so that people can watch it. An election on a busy machine needs
            // only this long.
            "1m" => "12s".to_owned(),
            word if is_word(word) => {
                let known = self.words.get(word).cloned();
                known.unwrap_or_else(|| panic!("{page}: what is {word}?"))
            }
            word => word.to_owned(),
        });
        words.collect::<Vec<_>>().join(" ")
    }

    /// Carries out the recorded systemctl commands.
    fn obey(&mut self, at: &str) {
        let reported = fs::read_to_string(self.reported()).unwrap_or_default();
        fs::write(self.reported(), "").expect("a file");
        for order in reported.lines() {
            match order.split_once(' ') {
                Some(("start", "holdfast")) => self.start(at),
                Some(("stop", _)) => self.sandbox.terminate(at),
                Some(("reload", "holdfast")) => self.sandbox.reload(at),
                Some(("restart", "systemd-timesyncd")) => self.set_clock(at, 0),
                _ => panic!("systemctl {order}: what is that?"),
            }
        }
    }

    pub(super) fn start(&mut self, name: &str) {
        self.sandbox.restart(name);
        wait_for(&format!("an answer of {name}"), || {
            self.sandbox.status_of(name).map(drop)
        });
    }

    pub(super) fn folder(&self) -> &Path {
        self.sandbox.folder().expect("a folder")
    }

    fn scripts(&self) -> PathBuf {
        self.folder().join("scripts")
    }

    fn reported(&self) -> PathBuf {
        self.folder().join("told")
    }

    fn make_scripts(&self) {
        fs::create_dir(self.scripts()).expect("a folder");
        symlink(node_binary(), self.scripts().join("holdfast")).expect("a link");
        for (name, text) in [
            (
                "systemctl",
                // The sandbox has no sockets from systemd.
                "case $1 in\nstatus) [ \"$SANDBOX_RUNS\" ] || exit 3 ;;\nis-*) exit 3 ;;\n\
                 *) echo \"$*\" >>\"$SANDBOX_TOLD\" ;;\nesac\n",
            ),
            (
                "journalctl",
                "while [ $# -gt 1 ]; do [ \"$1\" = --grep ] && wanted=$2; shift; done\n\
                 grep -e \"${wanted:-.}\" \"$SANDBOX_LOG\"\n",
            ),
            ("timedatectl", "echo 'System clock synchronized: no'\n"),
        ] {
            let file = self.scripts().join(name);
            fs::write(&file, format!("#!/bin/sh\n{text}")).expect("a script");
            let mode = fs::Permissions::from_mode(0o755);
            fs::set_permissions(&file, mode).expect("a script");
        }
    }

    fn is_dead(&self, name: &str) -> bool {
        self.sandbox.dead().iter().any(|dead| dead == name)
    }

    /// A running node other than the one that the page is about, if there is one.
    pub(super) fn member(&self) -> String {
        let alive = self.sandbox.alive();
        let other = alive
            .iter()
            .find(|name| **name != self.affected && **name != self.new);
        other.unwrap_or(&alive[0]).clone()
    }

    pub(super) fn leader(&self) -> String {
        wait_for("a leader", || self.sandbox.leader())
    }

    pub(super) fn follower(&self) -> String {
        let leader = self.leader();
        let alive = self.sandbox.alive().into_iter();
        let mut others = alive.filter(|name| *name != leader);
        others.next().expect("another node")
    }

    pub(super) fn post(&mut self, at: &str) {
        let subject = format!("number {}", self.sent);
        let answer = send(self.sandbox.node(at).smtp, BOB, JOE, &subject);
        assert_eq!(answer.code, 250, "{answer:?}");
        self.sent += 1;
    }

    /// Changes a line in a node's configuration, by its key.
    pub(super) fn set(&self, name: &str, key: &str, value: &str) {
        let file = &self.sandbox.node(name).config;
        let text = fs::read_to_string(file).expect("a configuration");
        let lines = text.lines().map(|line| {
            if line.starts_with(key) {
                format!("{key} = {value}\n")
            } else {
                format!("{line}\n")
            }
        });
        fs::write(file, lines.collect::<String>()).expect("a configuration");
    }

    /// Sets the error of a node's own clock.
    pub(super) fn set_clock(&self, name: &str, off_ms: u64) {
        let clock = self.folder().join("clock");
        let ahead = fs::read_to_string(clock).unwrap_or_default();
        let ahead = ahead.trim().parse().unwrap_or(0) + off_ms;
        let file = self.folder().join(format!("clock-{name}"));
        fs::write(file, ahead.to_string()).expect("a clock");
    }

    /// The status of a node, according to the others.
    pub(super) fn node(&self, name: &str) -> Option<Value> {
        let status = self.sandbox.status_of(&self.member())?;
        let nodes = status["nodes"].as_array()?;
        nodes.iter().find(|node| node["name"] == name).cloned()
    }

    /// Waits until the problem is no longer listed.
    pub(super) fn wait_for_the_end_of(&self, event: &str) {
        wait_for(&format!("the end of {event}"), || {
            let reported = self.sandbox.ask(&self.member(), &["events"]);
            let says = String::from_utf8_lossy(&reported.stdout).contains(event);
            (matches!(reported.status.code(), Some(0 | 3)) && !says).then_some(())
        });
    }

    pub(super) fn drills(&self) -> Vec<Value> {
        let listed = self.sandbox.ask(&self.member(), &["drill", "list"]).stdout;
        let listed = String::from_utf8_lossy(&listed).into_owned();
        let drills = listed.lines().map(serde_json::from_str);
        drills.collect::<Result<_, _>>().expect("drills")
    }
}
