//! Mail that cannot be delivered in time returns to its sender, once and not too late.

use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Behaviour, DISK_BYTES, DOMAINS, Run, in_its_own_world};

use crate::ALWAYS_TRIED;

const HOLD_MINUTES: u32 = 1;
/// How long before the end of the first message's time the leader is killed. It comes back after that time.
const BEFORE: Duration = Duration::from_secs(8);
const HEAL_TIME_MAX: Duration = Duration::from_secs(60);
/// How long the notifications may take. The node with the domain's lease may have been delivering, and a primary
/// has ten minutes for its last answer (RFC 5321 section 4.5.3.2.6). No sender is told before that.
const TELL_TIME_MAX: Duration = Duration::from_secs(13 * 60);

#[test]
#[ignore = "only ops/soak runs it: it takes 12 minutes; needs root"]
fn senders_are_told_when_the_time_is_over_and_not_before() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        run.hold_for_minutes(DOMAINS[0], HOLD_MINUTES);
        // After a lost answer, a message for this domain would stay queued for half an hour.
        run.primary_behaves(DOMAINS[1], Behaviour::Reliable);
        run.primary_comes_up(DOMAINS[1]);
        run.send(3);
        run.wait_for_acknowledged(60);
        run.stop_sending();
        sleep(Duration::from_secs(60 * u64::from(HOLD_MINUTES)) - BEFORE);
        let leader = run.leader();
        run.kill(&leader);
        sleep(BEFORE * 2);
        run.restart(&leader);
        run.sandbox.wait_until_healthy(HEAL_TIME_MAX);
        run.sandbox.wait_until_empty(TELL_TIME_MAX);
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["early or missing bounce"]].concat());
    });
}
