//! All that a node serves over HTTPS. `templates/` has the HTML, in folders with the same names.
//!
//! | site | for | its routes are in |
//! |---|---|---|
//! | `customer/` | a customer's account, which manages domains and their mail | `customer/mod.rs` |
//! | `inbox/` | one person, who reads and answers mail during an outage | `inbox/mod.rs` |
//! | `api/` | customers' programs, and billing systems | `api/mod.rs`, `api/provider/mod.rs` |
//! | `console/` | operators, on a port of its own | `console/mod.rs` |
//!
//! | shared by sites | |
//! |---|---|
//! | `web/` | the HTTPS server, forms, errors, and the enforcement of limits |
//! | `costs.rs` | the limits of each kind of route: rate, size and memory |
//! | `page/` | frame, style and brand of the customers' pages and the inboxes |
//! | `domain_status/` | the facts about a domain that pages and API show |
//! | `reading/` | decides who may read a message's content, and shows it |
//! | `single_sign_on/` | sign-in through a company's OpenID Connect issuer |
//! | `sandbox.rs` | sign-in without a password, for `holdfast dev --tour` |
//!
//! Every node serves the same pages. They show the replicated state, and change it through the Raft log. The session is
//! a signed cookie, so any node can continue it. Pages work without scripts.

mod api;
pub mod console;
mod costs;
mod customer;
mod domain_status;
mod inbox;
mod page;
mod reading;
mod sandbox;
mod single_sign_on;
mod web;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderValue, Request, header};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_inbound as inbound;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_net::listen::Listener;
use holdfast_net::rate_limit::RateLimit;
use holdfast_net::tls::WebServer;
use holdfast_operations::accounts::oidc::RelyingParty;
use holdfast_operations::accounts::reset::Resets;
use holdfast_operations::accounts::{Authenticator, SessionKey};
use holdfast_operations::mail_search::{Tally, expire_index};
use holdfast_operations::pickup::request::PickupRequests;
use holdfast_system::compute::Pool;
use holdfast_system::spawn;
use holdfast_transport::primary::relay::Relay;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::web::cost::Meter;
use crate::web::{CONNECTIONS_MAX, Client, Problem, Routes, Site, Spool, with_headers};
use api::failure;
use costs::{LOGO, PUBLIC};
use customer::account::{sign_in, sign_out};
use customer::session;
use domain_status::cache::Cache;
use domain_status::copies::Copies;
use domain_status::grace;
use domain_status::replies;
use page::brand;

/// The thread pool for requests. A client chooses the size of a form, a list or a search, so this work stays off the
/// threads that carry mail. A connection has one request at a time.
static REQUESTS: Pool = Pool::new(4, CONNECTIONS_MAX);

/// The limit per minute for the uses of one invitation or link, whose public routes count only by IP address. It also
/// limits the searches of one inbox.
const USES_MAX: u32 = 60;

/// How soon an open page ends when its node has fallen behind.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The state that all handlers of the customers' pages, the inboxes and the API share.
struct Portal {
    cluster: Cluster,
    sandbox_key: Option<String>,
    authenticator: Arc<Authenticator>,
    release: Arc<PickupRequests>,
    relying_party: RelyingParty,
    /// `None`: the provider has turned "Forgot password" off.
    resets: Option<Arc<Resets>>,
    copies: Copies,
    tallies: Cache<Domain, Tally>,
    /// Keyed by domain, start of the grace, and queue lifetime.
    graces: Cache<(Domain, u64, Option<Duration>), Option<grace::Grace>>,
    /// The settings in force for mail that arrives.
    inbound: Arc<ArcSwap<inbound::Options>>,
    /// Counts for [`USES_MAX`], by account or inbox.
    uses: Mutex<RateLimit<String>>,
    /// Checks of a domain's DNS.
    checks: Mutex<RateLimit<Domain>>,
    /// Test messages to a domain's primary.
    tests: Mutex<RateLimit<Domain>>,
    dmarc: replies::DmarcCache,
    previews: Arc<reading::preview::Previews>,
    colleagues: Cache<Domain, Arc<[inbox::address_book::Contact]>>,
    /// True while the node stops, is drained or is behind. Open pages then connect to another node.
    stopping: watch::Receiver<bool>,
}

impl Portal {
    /// The portal's base URL, for links. A node that serves the portal always has one.
    fn url(&self) -> String {
        holdfast_operations::maintenance::shared_settings::portal_url(&self.cluster)
            .unwrap_or_default()
    }
}

