//! A node that loses the lease of a domain while the primary has a message that it did not answer yet.

use std::sync::Arc;
use std::time::Duration;

use holdfast_fixtures::node::{self, TIME_MAX};
use holdfast_fixtures::primary::Session;
use holdfast_ledger::{Command, Reply, Route};
use holdfast_mail::Domain;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::Destination;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::one_node;
use crate::domain_delivery::Finish;
use crate::domain_delivery::state::DeliveryState;
use crate::lease::Lease;
use crate::{Options, domain_delivery};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_the_primary_is_about_to_answer_does_not_arrive_again() {
    let dir = tempfile::tempdir().unwrap();
    let listener = node::any_port();
    let cluster = one_node::start(dir.path(), &listener, Route::default()).await;
    one_node::accept_message(&cluster, "").await;
    let domain = Domain::parse("example.org").unwrap();
    let acquire = Command::AcquireLease {
        domain: domain.clone(),
        node: cluster.me().id,
        ttl_ms: TIME_MAX.as_millis() as u64,
    };
    let Reply::Lease { epoch, .. } = node::propose(&cluster, acquire).await else {
        panic!("the lease is free");
    };
    let lease = Lease::new(epoch, Instant::now() + TIME_MAX);
    let destination = Destination {
        cluster: cluster.clone(),
        resolver: one_node::resolver(),
        domain,
        reversed: ReversedConnections::default(),
        relay: None,
    };
    let options = Options::default();
    let state = DeliveryState::new(destination, false, lease.clone(), &options);
    let state = Arc::new(state);
    let stop = CancellationToken::new();
    let delivery = tokio::spawn(domain_delivery::run(Arc::clone(&state), stop));

    let (stream, _) = timeout(TIME_MAX, listener.accept()).await.unwrap();
    let mut session = Session::greet(stream).await.unwrap();
    session.message().await.unwrap();
    lease.lose();
    // The delivery notices it before the answer comes.
    sleep(Duration::from_millis(300)).await;
    session.say("250 2.0.0 ok").await.unwrap();
    let finish = timeout(TIME_MAX, delivery).await.unwrap();
    assert_eq!(finish.unwrap(), Finish::LeaseLost);
    assert!(!state.has_mail().unwrap(), "it is recorded as delivered");
    drop(state);
    cluster.stop().await;
}
