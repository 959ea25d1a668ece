//! How operators and their programs observe this node: log, metrics, readiness, traces, and its state for systemd.

pub mod activity;
pub(crate) mod addresses;
mod blocked;
mod http;
mod journal;
mod log;
mod ready;
pub mod supervisor;
mod traces;
pub mod transfers;

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use holdfast_net::listen::Listener;
use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

pub use log::{reload_log, start_log};
pub use ready::Check;
pub use traces::Traces;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// All metrics of the process. Each feature registers its own when it starts.
#[derive(Clone)]
pub struct Metrics(Arc<Mutex<Registry>>);

impl Default for Metrics {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Registry::with_prefix("holdfast"))))
    }
}

impl Metrics {
    pub fn register(&self, add: impl FnOnce(&mut Registry)) {
        add(&mut self.0.lock());
    }

    fn text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        encode(&mut text, &self.0.lock())?;
        Ok(text)
    }

    /// Serves `/metrics` for Prometheus, `/livez` and `/readyz`, until `stop` is cancelled.
    ///
    /// `/livez` does not depend on the cluster, because a node that waits for a quorum must not be restarted.
    /// `/readyz` answers 503 while one of `checks` fails, and names it. `more` has further routes.
    pub async fn serve(
        self,
        listener: Listener,
        checks: impl Fn() -> Vec<Check> + Clone + Send + Sync + 'static,
        more: Router,
        stop: CancellationToken,
    ) {
        let ready = move |uri: Uri| {
            let answer = ready::answer(&checks(), ready::is_verbose(uri.query()));
            async move { answer }
        };
        let page = move || {
            // Some metrics are read from the database.
            let text = tokio::task::spawn_blocking({
                let metrics = self.clone();
                move || metrics.text()
            });
            async move {
                let text = text.await.map_err(drop).and_then(|text| text.map_err(drop));
                text.map(|text| ([(CONTENT_TYPE, OPEN_METRICS)], text))
                    .map_err(|()| axum::http::StatusCode::INTERNAL_SERVER_ERROR)
            }
        };
        let router = more
            .route("/metrics", get(page))
            .route("/livez", get(async || "ok\n"))
            .route("/readyz", get(ready));
        http::serve(listener, router, stop).await;
    }
}
