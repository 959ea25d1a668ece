//! One sync, write or opening of a file fails, or all syncs are slow. No acknowledged mail depends on such a call.

use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Calls, DISK_BYTES, FaultyDisk, Lapse, Run, in_its_own_world, node_binary, wait_for, within,
};
use holdfast_cluster_tests::history::Fault;
use holdfast_cluster_tests::random::Random;

use crate::{ALWAYS_TRIED, is_soak};

/// A node with a failed call stops within this time,
const STOP_TIME_MAX: Duration = Duration::from_secs(30);
/// and usually within this one.
const STOP_TIME: Duration = Duration::from_millis(500);
/// The calls that open the database, and a few more,
const EARLY_MAX: u64 = 40;
/// and the calls while mail flows.
const LATE_MAX: u64 = 250;
/// The ledger's database opens only a few files for writing, most of them at its start.
const LEDGER_OPENS_MAX: u64 = 9;
/// After a start, the body store creates a segment, and sweeps at least one.
const BODIES_OPENS_MAX: u64 = 2;

/// The exit code of a node that stops after a failed write or sync.
const STOPPED: i32 = 70;
/// The exit code of a node that does not start.
const NOT_STARTED: i32 = 1;
/// The exit code of a command without an answer from its node.
const UNREACHABLE: i32 = 4;

#[test]
#[ignore = "needs root"]
fn a_node_stops_at_the_first_call_that_fails_and_goes_on_by_itself_where_that_passes() {
    in_its_own_world(|| {
        // The primaries are down until the end. In a soak, about 500 MiB of mail are queued by then.
        let mut run = Run::on_machines(3, 3 * DISK_BYTES);
        let folder = run.sandbox.folder().expect("the run's folder").to_owned();
        let disk = FaultyDisk::new(&folder);
        let mut random = Random::new(run.seed);
        run.send(6);
        run.wait_for_acknowledged(20);
        let mut poisoned = 0;
        let mut went_on = 0;
        let mut not_started = 0;
        for at in 0..if is_soak() { 10 * CASES } else { CASES } {
            let mut case = Case::draw(at, run.sandbox.names(), &mut random);
            if at % CASES >= COMBINATIONS {
                case = case.before_a_power_cut(&mut random);
            }
            run.recorder.note(format!("{case:?}"));
            match case.fail(&mut run, &disk) {
                End::Poisoned => {
                    poisoned += 1;
                    case.replace(&mut run);
                }
                End::WentOn => {
                    went_on += 1;
                    case.go_on(&mut run);
                }
                End::NotStarted => {
                    not_started += 1;
                    case.go_on(&mut run);
                }
            }
            run.sandbox.wait_until_healthy();
            run.ended(Fault::PowerCut, std::slice::from_ref(&case.victim));
            run.ended(Fault::DiskFails, &[case.victim]);
            run.wait_for_acknowledged(5);
        }
        eprintln!(
            "  syncs: {poisoned} nodes poisoned, {went_on} went on by themselves, {not_started} did not start"
        );
        run.stop_sending();
        run.primaries_come_up();
        run.drain();
        let tried = ["acknowledged before the sync", "replicas disagree"];
        run.judge(&[ALWAYS_TRIED, &tried].concat());
    });
}

/// All combinations of calls and errors, and then [`Case::before_a_power_cut`] four times. One such case finds an
/// ignored error in half of the runs.
const CASES: usize = COMBINATIONS + 4;
const COMBINATIONS: usize = 5;

/// The failing call, and the nodes.
#[derive(Debug)]
struct Case {
    victim: String,
    part: &'static str,
    calls: Calls,
    nth: u64,
    lapse: Lapse,
    /// Whether the third node is down. Then every 250 also depends on the victim's disk.
    is_needed: bool,
    /// Whether the node leaves its restart to systemd. Then the power fails before the node has opened its data again.
    has_systemd: bool,
    third: String,
    other: String,
}

