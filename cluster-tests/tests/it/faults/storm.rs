//! Many faults at the same time, and no acknowledged mail is lost. With people who make mistakes, none ends unseen.

mod player;

use std::collections::BTreeSet;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use holdfast_cluster_tests::books::State;
use holdfast_cluster_tests::faults::storm::{SLOWNESS, What, plan, plan_slow};
use holdfast_cluster_tests::harness::{
    Ailment, Behaviour, Block, DNS, DOMAINS, DnsFailure, Point, Run, in_its_own_world, node_binary,
    wait_for, wait_without_failing,
};
use holdfast_cluster_tests::history::{Event, Fault};
use holdfast_cluster_tests::invariants::Verdict;
use holdfast_cluster_tests::invariants::delivery::command_not_obeyed::{self, OBEYED_AFTER};
use holdfast_cluster_tests::invariants::delivery::mail_waits_for_a_fit_node::{
    self, STANDSTILL_MAX,
};
use holdfast_cluster_tests::office::{self, Deed, Desk, HOUR, LISTED, Office};
use holdfast_cluster_tests::random::{Random, seed};
use holdfast_cluster_tests::story::{Hook, Zone};

use crate::{ALWAYS_TRIED, is_soak, test_time};
use player::Storm;

#[test]
#[ignore = "only ops/soak runs it: CI has the storm with people; needs root"]
fn three_nodes_survive_a_storm() {
    in_its_own_world(|| survive(3));
}

#[test]
#[ignore = "only ops/soak runs it: it takes 3 minutes; needs root"]
fn five_nodes_survive_a_storm() {
    in_its_own_world(|| survive(5));
}

fn survive(machines: u8) {
    let mut run = if seed().is_multiple_of(2) {
        Run::with_names_without_phrases(machines)
    } else {
        Run::with_names(machines)
    };
    run.watch();
    // More than one for each node, because the senders at a minority's nodes wait there.
    run.send(usize::from(machines) * 2);
    run.primaries_come_up();
    run.wait_for_acknowledged(10);
    let blows = plan(run.seed, machines, DOMAINS.len(), test_time(35));
    let mut run = Storm::over(run, &blows);
    run.wait_for_acknowledged(20);
    run.stop_sending();
    run.drain();
    let tried = [
        "acknowledged before the sync",
        "two lease holders",
        "replicas disagree",
    ];
    run.judge(&[ALWAYS_TRIED, &tried].concat());
}

/// The messages that one domain may have. Refused mail and full mailboxes reach this between two expiries.
const QUOTA: usize = 150;
const SQUALL: Duration = Duration::from_secs(15);
const SQUALLS_MAX: usize = 3;

#[test]
#[ignore = "needs root"]
fn the_books_balance_after_a_storm_with_people() {
    in_its_own_world(|| survive_with_people(3));
}

#[test]
#[ignore = "only ops/soak runs it: it takes 5 minutes; needs root"]
fn the_books_of_five_nodes_balance_after_a_storm_with_people() {
    in_its_own_world(|| survive_with_people(5));
}

