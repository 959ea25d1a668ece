//! The operators' console: the cluster, its problems and its domains in a browser, on an address of its own.
//!
//! The pages show the reports of `holdfast_admin`, and the states of the domains. They work without
//! scripts. No page reads a message, so operators see no subject, header or body.
//!
//! A page needs a `page::Frame`, and only a signed-in operator has one (`session.rs`).

mod chart;
mod domain;
mod domains;
mod drills;
mod findings;
mod markdown;
mod nodes;
mod overview;
mod page;
mod runbooks;
mod session;
mod trace;
mod traffic;

use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use holdfast_member::Cluster;
use holdfast_net::listen::Listener;
use holdfast_net::tls::WebServer;
use holdfast_operations::accounts::Authenticator;
use holdfast_operations::watch::Surveys;
use holdfast_system::compute::Pool;
use tokio_util::sync::CancellationToken;

use crate::web::{self, CONNECTIONS_MAX, Problem, SIGN_IN_OCTETS_MAX, Site, with_headers};
use findings::Finder;
use page::{Answer, Refusal};
use traffic::Traffic;

/// Answers all requests. A search reads the names of all domains, so it does not run on the threads that carry mail.
static REQUESTS: Pool = Pool::new(2, CONNECTIONS_MAX);

/// What all pages use.
struct Console {
    cluster: Cluster,
    surveys: Arc<Surveys>,
    authenticator: Arc<Authenticator>,
    finder: Finder,
    traffic: Traffic,
}

/// What a node needs to serve the console.
pub struct Options {
    pub listener: Listener,
    /// Changes when the certificate is renewed.
    pub tls: Arc<ArcSwap<WebServer>>,
    pub authenticator: Arc<Authenticator>,
    pub surveys: Arc<Surveys>,
}

/// Serves until `stop` is cancelled. A drained node goes on serving: operators watch its maintenance here.
pub async fn run(options: Options, cluster: Cluster, stop: CancellationToken) {
    let console = Arc::new(Console {
        surveys: options.surveys,
        cluster,
        authenticator: options.authenticator,
        finder: Finder::default(),
        traffic: Traffic::default(),
    });
    let site = Site {
        router: router(console.clone()),
        requests: &REQUESTS,
        refusal: |problem| Refusal::from(problem).into_response(),
    };
    tokio::select! {
        () = web::serve(options.listener, options.tls, site, stop) => {}
        () = console.finder.serve(&console) => {}
        () = console.traffic.keep(&console.cluster) => {}
    }
}

fn router(console: Arc<Console>) -> Router {
    Router::new()
        .route("/", get(overview::show))
        .route("/problems", get(findings::show))
        .route("/domains", get(domains::list))
        .route("/domains/{name}", get(domain::show))
        .route("/trace", get(trace::show))
        .route("/drills", get(drills::list))
        .route("/drills/start", get(drills::ask).post(drills::start))
        .route("/drills/stop", post(drills::stop))
        .route("/drills/{id}", get(drills::report))
        .route("/runbooks", get(runbooks::list))
        .route("/runbooks/{name}", get(runbooks::show))
        .route("/sign-in", get(session::form).post(session::sign_in))
        .route("/sign-out", post(session::sign_out))
        .fallback(page::not_found)
        .layer(from_fn_with_state(console.clone(), refuse_while_behind))
        .route("/console.css", get(page::style))
        .route("/console.js", get(page::script))
        // No form is longer than that of the sign-in.
        .layer(DefaultBodyLimit::max(SIGN_IN_OCTETS_MAX))
        .layer(map_response(with_headers))
        .with_state(console)
}

async fn refuse_while_behind(
    State(console): State<Arc<Console>>,
    request: Request,
    next: Next,
) -> Answer {
    console.cluster.may_answer_people().map_err(Problem::from)?;
    Ok(next.run(request).await)
}
