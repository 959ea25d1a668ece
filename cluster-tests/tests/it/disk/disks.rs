//! Disks become full, fail and slow down, and no acknowledged mail is lost.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::books::{Content, Row, Sender, State};
use holdfast_cluster_tests::harness::{
    Behaviour, DISK_BYTES, DISK_FREE_MIN_BYTES, DOMAINS, Quota, Run, Session, Size,
    allocated_body_bytes, in_its_own_world, node_binary, wait_for, wait_for_timer,
    wait_while_moving, within,
};
use holdfast_cluster_tests::history::Fault;
use holdfast_cluster_tests::office::{Office, PASSING};
use holdfast_cluster_tests::random::Random;

use crate::{ALWAYS_TRIED, BODY_KEPT, is_soak, test_time};

/// The time in which a node with a failed disk stops.
const STOP_TIME_MAX: Duration = Duration::from_secs(30);
/// How long nodes without any disk space are watched.
const FULL_TIME: Duration = Duration::from_secs(15);
/// A small disk is full soon.
const SMALL_DISK_BYTES: u64 = 320 << 20;

#[test]
#[ignore = "needs root"]
fn a_full_disk_stops_new_mail_and_no_delivery() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, SMALL_DISK_BYTES);
        let names = run.sandbox.names();
        run.send(6);
        run.wait_for_acknowledged(20);

        // One disk is completely full. Its node may stop, and the others continue.
        let victim = run.leader();
        run.began(Fault::DiskFull, std::slice::from_ref(&victim));
        run.sandbox.machine(&victim).disk.fill(0);
        run.wait_for_recovery(Fault::DiskFull);
        run.wait_for_acknowledged(20);
        run.sandbox.machine(&victim).disk.make_room();
        if run.sandbox.ended(&victim).is_some() {
            run.restart(&victim);
        }
        run.sandbox.wait_until_healthy();
        run.ended(Fault::DiskFull, std::slice::from_ref(&victim));
        run.wait_for_acknowledged(10);

        // All disks have less free space than the reserve: no mail is accepted, and queued mail is delivered.
        run.stop_sending();
        run.began(Fault::DiskFull, &names);
        for name in &names {
            let disk = &run.sandbox.machine(name).disk;
            // There is still enough space that messages in progress do not wait until their senders give up.
            disk.fill(DISK_FREE_MIN_BYTES / 4 * 3);
        }
        wait_for("452 from a full disk", || {
            let node = run.sandbox.node(&names[0]);
            let session = Session::open(&node.name, node.smtp).ok()?;
            let (code, _) = session.give(&run.load, &run.load.letter(), false)?;
            (code == 452).then_some(())
        });
        run.primaries_come_up();
        run.drain();
        for name in &names {
            run.sandbox.machine(name).disk.make_room();
        }
        run.ended(Fault::DiskFull, &names);
        run.send(3);
        run.wait_for_recovery(Fault::DiskFull);
        run.stop_sending();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

/// The delivered copies on a disk that is about to be full.
const COPIES: usize = 40;
const COPY_BYTES: usize = 1 << 20;

