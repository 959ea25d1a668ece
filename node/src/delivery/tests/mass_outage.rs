//! More primaries are away than a node probes.

use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::{Command, Route, query};
use holdfast_mail::Domain;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::one_node::{self, TIME_MAX};
use crate::delivery::Options;
use crate::delivery::scheduler::Scheduler;
use crate::primary::health;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_domain_beyond_the_limit_leaves_room_and_is_tried_at_once_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let listener = one_node::any_port();
    let cluster = one_node::start(dir.path(), &listener, Route::default()).await;
    let domain = Domain::parse("example.org").unwrap();
    one_node::accept_message(&cluster, "").await;
    let options = Options {
        probed: Arc::new(Semaphore::new(0)),
        ..Options::default()
    };
    let stop = CancellationToken::new();
    let delivery = one_node::deliver(&cluster, options, &stop);
    drop(timeout(TIME_MAX, listener.accept()).await.unwrap());
    let has_lease = || query::lease(&cluster.view(), &domain).unwrap().is_some();
    let released = async {
        while has_lease() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIME_MAX, released).await.expect("it leaves room");
    assert!(
        health::is_recorded_down(&cluster, &domain),
        "the probation begins again"
    );

    one_node::accept_message(&cluster, "").await;
    let early = timeout(Duration::from_secs(1), listener.accept()).await;
    assert!(early.is_err(), "new mail is no reason for another attempt");
    let via = "etrn".to_owned();
    one_node::propose(&cluster, Command::Flush { domain, via }).await;
    drop(timeout(TIME_MAX, listener.accept()).await.unwrap());
    stop.cancel();
    delivery.await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_tasks_run_while_thousands_of_domains_are_considered() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = one_node::start(dir.path(), &one_node::any_port(), Route::default()).await;
    let resolver = Arc::new(crate::cluster::Sources::none().resolver);
    let mut scheduler = Scheduler::new(Options::default(), cluster.clone(), resolver);
    let domain = |number| Domain::parse(&format!("d{number}.example")).unwrap();
    let domains: Vec<Domain> = (0..3000).map(domain).collect();
    let mut work = std::pin::pin!(scheduler.consider_all(&domains));
    let mut pauses = 0;
    while futures::poll!(&mut work).is_pending() {
        pauses += 1;
    }
    assert!(pauses >= domains.len() / 100, "{pauses}");
    cluster.stop().await;
}