/// What happened to a node.
enum End {
    /// The node had not started completely, so it had acknowledged nothing.
    NotStarted,
    /// The node soon took part again, with all data that it had reported as durable.
    WentOn,
    Poisoned,
}

impl Case {
    fn draw(at: usize, mut names: Vec<String>, random: &mut Random) -> Self {
        let (calls, lapse) = match at % CASES {
            0 => (Calls::Syncs, Lapse::Broken),
            1 => (Calls::Writes, Lapse::Broken),
            2 => (
                Calls::Syncs,
                Lapse::Passing(random.pick(&["ENOSPC", "EDQUOT"])),
            ),
            3 => (
                Calls::Writes,
                Lapse::Passing(random.pick(&["ENOSPC", "EDQUOT", "ENOMEM"])),
            ),
            _ => (
                Calls::Opens,
                Lapse::Passing(random.pick(&["EDQUOT", "EMFILE", "ENFILE", "ENOMEM"])),
            ),
        };
        let parts = [("ledger", LEDGER_OPENS_MAX), ("bodies", BODIES_OPENS_MAX)];
        let (part, opens_max) = random.pick(&parts);
        let nth_max = match calls {
            Calls::Opens => opens_max,
            Calls::Syncs | Calls::Writes => random.pick(&[EARLY_MAX, LATE_MAX]),
        };
        Self {
            victim: names.swap_remove(random.between(0, 2) as usize),
            part,
            calls,
            nth: random.between(1, nth_max),
            lapse,
            is_needed: random.one_in(2),
            has_systemd: false,
            third: names.swap_remove(random.between(0, 1) as usize),
            other: names.swap_remove(0),
        }
    }

    /// A sync of the log fails while every 250 depends on it. A node that restarts itself writes the data of that sync
    /// again, and so would hide a 250 that came too early.
    fn before_a_power_cut(self, random: &mut Random) -> Self {
        Self {
            part: "ledger",
            calls: Calls::Syncs,
            nth: random.between(LATE_MAX / 2, LATE_MAX),
            lapse: Lapse::Passing("ENOSPC"),
            is_needed: true,
            has_systemd: true,
            ..self
        }
    }

    /// Makes the call fail, and checks how the node ends. Then its power is cut: unsynced data is lost, and with it
    /// the data of the failed sync.
    fn fail(&self, run: &mut Run, disk: &FaultyDisk) -> End {
        let victim = &self.victim;
        run.kill(victim);
        let data = run.sandbox.node(victim).data_dir.clone();
        let mut environment = disk
            .environment(&data.join(self.part), self.calls, self.nth, self.lapse)
            .to_vec();
        if self.has_systemd {
            environment.push(("NOTIFY_SOCKET", "/nowhere".into()));
        }
        run.began(Fault::DiskFails, std::slice::from_ref(victim));
        run.restart_as(victim, &node_binary(), &environment);
        if self.is_needed {
            run.kill(&self.third);
        }
        let word = wait_for("the lapse", || disk.word());
        let end = self.end(run, &word);
        let what = format!("{victim} ended with {end:?} after {word}");
        run.recorder.note(&what);
        run.sandbox.kill(victim);
        run.began(Fault::PowerCut, std::slice::from_ref(victim));
        run.sandbox.machine(victim).disk.cut_power();
        run.sandbox.machine(victim).disk.restore_power();
        let is_poisoned = ["ledger", "bodies"]
            .iter()
            .any(|folder| data.join(folder).join("POISONED").exists());
        match (end, self.lapse, is_poisoned) {
            (Some(STOPPED), Lapse::Broken, true) => End::Poisoned,
            (Some(NOT_STARTED), Lapse::Broken, false) => End::NotStarted,
            (None, Lapse::Passing(_), false) => End::WentOn,
            (Some(STOPPED), Lapse::Passing(_), false) if self.has_systemd => End::WentOn,
            _ => panic!("{what}; it is poisoned: {is_poisoned}"),
        }
    }

