//! Commands and their output, as on an operator's screen: sessions/*.txt. Each session has a cluster of one node.
//!
//! ```text
//! # a remark
//! $ holdfast WORD…             standard output, then standard error with `! ` before each line, then `= N` if the
//!                              exit code is not 0
//! $ until TEXT | holdfast …    repeats the command until its output has TEXT
//! $ send FROM TO SUBJECT       sends a message by SMTP: the last reply
//! $ write FILE WORD…           a file with those lines
//! $ stop                       the node is killed
//! ```
//!
//! Names replace what is different in each run: the first message's id is ID1, also in commands.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use crate::alone::{Alone, text};
use crate::golden;
use crate::masks::Masks;

#[test]
fn a_provider_sets_up_tokens_its_brand_and_sources() {
    play("provider");
}

#[test]
fn domains_are_added_changed_looked_at_and_removed() {
    play("domains");
}

#[test]
fn plans_are_offered_and_usage_is_billed() {
    play("plans");
}

#[test]
fn accounts_and_access_are_given_and_taken_and_the_audit_tells_it() {
    play("people");
}

#[test]
fn mail_is_listed_delivered_put_on_hold_deleted_and_bounced() {
    play("mail");
}

#[test]
fn mail_is_found_and_changed_as_the_customer_describes_it() {
    play("search");
}

#[test]
fn a_command_acts_only_on_what_it_names_and_says_what_that_is() {
    play("mistakes");
}

#[test]
fn outages_are_listed_and_targets_are_added_tried_and_removed() {
    play("notices");
}

#[test]
fn a_cluster_of_one_is_looked_at_and_refuses_what_would_end_it() {
    play("cluster");
}

#[test]
fn what_is_often_typed_wrong_works_or_is_answered_with_the_line_to_type() {
    play("typos");
}

#[test]
fn each_error_of_an_operation_has_its_exit_code_and_its_fix() {
    play("errors");
}

#[test]
fn a_stopped_node_is_copied_and_founded_anew() {
    play("offline");
}

#[test]
fn senders_are_blocked_and_allowed_and_slips_are_refused() {
    play("senders");
}

#[test]
fn the_domains_of_one_server_are_selected_together() {
    play("server");
}

fn play(name: &str) {
    let file = format!("sessions/{name}.txt");
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/it")
        .join(&file);
    let script = fs::read_to_string(path).expect("a session");
    let mut session = Session::begin(name);
    let mut transcript = String::new();
    let mut after_remark = true;
    for line in script.lines() {
        let is_remark = line.starts_with("# ");
        if !is_remark && !line.starts_with("$ ") {
            continue;
        }
        if !after_remark {
            transcript.push('\n');
        }
        transcript.push_str(line);
        transcript.push('\n');
        after_remark = is_remark;
        if let Some(command) = line.strip_prefix("$ ") {
            transcript.push_str(&session.run(command));
        }
    }
    golden::assert_as_in(&file, &transcript);
}

struct Session {
    node: Alone,
    masks: Masks,
}

impl Session {
    fn begin(name: &str) -> Self {
        let dns = format!("[dns]\nservers = [\"{}\"]\n", no_names());
        let node = Alone::begin(&format!("session-{name}"), &dns);
        let masks = Masks::new(&[(node.folder(), "DIR"), (&node.socket_path(), "SOCKET")]);
        Self { node, masks }
    }

    fn run(&mut self, command: &str) -> String {
        let (verb, rest) = command.split_once(' ').unwrap_or((command, ""));
        match verb {
            "holdfast" => self.holdfast(rest),
            "until" => {
                let (wanted, command) = rest.split_once(" | holdfast ").expect("a command");
                let found = (0..600).find_map(|_| {
                    let said = self.holdfast(command);
                    if !said.contains(wanted) {
                        sleep(Duration::from_millis(100));
                    }
                    said.contains(wanted).then_some(said)
                });
                found.unwrap_or_else(|| panic!("{wanted}: {}", self.holdfast(command)))
            }
            "send" => {
                let mut words = rest.splitn(3, ' ');
                let mut word = || words.next().expect("FROM TO SUBJECT");
                let reply = self.node.send(word(), word(), word());
                self.masks.hide(&format!("{reply}\n"))
            }
            "write" => {
                let (file, lines) = rest.split_once(' ').expect("FILE WORD");
                let lines = lines.replace(' ', "\n") + "\n";
                fs::write(self.node.folder().join(file), lines).expect("written");
                String::new()
            }
            "stop" => {
                self.node.kill();
                String::new()
            }
            _ => panic!("{verb} is nothing that a session does"),
        }
    }

