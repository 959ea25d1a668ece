//! An archive of `ops/dev/record-release`, and the checks of what its manifest lists. That script explains the fields.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use holdfast_cluster_tests::harness::{Sandbox, Unpacked, wait_for};
use holdfast_cluster_tests::story::{Web, offer, pass};
use serde::Deserialize;
use serde_json::Value;

use super::servers::RecordedServers;
use super::{ACCOUNT, DOMAIN, PASSWORD};

/// Fields of a JSON object that the release has printed. A later release may add others.
pub(super) type RecordedFields = BTreeMap<String, Value>;

#[derive(Deserialize)]
pub(super) struct Manifest {
    pub(super) level: u64,
    pub(super) messages: Vec<RecordedMessage>,
    pub(super) bounces_to: Vec<String>,
    #[serde(default)]
    pub(super) has_segments: bool,
    #[serde(default)]
    pub(super) sender_entries: Vec<RecordedFields>,
    #[serde(default)]
    pub(super) audit_entries: Vec<RecordedFields>,
    pub(super) freed_quota: Option<RecordedFields>,
    servers: Vec<SocketAddr>,
    account_token: String,
    operator_token: Option<String>,
    bill: RecordedFields,
    listed: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize)]
pub(super) struct RecordedMessage {
    pub(super) id: String,
    pub(super) sender: String,
    pub(super) to: Vec<String>,
    pub(super) text: String,
    pub(super) state: RecordedState,
    pub(super) in_backup: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RecordedState {
    Queued,
    Refused,
    OnHold,
    Deleted,
    OverQuota,
    Finished,
    InDoubt,
}

pub(super) struct Recording {
    pub(super) sandbox: Sandbox,
    pub(super) manifest: Manifest,
}

impl Recording {
    /// No node runs yet.
    pub(super) fn unpack(name: &str) -> Self {
        let archive = format!("releases/clusters/{name}.tar.xz");
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
        let sandbox = Unpacked::from_archive(&archive).stopped();
        let folder = sandbox.folder().expect("a folder");
        let manifest = fs::read(folder.join("manifest.json")).expect("a manifest");
        Self {
            manifest: serde_json::from_slice(&manifest).expect("a manifest"),
            sandbox,
        }
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.sandbox.folder().expect("a folder").join(name)
    }

    pub(super) fn messages(&self, state: RecordedState) -> impl Iterator<Item = &RecordedMessage> {
        let messages = self.manifest.messages.iter();
        messages.filter(move |message| message.state == state)
    }

    /// What a command prints, also if it reports a problem.
    pub(super) fn output_of(&self, command: &[&str]) -> String {
        let ran = self.sandbox.ask("n1", command);
        assert!(matches!(ran.status.code(), Some(0 | 3)), "{ran:?}");
        String::from_utf8_lossy(&ran.stdout).into_owned()
    }

    fn portal(&self) -> Web {
        Web::new(self.sandbox.node("n1").portal.expect("a portal"))
    }

    /// The customer's password and token work, and the customer's settings are there.
    pub(super) fn check_customer(&self) {
        let program = self.portal().with_token(&self.manifest.account_token);
        // A node answers 503 until it knows that it has caught up.
        let path = format!("/api/v1/domains/{DOMAIN}");
        let reply = wait_for("the portal", || {
            Some(program.get(&path)).filter(|reply| reply.code != 503)
        });
        assert_eq!(reply.code, 200, "{reply:?}");
        let browser = self.portal().sign_in(ACCOUNT, PASSWORD);
        self.check_list("inboxes", || {
            browser.get(&format!("/d/{DOMAIN}/inboxes")).body
        });
        self.check_lists(&[
            ("recipients", &["domain", "recipients", DOMAIN]),
            ("keys", &["domain", "signing", DOMAIN]),
            ("targets", &["notify", "list", "--domain", DOMAIN]),
            ("plans", &["plan", "list"]),
        ]);
    }

    /// The sender list has its entries, and a blocked address is rejected.
    pub(super) fn check_sender_list(&self) {
        let entries = &self.manifest.sender_entries;
        self.check_printed(&["sender", "list"], entries);
        let (node, to) = (self.sandbox.node("n1").smtp, format!("joe@{DOMAIN}"));
        for entry in entries {
            let sender = entry["entry"].as_str().expect("a sender");
            if entry["action"] == "block" && sender.contains('@') {
                let answer = wait_for(&format!("the rejection of {sender}"), || {
                    Some(offer(node, sender, &to, 100)).filter(|answer| answer.code == 550)
                });
                assert!(answer.text.contains(sender), "{answer:?}");
            }
        }
    }

