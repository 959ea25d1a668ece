//! Everything that an operator does, and everything that happens to clusters, one after the other. The nodes are in
//! three regions, and senders send all the time.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use holdfast_cluster_tests::faults::partition::SHAPES;
use holdfast_cluster_tests::harness::{
    Quality, Run, be_alone, in_its_own_world, node_binary, wait_for,
};
use holdfast_cluster_tests::history::{Event, Fault, Recorder};

use crate::ALWAYS_TRIED;

/// The links between regions of one continent, and one across the ocean.
const WAN: Quality = Quality {
    delay: Duration::from_millis(30),
    jitter: Duration::from_millis(10),
    loss_one_in: 500,
    bytes_per_second: 8 << 20,
};

/// The longest time without an acknowledged message during a planned operation. It is much longer than needed on
/// these links, and shorter than a sender notices.
const PLANNED_GAP_MAX: Duration = Duration::from_secs(10);

/// The file for the last table.
const TABLE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/game_day.txt");

/// For each event, the longest time without an acknowledged message. The table is printed when this is dropped, so
/// that a failed step is shown with the earlier ones.
struct Gaps {
    recorder: Arc<Recorder>,
    table: Vec<(&'static str, Duration, Duration)>,
    under_way: Option<&'static str>,
}

impl Gaps {
    /// Plays `event` and measures the time, until mail has flowed again for a while.
    fn during(&mut self, run: &mut Run, name: &'static str, event: impl FnOnce(&mut Run)) {
        run.recorder.note(name.to_owned());
        self.under_way = Some(name);
        let over = Arc::new(AtomicBool::new(false));
        let watching = thread::spawn({
            let over = over.clone();
            let recorder = self.recorder.clone();
            move || longest_gap(&recorder, &over)
        });
        let begun = Instant::now();
        event(run);
        let took = begun.elapsed();
        run.wait_for_acknowledged(10);
        over.store(true, Ordering::Relaxed);
        let gap = watching.join().expect("a measurement");
        self.table.push((name, took, gap));
        self.under_way = None;
    }

    /// Measures a planned operation, which has a time limit.
    fn during_planned(&mut self, run: &mut Run, name: &'static str, event: impl FnOnce(&mut Run)) {
        self.during(run, name, event);
        let gap = self.table.last().map_or(Duration::ZERO, |(.., gap)| *gap);
        assert!(
            gap < PLANNED_GAP_MAX,
            "{name}: nothing was accepted for {gap:?}"
        );
    }
}

impl fmt::Display for Gaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<32} {:>8} {:>12}", "EVENT", "TOOK", "ACCEPT GAP")?;
        for (name, took, gap) in &self.table {
            let (took, gap) = (took.as_secs_f64(), gap.as_secs_f64());
            writeln!(f, "{name:<32} {took:>6.1} s {gap:>10.1} s")?;
        }
        match self.under_way {
            Some(name) => writeln!(f, "{name:<32} did not end"),
            None => Ok(()),
        }
    }
}

impl Drop for Gaps {
    fn drop(&mut self) {
        eprint!("{self}");
        if let Err(error) = fs::write(TABLE, self.to_string()) {
            eprintln!("{TABLE} could not be written: {error}");
        }
    }
}

fn longest_gap(recorder: &Recorder, over: &AtomicBool) -> Duration {
    let mut last = recorder.acknowledged();
    let mut since = Instant::now();
    let mut longest = Duration::ZERO;
    while !over.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(5));
        let now = recorder.acknowledged();
        if now != last {
            longest = longest.max(since.elapsed());
            (last, since) = (now, Instant::now());
        }
    }
    longest
}

fn other_than(run: &Run, name: &str) -> String {
    let alive = run.sandbox.alive().into_iter();
    alive
        .into_iter()
        .find(|other| other != name)
        .expect("another node")
}

/// Follows the manual: drain, stop, start the new version, undrain.
fn upgrade(run: &mut Run, name: &str) {
    let other = other_than(run, name);
    run.began(Fault::Kill, &[name.to_owned()]);
    run.sandbox.must(&other, &["node", "drain", name]);
    run.sandbox.kill(name);
    run.sandbox.set_level(name, None);
    run.restart(name);
    run.sandbox.wait_until_healthy();
    run.sandbox.must(&other, &["node", "undrain", name]);
}

fn leader_last(run: &Run) -> Vec<String> {
    let leader = run.leader();
    let mut names = run.sandbox.alive();
    names.sort_by_key(|name| *name == leader);
    names
}

const RESTORE: &str = "all nodes lost, a copy restored";

