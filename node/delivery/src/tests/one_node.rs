//! A cluster of one node that delivers mail for `example.org`, for tests with real connections.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::{WanProfile, now, random_id};
use holdfast_ledger::{Command, Member, Primary, Reply, Route};
use holdfast_mail::{Address, Domain, Envelope, MessageId, NodeId, Recipient};
use holdfast_net::dns::{Memory, Resolver};
use holdfast_net::listen::Listener;
use holdfast_net::node_finder::NodeFinder;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, Sources};
use crate::delivery::Options;

/// No step of a test takes longer.
pub(super) const TIME_MAX: Duration = Duration::from_secs(60);

pub(super) fn any_port() -> Listener {
    Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap()
}

/// Mail goes to `primary`, as `route` says.
pub(super) async fn start(dir: &Path, primary: &Listener, route: Route) -> Cluster {
    let listener = any_port();
    let member = Member {
        id: NodeId(0),
        name: "n1".into(),
        region: "here".into(),
        cluster_address: listener.address().unwrap().to_string(),
        smtp_name: "mx.holdfast.example".into(),
        smtp_address: "127.0.0.1:25".into(),
    };
    let options = holdfast_cluster::Options {
        data_dir: dir.to_owned(),
        member,
        finder: NodeFinder::default(),
        profile: WanProfile::Lan,
        snapshot_every: holdfast_cluster::SNAPSHOT_EVERY,
        disk_free_min: 0,
        fatal: Arc::new(|why| panic!("{why}")),
        flush_times: holdfast_storage::FlushTimes::default(),
    };
    let (identity, bootstrap) = holdfast_cluster::found(&options.member).unwrap();
    let stores = holdfast_cluster::create(&options, identity).await.unwrap();
    let replica = holdfast_cluster::start(options, stores, listener, Some(bootstrap)).await;
    let cluster = Cluster::new(replica.unwrap(), Sources::none());
    let domain = Domain::parse("example.org").unwrap();
    let set_domain = Command::SetDomain {
        domain: domain.clone(),
        primary: Primary {
            host: "127.0.0.1".into(),
            port: primary.address().unwrap().port(),
        },
        must_be_new: true,
        must_exist: false,
    };
    for command in [set_domain, Command::SetRoute { domain, route }] {
        assert_eq!(propose(&cluster, command).await, Reply::Done);
    }
    cluster
}

pub(super) async fn propose(cluster: &Cluster, command: Command) -> Reply {
    let deadline = Instant::now() + TIME_MAX;
    cluster.propose(command, deadline).await.unwrap()
}

/// Accepts a message that came from `client`.
pub(super) async fn accept_message(cluster: &Cluster, client: &str) {
    accept_text(cluster, client, "text").await;
}

/// The same, with this line as its content.
pub(super) async fn accept_text(cluster: &Cluster, client: &str, text: &str) {
    accept_for(cluster, "joe@example.org", client, text).await;
}

/// The same, for this recipient.
pub(super) async fn accept_for(cluster: &Cluster, to: &str, client: &str, text: &str) {
    let id = MessageId::new(now(), random_id());
    let mut body = cluster.bodies().begin(id);
    body.write(format!("{text}\r\n").into()).unwrap();
    let body = body.finish().await.unwrap();
    let recipients = vec![Recipient::new(Address::parse(to, false).unwrap())];
    let envelope = Envelope {
        received_at: now(),
        client: client.to_owned(),
        ..Envelope::new(body, recipients)
    };
    let reply = propose(cluster, Command::Accept { envelope }).await;
    assert!(matches!(reply, Reply::Accepted { .. }), "{reply:?}");
}

/// The primary is an address, so no DNS server is needed.
pub(super) fn resolver() -> Arc<Resolver> {
    let unused = "127.0.0.1:1".parse().unwrap();
    Arc::new(Resolver::new(&[unused], Memory::None).unwrap())
}

/// Delivers until `stop` is cancelled.
pub(super) fn deliver(
    cluster: &Cluster,
    options: Options,
    stop: &CancellationToken,
) -> JoinHandle<()> {
    tokio::spawn(crate::delivery::run(
        options,
        cluster.clone(),
        resolver(),
        stop.clone(),
    ))
}
