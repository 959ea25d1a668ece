//! Queued mail arrives in order, and a crash in the middle repeats little of it.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Behaviour, Run, apart, wait_for};
use holdfast_cluster_tests::history::Event;

use crate::ALWAYS_TRIED;

const QUEUED: usize = 600;
const TIME_MAX: Duration = Duration::from_secs(120);

#[test]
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
        let victim = wait_for("the first deliveries", TIME_MAX, || {
            let events = run.recorder.history().events.into_iter();
            let mut nodes = events.filter_map(|event| match event {
                Event::Delivered { by, .. } => Some(by),
                _ => None,
            });
            nodes.nth(QUEUED / 3)
        });
        run.kill(&victim);
        run.wait_for_acknowledged(50);
        run.restart(&victim);
        run.stop_sending();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["out of order"]].concat());
    });
}
