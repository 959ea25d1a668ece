//! Starts and stops a node.
//!
//! ```text
//!   serve ─► Node::prepare     ports, metrics, admin socket; the node answers operators from here on
//!         ─► Node::run         opens the data, and reacts to signals and operators until the end
//!              ├─ join.rs      the node founds a cluster or joins one, unless it is a member already
//!              └─ services/    consensus, on threads of its own, and then the list of services
//! ```
//!
//! A node stops in this order: services that clients connect to, services that work for the cluster, consensus, and
//! last the metrics (`services/stages.rs`). So new mail stops before deliveries do, and the node is a member until its
//! leases are released.
//!
//! | question | file |
//! |---|---|
//! | What starts when, and what stops first? | `services/`, `cluster/src/raft/stoppable.rs` |
//! | Where is a metric counted? | `metrics.rs` in the folder of the feature, `cluster_metrics/mod.rs` |
//! | How does the queue get logins and notices? | `services/adapters.rs` |
//! | Which ports open, and when is the node ready? | `listeners.rs`, `readiness.rs` |
//! | What changes without a restart? | `reload.rs`, `settings.rs`, `certificate.rs` |

mod barrier;
mod certificate;
mod cluster_metrics;
mod cluster_options;
mod consensus_threads;
mod error;
mod join;
mod join_progress;
mod listeners;
mod node;
pub mod permissions;
mod readiness;
mod reload;
mod services;
mod settings;
#[cfg(test)]
mod tests;

use std::path::Path;

use futures::future::BoxFuture;
use holdfast_config::Config;
use holdfast_context::observe::{self, supervisor};
use holdfast_net::authority;
use holdfast_storage::Severity;
use holdfast_system::open_files;

pub use cluster_options::offline_options;
pub use error::ServeError;
use node::Node;

/// Runs the node that the file at `path` describes, until SIGTERM or SIGINT.
pub fn serve(path: &Path) -> BoxFuture<'_, Result<(), ServeError>> {
    Box::pin(async move {
        let config = Config::read(path)?;
        observe::start_log(&config.log).map_err(ServeError::Threads)?;
        let outcome = run(path, config).await;
        holdfast_system::log::flush();
        outcome
    })
}

async fn run(path: &Path, config: Config) -> Result<(), ServeError> {
    supervisor::wait_if_restarted().await;
    if let Err(error) = open_files::raise_limit() {
        tracing::warn!("the limit of open files stays as it is: {error}");
    }
    open_files::have_room_for(config.limits.connections_max)?;
    apply_sandbox_settings(&config)?;
    let outcome = match Node::prepare(path, config) {
        Ok(node) => node.run().await,
        Err(error) => Err(error),
    };
    if let Err(error) = &outcome
        && let Severity::Waits(what) = Severity::from_error(&error.to_string())
    {
        tracing::error!("this node starts again: {what}. {error}");
        supervisor::restart();
    }
    outcome
}

fn apply_sandbox_settings(config: &Config) -> Result<(), ServeError> {
    if let Some(path) = config.sandbox_clock.clone() {
        holdfast_cluster::follow_clock(path.clone())
            .map_err(|error| ServeError::Clock { path, error })?;
    }
    if let Some(seconds) = config.sandbox_certificate_life_seconds {
        authority::shorten_certificate_life(seconds.into());
    }
    if let Some(level) = config.sandbox_level {
        holdfast_cluster::level::pretend(level);
    }
    Ok(())
}
