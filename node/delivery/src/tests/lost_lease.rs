//! A node that loses the lease of a domain while the primary has a message that it did not answer yet.

use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::{Command, Reply, Route};
use holdfast_mail::Domain;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::one_node;
use super::one_node::TIME_MAX;
use crate::delivery::Options;
use crate::delivery::domain_delivery;
use crate::delivery::domain_delivery::Finish;
use crate::delivery::lease::Lease;
use crate::delivery::state::DeliveryState;
use crate::primary::reversed::ReversedConnections;
use crate::primary::target::Destination;

/// Says this reply, and then `250`, until the client has sent a line like `last`.
async fn talk(stream: &mut BufReader<TcpStream>, mut reply: &str, last: &str) {
    loop {
        let text = format!("{reply}\r\n");
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        if line.trim_end() == last {
            return;
        }
        reply = "250 2.0.0 ok";
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_the_primary_is_about_to_answer_does_not_arrive_again() {
    let dir = tempfile::tempdir().unwrap();
    let listener = one_node::any_port();
    let cluster = one_node::start(dir.path(), &listener, Route::default()).await;
    one_node::accept_message(&cluster, "").await;
    let domain = Domain::parse("example.org").unwrap();
    let acquire = Command::AcquireLease {
        domain: domain.clone(),
        node: cluster.me().id,
        ttl_ms: TIME_MAX.as_millis() as u64,
    };
    let Reply::Lease { epoch, .. } = one_node::propose(&cluster, acquire).await else {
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
    let mut stream = BufReader::new(stream);
    talk(&mut stream, "220 primary.example", "DATA").await;
    stream.write_all(b"354 go on\r\n").await.unwrap();
    let mut line = String::new();
    while line != ".\r\n" {
        line.clear();
        stream.read_line(&mut line).await.unwrap();
    }
    lease.lose();
    // The delivery notices it before the answer comes.
    sleep(Duration::from_millis(300)).await;
    stream.write_all(b"250 2.0.0 ok\r\n").await.unwrap();
    let finish = timeout(TIME_MAX, delivery).await.unwrap();
    assert_eq!(finish.unwrap(), Finish::LeaseLost);
    assert!(!state.has_mail().unwrap(), "it is recorded as delivered");
    drop(state);
    cluster.stop().await;
}
