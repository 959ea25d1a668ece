//! Runs the services of a node, and stops them in order.
//!
//! ```text
//!   watchers ⊃ cluster ⊃ clients        stopping a stage also stops the stages inside it
//! ```
//!
//! A service ends when its stage is stopped. If it ends earlier, or panics, the process ends with that reason: a node
//! without its delivery, say, would look healthy and deliver nothing.

use std::sync::Arc;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_system::{spawn, vital};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a service may take to stop. Deliveries under way take 20 seconds at most, and then their leases are
/// released. Two stages that take this long are still faster than the 90 seconds after which systemd kills the process.
const STOP_TIME_MAX: Duration = Duration::from_secs(30);

/// When a service stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Stops first: accepts mail and answers customers.
    Clients,
    /// Stops next, while the node is still a member: delivers mail and does other work of the cluster.
    Cluster,
    /// Stops last: serves metrics and health checks.
    Watchers,
}

/// How often a node that has just joined checks whether it has the replicated state.
const STATE_POLL: Duration = Duration::from_millis(20);

/// What a service does in a cluster that is a rehearsal of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InRehearsal {
    /// The service only answers, or talks to other nodes.
    Runs,
    /// The service would send or fetch something, or let mail expire.
    Off,
}

/// The services of a member. Each says what it does in a rehearsal.
pub(crate) struct MemberServices<'a> {
    pub(crate) services: &'a Services,
    pub(crate) cluster: &'a Cluster,
}

impl MemberServices<'_> {
    /// As [`Services::start`]. `run` must do nothing before its future is polled.
    pub(crate) fn start<F>(
        &self,
        stage: Stage,
        name: &'static str,
        in_rehearsal: InRehearsal,
        run: impl FnOnce(CancellationToken) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        if in_rehearsal == InRehearsal::Runs {
            return self.services.start(stage, name, run);
        }
        let cluster = self.cluster.clone();
        self.services.start(stage, name, |stop| {
            let running = Box::pin(run(stop.clone()));
            async move {
                if stop.run_until_cancelled(is_rehearsal(cluster)).await == Some(false) {
                    return running.await;
                }
                // This closes the service's port.
                drop(running);
                stop.cancelled().await;
            }
        });
    }
}

/// Waits for the replicated state, which a node that has just joined does not have yet.
async fn is_rehearsal(cluster: Cluster) -> bool {
    let read = |view: &dyn KvRead| -> Result<Option<bool>, KvError> {
        query::cluster(view)?
            .map(|_| query::is_rehearsal(view))
            .transpose()
    };
    loop {
        let known = read(&cluster.view());
        match known {
            Ok(Some(is_rehearsal)) => return is_rehearsal,
            Ok(None) => tokio::time::sleep(STATE_POLL).await,
            Err(error) => {
                tracing::error!(%error, "a service cannot start, because the state cannot be read");
                tokio::time::sleep(STOP_TIME_MAX).await;
            }
        }
    }
}

/// The running services. Clones are cheap.
#[derive(Clone)]
pub(crate) struct Services {
    clients: Group,
    cluster: Group,
    watchers: Group,
    /// Ends the process.
    fatal: Arc<dyn Fn(String) + Send + Sync>,
}

/// The services of a stage.
#[derive(Clone)]
struct Group {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Group {
    fn new(stop: CancellationToken) -> Self {
        Self {
            stop,
            tasks: TaskTracker::new(),
        }
    }
}

impl Services {
    pub(crate) fn new(fatal: Arc<dyn Fn(String) + Send + Sync>) -> Self {
        let watchers = CancellationToken::new();
        let cluster = watchers.child_token();
        let clients = cluster.child_token();
        Self {
            clients: Group::new(clients),
            cluster: Group::new(cluster),
            watchers: Group::new(watchers),
            fatal,
        }
    }

    fn group(&self, stage: Stage) -> &Group {
        match stage {
            Stage::Clients => &self.clients,
            Stage::Cluster => &self.cluster,
            Stage::Watchers => &self.watchers,
        }
    }