fn survive_with_people(machines: u8) {
    let mut run = Run::in_public(&node_binary(), machines);
    let mut office = Office::open(&run);
    office.pass_sessions_through();
    run.limit(LISTED, QUOTA);
    run.watch();
    run.watch_domains();
    run.send(usize::from(machines) * 2);
    // The first mail waits, so it has an order to keep.
    run.wait_for_acknowledged(60);
    run.primaries_come_up();
    // Sessions are passed through to a primary that has been up for a while.
    run.wait_for_acknowledged(30);
    office.pass(HOUR);

    let length = test_time(40);
    let seed = run.seed;
    let mut random = Random::new(seed);
    let begun = Instant::now();
    let mut run = thread::scope(|scope| {
        let people = scope.spawn(|| {
            while begun.elapsed() < length {
                for deed in office::round(&mut random) {
                    office.carry_out(deed);
                    sleep(Duration::from_millis(random.between(200, 1_500)));
                }
            }
        });
        // Faults slow the people down. So squalls follow the storm until they are done.
        let lengths = [length].into_iter().chain([SQUALL; SQUALLS_MAX]);
        let storms = lengths.zip(0..).take_while(|_| !people.is_finished());
        storms.fold(run, |run, (length, number)| {
            let mut blows = plan(seed ^ (number << 32), machines, DOMAINS.len(), length);
            // The office sets the clocks, has the only name server, and knows only the first nodes.
            blows.retain(|blow| match blow.what {
                // One domain has no probation, so each refusal counts at once.
                What::HalfWell {
                    ailment: Ailment::Blocked(Block::Refusal(_) | Block::Tarpit),
                    ..
                } => false,
                What::HalfWell { ailment, .. } => ailment.fault() != Fault::BadNameServer,
                What::ClockJump { .. } | What::Newcomer => false,
                _ => true,
            });
            Storm::over(run, &blows)
        })
    });

    // In the end the books have mail in every state.
    run.primaries_behave(Behaviour::Reliable);
    office.wait_for_links();
    office.outlast();
    run.wait_for_acknowledged(80);
    run.stop_sending();
    for deed in [Deed::DeleteRefused, Deed::Hold, Deed::Discard] {
        office.carry_out(deed);
    }
    let rows = office.balance();
    office.restore(&run);
    run.drain();
    let tried = [
        "removed person served",
        "out of order",
        "quota not exact",
        "copies missing",
        "two lease holders",
        "replicas disagree",
    ];
    run.judge(&[ALWAYS_TRIED, &tried].concat());

    let states: BTreeSet<State> = rows.iter().map(|row| row.status).collect();
    let history = run.recorder.history();
    let is_over_quota = |event: &&Event| matches!(event, Event::OverQuota { .. });
    eprintln!(
        "  {} acknowledged, {} perhaps passed through, {} over the quota, {} rows in {states:?}",
        history.acknowledged(),
        history.passed().len(),
        history.events.iter().filter(is_over_quota).count(),
        rows.len(),
    );
    for state in [
        State::Queued,
        State::Refused,
        State::Deleted,
        State::Bounced,
        State::Dropped,
        State::Discarded,
    ] {
        assert!(
            states.contains(&state),
            "the books had no mail that is {state:?}"
        );
    }
}

/// Long enough for the rules to tell one outage from the next, and to demand that the domain is not green.
const PHASE: Duration = Duration::from_secs(45);

#[test]
#[ignore = "needs root"]
fn each_outage_is_told_once_and_is_never_green_while_nodes_fail() {
    in_its_own_world(|| {
        let mut run = Run::in_public(&node_binary(), 3);
        let zone = Zone::at(DNS, Duration::from_secs(1));
        let hook = Hook::at(DNS.ip());
        zone.says(&run.mx_records());
        let add = [
            "notify",
            "add",
            &hook.url("/shaky"),
            "--private-addresses",
            "allow",
        ];
        hook.trust(
            run.sandbox.must("n1", &add)["secret"]
                .as_str()
                .expect("a secret"),
        );
        for domain in DOMAINS {
            run.sandbox
                .must("n1", &["domain", "set", domain, "--notify-after", "1s"]);
            let domain = domain.to_owned();
            let seconds = 1.0;
            run.recorder.record(Event::Notifies { domain, seconds });
        }
        run.limit(DOMAINS[1], QUOTA);
        run.primaries_behave(Behaviour::Reliable);
        run.watch_domains();
        run.send(3);

        let outages: u64 = if is_soak() { 2 } else { 1 };
        for phase in 0..2 * outages {
            match phase {
                0 => {}
                _ if phase % 2 == 0 => run.primaries_go_down(),
                _ => run.primaries_come_up(),
            }
            let is_last = phase + 1 == 2 * outages;
            let mut blows = plan(
                run.seed ^ (phase << 32),
                3,
                DOMAINS.len(),
                if is_last { SQUALL } else { PHASE },
            );
            blows.retain(|blow| {
                matches!(
                    blow.what,
                    What::Kill { .. }
                        | What::Pause { .. }
                        | What::PowerCut { .. }
                        | What::Cut { .. }
                )
            });
            let begun = Instant::now();
            run = Storm::over(run, &blows);
            if !is_last {
                sleep(PHASE.saturating_sub(begun.elapsed()));
            }
        }
        run.stop_sending();
        run.drain();
        record_notices(&run, &hook, outages as usize);
        let history = run.recorder.history();
        for name in DOMAINS {
            let is_green = |it: &Event| matches!(it, Event::Colour { domain, is_green: true, .. } if domain == name);
            assert!(
                history.events.iter().any(is_green),
                "{name} was never green"
            );
        }
        run.judge(
            &[
                ALWAYS_TRIED,
                &["green while unprotected", "outage not told once"],
            ]
            .concat(),
        );
    });
}

