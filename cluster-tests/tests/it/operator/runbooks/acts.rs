//! What causes the problem of a page, what a person does beside typing, and what shows that the problem is solved.

use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{PATIENCE, wait_for};
use holdfast_cluster_tests::story::{pass, send};
use serde_json::Value;

use super::greylister::Greylister;
use super::{BOB, DOMAIN, JOE, Stage};

pub(super) fn nothing(stage: &mut Stage) {
    stage.post(&stage.member());
}

pub(super) fn wait_until_healthy(stage: &mut Stage) {
    stage.sandbox.wait_until_healthy();
}

pub(super) fn lag(stage: &mut Stage) {
    stage.sandbox.pause(&stage.affected.clone());
    for _ in 0..3 {
        stage.post(&stage.leader());
    }
    stage.sandbox.resume(&stage.affected.clone());
}

pub(super) fn wait_until_caught_up(stage: &mut Stage) {
    wait_for("nothing to apply", || {
        (stage.node(&stage.affected)?["lag"] == 0).then_some(())
    });
}

pub(super) fn put_a_clock_wrong(stage: &mut Stage) {
    let affected = stage.affected.clone();
    stage.set_clock(&affected, 5_000);
    stage.set(&affected, "sandbox_clock", &format!("\"clock-{affected}\""));
    stage.sandbox.terminate(&affected);
    stage.start(&affected);
}

pub(super) fn clock_is_right(stage: &mut Stage) {
    let affected = stage.affected.clone();
    stage.wait_for_the_end_of("clock_wrong");
    stage.set(&affected, "sandbox_clock", "\"clock\"");
    stage.sandbox.terminate(&affected);
    stage.start(&affected);
    wait_until_healthy(stage);
}

pub(super) fn greylist(stage: &mut Stage) {
    stage.mailbox.go_away();
    stage.greylister = Some(Greylister::at(stage.mailbox.address()));
    stage.post(&stage.member());
    wait_for("a refusal", || {
        let status = stage.sandbox.status()?.to_string();
        status.contains("come again later").then_some(())
    });
}

pub(super) fn exempt(stage: &mut Stage) {
    stage.greylister = None;
    stage.mailbox.come_up();
}

pub(super) fn all_is_delivered(stage: &mut Stage) {
    stage.mailbox.wait_for(stage.sent);
    stage.sandbox.wait_until_empty();
}

pub(super) fn fill_the_disk(stage: &mut Stage) {
    hold_mail(stage);
    let affected = stage.affected.clone();
    stage.set(&affected, "disk_free_min_bytes", "1152921504606846976");
    stage.sandbox.reload(&affected);
    wait_for("452", || {
        let answer = send(stage.sandbox.node(&affected).smtp, BOB, JOE, "too much");
        stage.sent += usize::from(answer.code == 250);
        (answer.code == 452).then_some(())
    });
}

pub(super) fn disk_is_enlarged(stage: &mut Stage) {
    all_is_delivered(stage);
    let affected = stage.affected.clone();
    stage.set(&affected, "disk_free_min_bytes", "67108864");
    stage.sandbox.reload(&affected);
    it_takes_mail(stage);
}

pub(super) fn it_takes_mail(stage: &mut Stage) {
    let smtp = stage.sandbox.node(&stage.affected).smtp;
    wait_for("250", || {
        let answer = send(smtp, BOB, JOE, "at last");
        (answer.code == 250).then_some(())
    });
    stage.sent += 1;
    all_is_delivered(stage);
}

pub(super) fn leader_is_sick(stage: &mut Stage) {
    let follower = stage.follower();
    stage.affected = stage.leader();
    stage.words.insert("NODE", follower);
}

pub(super) fn leader_is_slow(stage: &mut Stage) {
    stage.affected = stage.leader();
    stage.words.insert("NODE", stage.affected.clone());
}

pub(super) fn another_leads(stage: &mut Stage) {
    assert_ne!(stage.leader(), stage.affected);
}

pub(super) fn the_named_one_leads(stage: &mut Stage) {
    assert_eq!(stage.leader(), stage.words["NODE"]);
}

pub(super) fn hold_mail(stage: &mut Stage) {
    stage.mailbox.go_away();
    stage.post(&stage.member());
    wait_for("a try in vain", || {
        let status = stage.sandbox.status()?;
        (status["held_messages"].as_u64()? > 0).then_some(())
    });
}

