//! Queued mail arrives in order, and a crash in the middle repeats little of it.

use holdfast_cluster_tests::harness::{Behaviour, Run, apart, wait_for_many};

use crate::ALWAYS_TRIED;

const QUEUED: usize = 600;

#[test]
#[ignore = "needs ops/test"]
fn a_backlog_arrives_in_order_although_the_delivering_node_dies() {
    apart(|| {
        let mut run = Run::start();
        run.send(9);
        for _ in 0..QUEUED / 100 {
            run.wait_for_acknowledged(100);
        }
        // So nothing excuses a message that is overtaken.
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        let deliverers = || {
            let history = run.recorder.history();
            Vec::from_iter(history.deliveries().iter().map(|it| it.by.to_owned()))
        };
        wait_for_many(QUEUED / 3 + 1, "deliveries", || deliverers().len());
        let victim = deliverers().swap_remove(QUEUED / 3);
        run.kill(&victim);
        run.wait_for_acknowledged(50);
        run.restart(&victim);
        run.stop_sending();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["out of order"]].concat());
    });
}
