//! Nodes are lost for good, replaced, and added while others fail.

use std::io::{BufRead, BufReader};

use holdfast_cluster_tests::harness::{DISK_BYTES, Run, in_its_own_world, wait_for};
use holdfast_cluster_tests::history::Fault;

use crate::ALWAYS_TRIED;

#[test]
#[ignore = "needs root"]
fn a_node_that_is_lost_for_good_is_replaced_under_load() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        run.send(6);
        run.wait_for_acknowledged(60);
        // The leader is lost with its disk.
        let lost = run.leader();
        run.lose(&lost);
        run.wait_for_recovery(Fault::Replaced);
        let other = run.sandbox.alive()[0].clone();
        let next = run.add_next_machine();
        let command = ["node", "replace", &lost, "--with", &next];
        // During the replacement the leader is killed, and with it the quorum is lost. The leader may be the node
        // that got the command.
        let victim = run.leader();
        let mut asked = run.sandbox.begin_asking(&other, &command);
        let progress = BufReader::new(asked.stderr.as_mut().expect("its progress")).lines();
        let has_begun =
            (progress.map_while(Result::ok)).any(|line| line.contains("if you interrupt"));
        assert!(has_begun, "{:?}", asked.wait_with_output());
        run.kill(&victim);
        run.restart(&victim);
        let ended = asked.wait_with_output().expect("the command's end");
        run.wait_for_recovery(Fault::Kill);
        run.sandbox.wait_for_answer(&victim);
        // The command is repeated. Finished steps are not done again.
        let again = run.sandbox.ask(&other, &command);
        assert!(again.status.success(), "{ended:?}, and then {again:?}");
        let third = run.sandbox.ask(&other, &command);
        let errors = String::from_utf8_lossy(&third.stderr);
        assert!(third.status.success(), "{errors}");
        assert!(errors.contains("nothing is left to do"), "{errors}");
        // The lost disk comes back: every node refuses it.
        run.sandbox.restart(&lost);
        wait_for("the refusal of the lost node", || {
            run.sandbox.log(&lost).contains("was removed").then_some(())
        });
        // The systemd unit does not restart a node that ends with this code.
        wait_for("its end", || {
            run.sandbox.ended(&lost).filter(|code| *code == 7)
        });
        run.sandbox.kill(&lost);
        run.forget(&lost);
        run.sandbox.wait_until_healthy();
        run.ended(Fault::Replaced, &[lost]);
        run.wait_for_acknowledged(20);
        // Now the new node must work: another one is lost while the new one stays.
        let next = run
            .sandbox
            .alive()
            .into_iter()
            .find(|name| name != "n4")
            .expect("three nodes");
        run.kill(&next);
        run.wait_for_recovery(Fault::Kill);
        run.restart(&next);
        run.sandbox.wait_until_healthy();
        run.stop_sending();
        run.primaries_come_up();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree"]].concat());
    });
}

#[test]
#[ignore = "only ops/soak runs it: CI simulates it; needs root"]
fn members_come_and_go_while_others_are_killed() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        run.send(6);
        run.wait_for_acknowledged(20);
        for number in [4, 5] {
            let name = format!("n{number}");
            run.began(Fault::Membership, std::slice::from_ref(&name));
            // A member is killed while the new one copies data and joins.
            let victim = match number {
                4 => run.leader(),
                _ => run.sandbox.alive()[1].clone(),
            };
            run.add_machine_while_killing(&victim);
            run.sandbox.wait_until_healthy();
            run.ended(Fault::Membership, &[name]);
            run.wait_for_acknowledged(10);
        }
        // The cluster has five nodes. The first two leave, and one of them may be the leader.
        for name in ["n1", "n2"] {
            run.began(Fault::Membership, &[name.to_owned()]);
            run.sandbox.must("n5", &["cluster", "leave", name]);
            run.forget(name);
            run.sandbox.wait_until_healthy();
            run.ended(Fault::Membership, &[name.to_owned()]);
            run.wait_for_recovery(Fault::Membership);
        }
        run.stop_sending();
        run.primaries_come_up();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree"]].concat());
    });
}
