//! The operators' console: the cluster, its problems and its domains in a browser, on an address of its own.
//!
//! The pages call `holdfast_operations` and `holdfast_reports`. They work without scripts. No page shows the body
//! of a message, and only an admin can download one (`download.rs`).
//!
//! A page needs a `page::Frame`, and only a signed-in operator has one (`session.rs`).

mod accounts;
mod actions;
mod domain_mail;
mod domain_page;
mod domains;
mod download;
mod drills;
mod findings;
mod markdown;
mod nodes;
mod overview;
mod page;
mod runbooks;
mod senders;
mod session;
mod single_sign_on;
mod trace;
mod traffic;

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_net::listen::Listener;
use holdfast_net::tls::WebServer;
use holdfast_operations::accounts::Authenticator;
use holdfast_operations::watch::Surveys;
use holdfast_system::compute::Pool;
use tokio_util::sync::CancellationToken;

use crate::costs::{self, PUBLIC, PUBLIC_FORM, SINGLE_SIGN_ON};
use crate::customer::account::sign_out;
use crate::web::cost::{Cost, Meter, Revocations};
use crate::web::{self, CONNECTIONS_MAX, Problem, Routes, Site, Spool, with_headers};
use findings::Finder;
use page::{Answer, Refusal};
use single_sign_on::LINK_PATH;
use traffic::Traffic;

/// The threads for requests. A search reads the names of all domains, and must not delay the threads that carry mail.
static REQUESTS: Pool = Pool::new(2, CONNECTIONS_MAX);

struct Console {
    cluster: Cluster,
    surveys: Arc<Surveys>,
    authenticator: Arc<Authenticator>,
    issuer: Option<single_sign_on::Issuer>,
    finder: Finder,
    traffic: Traffic,
    watch: nodes::Watch,
    sandbox_key: Option<String>,
}

/// What a node needs to serve the console.
pub struct Options {
    pub listener: Listener,
    pub config: holdfast_config::Console,
    /// The folder for temporary files.
    pub data_dir: PathBuf,
    /// Changes when the certificate is renewed.
    pub tls: Arc<ArcSwap<WebServer>>,
    pub authenticator: Arc<Authenticator>,
    pub surveys: Arc<Surveys>,
    pub sandbox_key: Option<String>,
}

/// Serves until `stop` is cancelled. A drained node goes on serving: operators watch its maintenance here.
pub fn run(options: Options, cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let console = Arc::new(Console {
            surveys: options.surveys,
            cluster,
            authenticator: options.authenticator,
            issuer: single_sign_on::Issuer::from_config(options.config),
            finder: Finder::default(),
            traffic: Traffic::default(),
            watch: nodes::Watch::default(),
            sandbox_key: options.sandbox_key,
        });
        let cluster = console.cluster.clone();
        let spool = Spool::new(options.data_dir, move || cluster.disk_spare());
        let site = Site {
            router: router(console.clone(), spool),
            requests: &REQUESTS,
            refusal: |problem| Refusal::from(problem).into_response(),
        };
        tokio::select! {
            () = web::serve(options.listener, options.tls, site, stop) => {}
            () = console.finder.serve(&console) => {}
            () = console.traffic.poll(&console.cluster) => {}
            () = console.watch.poll(&console.cluster) => {}
        }
    })
}

/// Operators are few, and their pages read all domains.
const PAGE: Cost = costs::LIST;

/// No form is longer than that of the sign-in.
const FORM: Cost = Cost {
    input: PUBLIC_FORM.input,
    ..costs::FORM
};

/// The answer is a whole message.
const DOWNLOAD: Cost = Cost {
    answer: costs::READING.answer,
    ..FORM
};

/// For the forms that stop a drill or end a session. Other forms cannot use up their rate limit.
const REVOCATION: Cost = Cost {
    revocations: Revocations::All,
    ..FORM
};

fn router(console: Arc<Console>, spool: Spool) -> Router {
    let pages = Routes::new()
        .route("/", get(overview::show), PAGE)
        .route("/problems", get(findings::show), PAGE)
        .route("/nodes/{name}", get(nodes::page::show), PAGE)
        .route("/domains", get(domains::list), PAGE)
        .route("/domains/{name}", get(domain_page::show), PAGE)
        .route("/domains/{name}/mail", get(domain_mail::show), PAGE)
        .route("/trace", get(trace::show), PAGE)
        .route("/senders", get(senders::list), PAGE)
        .route("/senders", post(senders::change), FORM)
        .route("/download", post(download::run), DOWNLOAD)
        .route("/accounts", get(accounts::list), PAGE)
        .route("/actions/{verb}", get(actions::ask), PAGE)
        .route("/actions/{verb}", post(actions::run), FORM)
        .route("/drills", get(drills::list), PAGE)
        .route("/drills/start", get(drills::ask), PAGE)
        .route("/drills/start", post(drills::start), FORM)
        .route("/drills/stop", post(drills::stop), REVOCATION)
        .route("/drills/{id}", get(drills::report), PAGE)
        .route("/runbooks", get(runbooks::list), PAGE)
        .route("/runbooks/{name}", get(runbooks::show), PAGE)
        .route("/sandbox/{key}/{account}", get(session::of_sandbox), PUBLIC)
        .route("/sign-in", get(session::form), PUBLIC)
        .route("/sign-in", post(session::sign_in), PUBLIC_FORM)
        .route("/sso", post(single_sign_on::check_code), PUBLIC_FORM)
        .route("/sso/begin", get(single_sign_on::begin), SINGLE_SIGN_ON)
        .route("/sso/return", get(single_sign_on::finish), SINGLE_SIGN_ON)
        .route(LINK_PATH, get(single_sign_on::show_link), PAGE)
        .route(LINK_PATH, post(single_sign_on::change_link), FORM);
    let always_served = Routes::new()
        .route(sign_out::PATH, post(session::sign_out), REVOCATION)
        .route(sign_out::NEXT_PATH, get(session::form), PUBLIC)
        .route("/console.css", get(page::style), PUBLIC)
        .route("/console.js", get(page::script), PUBLIC);
    let known = console.clone();
    (pages.into_router())
        .fallback(page::not_found)
        .layer(from_fn_with_state(console.clone(), refuse_while_behind))
        .merge(always_served.into_router())
        .layer(Meter::layer(spool, move |_, parts| {
            session::party(&known, parts)
        }))
        .layer(map_response(show_problem))
        .layer(map_response(with_headers))
        .with_state(console)
}

/// Renders the error of a middleware as a page of the console.
async fn show_problem(mut response: Response) -> Response {
    match response.extensions_mut().remove::<Problem>() {
        Some(problem) => Refusal::from(problem).into_response(),
        None => response,
    }
}

async fn refuse_while_behind(
    State(console): State<Arc<Console>>,
    request: Request,
    next: Next,
) -> Answer {
    console.cluster.may_answer_people().map_err(Problem::from)?;
    Ok(next.run(request).await)
}