/// Waits until the receiver has heard of the end of all outages. If it does not, the judgement says what is missing.
fn record_notices(run: &Run, hook: &Hook, outages: usize) {
    let ends = || {
        let requests = hook.requests("/shaky").into_iter();
        let ends = requests.filter(|it| it.json()["type"] == "server.back");
        ends.map(|it| it.id).collect::<BTreeSet<_>>().len()
    };
    wait_without_failing(|| {
        let has_heard_all = ends() >= outages * DOMAINS.len();
        has_heard_all
            .then_some(())
            .ok_or_else(|| hook.requests("/shaky").len())
    });
    for request in hook.requests("/shaky") {
        let json = request.json();
        let text = |at: &str| {
            json.pointer(at)
                .and_then(|it| it.as_str())
                .unwrap_or_default()
                .to_owned()
        };
        let notice = Event::Notice {
            id: request.id,
            domain: text("/data/domain"),
            kind: text("/type"),
            outage: text("/data/outage"),
            is_signed: request.is_signed,
        };
        run.recorder.record_at(
            run.recorder.now() - request.at.elapsed().as_secs_f64(),
            notice,
        );
    }
}

/// Longer than a node needs to find out that a primary is back.
const PROBED: Duration = Duration::from_secs(4);

/// Random faults are short, and seldom strike the right node. Here each ailment strikes the holder of a lease.
#[test]
#[ignore = "only ops/soak runs it: CI simulates it; needs root"]
fn a_half_well_node_neither_disobeys_nor_keeps_mail_waiting() {
    in_its_own_world(|| {
        let [paused, moved] = DOMAINS;
        let mut run = Run::with_names_without_phrases(3);
        run.primaries_behave(Behaviour::Reliable);
        run.send(3);
        run.wait_for_acknowledged(20);

        // In an outage the holder has a backlog, and its state does not get the commands.
        let (full, desk) = leave_behind(&run, moved, &[Ailment::FullDisk]);
        let stops = desk.hold_and_delete(moved);
        assert_eq!(stops.len(), 2, "a hold and a deletion");
        let mut former = run.change_primary(moved, &desk);
        sleep(Duration::from_secs_f64(OBEYED_AFTER));
        former.come_up();
        run.primary_comes_up(moved);
        sleep(PROBED);
        desk.queue_again(moved, stops);
        run.cure(&full, Ailment::FullDisk);
        run.sandbox.wait_until_healthy();

        let ailments = [Ailment::SlowLine, Ailment::SlowDisk];
        let (slow, desk) = leave_behind(&run, paused, &ailments);
        desk.pause(paused);
        sleep(Duration::from_secs_f64(OBEYED_AFTER));
        run.primary_comes_up(paused);
        sleep(PROBED);
        ailments.iter().for_each(|it| run.cure(&slow, *it));
        desk.end_pause(paused);
        run.sandbox.wait_until_healthy();

        // Whichever node takes over has a bad name server too.
        let name_servers = DnsFailure::ALL.map(Ailment::BadNameServer);
        let name_servers = Vec::from_iter(run.sandbox.names().into_iter().zip(name_servers));
        for (node, ailment) in &name_servers {
            run.afflict(node, *ailment);
        }
        let mut holder = next_deliverer(&run, moved, "");
        let point = Random::new(run.seed).pick(&[Point::Mail, Point::Recipient, Point::Message]);
        for block in [
            Block::Refusal(point),
            Block::Tarpit,
            Block::Refusal(Point::Greeting),
            Block::Throttle,
            Block::NoContent,
            Block::Port,
        ] {
            let blocked = holder;
            let begun = Instant::now();
            run.afflict(&blocked, Ailment::Blocked(block));
            holder = next_deliverer(&run, moved, &blocked);
            eprintln!(
                "  {block:?}: {holder} delivers after {:.1?}",
                begun.elapsed()
            );
            if block == Block::Port {
                sleep(STANDSTILL.saturating_sub(begun.elapsed()));
                wait_for("a fault that lasts long enough", || {
                    (does_mail_wait(&run) != Verdict::Unknown).then_some(())
                });
            }
            run.cure(&blocked, Ailment::Blocked(block));
        }
        for (node, ailment) in &name_servers {
            run.cure(node, *ailment);
        }
        run.stop_sending();
        let verdicts = [
            command_not_obeyed::check(&run.recorder.history()),
            does_mail_wait(&run),
        ];
        let holds = |it: &Verdict| matches!(it, Verdict::Holds { .. } | Verdict::Untimed { .. });
        assert!(verdicts.iter().all(holds), "{verdicts:#?}");
        run.drain();
        run.judge(
            &[
                ALWAYS_TRIED,
                &["command not obeyed", "mail waits for a fit node"],
            ]
            .concat(),
        );
    });
}

