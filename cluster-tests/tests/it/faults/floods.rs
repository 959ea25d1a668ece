//! Many more clients than a node serves, some of them harmful. The cluster still serves the others.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::figures::percentile;
use holdfast_cluster_tests::harness::{
    DISK_BYTES, DOMAINS, Flood, Run, Size, be_alone, in_its_own_world, node_binary, wait_for,
};
use holdfast_cluster_tests::history::Fault;

use crate::{ALWAYS_TRIED, test_time};

/// Twice the number of clients that a node serves at once.
const SILENT: usize = 2000;
/// Clients of each harmful kind, at every node.
const OF_EACH: usize = 6;
/// The memory limit of a node during the flood, with the caches of its databases. The kernel kills the node if it
/// uses more.
const MEMORY_BYTES_MAX: u64 = 512 << 20;
/// Normal messages before the flood, for comparison.
const BEFORE: usize = 300;
/// This many normal messages are accepted during the flood, even on a slow machine that also runs the flood.
const HONEST_MIN: usize = 20;
/// Of these, messages only for another domain.
const NEIGHBOURS_MIN: usize = 20;
const HONEST_TIME_MAX: Duration = Duration::from_secs(60);
/// The longest time that a normal sender waits for a 250 during the flood, seconds.
const HONEST_WAIT_MAX: f64 = 30.0;
/// How much longer letters for the other domain may wait during the flood than before, from the moment when the
/// sender has the letter.
const NEIGHBOUR_WAIT_MORE_MAX: f64 = HONEST_WAIT_MAX;