#[test]
#[ignore = "needs root"]
fn delivered_copies_give_way_to_new_mail_and_mail_that_expired_unseen_stays() {
    in_its_own_world(|| {
        let mut run = Run::in_public(&node_binary(), 3);
        let mut office = Office::open(&run);
        office
            .desk
            .must(&["domain", "set", PASSING, "--keep-delivered", "7d"]);
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        let send = |from: Sender, to: &str, size| {
            let mut letter = run.load.letter();
            letter.reverse_path = format!("author@{}", from.domain());
            letter.recipients = vec![format!("{to}+{}@{PASSING}", letter.number)];
            letter.size = size;
            wait_for_timer("250 for new mail", BODY_KEPT, || {
                let session = Session::open("n1", run.sandbox.node("n1").smtp).ok()?;
                (session.give(&run.load, &letter, false)?.0 == 250).then_some(())
            });
        };
        // This mail is the oldest. Its mailbox is full, and its sender gets no notice.
        for _ in 0..3 {
            send(Sender::Forged, "full", COPY_BYTES);
        }
        office.outlast();
        for _ in 0..COPIES {
            send(Sender::Authenticated, "reader", COPY_BYTES);
        }
        run.wait_until_delivered(PASSING);

        let names = run.sandbox.names();
        run.began(Fault::DiskFull, &names);
        for name in &names {
            run.sandbox
                .machine(name)
                .disk
                .fill(DISK_FREE_MIN_BYTES / 16 * 15);
        }
        wait_for_timer("copies to be deleted early", BODY_KEPT, || {
            let was_evicted = |row: &Row| row.content == Some(Content::GaveWay);
            office.look().iter().any(was_evicted).then_some(())
        });
        // No operator has made room.
        send(Sender::Authenticated, "reader", 1000);
        let rows = office.balance();
        let count = |state, content: &[Content]| {
            let is_one = |row: &&Row| {
                row.status == state && row.content.is_some_and(|it| content.contains(&it))
            };
            rows.iter().filter(is_one).count()
        };
        assert_eq!(count(State::Dropped, &[Content::Kept]), 3, "{rows:?}");
        let listed = count(State::Delivered, &[Content::Kept, Content::GaveWay]);
        assert_eq!(listed, COPIES + 1, "{rows:?}");
        office.restore(&run);
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

#[test]
#[ignore = "needs root"]
fn a_full_cluster_accepts_again_after_a_third_of_its_mail_is_delivered() {
    in_its_own_world(|| fill_and_deliver_a_third(Size::ORDINARY));
}

#[test]
#[ignore = "only ops/soak runs it: it queues more than a gigabyte; needs root"]
fn a_full_cluster_with_the_default_limit_accepts_again_after_a_third_of_its_mail() {
    in_its_own_world(|| {
        fill_and_deliver_a_third(Size {
            disk_bytes: 3 << 30,
            disk_free_min_bytes: 1 << 30,
            ..Size::ORDINARY
        });
    });
}

/// The sizes of messages, in turn. Every domain gets all of them.
const MIXED_BYTES: [usize; 5] = [3_000, 10_000, 75_000, 600_000, 1_000_000];
/// The space of the small messages that ask whether there is room, and of the nodes' self-tests.
const OTHER_BODIES_BYTES: u64 = 2 << 20;
/// The time in which the space of delivered mail returns.
const SPACE_TIME_MAX: Duration = Duration::from_secs(120);

fn fill_and_deliver_a_third(size: Size) {
    let free_min = size.disk_free_min_bytes;
    let mut run = Run::on_machines_of(3, size);
    let names = run.sandbox.names();
    let [leaves, stays] = DOMAINS;
    // A third of this takes a disk from about 1.2 times the limit to over 1.5 times, where every domain gets mail.
    let queued = free_min / 8 * 9 + (12 << 20);
    let kept = queue_interleaved(&run, [leaves, stays, stays], queued)[stays];
    for name in &names {
        wait_for("all bodies on each disk", || {
            (allocated_body_bytes(&run.sandbox.node(name).data_dir) >= queued).then_some(())
        });
    }

    // Two disks are so full that the domains with a queue get no mail. The third one accepts no mail at all.
    let (tight, restarted) = (free_min / 16 * 19, "n3");
    run.began(Fault::DiskFull, &names);
    for name in &names {
        let left = if name == restarted {
            free_min / 16 * 15
        } else {
            tight
        };
        run.sandbox.machine(name).disk.fill(left);
    }
    wait_until_all_answer(&run, 452);

    run.primaries_behave(Behaviour::Reliable);
    run.primary_comes_up(leaves);
    wait_for("the command to deliver", || {
        let asked = run
            .sandbox
            .ask("n1", &["mail", "deliver", "--domain", leaves]);
        asked.status.success().then_some(())
    });
    run.wait_until_delivered(leaves);
    // The node has not deleted the last bodies yet, and forgets that it was about to.
    run.kill(restarted);
    run.restart(restarted);
    within(SPACE_TIME_MAX, || {
        // No operator makes room.
        wait_until_all_answer(&run, 250);
        wait_for_timer("the space of the delivered mail", BODY_KEPT, || {
            if !is_soak() {
                // A node whose disk is tight does not keep delivered bodies for a minute.
                for name in &names {
                    run.sandbox.machine(name).disk.fill(tight);
                }
            }
            space_follows(&run, kept).then_some(())
        });
    });
    for name in &names {
        run.sandbox.machine(name).disk.make_room();
    }
    run.sandbox.wait_until_healthy();
    run.ended(Fault::DiskFull, &names);

    run.primaries_come_up();
    run.drain();
    if is_soak() {
        // Nodes with much room also find the bodies that they were about to delete. That takes a minute.
        for name in &names {
            run.kill(name);
        }
        run.restart_all(&names);
        within(SPACE_TIME_MAX, || {
            wait_for_timer("the space of all mail", BODY_KEPT, || {
                space_follows(&run, 0).then_some(())
            });
        });
        run.sandbox.wait_until_healthy();
    }
    run.judge(ALWAYS_TRIED);
}

/// Sends mail to these domains in turn, until it has `bytes` together. Returns the bytes of each domain.
fn queue_interleaved(
    run: &Run,
    domains: [&'static str; 3],
    bytes: u64,
) -> BTreeMap<&'static str, u64> {
    let mut sent = BTreeMap::new();
    while sent.values().sum::<u64>() < bytes {
        for size in MIXED_BYTES {
            for domain in domains {
                wait_for_answer(run, "n1", domain, size, 250);
                *sent.entry(domain).or_default() += size as u64;
            }
        }
    }
    sent
}

/// Waits until each node gives this answer to mail for each domain.
fn wait_until_all_answer(run: &Run, code: u16) {
    for node in run.sandbox.names() {
        for domain in DOMAINS {
            wait_for_answer(run, &node, domain, 1000, code);
        }
    }
}

/// Sends a message of this size, again and again, until the node answers with `code`.
fn wait_for_answer(run: &Run, node: &str, domain: &str, size: usize, code: u16) {
    wait_for_timer(&format!("{code} of {node} for {domain}"), BODY_KEPT, || {
        let mut letter = run.load.letter();
        letter.recipients = vec![format!("reader{}@{domain}", letter.number)];
        letter.size = size;
        let session = Session::open(node, run.sandbox.node(node).smtp).ok()?;
        (session.give(&run.load, &letter, false)?.0 == code).then_some(())
    });
}

/// Whether the bodies on each disk take at most 1.1 times the bytes of the mail that is kept, and a constant.
fn space_follows(run: &Run, kept: u64) -> bool {
    let most = kept + kept / 10 + OTHER_BODIES_BYTES;
    let mut nodes = run.sandbox.nodes().iter();
    nodes.all(|node| allocated_body_bytes(&node.data_dir) <= most)
}

/// Enough space for the database, a node's reserve, and mail for some seconds.
/// RocksDB allocates space for its logs ahead, and the reserve needs 32 MiB. The rest is for mail.
const QUOTA_BYTES: u64 = 116 << 20;

#[test]
#[ignore = "needs btrfs; needs root"]
fn three_nodes_whose_quotas_fill_together_come_back_by_themselves() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let folder = run.sandbox.folder().expect("the run's folder").to_owned();
        let names = run.sandbox.names();
        run.send(6);
        run.wait_for_acknowledged(20);
        for name in &names {
            run.kill(name);
        }
        let quotas: Vec<Quota> = names
            .iter()
            .map(|name| {
                let data = &run.sandbox.node(name).data_dir;
                let image = folder.join("disks").join(format!("{name}.btrfs"));
                Quota::over(data, &image, QUOTA_BYTES)
            })
            .collect();
        run.restart_all(&names);
        run.wait_for_recovery(Fault::Kill);

        // Mail arrives until the quotas are used up, whatever the file system reports as free.
        run.began(Fault::DiskFull, &names);
        wait_while_moving("452 from full quotas", || {
            let node = run.sandbox.node(&names[0]);
            let session = Session::open(&node.name, node.smtp).ok();
            match session.and_then(|session| session.give(&run.load, &run.load.letter(), false)) {
                Some((452, _)) => Ok(()),
                _ => Err(run.recorder.acknowledged()),
            }
        });
        // The rest of the space is taken too, on all nodes at once.
        quotas.iter().for_each(Quota::use_up);
        sleep(FULL_TIME);
        for name in &names {
            assert_eq!(run.sandbox.ended(name), None, "{name} waits");
        }
        quotas.iter().for_each(Quota::make_room);
        // The rest is full of mail, and no cluster without room is healthy: mail that goes makes room for more.
        run.primaries_come_up();
        run.sandbox.wait_until_healthy();
        run.wait_for_recovery(Fault::DiskFull);
        run.ended(Fault::DiskFull, &names);
        run.stop_sending();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

#[test]
#[ignore = "needs root"]
fn a_node_whose_disk_fails_stops_and_acknowledges_nothing_more() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        let mut random = Random::new(run.seed);
        run.send(6);
        run.wait_for_acknowledged(20);
        let begun = Instant::now();
        while begun.elapsed() < test_time(10) {
            let names = run.sandbox.names();
            let victim = names[random.between(0, 2) as usize].clone();
            // From now on every write and sync fails, while the node runs.
            run.fail_disk(&victim);
            let has_failed = || run.sandbox.ended(&victim).filter(|code| *code != 0);
            within(STOP_TIME_MAX, || {
                wait_for(&format!("the end of {victim}"), has_failed)
            });
            run.wait_for_recovery(Fault::DiskFails);
            run.sandbox.kill(&victim);
            run.restart(&victim);
            run.sandbox.wait_until_healthy();
            run.ended(Fault::DiskFails, &[victim]);
        }
        run.stop_sending();
        run.primaries_come_up();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

#[test]
#[ignore = "needs a throttle for disks; needs root"]
fn a_slow_disk_slows_its_node_only() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        run.send(6);
        run.wait_for_acknowledged(20);
        let victim = run.leader();
        let slowed = run.sandbox.machine(&victim).disk.slow_down();
        slowed.expect("a throttle for disks");
        run.began(Fault::SlowDisk, std::slice::from_ref(&victim));
        run.wait_for_recovery(Fault::SlowDisk);
        run.wait_for_acknowledged(20);
        run.sandbox.machine(&victim).disk.speed_up();
        run.ended(Fault::SlowDisk, std::slice::from_ref(&victim));
        run.sandbox.wait_until_healthy();
        run.stop_sending();
        run.primaries_come_up();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}
