//! Starts and stops the services of a cluster member. [`Node::start_services`] has the list.

mod adapters;
pub(crate) mod stages;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_admin::NodeState;
use holdfast_cluster::Stores;
use holdfast_config::Config;
use holdfast_context::{Cluster, Sources, history};
use holdfast_delivery as delivery;
use holdfast_inbound as inbound;
use holdfast_ledger::Command;
use holdfast_net::dns::Resolver;
use holdfast_operations::domains::check;
use holdfast_operations::pickup::request::PickupRequests;
use holdfast_operations::pickup::{atrn, finger};
use holdfast_operations::{acme, drill, readiness, watch};
use holdfast_portal::console;
use holdfast_transport::primary::{monitor, other_nodes};
use tokio::time::timeout;

use super::cluster_metrics::ClusterMetrics;
use super::error::ServeError;
use super::listeners::Listeners;
use super::node::Node;
use super::settings::{ClientSettings, LiveSettings};
use stages::InRehearsal::{Off, Runs};
use stages::{MemberServices, Services, Stage};

/// How long a node that has stopped its work waits for its removal. `membership::leave` times out sooner.
pub(super) const LEAVE_TIME_MAX: Duration = Duration::from_secs(120);

/// What a member needs to start. Whatever is missing is found before consensus starts.
pub(super) struct Prerequisites {
    pub(super) uncached: Resolver,
    pub(super) resolver: Resolver,
    pub(super) clients: ClientSettings,
    /// The configuration that `clients` was read from.
    pub(super) config: Config,
}

pub(super) struct RunningMember {
    pub(super) cluster: Cluster,
    pub(super) settings: LiveSettings,
    /// Resolves when the node is no longer a member, or cannot leave. The error says which.
    pub(super) ended: BoxFuture<'static, ServeError>,
}

impl Node {
    /// Starts consensus, and then the services. Only consensus can fail here.
    pub(super) async fn start_member(
        &mut self,
        stores: Stores,
        bootstrap: Option<Command>,
        ready: Prerequisites,
    ) -> Result<RunningMember, ServeError> {
        let config = self.config.load_full();
        let listener = self
            .listeners
            .cluster
            .take()
            .ok_or_else(ServeError::no_cluster_port)?;
        let sources = Sources {
            resolver: ready.uncached,
            history: self.history(&config.data_dir),
            traces: self.traces.clone(),
        };
        let options = self.cluster_options();
        let replica = holdfast_cluster::start(options, stores, listener, bootstrap);
        let cluster = Cluster::new(self.consensus.run(replica).await?, sources);
        check::answer_others(&cluster);
        let this = readiness::ThisNode {
            config: self.config.clone(),
            answers_acme: self.listeners.acme.is_some(),
            portal_port: self.listeners.portal_port(),
        };
        readiness::answer_others(&cluster, this);
        holdfast_context::fault_injector::answer_others(&cluster);
        history::answer_others(&cluster);
        tracing::info!(
            node = %cluster.me().id,
            name = config.name,
            region = config.region,
            "started"
        );

        // The cluster may have ordered a certificate.
        let clients = ClientSettings::read(&ready.config, Some(&cluster));
        let settings = LiveSettings::new(&config, &cluster, clients.unwrap_or(ready.clients));
        let relay = settings.delivery.relay_via.clone();
        other_nodes::answer_others(&cluster, &ready.resolver, relay);
        let cluster_metrics = ClusterMetrics {
            cluster: cluster.clone(),
            web: settings.portal_tls.clone(),
            surveys: self.admin.surveys.clone(),
        };
        self.metrics.register(|registry| {
            settings.delivery.counters.register(registry);
            registry.register_collector(Box::new(cluster_metrics));
        });
        let listeners = std::mem::take(&mut self.listeners);
        self.start_services(&cluster, &settings, ready.resolver, listeners);
        self.node_state
            .store(Arc::new(NodeState::Member(cluster.clone())));
        let ended = membership_ended(cluster.clone(), self.services.clone(), config);
        Ok(RunningMember {
            cluster,
            settings,
            ended: ended.boxed(),
        })
    }

