//! The power fails at one node or at all, and acknowledged mail is still there.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{
    Calls, DISK_BYTES, Disk, FaultyDisk, Lapse, Quirk, Run, in_its_own_world, node_binary, wait_for,
};
use holdfast_cluster_tests::history::Fault;
use holdfast_cluster_tests::random::Random;

use crate::{ALWAYS_TRIED, is_soak, test_time};

/// A test of the harness itself: a power cut that loses no data would prove nothing.
#[test]
#[ignore = "needs root"]
fn a_power_cut_takes_what_was_not_synced_and_nothing_else() {
    in_its_own_world(|| {
        let folder = tempfile::tempdir().expect("a folder");
        let disk = Disk::new(
            folder.path().join("image"),
            folder.path().join("disk"),
            64 << 20,
        );
        let (synced, written) = (disk.path().join("synced"), disk.path().join("written"));
        fs::write(&synced, "one").expect("written");
        fs::File::open(&synced)
            .and_then(|file| file.sync_all())
            .expect("synced");
        fs::write(&written, "two").expect("written");
        disk.cut_power();
        assert!(
            fs::write(disk.path().join("late"), "three").is_err(),
            "a disk without power takes nothing"
        );
        disk.restore_power();
        assert_eq!(fs::read(&synced).expect("it was synced"), b"one");
        let rest = fs::read(&written).unwrap_or_default();
        assert_eq!(rest, b"", "it was never synced");
    });
}

#[test]
#[ignore = "only ops/soak runs it: CI cuts the power at failpoints; needs root"]
fn power_cuts_of_one_node_lose_nothing() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let mut random = Random::new(run.seed);
        run.send(4);
        run.wait_for_acknowledged(10);
        let begun = Instant::now();
        while begun.elapsed() < test_time(15) {
            sleep(Duration::from_millis(random.between(200, 1500)));
            let names = run.sandbox.names();
            let victim = names[random.between(0, 2) as usize].clone();
            run.cut_power(std::slice::from_ref(&victim));
            run.wait_for_recovery(Fault::PowerCut);
            sleep(Duration::from_millis(random.between(0, 1500)));
            run.restart(&victim);
            run.sandbox.wait_until_healthy();
            if begun.elapsed() > test_time(15) / 2 {
                run.primaries_come_up();
            }
        }
        finish(run);
    });
}

#[test]
#[ignore = "needs root"]
fn power_cuts_of_all_nodes_at_once_lose_nothing() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let mut random = Random::new(run.seed);
        let names = run.sandbox.names();
        run.send(4);
        run.wait_for_acknowledged(10);
        let begun = Instant::now();
        while begun.elapsed() < test_time(15) {
            sleep(Duration::from_millis(random.between(200, 2000)));
            run.cut_power(&names);
            run.restart_all(&names);
            run.wait_for_recovery(Fault::PowerCut);
            run.wait_for_acknowledged(5);
            if begun.elapsed() > test_time(15) / 2 {
                run.primaries_come_up();
            }
        }
        finish(run);
    });
}

/// Much longer than a message needs to be acknowledged without waiting for the sync.
const SLOW_SYNC: Duration = Duration::from_millis(200);
/// The syncs of a start are not slow.
const QUICK_SYNCS: u64 = 60;
const SLOW_CUTS: usize = 3;

/// Starts the killed nodes with slow syncs. In every second round, the bodies are in the page cache until their own
/// sync. In the others they are written directly.
fn restart_with_slow_syncs(run: &mut Run, disk: &FaultyDisk, round: usize) {
    for name in run.sandbox.names() {
        let data = &run.sandbox.node(&name).data_dir;
        let slow = disk.environment(data, Calls::Syncs, QUICK_SYNCS, Lapse::Slow(SLOW_SYNC));
        let mut environment = slow.to_vec();
        if round.is_multiple_of(2) {
            environment.extend(disk.environment_with(Quirk::CachesDirectWrites));
        }
        run.restart_as(&name, &node_binary(), &environment);
    }
    wait_for("the first slow sync", || disk.word());
}

/// On fast disks, an acknowledgement that comes slightly too early is hardly ever noticed.
#[test]
#[ignore = "needs root"]
fn power_cuts_while_syncs_take_long_lose_nothing() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let mut random = Random::new(run.seed);
        let folder = run.sandbox.folder().expect("the run's folder").to_owned();
        let disk = FaultyDisk::new(&folder);
        let names = run.sandbox.names();
        run.send(6);
        run.wait_for_acknowledged(10);
        for round in 0..SLOW_CUTS {
            run.cut_power(&names);
            restart_with_slow_syncs(&mut run, &disk, round);
            run.wait_for_recovery(Fault::PowerCut);
            run.wait_for_acknowledged(10);
            sleep(Duration::from_millis(random.between(0, 500)));
        }
        run.cut_power(&names);
        run.restart_all(&names);
        finish(run);
    });
}

/// Power cuts of all three nodes. This is enough for logs that end inside a record, between records, and after
/// several incomplete ones.
const ZERO_CUTS: usize = 6;
const ZERO_CUTS_OF_SOAK: usize = 170;

/// Slow disks write a file's new length before its last pages. After a restart, these pages read as zeros.
#[test]
#[ignore = "needs root"]
fn power_cuts_that_leave_zeros_in_the_logs_lose_nothing_and_no_node() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let mut random = Random::new(run.seed);
        let folder = run.sandbox.folder().expect("the run's folder").to_owned();
        let disk = FaultyDisk::new(&folder);
        let names = run.sandbox.names();
        run.send(6);
        run.wait_for_acknowledged(10);
        let mut torn = 0;
        for round in 0..if is_soak() {
            ZERO_CUTS_OF_SOAK
        } else {
            ZERO_CUTS
        } {
            for name in &names {
                run.kill(name);
            }
            restart_with_slow_syncs(&mut run, &disk, round);
            run.wait_for_acknowledged(5);
            sleep(Duration::from_millis(random.between(0, 500)));
            torn += run.cut_power_before_last_pages(&names, &mut random);
            run.restart_all(&names);
            run.sandbox.wait_until_healthy();
            run.wait_for_recovery(Fault::PowerCut);
        }
        eprintln!("  power: {torn} files ended in zeros");
        assert!(torn > 0, "a cut that leaves no zeros proves nothing");
        finish(run);
    });
}

fn finish(mut run: Run) {
    run.wait_for_acknowledged(10);
    run.stop_sending();
    run.primaries_come_up();
    run.drain();
    run.judge(
        &[
            ALWAYS_TRIED,
            &["acknowledged before the sync", "replicas disagree"],
        ]
        .concat(),
    );
}
