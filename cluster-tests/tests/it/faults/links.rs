//! All nodes run, and the links between them are bad. Every node names these links, and a majority that can talk
//! accepts mail.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_cluster_tests::faults::partition::Link;
use holdfast_cluster_tests::harness::{
    Behaviour, Filter, Run, Session, in_its_own_world, wait_for, wait_while_moving, within,
};
use holdfast_cluster_tests::history::{Event, Stage};

use crate::ALWAYS_TRIED;

/// A majority that can talk accepts mail within this time.
const ACCEPTS_WITHIN: Duration = Duration::from_secs(30);
/// The exit code of a command that is refused.
const REFUSED: i32 = 5;

#[test]
#[ignore = "only ops/soak runs it: CI simulates it; needs root"]
fn bad_links_are_named_and_a_majority_that_can_talk_accepts_mail() {
    in_its_own_world(|| {
        let mut run = Run::with_names_without_relays(3);
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        for scene in [
            a_loss_of_packets_is_shown_and_is_no_fault,
            a_tunnel_does_no_harm,
            the_followers_are_separated,
            the_leader_and_a_follower_are_separated,
            the_leader_refuses_calls,
            the_leader_loses_large_packets,
        ] {
            let roles = run.leader_and_followers();
            scene(&mut run, roles.each_ref().map(String::as_str));
            for node in &roles {
                wait_for_broken_links(&run, node, &[]);
            }
        }
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree"]].concat());
    });
}

fn a_loss_of_packets_is_shown_and_is_no_fault(
    run: &mut Run,
    nodes @ [leader, one, other]: [&str; 3],
) {
    let links = links(run, &[(leader, one)]);
    run.filter(&links, Filter::Loses(10));
    wait_for("a loss of 1 % or more in the status", || {
        let status = run.sandbox.status_of(other)?;
        let sender = status["nodes"]
            .as_array()?
            .iter()
            .find(|it| it["name"] == leader)?;
        let loss = sender["packet_loss"]
            .as_array()?
            .iter()
            .find(|it| it["to"] == one)?;
        (loss["per_million"].as_u64()? >= 10_000).then_some(())
    });
    accept_mail(run, &nodes);
    run.sandbox.wait_until_healthy();
    run.end_filter(&links, Filter::Loses(10));
}

fn a_tunnel_does_no_harm(run: &mut Run, nodes @ [leader, one, other]: [&str; 3]) {
    let links = links(run, &[apart(leader, one), apart(leader, other)].concat());
    run.filter(&links, Filter::TUNNEL);
    accept_mail(run, &nodes);
    run.sandbox.wait_until_healthy();
    run.end_filter(&links, Filter::TUNNEL);
}

fn the_followers_are_separated(run: &mut Run, nodes @ [leader, one, other]: [&str; 3]) {
    separate(run, one, other, leader);
    accept_mail(run, &nodes);
    let drained = run.sandbox.must(leader, &["node", "drain", one]);
    assert_eq!(drained["safe_to_stop"], true, "{drained}");
    run.sandbox.set_up(leader, &["node", "undrain", one]);
    run.cut(&BTreeSet::new());
}

fn the_leader_and_a_follower_are_separated(run: &mut Run, [leader, one, middle]: [&str; 3]) {
    separate(run, leader, one, middle);
    accept_mail(run, &[leader, middle]);
    wait_for("the node that all reach to lead", || {
        (run.sandbox.status_of(one)?["leader"] == middle).then_some(())
    });
    accept_mail(run, &[leader, one, middle]);
    run.cut(&BTreeSet::new());
}

/// An operator's choice of the leader stands while a majority can call it, and no longer.
fn the_leader_refuses_calls(run: &mut Run, nodes @ [one, chosen, other]: [&str; 3]) {
    let choose = ["cluster", "transfer-leader", chosen];
    wait_for("the chosen leader", || {
        run.sandbox.ask(one, &choose).status.success().then_some(())
    });
    let broken = [(one, chosen), (other, chosen)];
    let [first, second] = broken.map(|link| links(run, &[link]));
    run.filter(&first, Filter::Refuses);
    wait_while_moving("a follower that is not ready", || {
        let page = run.sandbox.node(one).get("/readyz").expect("an answer");
        let check = page.text.lines().find(|line| line.contains("commits"));
        if !page.is_ok && check.is_some_and(|line| line.starts_with("[-]")) {
            return Ok(());
        }
        Err(check.map(str::to_owned))
    });
    assert_rejects_before_the_content(run, one);
    accept_mail(run, &[chosen, other]);

    run.filter(&second, Filter::Refuses);
    accept_mail(run, &[one, other]);
    for node in nodes {
        wait_for_broken_links(run, node, &broken);
    }
    run.end_filter(&first, Filter::Refuses);
    run.end_filter(&second, Filter::Refuses);
}

