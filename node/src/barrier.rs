//! A node's part of the barrier for tests (`cluster-tests/src/harness/barrier.rs`). Only a sandbox has it.
//!
//! `GET /sandbox/round`, at the metrics port, reads the sandbox's clock, runs one pass of all periodic work, and
//! returns the node's log positions and clocks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use holdfast_admin::NodeState;
use holdfast_config::Config;
use holdfast_context::Cluster;
use holdfast_mail::Timestamp;
use holdfast_system::ticker::Tasks;
use serde_json::{Value, json};

/// After this time, the answer names the tasks that have not finished.
const PASS_TIME_MAX: Duration = Duration::from_secs(2);

/// Must be called before the periodic tasks start.
pub(super) fn route(config: &Config, node_state: &Arc<ArcSwap<NodeState>>) -> Router {
    let Some(clock) = config.sandbox_clock.clone() else {
        return Router::new();
    };
    let tasks = Tasks::of_the_process();
    let node_state = node_state.clone();
    let answer = move || {
        let node_state = node_state.load_full();
        let clock = clock.clone();
        async move {
            let NodeState::Member(cluster) = &*node_state else {
                let why = "this node is no member".to_owned();
                return Err((StatusCode::SERVICE_UNAVAILABLE, why));
            };
            let positions = pass(cluster, &clock, tasks).await;
            positions.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
        }
    };
    Router::new().route("/sandbox/round", get(answer))
}

async fn pass(cluster: &Cluster, clock: &Path, tasks: &Tasks) -> std::io::Result<Json<Value>> {
    holdfast_cluster::set_clock(clock)?;
    let applied = cluster.status().applied.map_or(0, |it| it.index);
    let unfinished = tasks.run_a_pass(PASS_TIME_MAX).await;
    let machine = holdfast_system::now();
    let ahead = |time: Timestamp| time.0.wrapping_sub(machine.0).cast_signed();
    Ok(Json(json!({
        "leads": cluster.is_acting_leader(),
        "applied_before": applied,
        "last_entry_after": cluster.status().last_log.map_or(0, |it| it.index),
        "clock_ahead_ms": ahead(holdfast_cluster::now()),
        "log_ahead_ms": ahead(cluster.time()),
        "unfinished": unfinished,
    })))
}
