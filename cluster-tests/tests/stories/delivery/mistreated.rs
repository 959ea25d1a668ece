//! The customer's server is back, and mishandles the mail of nearly every mailbox, each in another way. The other
//! mailboxes get their mail at once. When the server works again, all mail arrives, once.

use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{MISTREATED, MisbehavingPrimary, send};

use crate::{BOB, DOMAIN, apart};

/// Mail that the server would take comes within that time, whatever happens to others.
const WAIT_MAX: Duration = Duration::from_secs(20);

const WELL_TREATED: [&str; 2] = ["ann", "joe"];

#[test]
#[ignore = "needs ops/test"]
fn mailboxes_that_the_server_mistreats_hold_up_no_other_and_lose_nothing() {
    apart(|| _ = mistreat());
}

#[test]
#[ignore = "only ops/soak runs it: it has a stopwatch"]
fn mail_for_the_other_mailboxes_comes_at_once() {
    apart(|| {
        let (waited, subject) = mistreat();
        assert!(waited <= WAIT_MAX, "{subject} waited {waited:?}");
    });
}

/// Returns the longest wait of a message that the server would take, and its subject.
fn mistreat() -> (Duration, String) {
    let mut longest = (Duration::ZERO, String::new());
    let misbehaving = MisbehavingPrimary::new();
    let sandbox = Sandbox::start(3, DOMAIN, misbehaving.address());
    let mut sent = Vec::new();
    let mut give = |mailbox: &str, number: usize| {
        let subject = format!("{mailbox} {number}");
        let to = format!("{mailbox}@{DOMAIN}");
        let node = ["n1", "n2", "n3"][number % 3];
        assert_eq!(
            send(sandbox.node(node).smtp, BOB, &to, &subject).code,
            250,
            "{subject}"
        );
        sent.push(subject.clone());
        (subject, Instant::now())
    };
    for number in 0..3 {
        for mailbox in MISTREATED {
            give(mailbox, number);
        }
    }
    // They wait behind all of that, and more comes while the server mistreats it.
    let mut waiting: Vec<_> = WELL_TREATED.map(|mailbox| give(mailbox, 0)).into();
    misbehaving.come_up();
    let up = Instant::now();
    for number in 1..4 {
        for (subject, given) in waiting.drain(..) {
            let came = wait_for(&subject, || {
                misbehaving.arrivals().get(&subject).map(|came| came[0].at)
            });
            longest = longest.max((came - given.max(up), subject));
        }
        for mailbox in MISTREATED {
            give(mailbox, 2 + number);
        }
        waiting.extend(WELL_TREATED.map(|mailbox| give(mailbox, number)));
    }

    misbehaving.calm_down();
    wait_for("all mail", || {
        sandbox.must("n1", &["mail", "deliver", "--domain", DOMAIN]);
        sleep(Duration::from_secs(2));
        let arrivals = misbehaving.arrivals();
        let is_here = |subject: &String| arrivals.contains_key(subject);
        sent.iter().all(is_here).then_some(())
    });
    for (subject, arrivals) in misbehaving.arrivals() {
        // Where the answer never came, the message is brought once more.
        let answered = arrivals.iter().filter(|it| it.is_answered).count();
        let once = answered <= 1 && arrivals.len() <= answered + 1;
        assert!(once, "{subject}: {arrivals:?}");
    }
    longest
}