/// All nodes are lost, and only a copy is left. There are no senders meanwhile, because mail that is acknowledged
/// after the copy is not in it.
fn restore(run: &mut Run, gaps: &mut Gaps) {
    run.primaries_go_down();
    run.wait_for_acknowledged(50);
    run.stop_sending();
    let folder = run.sandbox.folder().expect("a folder").to_owned();
    let copy = folder.join("copy");
    let copy = copy.to_str().expect("a path");
    let survivor = run.sandbox.alive().remove(0);
    run.sandbox.must(&survivor, &["snapshot", "save", copy]);
    let begun = Instant::now();
    let names = run.sandbox.alive();
    for name in &names {
        run.lose(name);
        let data = &run.sandbox.node(name).data_dir;
        fs::remove_dir_all(data).expect("the disk is lost");
    }
    run.recorder.record(Event::Founded);
    let restored = Command::new(node_binary())
        .args(["snapshot", "restore", copy, "--deliver", "--config"])
        .arg(&run.sandbox.node(&survivor).config)
        .output()
        .expect("the binary runs");
    assert!(restored.status.success(), "{restored:?}");
    for name in &names {
        run.restart(name);
        wait_for("an answer", || run.sandbox.status_of(name).map(drop));
        if *name != survivor {
            run.sandbox.join(name, &survivor);
        }
        run.ended(Fault::Replaced, std::slice::from_ref(name));
    }
    run.sandbox.wait_until_healthy();
    let took = begun.elapsed();
    gaps.table.push((RESTORE, took, took));
    gaps.under_way = None;
    run.primaries_come_up();
}

/// The duration is long enough for an election on these links.
fn drill(run: &Run, kind: &str) {
    let command = ["drill", "run", "--kind", kind, "--duration", "12s"];
    let done = run.sandbox.must("n1", &command);
    assert_eq!(done["state"], "passed", "{done}");
    assert_eq!(done["report"]["lost"], 0, "{done}");
}

#[test]
#[ignore = "only ops/soak runs it: it takes 3 minutes; needs root"]
fn a_game_day_loses_no_mail() {
    be_alone();
    in_its_own_world(|| {
        let mut run = Run::before_an_upgrade(3, "regional");
        run.set_quality(WAN);
        run.watch();
        run.send(8);
        run.wait_for_acknowledged(20);
        run.primaries_come_up();
        let mut gaps = Gaps {
            recorder: Arc::clone(&run.recorder),
            table: Vec::new(),
            under_way: None,
        };
        gaps.during(&mut run, "nothing", |_| {
            thread::sleep(Duration::from_secs(3))
        });
        gaps.during_planned(&mut run, "transfer-leader", |run| {
            let leader = run.leader();
            let other = other_than(run, &leader);
            run.sandbox
                .must(&leader, &["cluster", "transfer-leader", &other]);
        });
        for name in ["n1", "n2", "n3"] {
            gaps.during_planned(&mut run, "drain, upgrade, undrain", |run| {
                upgrade(run, name)
            });
        }
        gaps.during_planned(&mut run, "finalize-upgrade", |run| {
            run.sandbox.must("n1", &["cluster", "finalize-upgrade"]);
        });
        for name in leader_last(&run) {
            gaps.during_planned(&mut run, "SIGTERM, start", |run| {
                run.began(Fault::Kill, std::slice::from_ref(&name));
                run.sandbox.terminate(&name);
                run.restart(&name);
                run.sandbox.wait_until_healthy();
            });
        }
        gaps.during_planned(&mut run, "join", |run| {
            run.began(Fault::Membership, &["n4".to_owned()]);
            run.add_next_machine();
            run.sandbox.wait_until_healthy();
            run.ended(Fault::Membership, &["n4".to_owned()]);
        });
        gaps.during_planned(&mut run, "leave", |run| {
            run.began(Fault::Membership, &["n4".to_owned()]);
            run.sandbox.must("n1", &["cluster", "leave", "n4"]);
            run.forget("n4");
            run.sandbox.wait_until_healthy();
            run.ended(Fault::Membership, &["n4".to_owned()]);
        });
        for (name, kind) in [
            ("drill: leader-loss", "leader-loss"),
            ("drill: node-loss", "node-loss"),
            ("drill: region-loss", "region-loss"),
            ("drill: partition", "partition"),
            ("drill: primary-outage", "primary-outage"),
            ("drill: disk-full", "disk-full"),
            ("drill: node-blocked", "node-blocked"),
        ] {
            gaps.during(&mut run, name, |run| drill(run, kind));
        }
        gaps.during(&mut run, "a partition", |run| {
            let leader = run.leader();
            let shape = SHAPES
                .iter()
                .find(|shape| shape.name == "the leader is mute");
            let number = run.sandbox.machine(&leader).number;
            let links = shape.expect("a shape of that name").links(number);
            run.cut(&links);
            run.wait_for_recovery(Fault::Partition);
            run.cut(&BTreeSet::new());
            run.wait_for_recovery(Fault::Partition);
        });
        gaps.during(&mut run, "kill -9 of the leader", |run| {
            let leader = run.leader();
            run.kill(&leader);
            run.wait_for_recovery(Fault::Kill);
            run.restart(&leader);
            run.sandbox.wait_until_healthy();
        });
        gaps.during(&mut run, "a node lost and replaced", |run| {
            let lost = run.leader();
            run.lose(&lost);
            run.wait_for_recovery(Fault::Replaced);
            let new = run.add_next_machine();
            let other = other_than(run, &lost);
            run.sandbox
                .must(&other, &["node", "replace", &lost, "--with", &new]);
            run.forget(&lost);
            run.sandbox.wait_until_healthy();
            run.ended(Fault::Replaced, &[lost]);
        });
        run.set_quality(Quality::default());
        gaps.under_way = Some(RESTORE);
        restore(&mut run, &mut gaps);
        run.stop_sending();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["replicas disagree"]].concat());
    });
}
