//! Two versions run together: nodes of the binary of the version before are upgraded to this one.
//! `ops/upgrade-from REV` builds that binary, and runs these tests.
//!
//! A cluster of REV's binary is upgraded node by node, and one node goes back. Old and new nodes lead in turn while
//! the others are killed and catch up from one another. Many kinds of rows change meanwhile, and the rows of all
//! nodes must be equal at the end. No SMTP transaction fails during an upgrade of a node. A node of REV's version
//! may join until the upgrade is finalized, and not after. While mail flows, each version elects the other one, and
//! transfers leadership to it.
//!
//! The old data and the mixed time have mail that is refused, forged, on hold, deleted and expiring. After the upgrade
//! is finalized, the books balance. REV is the previous release.
//!
//! The tests compare everything that is written at the old feature level. Snapshots are not included, because they
//! are too rare (every 20,000 entries).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use holdfast_cluster_tests::books::{Act, State};
use holdfast_cluster_tests::harness::{
    Behaviour, PREVIOUS_LEVEL, Run, Sandbox, apart, have_address, in_its_own_world, node_binary,
    wait_for,
};
use holdfast_cluster_tests::history::Event;
use holdfast_cluster_tests::office::{Deed, HOUR, Office};
use holdfast_cluster_tests::random::{Random, seed};
use holdfast_cluster_tests::story::{Mailbox, Web, send};
use serde_json::json;

use crate::ALWAYS_TRIED;
use crate::operator::maintenance::{Sender, exchangers, send_over_kept_lines};

const DOMAIN: &str = "example.test";
const SENDERS: usize = 2;

pub(super) const PREPARE_DOWNGRADE: &[&str] = &["node", "prepare-downgrade"];

/// What 0.6.0 says about a ledger that has the rows of segment files.
pub(super) const UNKNOWN_FAMILY: &str = "Column families not opened: bodies";

/// Names the binary of the version before.
const OLD_VARIABLE: &str = "HOLDFAST_OLD_BIN";

pub(crate) fn old_binary() -> PathBuf {
    let old = std::env::var_os(OLD_VARIABLE);
    old.expect("ops/upgrade-from names an older binary").into()
}

/// The binary of each node.
pub(super) struct Fleet {
    old: PathBuf,
    new: PathBuf,
    runs: BTreeMap<String, PathBuf>,
}

impl Fleet {
    /// All nodes run the old version.
    pub(super) fn new(old: PathBuf, sandbox: &Sandbox) -> Self {
        let names = sandbox.names().into_iter();
        Self {
            runs: names.map(|name| (name, old.clone())).collect(),
            new: node_binary(),
            old,
        }
    }

    /// The order in which the nodes are upgraded. It depends on the seed.
    fn order(&self, random: &mut Random) -> Vec<String> {
        let mut names: Vec<String> = self.runs.keys().cloned().collect();
        random.shuffle(&mut names);
        names
    }

    /// Follows `ops/manual/guides/upgrade.md`, in either direction.
    fn exchange(&mut self, sandbox: &mut Sandbox, name: &str, binary: &Path) {
        let other = self.runs.keys().find(|other| *other != name);
        let other = other.expect("three nodes").clone();
        let drained = sandbox.must(&other, &["node", "drain", name]);
        assert_eq!(drained["safe_to_stop"], true, "{drained}");
        sandbox.terminate(name);
        if binary == self.old {
            let prepared = sandbox.must(name, PREPARE_DOWNGRADE);
            assert_eq!(prepared["unreadable"], json!([]), "{prepared}");
        }
        sandbox.restart_as(name, binary, &[]);
        self.runs.insert(name.to_owned(), binary.to_owned());
        sandbox.wait_until_healthy();
        sandbox.must(&other, &["node", "undrain", name]);
        wait_for(&format!("{name}'s duties"), || {
            let status = sandbox.status_of(name)?;
            let mut nodes = status["nodes"].as_array()?.iter();
            let node = nodes.find(|node| node["name"] == name)?;
            (node["drained"] == false).then_some(())
        });
    }

    pub(super) fn upgrade(&mut self, sandbox: &mut Sandbox, name: &str) {
        let new = self.new.clone();
        self.exchange(sandbox, name, &new);
    }

    fn go_back(&mut self, sandbox: &mut Sandbox, name: &str) {
        let old = self.old.clone();
        self.exchange(sandbox, name, &old);
    }
}

/// Transfers leadership to a node.
pub(super) fn lead(sandbox: &Sandbox, name: &str) {
    wait_for(&format!("{name} to lead"), || {
        let leader = sandbox.leader()?;
        if leader == name {
            return Some(());
        }
        // Refused while the cluster is busy with another step.
        let asked = ["cluster", "transfer-leader", name];
        drop(sandbox.ask(&leader, &asked));
        None
    });
}