/// What a node needs to serve the portal.
pub struct Options {
    pub listener: Listener,
    /// The folder for temporary files.
    pub data_dir: PathBuf,
    /// Changes when the configuration is read again.
    pub inbound: Arc<ArcSwap<inbound::Options>>,
    /// Changes when the certificate is renewed.
    pub tls: Arc<ArcSwap<WebServer>>,
    pub authenticator: Arc<Authenticator>,
    pub release: Arc<PickupRequests>,
    pub password_reset: bool,
    /// The relay for mail to other domains.
    pub relay: Option<Arc<Relay>>,
    pub sandbox_key: Option<String>,
}

/// Serves until `stop` is cancelled, and then finishes what is in progress.
pub fn run(options: Options, cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let copies = Copies::default();
        let _asking = AbortOnDropHandle::new(spawn(copies.clone().poll(cluster.clone())));
        let _tidying = AbortOnDropHandle::new(spawn(expire_index(cluster.clone())));
        let previews = Arc::<reading::preview::Previews>::default();
        let _expiring = AbortOnDropHandle::new(spawn(previews.clone().expire()));
        let closing = cluster.closing(&stop);
        let (to_pages, stopping) = watch::channel(*closing.borrow());
        let ending = end_open_pages(cluster.clone(), closing, to_pages);
        let _ending = AbortOnDropHandle::new(spawn(ending));
        let resets = Resets::new(cluster.clone(), options.relay, stop.clone());
        let portal = Arc::new(Portal {
            resets: options.password_reset.then_some(resets),
            stopping,
            sandbox_key: options.sandbox_key,
            cluster,
            authenticator: options.authenticator,
            release: options.release,
            relying_party: RelyingParty::default(),
            copies,
            tallies: Cache::new(),
            graces: Cache::new(),
            inbound: options.inbound,
            uses: Mutex::default(),
            checks: Mutex::default(),
            tests: Mutex::default(),
            dmarc: replies::DmarcCache::default(),
            previews,
            colleagues: Cache::new(),
        });
        let cluster = portal.cluster.clone();
        let spool = Spool::new(options.data_dir, move || cluster.disk_spare());
        let site = Site {
            router: router(portal, spool),
            requests: &REQUESTS,
            refusal: page::of_problem,
        };
        web::serve(options.listener, options.tls, site, stop).await;
    })
}

/// Keeps [`Portal::stopping`] up to date.
async fn end_open_pages(
    cluster: Cluster,
    mut closing: watch::Receiver<bool>,
    stopping: watch::Sender<bool>,
) {
    loop {
        let is_now = *closing.borrow_and_update() || cluster.may_answer_people().is_err();
        stopping.send_if_modified(|was| std::mem::replace(was, is_now) != is_now);
        if let Ok(Err(_)) = tokio::time::timeout(CHECK_EVERY, closing.changed()).await {
            return;
        }
    }
}

/// Resolves when the node stops, is drained or falls behind.
async fn until_stopping(stop: &mut watch::Receiver<bool>) {
    let _sender_gone = stop.wait_for(|stop| *stop).await;
}

impl Portal {
    fn count_use(&self, who: &str) -> Result<(), Problem> {
        let may = RateLimit::within(
            &self.uses,
            who.to_owned(),
            Duration::from_secs(60),
            USES_MAX,
        );
        may.then_some(()).ok_or(Problem::TooOften)
    }

    /// The key that signs sessions. A node that has just joined does not have it yet.
    fn session_key(&self) -> Result<SessionKey, Problem> {
        let key = session_key(&self.cluster.view())?;
        key.ok_or_else(|| {
            Problem::Unable(
                "this server has just joined, and does not have all data yet".to_owned(),
            )
        })
    }
}

/// Derived for each request, because the cluster's certificate authority can be rotated. The old authority's key may be
/// on a discarded disk, and must not sign sessions any more.
fn session_key(view: &dyn KvRead) -> Result<Option<SessionKey>, KvError> {
    let known = query::cluster(view)?;
    Ok(known.map(|known| SessionKey::new(&known.ca_key)))
}

fn routes() -> Routes<Arc<Portal>> {
    customer::routes()
        .merge(inbox::routes())
        .merge(single_sign_on::routes())
        .route("/sandbox/{key}/{account}", get(sandbox::portal), PUBLIC)
        .route(
            "/sandbox/{key}/{account}/inbox",
            get(sandbox::inbox),
            PUBLIC,
        )
        .nest("/api/v1", api::router())
        .route("/brand.css", get(brand::style), PUBLIC)
        .route("/logo", get(brand::logo), LOGO)
        .route("/style.css", get(page::style), PUBLIC)
        .route("/live.js", get(page::script), PUBLIC)
}