    /// Starts a service. `run` gets the signal at which the service has to end.
    pub(crate) fn start<F>(
        &self,
        stage: Stage,
        name: &'static str,
        run: impl FnOnce(CancellationToken) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let Group { stop, tasks } = self.group(stage);
        let running = run(stop.clone());
        let stop = stop.clone();
        let fatal = self.fatal.clone();
        let watched = async move {
            let too_late = async {
                stop.cancelled().await;
                tokio::time::sleep(STOP_TIME_MAX).await;
            };
            tokio::select! {
                () = running => if !stop.is_cancelled() {
                    fatal(format!("the service `{name}` ended, although the node was not told to stop"));
                },
                () = too_late => tracing::warn!(
                    "the service `{name}` did not stop in time and was cut off; senders send again what was not \
                     acknowledged"
                ),
            }
        };
        spawn(tasks.track_future(vital(watched, self.fatal.clone())));
    }

    /// Stops the services of a stage, and of the stages inside it. Returns when those of the stage itself have ended.
    pub(crate) async fn stop(&self, stage: Stage) {
        let Group { stop, tasks } = self.group(stage);
        stop.cancel();
        tasks.close();
        tasks.wait().await;
    }
}

#[cfg(test)]
mod tests {

    use parking_lot::Mutex;
    use tokio::time::Instant;

    use super::*;

    /// Services, and what was said when the process had to end.
    fn services() -> (Services, Arc<Mutex<Vec<String>>>) {
        let reasons = Arc::new(Mutex::new(Vec::new()));
        let list = reasons.clone();
        let fatal = move |why| {
            list.lock().push(why);
        };
        (Services::new(Arc::new(fatal)), reasons)
    }

    #[tokio::test(start_paused = true)]
    async fn the_stages_stop_one_after_the_other() {
        let (services, reasons) = services();
        let ended = Arc::new(Mutex::new(Vec::new()));
        let stages = [
            (Stage::Watchers, "metrics", 1),
            (Stage::Cluster, "delivery", 10),
            (Stage::Clients, "portal", 5),
            (Stage::Clients, "inbound", 7),
        ];
        for (stage, name, seconds) in stages {
            let ended = ended.clone();
            services.start(stage, name, |stop| async move {
                stop.cancelled().await;
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                ended.lock().push(name);
            });
        }
        let begun = Instant::now();
        for (stage, seconds) in [
            (Stage::Clients, 7),
            (Stage::Cluster, 17),
            (Stage::Watchers, 18),
        ] {
            services.stop(stage).await;
            assert_eq!(begun.elapsed().as_secs(), seconds, "{stage:?}");
        }
        let order = ["portal", "inbound", "delivery", "metrics"];
        assert_eq!(*ended.lock(), order);
        assert_eq!(*reasons.lock(), [""; 0]);
    }

    /// A node that leaves its cluster takes no mail while it releases its leases.
    #[tokio::test(start_paused = true)]
    async fn stopping_the_work_of_the_cluster_stops_the_clients_too() {
        let (services, _) = services();
        let (stopped, is_stopped) = tokio::sync::oneshot::channel();
        services.start(Stage::Clients, "inbound", |stop| async move {
            stop.cancelled().await;
            stopped.send(()).unwrap();
        });
        services.stop(Stage::Cluster).await;
        is_stopped.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_that_ends_by_itself_ends_the_process_with_its_name() {
        let (services, reasons) = services();
        services.start(Stage::Cluster, "delivery", |_stop| async {});
        services.start(Stage::Clients, "portal", |_stop| async { panic!("a test") });
        tokio::time::sleep(Duration::from_secs(1)).await;
        let reasons = reasons.lock().join("\n");
        assert!(reasons.contains("`delivery` ended"), "{reasons}");
        assert!(reasons.contains("panicked"), "{reasons}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_that_does_not_stop_is_cut_off() {
        let (services, reasons) = services();
        services.start(Stage::Clients, "inbound", |_stop| std::future::pending());
        let begun = Instant::now();
        services.stop(Stage::Clients).await;
        assert!(begun.elapsed() >= STOP_TIME_MAX);
        assert_eq!(*reasons.lock(), [""; 0]);
    }
}
