//! A node that was away while many messages came and were delivered.

use futures::future::join_all;
use holdfast_ledger::{AttemptResult, AttemptStatus, Command, Reply, query};
use holdfast_mail::{Domain, MessageId};

use crate::Replica;
use crate::simulation::Simulation;
use crate::simulation::faults::Kind;
use crate::simulation::quiet::{DOMAIN, undelivered};
use crate::simulation::senders::propose;
use crate::simulation::template::template;

/// So many that 16 questions at a time take longer than entries may wait for their bodies.
const MESSAGES: usize = 900;

/// Outcomes in one command.
const OUTCOMES: usize = 100;

/// Time for some round trips, milliseconds.
const CATCH_UP_MS_MAX: u64 = 20_000;

#[test]
fn a_distant_node_catches_up_with_many_messages_that_were_delivered_without_it() {
    let template = template();
    let mut simulation = Simulation::on_three_continents(&template, 2);
    let [leader, _, away] = simulation.roles(&template);
    simulation.strike(Kind::Isolate { host: away, ms: 0 });
    let delivered = simulation.on(leader, 90_000, |replica| async move {
        let messages = join_all((0..MESSAGES).map(|_| accepted(replica.clone()))).await;
        let messages: Vec<MessageId> = messages.into_iter().flatten().collect();
        deliver(&replica, &messages).await;
        messages.len()
    });
    assert_eq!(delivered, Some(MESSAGES));
    let all = simulation.replica(leader).and_then(|it| {
        assert_eq!(query::total(&it.view()).unwrap().messages, 0);
        applied(&it)
    });

    simulation.switch.heal();
    let has_caught_up = |it: &Simulation| applied(&it.replica(away).unwrap()) >= all;
    let came = simulation.until(CATCH_UP_MS_MAX, has_caught_up);
    simulation.end();
    assert!(came);
}

fn applied(replica: &Replica) -> Option<u64> {
    replica.0.applied.borrow().map(|id| id.index)
}

async fn accepted(replica: Replica) -> Option<MessageId> {
    Some(undelivered(replica, 7).await?.id)
}

pub(crate) async fn deliver(replica: &Replica, messages: &[MessageId]) {
    let domain = Domain::parse(DOMAIN).unwrap();
    let node = replica.me().id;
    let acquire = Command::AcquireLease {
        domain: domain.clone(),
        node,
        ttl_ms: 60_000,
    };
    let Ok(Reply::Lease { epoch, .. }) = propose(replica, acquire).await else {
        panic!("no other node has the lease");
    };
    for messages in messages.chunks(OUTCOMES) {
        let outcomes = messages.iter().map(|message| AttemptResult {
            message: *message,
            recipient: 0,
            verdict: AttemptStatus::Delivered,
            reply: "250 2.0.0 taken".into(),
            is_by_filter: false,
            is_client_named: false,
        });
        let settle = Command::Settle {
            domain: domain.clone(),
            node,
            epoch,
            outcomes: outcomes.collect(),
        };
        let settled = propose(replica, settle).await;
        assert!(matches!(settled, Ok(Reply::Done)), "{settled:?}");
    }
}
