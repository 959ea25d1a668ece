//! A cluster of one node that delivers mail for `example.org`, for tests with real connections.

use std::path::Path;
use std::sync::Arc;

use holdfast_cluster::{now, random_id};
use holdfast_context::Cluster;
use holdfast_fixtures::node::{self, propose};
use holdfast_ledger::{Command, Reply, Route};
use holdfast_mail::{Address, Domain, Envelope, MessageId, Recipient};
use holdfast_net::dns::Resolver;
use holdfast_net::listen::Listener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::Options;

/// Mail goes to `primary`, as `route` says.
pub(super) async fn start(dir: &Path, primary: &Listener, route: Route) -> Cluster {
    let cluster = node::found(dir, holdfast_ledger::level::NEWEST).await;
    node::set_primary(&cluster, "example.org", primary.address().unwrap().port()).await;
    let domain = Domain::parse("example.org").unwrap();
    assert_eq!(
        propose(&cluster, Command::SetRoute { domain, route }).await,
        Reply::Done
    );
    cluster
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
    Arc::new(holdfast_fixtures::dns::silent())
}

/// Delivers until `stop` is cancelled.
pub(super) fn deliver(
    cluster: &Cluster,
    options: Options,
    stop: &CancellationToken,
) -> JoinHandle<()> {
    let delivery = crate::run(options, cluster.clone(), resolver(), stop.clone());
    tokio::spawn(delivery)
}
