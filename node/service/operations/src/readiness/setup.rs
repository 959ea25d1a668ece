//! The settings of each node, from its configuration file.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::join_all;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{Envelope, SetupRequest};
use holdfast_config::Config;
use holdfast_context::Cluster;
use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use holdfast_smtp::PORT;

pub use holdfast_cluster_proto::Setup;

use crate::maintenance::shared_settings;

pub(super) const BRING_BACK: &str = "see `holdfast status`, and start the node";

#[derive(Clone, Debug)]
pub struct Node {
    pub member: Member,
    /// The error says why the settings are not known. It does not name the node.
    pub setup: Result<Setup, String>,
}

#[derive(Clone)]
pub struct ThisNode {
    pub config: Arc<ArcSwap<Config>>,
    /// The file does not show these two, because systemd can pass the listeners too.
    pub answers_acme: bool,
    pub portal_port: Option<u16>,
}

type Registered = OnceLock<ThisNode>;

struct ShowSetup;

impl PeerRequest for ShowSetup {
    type Message = SetupRequest;
    type Reply = Setup;
    const METHOD: &'static str = "Setup";
    const TIME_MAX: Duration = Duration::from_secs(3);

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

pub(super) fn answer_others(cluster: &Cluster, this: ThisNode) {
    cluster.cache::<Registered>().get_or_init(|| this);
    cluster.answer::<ShowSetup, _>(|cluster, _: NodeId, _| async move { own(&cluster) });
}

/// Asks all members for their settings.
pub async fn nodes(cluster: &Cluster) -> Vec<Node> {
    let asks = cluster.members().into_iter().map(|member| async move {
        let setup = if member.id == cluster.me().id {
            own(cluster)
        } else {
            let asked = cluster.ask_unless_silent::<ShowSetup>(member.id, SetupRequest::default());
            asked.await.map_err(|_| "it does not answer".to_owned())
        };
        Node { member, setup }
    });
    join_all(asks).await
}

fn own(cluster: &Cluster) -> Result<Setup, String> {
    let this = this_node(cluster).ok_or("it is starting")?;
    let config = this.config.load_full();
    // A node that takes mail only on loopback is a sandbox, and the machine's addresses are not its own.
    let listen = &config.smtp.listen;
    let is_local = !listen.is_empty() && listen.iter().all(|it| it.ip().is_loopback());
    let sources = holdfast_net::connect::source_addresses();
    let sources = sources.iter().filter(|_| !is_local);
    Ok(Setup {
        source_addresses: sources.map(ToString::to_string).collect(),
        portal_url: shared_settings::portal_url(cluster),
        own_portal_url: config.portal_url(None, None),
        answers_acme: this.answers_acme,
        has_certificate_files: config.smtp.tls_cert.is_some(),
        relay: config.courier.relay_via.clone(),
        postmaster: config.smtp.postmaster.clone(),
        has_filters: Some(config.filters.rspamd.is_some() || !config.filters.blocklists.is_empty()),
    })
}

/// `None`: the node is starting.
pub(crate) fn this_node(cluster: &Cluster) -> Option<ThisNode> {
    cluster.cache::<Registered>().get().cloned()
}

pub(super) fn config(cluster: &Cluster) -> Option<Arc<Config>> {
    this_node(cluster).map(|this| this.config.load_full())
}

pub(super) fn has_zone(cluster: &Cluster) -> bool {
    config(cluster).is_some_and(|it| it.has_zone())
}

/// A sandbox that no sender could find, such as `holdfast dev`.
pub(super) fn is_playground(cluster: &Cluster) -> bool {
    config(cluster).is_none_or(|config| {
        let has_port = config.smtp.listen.iter().any(|it| it.port() == PORT);
        config.sandbox_clock.is_some() && !(has_port && config.has_zone())
    })
}