fn router(portal: Arc<Portal>, spool: Spool) -> Router {
    let known = portal.clone();
    routes()
        .into_router()
        .fallback(page::not_found)
        .layer(Meter::layer(spool, move |payer, parts| {
            session::party(&known, payer, parts)
        }))
        .layer(from_fn_with_state(portal.clone(), refuse_if_unavailable))
        // The API takes its errors first. An error that has become a page has lost its reason.
        .layer(from_fn(failure::as_json))
        .layer(from_fn(page::show_problem))
        .layer(from_fn(sign_in::remember_page))
        .layer(from_fn_with_state(portal.clone(), brand::with_brand))
        // Each route's `Cost` limits its body.
        .layer(DefaultBodyLimit::disable())
        .layer(map_response(with_headers))
        .with_state(portal)
}

/// The files of the error page, and all that a sign-out needs.
const ALWAYS_SERVED: [&str; 8] = [
    "/style.css",
    "/brand.css",
    "/logo",
    "/live.js",
    sign_out::PATH,
    sign_out::NEXT_PATH,
    inbox::sign_out::PATH,
    inbox::sign_out::NEXT_PATH,
];

/// Answers 503 and closes the connection while the node stops, is drained or is behind, so that the client reconnects
/// to another node. This runs before any session or token is checked.
async fn refuse_if_unavailable(
    State(portal): State<Arc<Portal>>,
    request: Request<Body>,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let problem = match portal.cluster.may_answer_people() {
        Err(behind) => Some(Problem::from(behind)),
        Ok(()) => portal.stopping.borrow().then(|| {
            let why = "this server is under maintenance, and another takes over";
            Problem::Unable(why.to_owned())
        }),
    };
    let Some(problem) = problem.filter(|_| !ALWAYS_SERVED.contains(&path)) else {
        return next.run(request).await;
    };
    let mut response = if path.starts_with("/api/") {
        failure::Failure::from(problem).into_response()
    } else {
        problem.into_response()
    };
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    headers.insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
    response
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::customers::account::{Account, SendLimits};
    use holdfast_ledger::{Batch, Command, Member, MemoryKv, Reply, apply_batch, level};
    use holdfast_mail::{NodeId, Timestamp};

    use super::*;

    pub(crate) fn account() -> Account {
        Account {
            name: "ann".to_owned(),
            password: String::new(),
            second_factor: None,
            domains: vec![],
            ordered: vec![],
            former_references: Vec::new(),
            role: None,
            created_at: Timestamp(1),
            epoch: 7,
            locked_until: None,
            codes_locked_until: None,
            rights_given: Vec::new(),
            places: vec![],
            signed_in_at: None,
            signed_in_from: String::new(),
            tokens: vec![],
            send_limits: SendLimits::default(),
            may_read: true,
            may_act: false,
            links: Vec::new(),
            reset_address: None,
            unconfirmed_reset_address: None,
            reset_at: None,
            ended_tokens: Vec::new(),
        }
    }

    #[test]
    fn the_key_of_sessions_comes_from_the_current_authority() {
        let mut kv = MemoryKv::new();
        assert!(
            session_key(&kv).unwrap().is_none(),
            "the node has just joined"
        );
        let bootstrap = Command::Bootstrap {
            cluster_id: [1; 16],
            ca_certificate: vec![1],
            ca_key: b"old".to_vec(),
            first: Member {
                id: NodeId(1),
                name: "oslo".to_owned(),
                region: "north".to_owned(),
                cluster_address: "192.0.2.1:7100".to_owned(),
                smtp_name: "mx1.holdfast.example".to_owned(),
                smtp_address: "192.0.2.1:25".to_owned(),
            },
            level: level::NEWEST,
        };
        let trust = |used| Command::TrustAuthority {
            node: NodeId(1),
            authority: [2; 32],
            used,
        };
        let rotation = [
            Command::OfferAuthority {
                authority: [2; 32],
                certificate: vec![2],
                key: b"new".to_vec(),
                cross: vec![3],
            },
            trust(false),
            trust(true),
            Command::RetireAuthority { authority: [2; 32] },
        ];
        let text = |key: &SessionKey| key.begin(&account(), Timestamp(5));
        for (index, command) in (1..).zip([bootstrap].into_iter().chain(rotation)) {
            let is_last = matches!(command, Command::RetireAuthority { .. });
            let batch = Batch {
                at: Timestamp(1_800_000_000_000),
                commands: vec![command],
            };
            let replies = apply_batch(&mut kv, index, &batch, &mut Vec::new()).unwrap();
            assert!(!matches!(replies[..], [Reply::Refused(_)]), "{replies:?}");
            let key: &[u8] = if is_last { b"new" } else { b"old" };
            let now = session_key(&kv).unwrap().unwrap();
            assert_eq!(
                text(&now),
                text(&SessionKey::new(key)),
                "after command {index}"
            );
        }
    }
}
