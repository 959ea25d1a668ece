//! One customer, one link and one stranger take all that they can get. Other customers notice nothing, not even a
//! company of 400 that works from its inboxes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Behaviour, Node, Run, Session, Size, in_its_own_world, node_binary, wait_for,
};
use holdfast_cluster_tests::office::{Company, Desk, NOISY, Neighbour, Office, PASSING, SetOnDrop};

const SIZE: Size = Size {
    disk_bytes: 2_200 << 20,
    // The least that the manual allows. Half of it is kept for the other customers.
    disk_free_min_bytes: 256 << 20,
    memory_bytes: Some(700_000_000),
};
/// The free space of each disk while the neighbour fills it.
const ROOM_BYTES: u64 = 530 << 20;
/// The rest of a machine's memory is for the decoders.
const NODE_BYTES_MAX: u64 = 600_000_000;
const MESSAGE_BYTES: usize = 2_000_000;

#[test]
#[ignore = "needs root; needs a control group for memory"]
fn a_bad_neighbour_costs_another_customer_no_mail_no_page_and_no_entry_of_the_audit() {
    in_its_own_world(|| {
        let mut run = Run::in_public_on(&node_binary(), 3, SIZE);
        let office = Office::open(&run);
        run.primaries_are_picky(false);
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        let desk = &office.desk;
        let nodes = run.sandbox.nodes();
        let audit = || {
            desk.ask(&["audit", "--domain", PASSING])
                .expect("the audit")
        };
        let neighbour = Neighbour::move_in(desk, "5MB");
        let before = audit();
        let browsers = Vec::from_iter(nodes.iter().map(|node| office.browser(node)));
        let link = neighbour.link(&nodes[0]);
        let costly = Neighbour::get_costly_mail(&nodes[0]);
        let company = Company::move_in(desk, &nodes[0]);
        let disks = Vec::from_iter(nodes.iter().map(|it| &run.sandbox.machine(&it.name).disk));
        disks.iter().for_each(|disk| disk.fill(ROOM_BYTES));
        let is_over = AtomicBool::new(false);
        let load = &run.load;
        let goes_on = |_: &_| !is_over.load(Ordering::Relaxed);

        let (changes, rounds) = thread::scope(|scope| {
            let end = SetOnDrop(&is_over);
            let honest = scope.spawn(|| {
                let rounds = (0..).take_while(goes_on).map(|turn: usize| {
                    let node = &nodes[turn % 3];
                    let browser = &browsers[turn % 3];
                    let mut letter = load.letter();
                    (letter.recipients, letter.size) =
                        (vec![format!("reader+{turn}@{PASSING}")], 2_000);
                    letter.reverse_path = "author@sender.test".to_owned();
                    let session = Session::open(&node.name, node.smtp).expect("a session");
                    assert_eq!(session.give(load, &letter, false).map(|it| it.0), Some(250));
                    for page in ["", "/mail"] {
                        assert_eq!(browser.get(&format!("/d/{PASSING}{page}")).code, 200);
                    }
                    thread::sleep(Duration::from_millis(300));
                });
                rounds.count()
            });
            scope.spawn(|| company.watch_lists(&is_over));
            scope.spawn(|| {
                Neighbour::misuse_link(&link, &costly);
                neighbour.ask_for_too_much(desk);
            });
            store_within_a_quota(desk, &neighbour, &nodes[1]);
            fill_the_disks(desk, nodes);
            disks.iter().for_each(|disk| disk.make_room());
            let (colleagues, _stalled) = company.move_large_files(|| {
                Neighbour::misuse_link(&link, &costly);
                // Each round asks the next node.
                nodes.iter().for_each(|_| neighbour.ask_for_too_much(desk));
                let stalled = Neighbour::stall_uploads(&link);
                // They come last, because they use up the customer's rate of changes.
                (scope.spawn(|| neighbour.fill_the_audit(desk, 10)), stalled)
            });
            let changes = colleagues.join().expect("the colleagues");
            drop(end);
            (
                changes,
                honest.join().expect("the other customer was served"),
            )
        });

        assert!(
            rounds >= 10 && changes > 500,
            "{rounds} rounds, {changes} changes"
        );
        assert_eq!(audit(), before);
        let theirs = desk.ask(&["audit", "--domain", NOISY]).expect("the audit");
        assert!(theirs.len() <= 510, "{} entries", theirs.len());
        run.wait_until_delivered(PASSING);
        for name in run.sandbox.names() {
            assert_eq!(run.sandbox.ended(&name), None, "{name} has ended");
            let memory = run
                .sandbox
                .memory(&name)
                .expect("a limit")
                .as_ref()
                .expect("a limit");
            assert_eq!(memory.kills(), 0, "{name} has run out of memory");
            let peak = run.sandbox.resident_bytes(&name);
            eprintln!("  {name} had at most {} MB", peak / 1_000_000);
            assert!((1..NODE_BYTES_MAX).contains(&peak), "{name}: {peak} bytes");
        }
    });
}

