//! The network is cut in every way that a table lists, and a minority acknowledges nothing.

use std::time::Duration;

use holdfast_cluster_tests::faults::partition::{SHAPES, Shape, some_quorum_is_left};
use holdfast_cluster_tests::harness::{DISK_BYTES, Quality, Run, in_its_own_world};
use holdfast_cluster_tests::history::Fault;

use crate::ALWAYS_TRIED;

/// The time in which a minority could acknowledge something by mistake.
const WITHOUT_QUORUM: Duration = Duration::from_secs(4);
/// A round trip between continents takes at most about 250 ms.
const FAR: Quality = Quality {
    delay: Duration::from_millis(70),
    jitter: Duration::from_millis(30),
    loss_one_in: 200,
    bytes_per_second: 4 << 20,
};

#[test]
#[ignore = "needs root"]
fn three_nodes_survive_every_shape_of_partition() {
    in_its_own_world(|| fall_apart(Run::on_machines(3, DISK_BYTES), 3));
}

#[test]
#[ignore = "only ops/soak runs it: it takes 2 minutes; needs root"]
fn five_nodes_survive_every_shape_of_partition() {
    in_its_own_world(|| fall_apart(Run::on_machines(5, DISK_BYTES), 5));
}

#[test]
#[ignore = "only ops/soak runs it: it takes a minute; needs root"]
fn nodes_on_three_continents_survive_stalls_and_one_way_cuts() {
    in_its_own_world(|| {
        let mut run = Run::over_relays(3, "global");
        run.set_quality(FAR);
        run.watch();
        run.send(12);
        run.wait_for_acknowledged(20);
        for name in ["the leader is mute", "the leader is deaf"] {
            let shape = SHAPES.iter().find(|shape| shape.name == name);
            hold(&mut run, shape.expect("a shape of that name"));
        }
        run.primaries_come_up();
        run.wait_for_acknowledged(20);
        run.set_quality(Quality::default());
        run.stop_sending();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

fn fall_apart(mut run: Run, machines: u8) {
    run.watch();
    // More than one for each node, because the senders at a minority's nodes wait there.
    run.send(usize::from(machines) * 2);
    run.wait_for_acknowledged(10);
    for (at, shape) in SHAPES
        .iter()
        .filter(|shape| shape.machines == machines)
        .enumerate()
    {
        if at == 6 {
            run.primaries_come_up();
        }
        hold(&mut run, shape);
    }
    run.wait_for_acknowledged(10);
    run.stop_sending();
    run.drain();
    run.judge(
        &[
            ALWAYS_TRIED,
            &["acknowledged by a minority", "replicas disagree"],
        ]
        .concat(),
    );
}

/// Cuts the network, checks what must continue, and repairs the network.
fn hold(run: &mut Run, shape: &Shape) {
    run.recorder
        .note(format!("{} nodes: {}", shape.machines, shape.name));
    let leader = run.leader();
    let links = shape.links(run.sandbox.machine(&leader).number);
    run.cut(&links);
    if some_quorum_is_left(shape.machines, &links) {
        run.wait_for_recovery(Fault::Partition);
    } else {
        std::thread::sleep(WITHOUT_QUORUM);
    }
    run.cut(&std::collections::BTreeSet::new());
    run.wait_for_recovery(Fault::Partition);
}