pub(super) fn primary_returns(stage: &mut Stage) {
    stage.mailbox.come_up();
}

pub(super) fn cut_one_off(stage: &mut Stage) {
    let node = stage.node(&stage.affected).expect("a node");
    let region = node["region"].as_str().expect("a region");
    let drill = ["drill", "run", "--kind", "partition", "--region", region];
    let asked = [&drill[..], &["--duration", "10m"]].concat();
    stage.drill = Some(stage.sandbox.begin_asking(&stage.leader(), &asked));
    wait_for("the failure", || {
        let last = stage.drills().pop()?;
        (last["events"].as_array()?.len() >= 2 && last["state"] == "under way").then_some(())
    });
    // The time for the node to notice that it has no leader.
    sleep(Duration::from_secs(4));
    let answer = send(
        stage.sandbox.node(&stage.affected).smtp,
        BOB,
        JOE,
        "too early",
    );
    assert_eq!(answer.code, 451, "{answer:?}");
}

/// A node with a simulated failure is not drained. For the rest of the page the node stands for one with a real
/// problem.
pub(super) fn end_the_drill(stage: &mut Stage) {
    stage.sandbox.must(&stage.leader(), &["drill", "stop"]);
    if let Some(mut drill) = stage.drill.take() {
        drop(drill.wait());
    }
    wait_for("the end of the drill", || {
        (stage.drills().pop()?["state"] != "under way").then_some(())
    });
    wait_until_healthy(stage);
}

pub(super) fn others_take_mail(stage: &mut Stage) {
    assert!(TcpStream::connect(stage.sandbox.node(&stage.affected).smtp).is_err());
    stage.post(&stage.leader());
    all_is_delivered(stage);
}

pub(super) fn refuse(stage: &mut Stage) {
    stage.mailbox.has_only(&[]);
    stage.post(&stage.member());
    let refused = ["mail", "list", "--domain", DOMAIN, "--refused"];
    let id = wait_for("a refusal", || {
        let listed = stage.sandbox.ask(&stage.member(), &refused).stdout;
        let first: Value = serde_json::from_slice(listed.split(|b| *b == b'\n').next()?).ok()?;
        first["id"].as_str().map(str::to_owned)
    });
    stage.words.insert("ID", id);
}

pub(super) fn restore_the_users(stage: &mut Stage) {
    stage.mailbox.has_only(&[JOE]);
}

/// The first connection stays open, and the next one is refused.
pub(super) fn leave_no_room(stage: &mut Stage) {
    let affected = stage.affected.clone();
    stage.set(&affected, "connections_per_client_max", "1");
    stage.sandbox.reload(&affected);
    wait_for("421", || (greetings(stage)[1] == 421).then_some(()));
}

pub(super) fn make_room(stage: &mut Stage) {
    stage.set(&stage.affected, "connections_per_client_max", "1000");
}

pub(super) fn there_is_room(stage: &mut Stage) {
    wait_for("room for two", || {
        (greetings(stage) == [220, 220]).then_some(())
    });
}

/// The codes in the greetings for two clients at once.
fn greetings(stage: &Stage) -> [u16; 2] {
    let smtp = stage.sandbox.node(&stage.affected).smtp;
    let clients = [(); 2].map(|()| TcpStream::connect(smtp).expect("it listens"));
    clients.each_ref().map(|client| {
        let (mut client, mut code) = (client, [0; 3]);
        client.set_read_timeout(Some(PATIENCE)).expect("a socket");
        client.read_exact(&mut code).expect("a greeting");
        let code = std::str::from_utf8(&code).expect("a code");
        code.parse().expect("a code")
    })
}

pub(super) fn forget_a_drain(stage: &mut Stage) {
    let drain = ["node", "drain", &stage.affected];
    stage.sandbox.must(&stage.member(), &drain);
}

/// An election takes longer than a second, so the drill fails.
pub(super) fn fail_a_drill(stage: &mut Stage) {
    let drill = ["drill", "run", "--kind", "leader-loss", "--duration", "1s"];
    let ended = stage.sandbox.ask(&stage.member(), &drill);
    assert_eq!(ended.status.code(), Some(3), "{ended:?}");
    let last = stage.drills().pop().expect("a drill");
    assert_eq!(last["state"], "failed", "{last}");
    let id = last["id"].as_str().expect("an id").to_owned();
    stage.words.insert("ID", id);
}