/// Finalizes the upgrade: all nodes know the new level, and the cluster uses the old one.
pub(super) fn finalize(sandbox: &Sandbox, by: &str) {
    let done = sandbox.must(by, &["cluster", "finalize-upgrade"]);
    let level = PREVIOUS_LEVEL + 1;
    assert_eq!(done["before"], PREVIOUS_LEVEL, "{done}");
    assert_eq!(done["level"], level, "{done}");
    for name in sandbox.names() {
        wait_for(&format!("the level at {name}"), || {
            (sandbox.status_of(&name)?["level"] == level).then_some(())
        });
    }
}

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn a_cluster_of_the_version_before_is_upgraded_without_a_failed_transaction() {
    let old = old_binary();
    apart(|| {
        let mut random = Random::new(seed());
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        let mut sandbox = Sandbox::start_by(&old, 3, DOMAIN, mailbox.address(), &[]);
        let mut fleet = Fleet::new(old, &sandbox);
        let exchangers = exchangers(&sandbox);
        let stop = Arc::new(AtomicBool::new(false));
        let senders: Vec<_> = (0..3)
            .map(|at| {
                let exchangers = exchangers.clone();
                let stop = stop.clone();
                thread::spawn(move || send_over_kept_lines(at, &exchangers, &stop))
            })
            .collect();
        let newcomer = Sender::start(exchangers);
        let order = fleet.order(&mut random);
        for (at, name) in order.iter().enumerate() {
            fleet.upgrade(&mut sandbox, name);
            if at == 0 {
                fleet.go_back(&mut sandbox, name);
                fleet.upgrade(&mut sandbox, name);
            }
            if at + 1 < order.len() {
                let refused = sandbox.ask(name, &["cluster", "finalize-upgrade"]);
                assert_eq!(refused.status.code(), Some(5), "{refused:?}");
                for leader in fleet.order(&mut random) {
                    lead(&sandbox, &leader);
                    sleep(Duration::from_secs(1));
                }
            }
        }
        finalize(&sandbox, &order[0]);
        sleep(Duration::from_secs(1));
        stop.store(true, Ordering::Relaxed);
        let mut sent = newcomer.stop();
        for sender in senders {
            sent.extend(sender.join().expect("no transaction fails"));
        }
        assert!(sent.len() > 100, "{} were sent", sent.len());
        let received = mailbox.wait_for(sent.len());
        for subject in &sent {
            let times = received
                .iter()
                .filter(|it| it.subject() == subject.as_str());
            assert_eq!(times.count(), 1, "{subject}");
        }
    });
}

const PASSWORD: &str = "correct horse battery staple";