    /// The exit code of the node, if it ended.
    fn end(&self, run: &mut Run, word: &str) -> Option<i32> {
        let victim = &self.victim;
        if self.lapse == Lapse::Broken {
            let what = format!("the end of {victim} after {word}");
            return Some(within(STOP_TIME_MAX, || {
                wait_for(&what, || run.sandbox.ended(victim))
            }));
        }
        sleep(STOP_TIME);
        if self.has_systemd {
            return run.sandbox.ended(victim);
        }
        // While the third node is down, every accepted message is on this node.
        let what = format!("{victim} to answer after {word}");
        wait_for(&what, || {
            let status = run.sandbox.ask(victim, &["status"]).status.code();
            (status != Some(UNREACHABLE)).then_some(())
        });
        run.wait_for_recovery(Fault::DiskFails);
        run.sandbox.ended(victim)
    }

    /// A poisoned data directory is not used again, and the log says why. The node joins again without data.
    fn replace(&self, run: &mut Run) {
        let victim = &self.victim;
        run.restart(victim);
        let refused = wait_for("its refusal", || run.sandbox.ended(victim));
        assert_eq!(refused, NOT_STARTED, "{victim}");
        let log = run.sandbox.log(victim);
        assert!(log.contains("was poisoned by a failed write"), "{log}");
        run.sandbox.kill(victim);
        if self.is_needed {
            run.restart(&self.third);
        }
        run.wait_for_recovery(Fault::DiskFails);
        run.rejoin(victim);
    }

    /// Starts the node again.
    fn go_on(&self, run: &mut Run) {
        if self.is_needed {
            // Everything that was acknowledged meanwhile is on the other node's disk and on this one. The third
            // node, which has missed it, can only get it from this one.
            run.kill(&self.other);
            run.restart_all(&[self.victim.clone(), self.third.clone()]);
            run.wait_for_recovery(Fault::DiskFails);
            run.restart(&self.other);
        } else {
            run.wait_for_recovery(Fault::DiskFails);
            run.restart(&self.victim);
        }
    }
}

/// A worn disk, or one that is shared with a busy neighbour.
const SLOW: Duration = Duration::from_millis(250);

#[test]
#[ignore = "needs root"]
fn a_node_whose_syncs_take_long_holds_up_nobody_as_follower_or_leader() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let folder = run.sandbox.folder().expect("the run's folder").to_owned();
        let disk = FaultyDisk::new(&folder);
        run.send(6);
        run.wait_for_acknowledged(20);
        let victim = run.leader();
        run.kill(&victim);
        let data = run.sandbox.node(&victim).data_dir.clone();
        // The syncs of the start stay fast, because a slow start is no problem.
        let environment = disk.environment(&data, Calls::Syncs, 100, Lapse::Slow(SLOW));
        run.began(Fault::SlowDisk, std::slice::from_ref(&victim));
        run.restart_as(&victim, &node_binary(), &environment);
        wait_for("the first slow sync", || disk.word());
        run.wait_for_recovery(Fault::SlowDisk);
        run.wait_for_acknowledged(20);
        run.sandbox.wait_until_healthy();
        // A successor must flush the leader's log within an election time-out. With this disk it seldom does while
        // mail arrives, and each attempt that fails leaves a burst of mail for the next one.
        run.stop_sending();
        let transfer = ["cluster", "transfer-leader", &victim];
        wait_for("the slow node to lead", || {
            run.sandbox
                .ask(&victim, &transfer)
                .status
                .success()
                .then_some(())
        });
        run.send(6);
        run.wait_for_recovery(Fault::SlowDisk);
        run.wait_for_acknowledged(20);
        run.kill(&victim);
        run.restart(&victim);
        run.sandbox.wait_until_healthy();
        run.ended(Fault::SlowDisk, &[victim]);
        run.stop_sending();
        run.primaries_come_up();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}