pub(super) fn last_drill_passed(stage: &mut Stage) {
    let last = stage.drills().pop().expect("a drill");
    assert_eq!(last["state"], "passed", "{last}");
    wait_until_healthy(stage);
}

pub(super) fn forget_drills(stage: &mut Stage) {
    pass(&stage.sandbox, "36d");
    stage.drills_before = stage.drills().len();
}

pub(super) fn drills_go_on(stage: &mut Stage) {
    assert_eq!(stage.drills().len(), stage.drills_before + 1);
    last_drill_passed(stage);
    let remove = ["drill", "schedule", "remove", "weekly"];
    stage.sandbox.must(&stage.member(), &remove);
}

pub(super) fn kill_one(stage: &mut Stage) {
    stage.sandbox.kill(&stage.affected.clone());
    stage.words.insert("DEAD", stage.affected.clone());
}

/// The leader and another node: a majority.
pub(super) fn kill_two(stage: &mut Stage) {
    let leader = stage.leader();
    stage.sandbox.kill(&leader);
    kill_one(stage);
}

pub(super) fn kill_all(stage: &mut Stage) {
    for name in stage.sandbox.alive() {
        stage.sandbox.kill(&name);
    }
}

/// The node came back before. Now it is lost for good.
pub(super) fn lose_it_for_good(stage: &mut Stage) {
    wait_until_healthy(stage);
    kill_one(stage);
}

pub(super) fn lose_them_for_good(stage: &mut Stage) {
    wait_for("a quorum", || stage.sandbox.leader());
    let survivor = stage.member();
    kill_one(stage);
    stage.affected = survivor;
}

pub(super) fn all_are_back(stage: &mut Stage) {
    for name in stage.sandbox.dead() {
        stage.sandbox.restart(&name);
    }
    wait_until_healthy(stage);
}

/// A new node without a cluster, in place of the lost one.
pub(super) fn bring_another(stage: &mut Stage) {
    stage.count += 1;
    stage.new = format!("n{}", stage.count);
    stage.sandbox.add_beside(&stage.new, &stage.affected);
    stage.words.insert("NEW", stage.new.clone());
}

/// The page says this in words, after the invitation.
pub(super) fn let_another_join(stage: &mut Stage) {
    bring_another(stage);
    let join = ["cluster", "join", &stage.words["TOKEN"]];
    stage.sandbox.must(&stage.new, &join);
}

/// The node comes back under its name, without its data.
pub(super) fn rebuild_it(stage: &mut Stage) {
    lose_it_for_good(stage);
    let name = stage.affected.clone();
    fs::remove_dir_all(&stage.sandbox.node(&name).data_dir).expect("the old data goes");
    stage.start(&name);
    stage.new = name;
}

pub(super) fn lose_it_and_bring_another(stage: &mut Stage) {
    lose_it_for_good(stage);
    bring_another(stage);
}

pub(super) fn it_was_replaced(stage: &mut Stage) {
    stage.sandbox.forget(&stage.affected.clone());
    stage.new.clear();
    wait_until_healthy(stage);
    let status = stage.sandbox.status().expect("a status");
    assert_eq!(
        status["nodes"].as_array().map(Vec::len),
        Some(3),
        "{status}"
    );
}

pub(super) fn four_of_them(stage: &mut Stage) {
    bring_another(stage);
    stage.sandbox.join(&stage.new, &stage.leader());
    stage.affected = stage.new.clone();
    wait_until_healthy(stage);
    let file = stage.folder().join("ann.pem").display().to_string();
    stage.words.insert("NODE", stage.affected.clone());
    stage.words.insert("NAME", "ann".to_owned());
    stage.words.insert("FILE", file);
}

pub(super) fn kill_the_fourth(stage: &mut Stage) {
    kill_one(stage);
}

pub(super) fn authority_was_replaced(stage: &mut Stage) {
    it_was_replaced(stage);
    let status = stage.sandbox.status().expect("a status");
    assert_eq!(status["rotation"], Value::Null, "{status}");
}
