//! Faults of a cluster that was ready, and what `holdfast doctor --cluster` says about each.

use std::net::TcpStream;

use holdfast_cluster_tests::harness::wait_without_failing;
use serde_json::Value;

use super::world::World;
use holdfast_cluster_tests::story::package;

struct Fault {
    subject: &'static str,
    /// What the finding must mention.
    culprit: &'static str,
    cause: Cause,
}

enum Cause {
    /// This record replaces those of its name and type.
    Record(&'static str),
    /// Lines for the second machine, which is not the one that is asked.
    Typed {
        plant: &'static str,
        mend: &'static str,
    },
    /// A script for sed(1) changes the file of that machine.
    Setting(&'static str),
}

const FAULTS: [Fault; 11] = [
    Fault {
        subject: "port-25",
        culprit: "mx2",
        cause: Cause::Typed {
            plant: "iptables -A OUTPUT -p tcp --dport 25 -j REJECT --reject-with tcp-reset",
            mend: "iptables -F",
        },
    },
    Fault {
        subject: "inbound",
        culprit: "mx2.holdfast.example",
        cause: Cause::Typed {
            plant: "for it in iptables ip6tables; do $it -A INPUT -p tcp --dport 25 -j REJECT; done",
            mend: "iptables -F && ip6tables -F",
        },
    },
    Fault {
        subject: "address",
        culprit: "mx1.holdfast.example",
        cause: Cause::Record("mx1.holdfast.example. A 192.0.2.25"),
    },
    Fault {
        subject: "ptr",
        culprit: "mx2.holdfast.example",
        cause: Cause::Record("2.100.51.198.in-addr.arpa. PTR static-2.hoster.example."),
    },
    Fault {
        subject: "spf",
        culprit: "mx3.holdfast.example",
        cause: Cause::Record("mx3.holdfast.example. TXT \"v=spf1 ip4:198.51.100.1 -all\""),
    },
    Fault {
        subject: "tlsa",
        culprit: "mx1.holdfast.example",
        cause: Cause::Record(
            "_25._tcp.mx1.holdfast.example. TLSA 3 1 1 \
             0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
        ),
    },
    // The next renewal would fail.
    Fault {
        subject: "certificate",
        culprit: "mx2.holdfast.example",
        cause: Cause::Typed {
            plant: "iptables -A INPUT -p tcp --dport 80 -j REJECT --reject-with tcp-reset",
            mend: "iptables -F",
        },
    },
    Fault {
        subject: "portal",
        culprit: "198.51.100.2",
        cause: Cause::Typed {
            plant: "iptables -A INPUT -p tcp --dport 443 -j REJECT --reject-with tcp-reset",
            mend: "iptables -F",
        },
    },
    Fault {
        subject: "postmaster",
        culprit: "mx2",
        cause: Cause::Setting("$a smtp.postmaster = \"postmaster@unprotected.example\""),
    },
    Fault {
        subject: "quota",
        culprit: "1 domain",
        cause: Cause::Typed {
            plant: "holdfast domain set example.org --quota none",
            mend: "holdfast domain set example.org --quota 10GB",
        },
    },
    Fault {
        subject: "links",
        culprit: "mx2",
        cause: Cause::Typed {
            plant: "iptables -A OUTPUT -d 198.51.100.1 -p tcp --dport 7400 -j REJECT --reject-with tcp-reset",
            mend: "iptables -F",
        },
    },
];

pub(super) fn each_is_named_until_it_is_mended(world: &mut World) {
    for fault in &FAULTS {
        fault.cause.plant(world);
        let verdict = if fault.subject == "quota" {
            "advice"
        } else {
            "fault"
        };
        wait_until_named(world, verdict, &[fault.subject], fault.culprit);
        fault.cause.mend(world);
        wait_until_all_is_good(world);
    }
}

impl Cause {
    fn plant(&self, world: &mut World) {
        match self {
            Self::Record(record) => world.serve(&replaced(&world.records, record)),
            Self::Typed { plant, .. } => drop(world.servers[1].must(plant)),
            Self::Setting(script) => change_the_file(world, &format!("sed -i.right '{script}'")),
        }
    }

    fn mend(&self, world: &mut World) {
        match self {
            Self::Record(_) => world.serve(&world.records.clone()),
            Self::Typed { mend, .. } => drop(world.servers[1].must(mend)),
            Self::Setting(_) => change_the_file(world, &format!("mv {}.right", package::FILE)),
        }
    }
}

fn change_the_file(world: &World, command: &str) {
    let file = package::FILE;
    world.servers[1].must(&format!("{command} {file} && systemctl reload holdfast"));
}

fn replaced(records: &str, record: &str) -> String {
    let new = Vec::from_iter(record.split(' '));
    let others = records.lines().filter(|line| {
        let mut old = line.split_whitespace();
        old.next() != Some(new[0]) || old.all(|word| word != new[1])
    });
    Vec::from_iter(others.chain([record, ""])).join("\n")
}

/// Waits until each subject has a finding with this verdict. All those must mention `culprit`, and say what to do.
pub(super) fn wait_until_named(world: &World, verdict: &str, subjects: &[&str], culprit: &str) {
    let what = format!("{verdict} of {subjects:?} {culprit}");
    ask_until(world, &what, |findings| {
        subjects.iter().all(|subject| {
            let lines = findings.iter().filter(|it| it["subject"] == *subject);
            let mut faults = lines.filter(|it| it["verdict"] == verdict).peekable();
            faults.peek().is_some()
                && faults
                    .all(|it| it["found"].to_string().contains(culprit) && it["fix"].is_string())
        })
    });
}

pub(super) fn wait_until_all_is_good(world: &World) {
    ask_until(world, "that all is good", |findings| {
        // As the advice says, a client that is no node tries port 25. A node forgets that when it restarts.
        if findings
            .iter()
            .any(|it| it["subject"] == "inbound" && it["verdict"] == "advice")
        {
            for server in &world.servers {
                let _may_be_restarting = TcpStream::connect((server.address(), 25));
            }
        }
        let is_checked = |fault: &Fault| findings.iter().any(|it| it["subject"] == fault.subject);
        FAULTS.iter().all(is_checked) && findings.iter().all(|it| it["verdict"] == "good")
    });
}

/// Asks again and again, because the nodes keep an answer of the DNS for a second, and judge a link over several.
fn ask_until(world: &World, what: &str, is_right: impl Fn(&[Value]) -> bool) {
    super::note(&format!("doctor should find {what}"));
    let mut said = String::new();
    let has_right_code = wait_without_failing(|| {
        let ran = world.any().run("holdfast doctor --cluster --json");
        said = package::said(&ran).replace("},{", "\n");
        let report: Value = serde_json::from_slice(&ran.stdout).unwrap_or_default();
        match report["findings"].as_array() {
            Some(findings) if is_right(findings) => {
                let is_ready = findings
                    .iter()
                    .all(|it| it["verdict"] == "good" || it["verdict"] == "advice");
                Ok(ran.status.code() == Some(if is_ready { 0 } else { 3 }))
            }
            _ => Err(()),
        }
    });
    assert_eq!(has_right_code, Some(true), "{what}:\n{said}");
}