/// Gives the holder of a domain's lease these ailments, as a follower, and waits until it is behind. Returns its name,
/// and a command line at the other nodes.
fn leave_behind(run: &Run, domain: &str, ailments: &[Ailment]) -> (String, Desk) {
    const ENTRIES: u64 = 20;
    let holder = run.holder(domain);
    let mut others = run.sandbox.nodes().to_vec();
    others.retain(|node| node.name != holder);
    let other = others[0].name.clone();
    let desk = Desk::new(others, &run.recorder);
    if run.leader() == holder {
        desk.must(&["cluster", "transfer-leader", &other]);
    }
    ailments.iter().for_each(|it| run.afflict(&holder, *it));
    wait_for(&format!("{holder} to be behind"), || {
        let status = run.sandbox.status_of(&other)?;
        let node = status["nodes"]
            .as_array()?
            .iter()
            .find(|it| it["name"] == holder)?;
        (node["lag"].as_u64()? > ENTRIES).then_some(())
    });
    (holder, desk)
}

const STANDSTILL: Duration = Duration::from_secs(STANDSTILL_MAX as u64);

/// Waits until another node than `not` delivers for the domain, and returns its name. If mail waits too long, it
/// returns the holder, and the judgement says the rest.
fn next_deliverer(run: &Run, domain: &str, not: &str) -> String {
    let since = run.recorder.now();
    let begun = Instant::now();
    wait_for(&format!("mail for {domain}"), || {
        let history = run.recorder.history();
        let found = history.timed().find_map(|(at, event)| match event {
            Event::Delivered { primary, by, .. }
                if at > since && primary == domain && by != not =>
            {
                Some(by.clone())
            }
            _ => None,
        });
        found.or_else(|| {
            let is_late = begun.elapsed() > STANDSTILL;
            (is_late && matches!(does_mail_wait(run), Verdict::Broken { .. }))
                .then(|| run.holder(domain))
        })
    })
}

fn does_mail_wait(run: &Run) -> Verdict {
    mail_waits_for_a_fit_node::check(&run.recorder.history())
}

#[test]
#[ignore = "only ops/soak runs it: it takes 5 minutes; needs root"]
fn people_stop_mail_while_nodes_stay_half_well_for_long() {
    in_its_own_world(|| {
        let mut run = Run::with_names(3);
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        run.watch();
        run.send(3);
        run.wait_for_acknowledged(10);
        let length = test_time(50) * SLOWNESS / 2;
        let mut blows = plan_slow(run.seed, 3, DOMAINS.len(), length);
        // Mail may wait for long after a primary has misbehaved.
        blows.retain(|blow| !matches!(blow.what, What::PrimaryBad { .. }));
        let desk = Desk::new(run.sandbox.nodes().to_vec(), &run.recorder);
        let domain = DOMAINS[0];
        let begun = Instant::now();
        let judged = Duration::from_secs_f64(OBEYED_AFTER) + PROBED;
        let mut run = thread::scope(|scope| {
            scope.spawn(|| {
                while begun.elapsed() < length {
                    desk.pause(domain);
                    sleep(judged);
                    let stops = desk.hold_and_delete(domain);
                    desk.end_pause(domain);
                    sleep(judged);
                    desk.queue_again(domain, stops);
                }
            });
            Storm::over(run, &blows)
        });
        // A node that was behind may have found nothing to queue again.
        desk.queue_again(domain, Vec::new());
        run.stop_sending();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["command not obeyed"]].concat());
    });
}