fn the_leader_loses_large_packets(run: &mut Run, [leader, one, other]: [&str; 3]) {
    let links = links(run, &[apart(leader, one), apart(leader, other)].concat());
    run.filter(&links, Filter::SMALL_PACKETS);
    within(ACCEPTS_WITHIN, || {
        let sentence = format!("cannot send large packets to {leader}");
        run.sandbox.wait_until_it_says(one, "status", &[&sentence]);
        accept_mail(run, &[one, other]);
    });
    wait_for("a former leader that is not ready", || {
        (!run.sandbox.node(leader).get("/readyz").ok()?.is_ok).then_some(())
    });
    assert_rejects_before_the_content(run, leader);
    run.end_filter(&links, Filter::SMALL_PACKETS);
}

/// Cuts the links between two nodes. Every node must say so, and know that the cluster needs the node in the middle.
fn separate(run: &mut Run, one: &str, other: &str, middle: &str) {
    let broken = apart(one, other);
    run.cut(&links(run, &broken));
    let sentence = format!("{} cannot reach {}", one.min(other), one.max(other));
    for node in [middle, one, other] {
        wait_for_broken_links(run, node, &broken);
        for command in ["status", "events", "doctor"] {
            run.sandbox.wait_until_it_says(node, command, &[&sentence]);
        }
        let drain = run.sandbox.ask(node, &["node", "drain", middle]);
        let why = String::from_utf8_lossy(&drain.stderr);
        assert_eq!(drain.status.code(), Some(REFUSED), "at {node}: {why}");
        let is_named =
            |(from, to): &(&str, &str)| why.contains(&format!("{from} cannot reach {to}"));
        assert!(broken.iter().any(is_named), "at {node}: {why}");
    }
}

/// Waits until a node lists exactly these links. Only a cluster without any is healthy, and can lose a node.
fn wait_for_broken_links(run: &Run, node: &str, broken: &[(&str, &str)]) {
    let expected = BTreeSet::from_iter(broken.iter().map(|(from, to)| (Some(*from), Some(*to))));
    wait_while_moving(&format!("the broken links {broken:?} at {node}"), || {
        let status = run.sandbox.status_of(node).unwrap_or_default();
        let listed = status["links"].as_array().into_iter().flatten();
        let listed = listed.map(|link| (link["from"].as_str(), link["to"].as_str()));
        let is_right = BTreeSet::from_iter(listed) == expected
            && status["healthy"] == broken.is_empty()
            && status["nodes_may_fail"] == u64::from(broken.is_empty());
        is_right
            .then_some(())
            .ok_or_else(|| format!("{} {}", status["health"], status["links"]))
    });
}

fn accept_mail(run: &Run, nodes: &[&str]) {
    within(ACCEPTS_WITHIN, || {
        nodes
            .iter()
            .for_each(|node| run.wait_until_accepted_at(node));
    });
}

fn assert_rejects_before_the_content(run: &Run, node: &str) {
    let rejection = Event::Replied {
        attempt: run.load.next_attempt(),
        stage: Stage::BeforeTheDot,
        code: 451,
    };
    let session = Session::open(node, run.sandbox.node(node).smtp).expect("a session");
    let begun = session.begin(&run.load, &run.load.letter());
    assert!(begun.is_none(), "{node} asks for the content");
    let events = run.recorder.history().events;
    assert!(events.contains(&rejection), "{:?}", events.last());
}

fn apart<'a>(one: &'a str, other: &'a str) -> [(&'a str, &'a str); 2] {
    [(one, other), (other, one)]
}

fn links(run: &Run, names: &[(&str, &str)]) -> BTreeSet<Link> {
    let number = |node| run.sandbox.machine(node).number;
    BTreeSet::from_iter(names.iter().map(|(from, to)| (number(from), number(to))))
}