/// A test of the harness itself: in a storm, it repeats the commands whose answers are lost.
#[test]
#[ignore = "needs root"]
fn the_neighbour_moves_in_although_an_earlier_attempt_has_done_it() {
    in_its_own_world(|| {
        let run = Run::in_public(&node_binary(), 3);
        let office = Office::open(&run);
        drop(Neighbour::move_in(&office.desk, "5MB"));
        let neighbour = Neighbour::move_in(&office.desk, "5MB");
        let reply = Neighbour::get_mail(&run.sandbox.nodes()[0], MESSAGE_BYTES);
        let id = reply.split(' ').nth(3).expect("an id");
        let answer = neighbour.act(&office.desk, "bounce", id);
        assert!(answer.contains("\"messages\":1"), "{reply} {answer}");
    });
}

fn wait_for_problem(desk: &Desk, words: &str) {
    wait_for(words, || {
        let state = desk.must(&["domain", "show", NOISY]).to_string();
        state.contains(words).then_some(())
    });
}

/// Neither sent nor finished mail goes on for ever, and neither takes the room of incoming mail.
fn store_within_a_quota(desk: &Desk, neighbour: &Neighbour, node: &Node) {
    let sent =
        Vec::from_iter((0..4).map(|_| Neighbour::send_mail(node, MESSAGE_BYTES)[..9].to_owned()));
    assert_eq!(sent, ["250 2.0.0", "250 2.0.0", "250 2.0.0", "452 4.2.2"]);
    wait_for_problem(desk, "Sent mail that waits");
    let bounce = |_| {
        let reply = Neighbour::get_mail(node, MESSAGE_BYTES);
        assert!(reply.starts_with("250"), "{reply}");
        let id = reply.split(' ').nth(3).expect("an id").to_owned();
        (neighbour.act(desk, "bounce", &id), id)
    };
    let [(first, purged), _, _, (refused, waiting)] = [(); 4].map(bounce);
    assert!(
        first.contains("\"messages\":1") && refused.contains("purge"),
        "{first} {refused}"
    );
    assert!(
        neighbour
            .act(desk, "purge", &purged)
            .contains("\"messages\":1")
    );
    assert!(
        neighbour
            .act(desk, "bounce", &waiting)
            .contains("\"messages\":1")
    );
}

/// Without a quota, the domain has the disks until they are tight.
fn fill_the_disks(desk: &Desk, nodes: &[Node]) {
    desk.must(&["domain", "set", NOISY, "--quota", "none"]);
    let mut replies = nodes
        .iter()
        .cycle()
        .take(200)
        .map(|node| Neighbour::get_mail(node, MESSAGE_BYTES));
    let taken = replies
        .by_ref()
        .take_while(|it| !it.starts_with("452 4.3.1"))
        .count();
    assert!((30..200).contains(&taken), "{taken} messages");
    // Its senders go on trying.
    let refused = replies
        .take(30)
        .filter(|it| it.starts_with("452 4.3.1"))
        .count();
    assert!(refused >= 10, "{refused} were refused");
}