/// Changes rows of many kinds. If the two versions apply a command differently, their rows will differ. Each round
/// uses new names.
fn change_much(run: &Run, by: &str, round: usize) {
    let sandbox = &run.sandbox;
    let (domain, account) = (format!("round{round}.test"), format!("ann{round}"));
    let (domain, account) = (domain.as_str(), account.as_str());
    let plan = format!("plan{round}");
    let node = sandbox.node(by);
    let file = sandbox.folder().expect("a folder").join("password");
    std::fs::write(&file, PASSWORD).expect("a file");
    let file = file.to_str().expect("a path");
    // No server listens at this address, so the mail stays queued. The node that gets the command may have the new
    // domain a moment later than the leader, and cannot show it before that.
    let add = ["domain", "add", domain, "--primary", "127.0.0.1:9"];
    drop(sandbox.ask(by, &add));
    wait_for(&format!("{domain} at {by}"), || {
        let shown = sandbox.ask(by, &["domain", "show", domain]);
        shown.status.success().then_some(())
    });
    for command in [
        &["domain", "recipients", domain, "--add", "joe,ann,bob"][..],
        &["domain", "recipients", domain, "--remove", "bob"],
        &["domain", "recipients", domain, "--clear", "--add", "joe"],
        &["domain", "pickup-acl", domain, "nobody"],
        &["domain", "set", domain, "--atrn", "yes"],
        &[
            "plan", "add", &plan, "--price", "5.00 EUR", "--quota", "1GB",
        ],
        &["domain", "set", domain, "--plan", &plan],
        &[
            "account",
            "add",
            account,
            "--domain",
            domain,
            "--password-file",
            file,
        ],
        &[
            "account",
            "token",
            "add",
            account,
            "--scope",
            "read,deliver",
        ],
        &["account", "set", account, "--send-recipients", "7"],
    ] {
        sandbox.must(by, command);
    }
    // A client may try to sign in twenty times a minute.
    let client = [10, 77, 0, 100 + round as u8].into();
    have_address(client);
    let portal = Web::new(node.portal.expect("a portal")).from(client);
    let sign_in = |password| {
        let fields = [("name", account), ("password", password)];
        let reply = portal.send_form("/sign-in", &fields);
        reply.head.to_ascii_lowercase().contains("set-cookie:")
    };
    // Each attempt is answered after two seconds.
    thread::scope(|scope| {
        let tries: Vec<_> = (0..6).map(|_| scope.spawn(|| sign_in("wrong"))).collect();
        for one in tries {
            assert!(!one.join().expect("a try"), "a wrong password");
        }
    });
    assert!(!sign_in(PASSWORD), "it is locked");
    sandbox.must(by, &["account", "unlock", account]);
    wait_for("it to be unlocked", || sign_in(PASSWORD).then_some(()));
    assert!(!sign_in("wrong"), "a wrong password");
    let to = format!("joe@{domain}");
    for subject in ["one", "two"] {
        wait_for("mail taken", || {
            (send(node.smtp, "bob@sender.test", &to, subject).code == 250).then_some(())
        });
        run.recorder.record(Event::OtherMail { recipients: 1 });
    }
    for what in [
        &["mail", "hold", "--domain", domain, "--yes"][..],
        &["mail", "release", "--domain", domain, "--yes"],
        &["mail", "delete", "--domain", domain, "--yes"],
        &["mail", "undelete", "--domain", domain, "--yes"],
        &["mail", "discard", "--domain", domain, "--yes", "--queued"],
    ] {
        sandbox.must(by, what);
    }
    // Some rows stay, and some are deleted.
    if round.is_multiple_of(2) {
        sandbox.must(by, &["account", "remove", account]);
        sandbox.must(by, &["domain", "remove", domain, "--yes"]);
    }
}

/// A day passes, so that older mail expires, and deleted mail goes. Then the operator puts some of the new
/// mail on hold, and deletes some.
fn age(run: &Run, office: &mut Office) {
    office.pass(25 * HOUR);
    office.wait_for_expiry();
    run.wait_for_acknowledged(40);
    for (act, verb) in [(Act::Hold, "hold"), (Act::Delete, "delete")] {
        office.act_on_a_message(act, verb);
    }
}

/// Stops the mail for a moment, so that all nodes are at the same entry, and records their rows.
fn compare(run: &mut Run) {
    run.stop_sending();
    assert!(
        run.compare_replicas(),
        "the nodes were never at the same entry"
    );
    run.send(SENDERS);
}

/// Tests the two versions together, with each of them as the leader.
fn live_together(run: &mut Run, fleet: &Fleet, random: &mut Random, round: &mut usize) {
    let order = fleet.order(random);
    let mut led = BTreeSet::new();
    for (at, leader) in order.iter().enumerate() {
        // A second node of the same version leads as the first does.
        if !led.insert(&fleet.runs[leader]) {
            continue;
        }
        run.primaries_go_down();
        lead(&run.sandbox, leader);
        *round += 1;
        let by = &order[random.between(0, 2) as usize];
        change_much(run, by, *round);
        // A node that was away fetches the missing entries and bodies.
        let away = &order[(at + 1) % order.len()];
        run.kill(away);
        run.wait_for_acknowledged(10);
        run.restart_as(away, &fleet.runs[away], &[]);
        run.sandbox.wait_until_healthy();
        run.wait_for_acknowledged(10);
        run.primaries_come_up();
        run.wait_for_acknowledged(10);
    }
}

/// The leader `third` dies. `first` is elected with the vote of `second`, and transfers leadership to `second`. With
/// only two nodes, neither step works without the other version. Returns whether each step took one term. It takes
/// more if `second` happens to have the longer log.
fn elect_and_transfer(run: &mut Run, fleet: &Fleet, [first, second, third]: [&str; 3]) -> bool {
    let term = |run: &Run| {
        wait_for("the term", || {
            run.sandbox.status_of(first)?["term"].as_u64()
        })
    };
    lead(&run.sandbox, third);
    // A drained node votes, but lets the others ask for votes first.
    run.sandbox.must(third, &["node", "drain", second]);
    let before = term(run);
    run.kill(third);
    wait_for(&format!("{first} to be elected"), || {
        (run.sandbox.leader()? == first).then_some(())
    });
    run.wait_for_acknowledged(10);
    run.sandbox.must(first, &["node", "undrain", second]);
    lead(&run.sandbox, second);
    run.wait_for_acknowledged(10);
    let terms = term(run) - before;
    run.restart_as(third, &fleet.runs[third], &[]);
    run.sandbox.wait_until_healthy();
    terms == 2
}

