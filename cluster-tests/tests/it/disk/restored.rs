//! Machines are restored from a snapshot, cloned and moved, while mail flows.

use std::collections::BTreeSet;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Behaviour, ClonedNode, Run, Session, in_its_own_world, wait_for,
};

use crate::ALWAYS_TRIED;

#[test]
#[ignore = "needs root"]
fn a_restored_node_catches_up_a_clone_is_refused_and_a_moved_node_is_taken() {
    in_its_own_world(|| {
        let mut run = Run::with_names_without_relays(3);
        run.primaries_behave(Behaviour::Reliable);
        run.send(2);
        run.wait_for_acknowledged(5);
        a_follower_is_set_back(&mut run);

        run.primaries_come_up();
        let [leader, follower, witness] = run.leader_and_followers();
        a_clone_is_refused(&mut run, &leader, &witness);
        a_clone_is_refused(&mut run, &follower, &witness);

        run.move_to_new_machine(&follower);
        run.wait_until_accepted_at(&follower);
        let address = run.sandbox.node(&follower).cluster;
        let field = format!("\"cluster_address\":\"{address}\"");
        run.sandbox
            .wait_until_it_says(&witness, "status", &[&field]);

        run.stop_sending();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree", "copies missing"]].concat());
    });
}

#[test]
#[ignore = "only ops/soak runs it: CI simulates it; needs root"]
fn a_refused_clone_makes_no_quorum_with_a_node_that_cannot_ask_the_original() {
    const TWO_ELECTIONS: Duration = Duration::from_secs(13);
    in_its_own_world(|| {
        let mut run = Run::with_names_without_relays(3);
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        run.send(2);
        run.wait_for_acknowledged(5);
        let [leader, original, unaware] = run.leader_and_followers();
        // So the clone's log is not the shorter one.
        run.kill(&unaware);
        let clone = run.start_clone(&original);
        wait_for_refusal(&clone, &original);

        let [alone, one, other] =
            [&unaware, &leader, &original].map(|name| run.sandbox.machine(name).number);
        let links = [(alone, one), (one, alone), (alone, other), (other, alone)];
        run.cut(&links.into());
        run.restart(&unaware);
        sleep(TWO_ELECTIONS);
        let status = run.sandbox.status_of(&unaware).expect("a status");
        assert_eq!(status["quorum"], false, "{status}");

        run.cut(&BTreeSet::new());
        run.wait_until_accepted_at(&unaware);
        run.stop_clone(clone);
        run.stop_sending();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

fn wait_for_refusal(clone: &ClonedNode, original: &str) {
    let sentence = format!("two processes claim to be {original}");
    wait_for("the reason in the clone's log", || {
        let log = fs::read_to_string(&clone.node.log).ok()?;
        log.contains(&sentence).then_some(())
    });
}

fn a_follower_is_set_back(run: &mut Run) {
    // Only a leader that has stayed knows what the follower had. A busy machine can cause an election.
    let [leader, follower, _] = wait_for("a restore without an election", || {
        let term = run.sandbox.status()?["term"].clone();
        let roles = run.leader_and_followers();
        let image = run.take_image(&roles[1]);
        for _ in 0..5 {
            run.wait_until_accepted_at(&roles[1]);
        }
        run.sandbox.settle();
        run.set_back(&image);
        run.restart(&roles[1]);
        run.wait_until_accepted_at(&roles[1]);
        run.compare_bodies();
        (run.sandbox.status()?["term"] == term).then_some(roles)
    });
    let sentence = format!("{follower} has lost log entries");
    for node in run.sandbox.names() {
        run.sandbox
            .wait_until_it_says(&node, "events", &["node_set_back", &sentence]);
    }
    assert!(run.sandbox.log(&leader).contains("lost log entries"));
}

fn a_clone_is_refused(run: &mut Run, original: &str, witness: &str) {
    let clone = run.start_clone(original);
    let sentence = format!("two processes claim to be {original}");
    let [first, second] =
        [run.sandbox.node(original), &clone.node].map(|it| it.cluster.to_string());
    let event = ["node_cloned", &sentence, &first, &second];
    run.sandbox.wait_until_it_says(witness, "events", &event);
    wait_for_refusal(&clone, original);

    let session = wait_for("the clone's port", || {
        Session::open("clone", clone.node.smtp).ok()
    });
    let answer = session.give(&run.load, &run.load.letter(), false);
    assert_eq!(answer.map(|(code, _)| code), Some(451), "at the clone");
    for node in run.sandbox.names() {
        run.wait_until_accepted_at(&node);
        let members = run.sandbox.status_of(&node).expect("a status")["nodes"].to_string();
        assert!(
            members.contains(&first) && !members.contains(&second),
            "{members}"
        );
    }
    run.stop_clone(clone);
}