#[test]
#[ignore = "only ops/soak runs it: it has a stopwatch; needs root; needs a control group for memory"]
fn a_flood_at_one_node_takes_little_from_anybody_else() {
    be_alone();
    in_its_own_world(|| {
        let mut run = Run::on_machines_of(
            3,
            Size {
                disk_bytes: 4 * DISK_BYTES,
                memory_bytes: Some(MEMORY_BYTES_MAX),
                ..Size::ORDINARY
            },
        );
        run.disguise_floods();
        run.primaries_come_up();
        run.send(6);
        run.wait_for_acknowledged(50);
        let quiet = run.recorder.now();
        run.wait_for_acknowledged(BEFORE);
        let neighbour_before = run.recorder.history().waits_of(DOMAINS[1], quiet);
        let names = run.sandbox.names();
        let flooded = run.leader();
        run.began(Fault::Flood, &names);
        let floods: Vec<Flood> = names
            .iter()
            .map(|name| {
                let silent = if *name == flooded { SILENT } else { 0 };
                let node = run.sandbox.machine(name).flood_address();
                Flood::start(node, DOMAINS[0], silent, OF_EACH)
            })
            .collect();
        let begun = Instant::now();
        let before = run.recorder.acknowledged();
        let flooded_since = run.recorder.now();
        let from = run.load.next_attempt();
        run.wait_for_recovery(Fault::Flood);
        let mut resident = 0;
        let served = |run: &Run| run.recorder.acknowledged() - before;
        let waits_of_neighbours = |run: &Run| {
            let history = run.recorder.history();
            history.waits_of(DOMAINS[1], flooded_since)
        };
        let are_enough = |run: &Run| {
            served(run) >= HONEST_MIN && waits_of_neighbours(run).len() >= NEIGHBOURS_MIN
        };
        while begun.elapsed() < test_time(10)
            || (!are_enough(&run) && begun.elapsed() < HONEST_TIME_MAX)
        {
            sleep(Duration::from_millis(500));
            for name in &names {
                assert_eq!(run.sandbox.ended(name), None, "{name} ended in the flood");
                resident = resident.max(run.sandbox.resident_bytes(name));
            }
        }
        let acknowledged = served(&run);
        let waits = run.recorder.history().waits_since(from);
        let p99 = percentile(&waits, 99);
        let neighbour = waits_of_neighbours(&run);
        let neighbour_p99 = [&neighbour_before, &neighbour].map(|waits| percentile(waits, 99));
        eprintln!(
            "  flood: {} connections, {} MiB sent; meanwhile {acknowledged} honest messages, \
             p50 {:.2} s, p99 {p99:.2} s; a node used at most {} MiB",
            floods.iter().map(Flood::connections).sum::<u64>(),
            floods.iter().map(Flood::bytes).sum::<u64>() >> 20,
            percentile(&waits, 50),
            resident >> 20,
        );
        eprintln!(
            "  letters for the other domain: p99 {:.2} s of {} before the flood, {:.2} s of {} in it",
            neighbour_p99[0],
            neighbour_before.len(),
            neighbour_p99[1],
            neighbour.len(),
        );
        drop(floods);
        run.ended(Fault::Flood, &names);
        assert!(
            acknowledged >= HONEST_MIN,
            "honest senders were hardly served"
        );
        assert!(p99 <= HONEST_WAIT_MAX, "honest senders waited {p99} s");
        assert!(
            neighbour_p99[1] <= neighbour_p99[0] + NEIGHBOUR_WAIT_MORE_MAX,
            "another domain's senders waited {neighbour_p99:?} s, before and in the flood"
        );
        assert!(resident <= MEMORY_BYTES_MAX, "a node used {resident} bytes");
        for name in &names {
            match run.sandbox.memory(name) {
                Some(Ok(memory)) => {
                    let most = memory.most() >> 20;
                    eprintln!("  {name} used at most {most} MiB with its files' caches");
                    assert_eq!(memory.kills(), 0, "{name} was killed for its memory");
                }
                Some(Err(why)) => panic!("the memory of {name} was not limited: {why}"),
                None => panic!("{name} was to have a limit"),
            }
        }
        run.wait_for_acknowledged(20);
        run.stop_sending();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

/// More connections than the node may have open files.
const CROWD: usize = 5000;
const CROWD_TIME: Duration = Duration::from_secs(15);

/// A script that starts the binary with limits on open files.
fn limited(folder: &Path, soft: u32, hard: u32) -> PathBuf {
    let script = folder.join(format!("holdfast-{soft}-{hard}"));
    let binary = node_binary();
    let text = format!(
        "#!/bin/sh\nulimit -S -n {soft}; ulimit -H -n {hard}\nexec {} \"$@\"\n",
        binary.display()
    );
    fs::write(&script, text).expect("a script");
    fs::set_permissions(&script, Permissions::from_mode(0o755)).expect("it can be run");
    script
}

#[test]
#[ignore = "needs root"]
fn a_crowd_beyond_the_limit_of_open_files_stops_no_node() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        run.disguise_floods();
        run.primaries_come_up();
        run.send(6);
        run.wait_for_acknowledged(20);
        let folder = run.sandbox.folder().expect("the run's folder").to_owned();
        let node = run.leader();
        let address = run.sandbox.machine(&node).flood_address();

        // The configured number of connections does not fit into the limit.
        run.kill(&node);
        run.restart_as(&node, &limited(&folder, 1024, 1024), &[]);
        let end = wait_for("a refusal", || run.sandbox.ended(&node));
        assert_eq!(end, 1);
        let log = run.sandbox.log(&node);
        assert!(log.contains("limits.connections_max allows"), "{log}");

        // The connections fit after the node has raised its limit.
        run.kill(&node);
        run.restart_as(&node, &limited(&folder, 1024, 2048), &[]);
        run.sandbox.wait_until_healthy();
        run.began(Fault::Flood, std::slice::from_ref(&node));
        let crowd = Flood::start(address, DOMAINS[0], CROWD, 0);
        wait_for("the crowd", || {
            (crowd.connections() >= CROWD as u64).then_some(())
        });
        sleep(CROWD_TIME);
        run.wait_for_acknowledged(50);
        assert_eq!(run.sandbox.ended(&node), None, "{node} ended in the crowd");
        drop(crowd);
        run.ended(Fault::Flood, std::slice::from_ref(&node));
        run.wait_for_acknowledged(20);
        run.stop_sending();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}