    /// Everything that a member runs beside consensus.
    fn start_services(
        &self,
        cluster: &Cluster,
        settings: &LiveSettings,
        resolver: Resolver,
        mut listeners: Listeners,
    ) {
        let config = self.config.load();
        let services = MemberServices {
            services: &self.services,
            cluster,
        };
        let dns = Arc::new(resolver.clone());
        let requests = Arc::new(PickupRequests::default());

        services.start(Stage::Cluster, "monitor", Off, |stop| {
            monitor::run(cluster.clone(), dns.clone(), stop)
        });
        services.start(Stage::Cluster, "watch", Runs, |stop| {
            watch::run(cluster.clone(), self.admin.surveys.clone(), stop)
        });
        services.start(Stage::Cluster, "erasure", Runs, |stop| {
            holdfast_operations::erasure::run(cluster.clone(), stop)
        });
        if config.has_zone() {
            services.start(Stage::Cluster, "zones", Off, |stop| {
                watch::zones::run(cluster.clone(), dns.clone(), stop)
            });
        }
        services.start(Stage::Cluster, "orders", Off, |stop| {
            holdfast_operations::domains::contract::proof::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "cancellations", Off, |stop| {
            holdfast_operations::domains::contract::cancellation::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "signing", Off, |stop| {
            holdfast_operations::signing::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "recipients", Off, |stop| {
            holdfast_operations::domains::recipient_source::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "outage mails", Off, |stop| {
            holdfast_operations::inbox_links::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "issuers", Off, |stop| {
            holdfast_operations::accounts::issuer_check::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "drill", Off, |stop| {
            drill::run(cluster.clone(), dns.clone(), stop)
        });
        services.start(Stage::Cluster, "certificate", Off, |stop| {
            acme::run(cluster.clone(), dns.clone(), stop)
        });
        services.start(Stage::Cluster, "shared settings", Off, |stop| {
            holdfast_operations::maintenance::shared_settings::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "readiness", Off, |stop| {
            readiness::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "port 25", Off, |stop| {
            readiness::inbound::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "alarms", Off, |stop| {
            holdfast_reports::alarms::run(cluster.clone(), stop)
        });
        services.start(Stage::Cluster, "delivery", Off, |stop| {
            let mut options = settings.delivery.clone();
            options.notifier = Some(Arc::new(adapters::BrandedNotifier {
                resolver: dns.clone(),
            }));
            delivery::run(options, cluster.clone(), dns, stop)
        });

        // In a rehearsal of a restore, port 25 stays open and gives every client a temporary error.
        services.start(Stage::Clients, "inbound", Runs, |stop| {
            let dependencies = inbound::Dependencies {
                has_zones: config.has_zone(),
                cluster: cluster.clone(),
                pickup_requests: requests.clone(),
                resolver,
                logins: Some(Arc::new(adapters::SmtpLogins(self.authenticator.clone()))),
                metrics: self.metrics.clone(),
            };
            let options = settings.inbound.clone();
            let ports = listeners.take_inbound();
            let serving = inbound::run(options, dependencies, ports, stop);
            let cluster = cluster.clone();
            async move {
                serving.await;
                cluster.activity().close(true);
            }
        });
        if let Some(listener) = listeners.atrn {
            let context = atrn::OnDemand {
                name: config.smtp.name.clone(),
                cluster: cluster.clone(),
                tls: settings.atrn_tls.clone(),
                authenticator: self.authenticator.clone(),
                reversed: settings.delivery.reversed.clone(),
            };
            services.start(Stage::Clients, "atrn", Off, |stop| {
                atrn::run(context, listener, stop)
            });
        }
        if let Some(listener) = listeners.finger {
            services.start(Stage::Clients, "finger", Off, |stop| {
                finger::run(cluster.clone(), requests.clone(), listener, stop)
            });
        }
        if let Some(listener) = listeners.acme {
            services.start(Stage::Clients, "acme", Off, |stop| {
                acme::answer(cluster.clone(), listener, stop)
            });
        }
        if let Some(listener) = listeners.portal {
            let options = holdfast_portal::Options {
                data_dir: config.data_dir.clone(),
                listener,
                tls: settings.portal_tls.clone(),
                authenticator: self.authenticator.clone(),
                release: requests,
                password_reset: config.portal.password_reset,
                relay: settings.delivery.relay_via.clone(),
                inbound: settings.inbound.clone(),
                sandbox_key: config.sandbox_key.clone(),
            };
            services.start(Stage::Clients, "portal", Runs, |stop| {
                holdfast_portal::run(options, cluster.clone(), stop)
            });
        }
        if let Some(listener) = listeners.console {
            let options = console::Options {
                config: config.console.clone(),
                data_dir: config.data_dir.clone(),
                listener,
                tls: settings.portal_tls.clone(),
                authenticator: self.authenticator.clone(),
                surveys: self.admin.surveys.clone(),
                sandbox_key: config.sandbox_key.clone(),
            };
            services.start(Stage::Clients, "console", Runs, |stop| {
                console::run(options, cluster.clone(), stop)
            });
        }
        if let Some(listener) = listeners.admin {
            self.admin.serve_remote(listener, cluster);
        }
    }

    /// Stops in this order: no new mail, then no deliveries, then no consensus.
    pub(super) async fn stop_member(&self, member: RunningMember) {
        self.services.stop(Stage::Clients).await;
        self.services.stop(Stage::Cluster).await;
        member.cluster.stop().await;
    }
}

/// Resolves when this node is no longer a member, or cannot leave.
async fn membership_ended(cluster: Cluster, services: Services, config: Arc<Config>) -> ServeError {
    tokio::select! {
        () = cluster.was_removed() => ServeError::Removed(config.data_dir.clone()),
        () = removal_interrupted(&cluster, &services) => ServeError::NotRemoved(config.name.clone()),
    }
}

/// Stops the services when this node is about to be removed. Returns if the node is still a member long after that:
/// stopped services cannot be restarted, so the whole process must restart.
async fn removal_interrupted(cluster: &Cluster, services: &Services) {
    cluster.retiring().await;
    tracing::info!("this node is being removed: it accepts no new mail, and gives its leases back");
    services.stop(Stage::Cluster).await;
    cluster.retired();
    let removed = timeout(LEAVE_TIME_MAX, cluster.was_removed()).await;
    let me = cluster.me().id;
    let is_member =
        cluster.status().voter || cluster.members().iter().any(|member| member.id == me);
    if removed.is_ok() || !is_member {
        std::future::pending().await
    }
}
