//! A disk stops answering, at a moment and in a place that the seed chooses.

use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Calls, FaultyDisk, Lapse, Run, apart, node_binary, within};
use holdfast_cluster_tests::history::Fault;
use holdfast_cluster_tests::random::Random;

use crate::{ALWAYS_TRIED, is_soak};

/// Restarts the node with a disk that can hang in one of its stores, or everywhere.
fn prepare(run: &mut Run, node: &str, calls: Calls, random: &mut Random) -> FaultyDisk {
    // An earlier victim still has its library, and must not hang with this one.
    let own = run.sandbox.folder().expect("the run's folder");
    let own = own.join(format!("faulty-disk-of-{node}"));
    std::fs::create_dir_all(&own).expect("a folder");
    let disk = FaultyDisk::new(&own);
    let part = ["", "bodies", "ledger"][random.between(0, 2) as usize];
    run.recorder
        .note(format!("{calls:?} of {node} will hang in /{part}"));
    let folder = run.sandbox.node(node).data_dir.join(part);
    run.kill(node);
    run.restart_as(
        node,
        &node_binary(),
        &disk.environment(&folder, calls, 1, Lapse::Hang),
    );
    run.sandbox.wait_until_healthy();
    disk
}

fn finish(mut run: Run, tried: &[&str]) {
    run.sandbox.wait_until_healthy();
    run.primaries_come_up();
    run.send(2);
    run.wait_for_acknowledged(10);
    run.stop_sending();
    run.drain();
    run.judge(&[ALWAYS_TRIED, tried].concat());
}

#[test]
#[ignore = "needs ops/test"]
fn wherever_the_leaders_disk_hangs_the_others_accept_mail() {
    apart(|| {
        let mut run = Run::start();
        let mut random = Random::new(run.seed);
        for calls in [Calls::Syncs, Calls::Writes].repeat(if is_soak() { 3 } else { 1 }) {
            let [one, victim, other] = run.leader_and_followers();
            let disk = prepare(&mut run, &victim, calls, &mut random);
            run.sandbox
                .set_up(&victim, &["cluster", "transfer-leader", &victim]);
            run.wait_until_accepted_at(&one);
            run.wait_until_accepted_at(&other);
            sleep(Duration::from_millis(random.between(0, 1_500)));
            run.began(Fault::DiskHangs, std::slice::from_ref(&victim));
            disk.hang();
            sleep(Duration::from_millis(random.between(0, 3_000)));
            within(Duration::from_secs(30), || {
                run.wait_until_accepted_at(&one);
                run.wait_until_accepted_at(&other);
            });
            disk.go_on();
            run.ended(Fault::DiskHangs, &[victim]);
            run.sandbox.wait_until_healthy();
        }
        finish(run, &[]);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn in_a_quiet_cluster_a_follower_whose_disk_hangs_is_no_spare_and_can_be_drained() {
    apart(|| {
        let mut run = Run::start();
        let mut random = Random::new(run.seed);
        let [leader, victim, other] = run.leader_and_followers();
        let disk = prepare(&mut run, &victim, Calls::Syncs, &mut random);
        run.began(Fault::DiskHangs, std::slice::from_ref(&victim));
        disk.hang();
        for command in [
            &["node", "drain", &other][..],
            &["cluster", "leave", &other],
            &["drill", "run", "--kind", "leader-loss"],
        ] {
            let ran = run.sandbox.ask(&leader, command);
            let said = String::from_utf8([ran.stdout, ran.stderr].concat()).expect("text");
            assert!(!ran.status.success() && said.contains(&victim), "{said}");
        }
        let event = ["self_test_failed", &victim, "its own disk"];
        run.sandbox.wait_until_it_says(&leader, "events", &event);
        let status = run.sandbox.status_of(&leader).expect("a status");
        assert!(
            status["healthy"] == false && status["nodes_may_fail"] == 0,
            "{status}"
        );
        assert!(
            !run.sandbox
                .node(&victim)
                .get("/readyz")
                .expect("a page")
                .is_ok
        );

        run.wait_until_accepted_at(&other);
        let drained = run.sandbox.must(&leader, &["node", "drain", &victim]);
        assert_eq!(drained["safe_to_stop"], true, "{drained}");
        disk.go_on();
        run.ended(Fault::DiskHangs, std::slice::from_ref(&victim));
        run.sandbox.set_up(&leader, &["node", "undrain", &victim]);
        finish(run, &[]);
    });
}

#[test]
#[ignore = "only ops/soak runs it: it has a stopwatch"]
fn a_disk_that_hangs_is_noticed_within_a_minute_without_mail_or_commands() {
    apart(|| {
        let mut run = Run::start();
        let mut random = Random::new(run.seed);
        let [_, victim, _] = run.leader_and_followers();
        let disk = prepare(&mut run, &victim, Calls::Syncs, &mut random);
        run.watch();
        run.began(Fault::DiskHangs, std::slice::from_ref(&victim));
        disk.hang();
        sleep(Duration::from_secs(70));
        disk.go_on();
        run.ended(Fault::DiskHangs, &[victim]);
        finish(run, &["healthy without a spare"]);
    });
}