/// Leadership goes from each version to the other one. Only `new` runs the new version.
fn change_leaders(run: &mut Run, fleet: &Fleet, new: &str) {
    let old: Vec<&String> = fleet.runs.keys().filter(|name| *name != new).collect();
    let (old, third) = (old[0].as_str(), old[1].as_str());
    for nodes in [[old, new, third], [new, old, third]] {
        let works = (0..5).any(|_| elect_and_transfer(run, fleet, nodes));
        assert!(works, "{nodes:?}: an election or a transfer fails at first");
    }
}

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds; needs root"]
fn two_versions_that_lead_in_turn_lose_nothing_and_agree() {
    let old = old_binary();
    in_its_own_world(|| {
        let mut random = Random::new(seed());
        let mut run = Run::in_public(&old, 3);
        let mut fleet = Fleet::new(old, &run.sandbox);
        let mut office = Office::open(&run);
        run.watch();
        run.send(SENDERS);
        run.primaries_come_up();
        run.wait_for_acknowledged(40);
        office.outlast();
        age(&run, &mut office);
        let mut round = 0;
        for (at, name) in fleet.order(&mut random).iter().enumerate() {
            run.primaries_go_down();
            run.wait_for_acknowledged(10);
            run.recorder.note(format!("{name} is upgraded"));
            fleet.upgrade(&mut run.sandbox, name);
            live_together(&mut run, &fleet, &mut random, &mut round);
            age(&run, &mut office);
            compare(&mut run);
            if at == 0 {
                change_leaders(&mut run, &fleet, name);
                run.recorder.note(format!("{name} goes back"));
                fleet.go_back(&mut run.sandbox, name);
                run.wait_for_acknowledged(10);
                compare(&mut run);
                fleet.upgrade(&mut run.sandbox, name);
            }
        }
        finalize(&run.sandbox, "n1");
        let inherited: BTreeSet<State> = office.look().iter().map(|row| row.status).collect();
        assert!(
            State::OPEN.iter().all(|state| inherited.contains(state)),
            "{inherited:?}"
        );
        office.carry_out(Deed::ShortenLifetime);
        live_together(&mut run, &fleet, &mut random, &mut round);
        run.primaries_behave(Behaviour::Reliable);
        office.outlast();
        run.stop_sending();
        office.balance();
        office.restore(&run);
        run.drain();
        // Kills may explain every additional copy, so that rule is not used.
        let tried = ["replicas disagree", "two lease holders"];
        run.judge(&[ALWAYS_TRIED, &tried].concat());
    });
}

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn a_node_of_the_version_before_joins_until_the_upgrade_is_finalized() {
    let old = old_binary();
    apart(|| {
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        let mut sandbox = Sandbox::start_by(&old, 3, DOMAIN, mailbox.address(), &[]);
        let mut fleet = Fleet::new(old.clone(), &sandbox);
        for name in sandbox.names() {
            fleet.upgrade(&mut sandbox, &name);
        }
        sandbox.add_beside_as("n4", "n1", &old);
        sandbox.join("n4", "n2");
        sandbox.wait_until_healthy();
        let early = sandbox.ask("n1", &["cluster", "finalize-upgrade"]);
        assert_eq!(early.status.code(), Some(5), "{early:?}");
        sandbox.must("n1", &["cluster", "leave", "n4"]);
        sandbox.forget("n4");
        finalize(&sandbox, "n1");

        sandbox.add_beside_as("n5", "n1", &old);
        let invited = sandbox.must("n2", &["cluster", "invite"]);
        let token = invited["token"].as_str().expect("a token");
        let refused = sandbox.ask("n5", &["cluster", "join", token]);
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success(), "{refused:?}");
        assert!(said.contains("feature level"), "{said}");
        sandbox.forget("n5");
        // A member cannot go back either.
        sandbox.kill("n3");
        let refused = sandbox.ask("n3", PREPARE_DOWNGRADE);
        assert_eq!(refused.status.code(), Some(5), "{refused:?}");
        sandbox.restart_as("n3", &old, &[]);
        wait_for("its end", || sandbox.ended("n3").map(drop));
        // A node that has stored a body refuses before it reads the level.
        let log = sandbox.log("n3");
        assert!(
            log.contains(UNKNOWN_FAMILY) || log.contains("feature level"),
            "{log}"
        );
        sandbox.kill("n3");
        sandbox.restart("n3");
        sandbox.wait_until_healthy();
    });
}