    fn holdfast(&mut self, words: &str) -> String {
        let words = self.masks.show(words);
        let ran = Command::new(env!("CARGO_BIN_EXE_holdfast"))
            .args(split(&words))
            .current_dir(self.node.folder())
            .env("HOLDFAST_SOCKET", self.node.socket_path())
            .env("HOME", self.node.folder())
            .env("USER", "ops")
            .env_remove("SUDO_USER")
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("HOLDFAST_NODE")
            .env_remove("HOLDFAST_IDENTITY")
            .output()
            .expect("the binary runs");
        let mut said = text(&ran.stdout);
        for line in text(&ran.stderr).lines() {
            said.push_str(&format!("! {line}\n"));
        }
        match ran.status.code() {
            Some(0) => {}
            code => said.push_str(&format!("= {}\n", code.expect("an exit code"))),
        }
        self.masks.hide(&said)
    }
}

/// A DNS server that knows no name (RFC 1035), so that the tests do not depend on the real DNS.
pub(crate) fn no_names() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let address = socket.local_addr().expect("its address");
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            // The question again, as a response (QR) with NXDOMAIN.
            query[2] |= 0x80;
            query[3] = 0x83;
            let _gone = socket.send_to(&query[..length], from);
        }
    });
    address
}

/// Splits a line into words. Double quotes keep words together.
fn split(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (at, part) in line.split('"').enumerate() {
        if at % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

/// The schemas that no session shows, with the reasons.
const NOT_SHOWN: [(&str, &str); 18] = [
    (
        "cluster-acme-new-key/v1",
        "needs a certificate that was ordered",
    ),
    ("cluster-join/v1", "needs a second node"),
    ("cluster-leave/v1", "a cluster of one refuses it"),
    ("demo/v1", "runs three nodes"),
    ("dev.arrival/v1", "needs a tour"),
    ("dev.clock/v1", "needs a sandbox"),
    ("dev.primary/v1", "needs a tour"),
    ("dev/v1", "goes on until it is interrupted"),
    ("doctor-cluster/v1", "describes the test's network"),
    ("doctor/v1", "describes the test's machine"),
    ("domain-setup/v1", "needs a node whose name is in the DNS"),
    ("domain-signing/v1", "asks the DNS"),
    ("domain-test/v1", "needs a primary that takes mail"),
    ("drill/v1", "a cluster of one refuses it"),
    ("node-drain/v1", "a cluster of one refuses it"),
    (
        "node-prepare-downgrade/v1",
        "needs the data of an earlier release",
    ),
    ("node-replace/v1", "needs three nodes"),
    ("verdict/v1", "needs a primary that was asked"),
];

/// Programs break when JSON changes.
#[test]
fn every_schema_is_shown_by_a_session_or_is_known_not_to_be() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut named = BTreeSet::new();
    schemas(&here.join("src"), "\"", &mut named);
    let mut shown = BTreeSet::new();
    schemas(
        &here.join("tests/it/sessions"),
        "\"schema\":\"holdfast.",
        &mut shown,
    );
    assert!(named.len() > 50, "{named:?}");
    let excused: BTreeSet<String> = NOT_SHOWN
        .iter()
        .map(|(name, _)| (*name).to_owned())
        .collect();
    let missing: Vec<_> = named.difference(&shown).cloned().collect();
    assert_eq!(missing, excused.into_iter().collect::<Vec<_>>());
}

/// The schema names that follow `before` in the files of a folder.
fn schemas(folder: &Path, before: &str, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("it").path();
        if path.is_dir() {
            schemas(&path, before, found);
            continue;
        }
        let text = fs::read_to_string(&path).expect("text");
        for piece in text.split(before).skip(1) {
            let name = piece.split('"').next().unwrap_or_default();
            let is_name = |name: &str| {
                !name.starts_with("holdfast.")
                    && name
                        .bytes()
                        .all(|b| b.is_ascii_lowercase() || b == b'-' || b == b'.')
            };
            if name.strip_suffix("/v1").is_some_and(is_name) {
                found.insert(name.to_owned());
            }
        }
    }
}
