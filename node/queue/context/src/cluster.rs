//! The handle through which a node's tasks reach the Raft replica, the resolver, the history and their shared caches.

use std::any::Any;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use holdfast_cluster::PeerRequest;
use holdfast_ledger::query::{self, Leaving};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::{Domain, NodeId};
use holdfast_net::dns::Resolver;
use holdfast_net::tls::Identity;
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::fault_injector::FaultInjector;
use crate::history::History;
use crate::observe::Traces;
use crate::observe::activity::Activity;

/// Cheap to clone.
#[derive(Clone)]
pub struct Cluster(Arc<Shared>);

struct Shared {
    replica: holdfast_cluster::Replica,
    sources: Sources,
    fault_injector: FaultInjector,
    activity: Arc<Activity>,
    certificate: ArcSwapOption<Identity>,
    caches: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
    /// As in [`Service::live`](crate::service::Service::live).
    live: ArcSwapOption<BTreeSet<String>>,
}

/// The parts of a [`Cluster`] that the node sets up from its configuration.
pub struct Sources {
    /// Without a cache: each query goes to the name servers.
    pub resolver: Resolver,
    pub history: Option<History>,
    pub traces: Option<Traces>,
}

impl Deref for Cluster {
    type Target = holdfast_cluster::Replica;

    fn deref(&self) -> &holdfast_cluster::Replica {
        &self.0.replica
    }
}

impl Cluster {
    pub fn new(replica: holdfast_cluster::Replica, sources: Sources) -> Self {
        let fault_injector = FaultInjector::new(replica.me().id, replica.faults().clone());
        let activity = Arc::new(Activity::default());
        activity.clone().add_to_status(&replica);
        Self(Arc::new(Shared {
            replica,
            sources,
            fault_injector,
            activity,
            certificate: ArcSwapOption::empty(),
            caches: Mutex::default(),
            live: ArcSwapOption::empty(),
        }))
    }

    /// Whether this node is the leader, has a quorum and has applied the log. Work that runs once per cluster checks
    /// it.
    pub fn is_acting_leader(&self) -> bool {
        self.leader() == Some(self.me().id) && self.has_quorum() && self.is_current()
    }

    /// This node's one cache of the type `T`, which a higher crate defines. A static would not do, because a simulation
    /// runs several nodes in one process.
    pub fn cache<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut caches = self.0.caches.lock();
        let known = caches.iter().find_map(|it| it.clone().downcast().ok());
        known.unwrap_or_else(|| {
            let new = Arc::<T>::default();
            caches.push(new.clone());
            new
        })
    }

    pub fn live(&self) -> &ArcSwapOption<BTreeSet<String>> {
        &self.0.live
    }

    /// Registers the handler for the peer requests `R`. The handler gets a `Cluster` with each request and must not
    /// capture one: that reference cycle would keep the databases open.
    pub fn answer<R, F>(
        &self,
        answer: impl Fn(Self, NodeId, R::Message) -> F + Clone + Send + Sync + 'static,
    ) where
        R: PeerRequest,
        F: Future<Output = Result<R::Reply, String>> + Send,
    {
        let shared = Arc::downgrade(&self.0);
        self.0.replica.answer::<R, _>(move |from, request| {
            let shared = shared.upgrade();
            let answer = answer.clone();
            async move {
                let shared = shared.ok_or("the node is stopping")?;
                answer(Self(shared), from, request).await
            }
        });
    }

    /// True while this node stops, or is drained for maintenance. Then long sessions end, and their clients find
    /// another node.
    pub fn closing(&self, stop: &CancellationToken) -> watch::Receiver<bool> {
        let mut drained = self.drained();
        let stop = stop.clone();
        let (closing, is_closing) = watch::channel(self.is_drained());
        spawn(async move {
            loop {
                let is_stopping = stop.is_cancelled();
                let is_drained = *drained.borrow_and_update();
                closing.send_replace(is_stopping || is_drained);
                tokio::select! {
                    () = stop.cancelled(), if !is_stopping => {}
                    changed = drained.changed() => if changed.is_err() {
                        return;
                    },
                }
            }
        });
        is_closing
    }

    /// Reads the state on a thread of its own. A read of all domains would delay heartbeats and mail.
    pub async fn read_long<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn KvRead) -> Result<T, KvError> + Send + 'static,
    ) -> Result<T, KvError> {
        let view = self.view();
        let read = holdfast_system::blocking(move || read(&view)).await;
        read.map_err(|error| KvError(error.to_string()))?
    }

    /// Whether delivery for the domain is allowed now, by this node's copy of the ledger.
    pub fn may_leave(&self, domain: &Domain) -> Result<Leaving, KvError> {
        query::may_leave(&self.view(), domain, self.time())
    }

    pub fn resolver(&self) -> &Resolver {
        &self.0.sources.resolver
    }

    pub fn history(&self) -> Option<&History> {
        self.0.sources.history.as_ref()
    }

    pub fn traces(&self) -> Option<&Traces> {
        self.0.sources.traces.as_ref()
    }

    pub fn fault_injector(&self) -> &FaultInjector {
        &self.0.fault_injector
    }

    /// The public certificate of SMTP. `None`: there is only a self-signed one.
    pub fn certificate(&self) -> Option<Arc<Identity>> {
        self.0.certificate.load_full()
    }

    /// Sets the TLS client certificate for primaries that ask for one.
    pub fn set_certificate(&self, certificate: Option<Identity>) {
        self.0.certificate.store(certificate.map(Arc::new));
    }

    pub fn activity(&self) -> &Activity {
        &self.0.activity
    }
}