    /// The command prints an object for each of `recorded`, with the same values in those fields.
    fn check_printed(&self, command: &[&str], recorded: &[RecordedFields]) {
        for fields in recorded {
            let output = self.output_of(command);
            let mut printed = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
            let is_printed = printed.any(|object| {
                let object = object.expect("JSON");
                fields
                    .iter()
                    .all(|(field, value)| object.get(field) == Some(value))
            });
            assert!(is_printed, "{command:?} lacks {fields:?}: {output}");
        }
    }

    /// Checks what a restore deletes, or what has expired by the time of a restore.
    pub(super) fn check_provider(&self) {
        if let Some(token) = &self.manifest.operator_token {
            let billing = self.portal().with_token(token);
            let reply = billing.get("/api/v1/operator/domains");
            assert_eq!(reply.code, 200, "{reply:?}");
        }
        self.check_lists(&[
            ("domains", &["domain", "list"]),
            ("accounts", &["account", "list"]),
            ("grants", &["access", "list"]),
            ("schedules", &["drill", "schedule", "list"]),
            ("brand", &["brand"]),
            ("audit", &["audit"]),
        ]);
        self.check_printed(&["audit"], &self.manifest.audit_entries);
        if let Some(counts) = &self.manifest.freed_quota {
            let domain = counts["name"].as_str().expect("a domain");
            let recorded = self.manifest.freed_quota.as_slice();
            self.check_printed(&["domain", "show", domain], recorded);
        }
        let month = self.manifest.bill["month"].as_str().expect("a month");
        let command = ["usage", "--month", month, "--domain", DOMAIN];
        let usage = self.sandbox.must("n1", &command);
        for (field, recorded) in &self.manifest.bill {
            assert_eq!(&usage[field], recorded, "{usage}");
        }
    }

    fn check_lists(&self, commands: &[(&str, &[&str])]) {
        for (kind, command) in commands {
            self.check_list(kind, || self.output_of(command));
        }
    }

    /// A release may not have this kind of row.
    fn check_list(&self, kind: &str, read: impl FnOnce() -> String) {
        let Some(texts) = self.manifest.listed.get(kind) else {
            return;
        };
        let list = read();
        for text in texts {
            assert!(list.contains(text), "the {kind} lack {text}: {list}");
        }
    }

    /// The servers come back. Queued mail arrives by itself, other open mail when the operator says so, and finished
    /// mail never.
    pub(super) fn deliver_all(&self) {
        use RecordedState::{Deleted, Finished, OnHold, OverQuota, Queued, Refused};

        let servers = RecordedServers::come_up(&self.manifest.servers);
        let wait_for_mail = |state| {
            for message in self.messages(state) {
                let what = format!("{state:?} message {} for {}", message.id, message.to[0]);
                wait_for(&what, || {
                    (servers.reached(message) == message.to.len()).then_some(())
                });
            }
        };
        let assert_absent = |state| {
            for message in self.messages(state) {
                assert_eq!(servers.reached(message), 0, "{state:?} {}", message.id);
            }
        };
        // All retries are due after this time.
        pass(&self.sandbox, "2h");
        wait_for_mail(Queued);
        for sender in &self.manifest.bounces_to {
            wait_for("a queued bounce", || {
                servers.has_bounce_for(sender).then_some(())
            });
        }
        for state in [OnHold, Deleted, OverQuota] {
            assert_absent(state);
        }
        for verb in ["undelete", "release", "requeue"] {
            let command = ["mail", verb, "--from", "@sender.test", "--yes"];
            self.sandbox.must("n1", &command);
        }
        for state in [Refused, OnHold, Deleted, OverQuota] {
            wait_for_mail(state);
        }
        self.sandbox.wait_until_empty();
        assert_absent(Finished);
    }

    pub(super) fn check_equal_states(&self) {
        let states = wait_for("all nodes at one entry", || {
            let state_of = |name: &String| {
                let ran = self.sandbox.ask(name, &["status", "--state-hash"]);
                let state: Value = serde_json::from_slice(&ran.stdout).ok()?;
                let hash = state["hash"].as_str()?.to_owned();
                Some((state["applied"].as_u64()?, hash))
            };
            let states: Option<Vec<_>> = self.sandbox.alive().iter().map(state_of).collect();
            states.filter(|states| states.iter().all(|(applied, _)| *applied == states[0].0))
        });
        assert!(states.iter().all(|it| *it == states[0]), "{states:?}");
    }
}
