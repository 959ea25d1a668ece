//! More domains wait for their primaries than a node probes. The waits end before a postponed domain is retried.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_fixtures::node::{self, TIME_MAX, until};
use holdfast_fixtures::primary::Session;
use holdfast_ledger::{Command, Route, query};
use holdfast_mail::Domain;
use holdfast_net::TcpConnection;
use holdfast_transport::primary::health;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::one_node;
use crate::Options;
use crate::scheduler::Scheduler;
use crate::servers::probes::Probes;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_domain_beyond_the_limit_leaves_room_and_is_tried_at_once_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let listener = node::any_port();
    let cluster = one_node::start(dir.path(), &listener, Route::default()).await;
    let domain = Domain::parse("example.org").unwrap();
    one_node::accept_message(&cluster, "").await;
    let options = Options {
        probes: Probes::new(0),
        ..Options::default()
    };
    let stop = CancellationToken::new();
    let delivery = one_node::deliver(&cluster, options, &stop);
    drop(timeout(TIME_MAX, listener.accept()).await.unwrap());
    let has_lease = || query::lease(&cluster.view(), &domain).unwrap().is_some();
    until(60, "it leaves room", || !has_lease()).await;
    assert!(
        health::is_recorded_down(&cluster, &domain),
        "the probation begins again"
    );

    one_node::accept_message(&cluster, "").await;
    let early = timeout(Duration::from_secs(1), listener.accept()).await;
    assert!(early.is_err(), "new mail is no reason for another attempt");
    let via = "etrn".to_owned();
    node::propose(&cluster, Command::Flush { domain, via }).await;
    drop(timeout(TIME_MAX, listener.accept()).await.unwrap());
    stop.cancel();
    delivery.await.unwrap();
    cluster.stop().await;
}

/// A server with many domains. While it is down, it closes each connection at once.
struct Provider {
    port: u16,
    is_up: Arc<AtomicBool>,
    connections: Arc<AtomicUsize>,
    _task: AbortOnDropHandle<()>,
}

impl Provider {
    fn down() -> Self {
        let listener = node::any_port();
        let port = listener.address().unwrap().port();
        let is_up = Arc::<AtomicBool>::default();
        let connections = Arc::<AtomicUsize>::default();
        let up = is_up.clone();
        let counted = connections.clone();
        let task = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await;
                counted.fetch_add(1, Ordering::Relaxed);
                if up.load(Ordering::Relaxed) {
                    tokio::spawn(accept_all(stream));
                }
            }
        });
        Self {
            port,
            is_up,
            connections,
            _task: AbortOnDropHandle::new(task),
        }
    }

    async fn serve(&self, cluster: &Cluster, domain: &Domain) {
        node::set_primary(cluster, domain.as_str(), self.port).await;
    }
}

async fn accept_all(stream: TcpConnection) -> std::io::Result<()> {
    let mut session = Session::greet(stream).await?;
    loop {
        session.message().await?;
        session.say("250 ok").await?;
    }
}

/// 40 domains have mail for a server that is down. Returns them, those that probe it first.
async fn outage(cluster: &Cluster, provider: &Provider) -> Vec<Domain> {
    let domain = |number| Domain::parse(&format!("d{number}.example")).unwrap();
    let mut domains: Vec<Domain> = (0..40).map(domain).collect();
    for domain in &domains {
        provider.serve(cluster, domain).await;
        one_node::accept_for(cluster, &format!("joe@{domain}"), "", "text").await;
    }
    let has_lease = |domain: &Domain| query::lease(&cluster.view(), domain).unwrap().is_some();
    let is_known = |domain: &Domain| has_lease(domain) || health::is_recorded_down(cluster, domain);
    until(60, "only a few domains keep their leases", || {
        domains.iter().all(is_known) && domains.iter().filter(|it| has_lease(it)).count() == 4
    })
    .await;
    domains.sort_by_key(|domain| !has_lease(domain));
    domains
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_domains_of_a_server_share_its_probes_and_all_get_their_mail_when_it_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = one_node::start(dir.path(), &node::any_port(), Route::default()).await;
    let stop = CancellationToken::new();
    let provider = Provider::down();
    let delivery = one_node::deliver(&cluster, Options::default(), &stop);
    let domains = outage(&cluster, &provider).await;
    let before = provider.connections.load(Ordering::Relaxed);
    sleep(Duration::from_secs(4)).await;
    let probes = provider.connections.load(Ordering::Relaxed) - before;
    assert!(probes < domains.len(), "{probes}");

    provider.is_up.store(true, Ordering::Relaxed);
    let queued = || query::total(&cluster.view()).unwrap().messages;
    until(60, "all mail arrives", || queued() == 0).await;
    stop.cancel();
    delivery.await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_domains_take_over_the_probes_of_those_that_move_to_another_server() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = one_node::start(dir.path(), &node::any_port(), Route::default()).await;
    let stop = CancellationToken::new();
    let old = Provider::down();
    let new = Provider::down();
    let delivery = one_node::deliver(&cluster, Options::default(), &stop);
    let domains = outage(&cluster, &old).await;
    for domain in &domains[..4] {
        new.serve(&cluster, domain).await;
    }
    let connections = || new.connections.load(Ordering::Relaxed);
    until(60, "they probe the new server", || connections() >= 8).await;

    old.is_up.store(true, Ordering::Relaxed);
    let queued = || query::total(&cluster.view()).unwrap().messages;
    until(60, "the mail of the others arrives", || queued() == 4).await;
    stop.cancel();
    delivery.await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_tasks_run_while_thousands_of_domains_are_considered() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = one_node::start(dir.path(), &node::any_port(), Route::default()).await;
    let resolver = one_node::resolver();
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
