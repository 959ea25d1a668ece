//! All that is served over HTTPS: the customers' portal, the HTTP API (`api/`, for billing systems `api/provider/`), and the
//! operators' console (`console/`). `web/` has the server, the forms and the errors that they share.
//!
//! Every node serves the same pages. They show the replicated state, and change it through the log. The browser keeps
//! the session, so that any node can continue it. Pages work without scripts.
//!
//! A form changes only what its user has changed, and an action only the recipients that its rows show. An act that
//! cannot be undone asks first (`customer/question.rs`).
//!
//! | question | file |
//! |---|---|
//! | Whose mail does an inbox have? | `is_in_inbox` in `ledger/src/customers/inbox/queries.rs`, `STATES` in `inbox/mod.rs` |
//! | Which inbox does a request mean, and how does a person get in? | `inbox/visitor.rs`, `entrance.rs` there |
//! | How does a search stay quick in a long list? | `search/newest.rs`, `search/index.rs` there |
//! | How does a reply enter the cluster, and only once? | `inbox/write.rs`, `inbound/src/written.rs` |
//! | What does a customer read on the overview, and which first steps are left? | `customer/overview/headline.rs`, `customer/overview/settings_table.rs` and `customer/overview/first_steps.rs` there |
//! | What may a request cost, and who is charged? | `costs.rs`, `web/cost.rs` |
//! | Which fields of a form did its user change? | `web/form.rs` |

mod api;
pub mod console;
mod costs;
mod customer;
mod domain_status;
mod inbox;
mod page;
mod reading;
mod sandbox;
mod search;
mod web;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderValue, Request, header};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use holdfast_context::Cluster;
use holdfast_inbound as inbound;
use holdfast_ledger::customers::allowance::mailing::{Mailbox, Purpose};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_net::listen::Listener;
use holdfast_net::rate_limit::RateLimit;
use holdfast_net::tls::WebServer;
use holdfast_operations::accounts::{Authenticator, SessionKey};
use holdfast_operations::mail_search::Tally;
use holdfast_operations::pickup::request::PickupRequests;
use holdfast_system::compute::Pool;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::web::cost::{Meter, Payer};
use crate::web::{CONNECTIONS_MAX, Client, Problem, Routes, Site, with_headers};
use api::failure;
use costs::{FORM, LIST, LOGO, PAGE, PUBLIC, PUBLIC_FORM, RECIPIENTS_FORM, REMEDY};
use customer::account::{join, sign_in, sign_in_link};
use customer::overview::live;
use customer::settings::{
    delivery, dns, grace, notices, people, policy, recipients, setup, signing,
};
use customer::{
    account, deliver_now, inbox_admin, log, mail, orders, outages, overview, receive, session,
};
use domain_status::cache::Cache;
use domain_status::copies::Copies;
use domain_status::replies;
use page::brand;
use search::index;

/// Answers all requests. The client chooses the size of a form, a list or a search, so none of them is read on the
/// threads that carry mail. A connection has one request at a time.
static REQUESTS: Pool = Pool::new(4, CONNECTIONS_MAX);

/// Uses of one invitation or link in a minute, where the route can count only by address. Also searches of one inbox.
const ENTRIES_MAX: u32 = 60;

/// How soon an open page ends when its node has fallen behind.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// What all pages use.
struct Portal {
    cluster: Cluster,
    /// The portal's own address, for links.
    url: String,
    sandbox_key: Option<String>,
    authenticator: Arc<Authenticator>,
    release: Arc<PickupRequests>,
    copies: Copies,
    tallies: Cache<Domain, Tally>,
    /// By domain, the beginning of the grace, and the queue lifetime.
    graces: Cache<(Domain, u64, Option<Duration>), Option<grace::Grace>>,
    /// The settings in force for mail that arrives.
    inbound: Arc<ArcSwap<inbound::Options>>,
    /// By the name of who enters.
    entries: Mutex<RateLimit<String>>,
    /// Checks of a domain's DNS.
    checks: Mutex<RateLimit<Domain>>,
    /// Test messages to its server.
    tests: Mutex<RateLimit<Domain>>,
    /// Links that this node has mailed while the ledger does not count them by address.
    mailed_links: Mutex<RateLimit<(Domain, Purpose, Mailbox)>>,
    replies: replies::Replies,
    index: Arc<index::Index>,
    /// One domain at a time gets into the index before anybody searches it.
    preparing: Arc<Semaphore>,
    /// True while the node stops, is drained or is behind. Open pages then connect to another node.
    stopping: watch::Receiver<bool>,
}

/// What a node needs to serve the portal.
pub struct Options {
    pub listener: Listener,
    /// Changes when the configuration is read again.
    pub inbound: Arc<ArcSwap<inbound::Options>>,
    /// Changes when the certificate is renewed.
    pub tls: Arc<ArcSwap<WebServer>>,
    pub authenticator: Arc<Authenticator>,
    pub release: Arc<PickupRequests>,
    pub url: String,
    pub sandbox_key: Option<String>,
}

/// Serves until `stop` is cancelled, and then finishes what is in progress.
pub async fn run(options: Options, cluster: Cluster, stop: CancellationToken) {
    let copies = Copies::default();
    let _asking = AbortOnDropHandle::new(tokio::spawn(copies.clone().keep(cluster.clone())));
    let index = Arc::<index::Index>::default();
    let _tidying = AbortOnDropHandle::new(tokio::spawn(index.clone().keep_tidy()));
    let closing = cluster.closing(&stop);
    let (to_pages, stopping) = watch::channel(*closing.borrow());
    let ending = end_open_pages(cluster.clone(), closing, to_pages);
    let _ending = AbortOnDropHandle::new(tokio::spawn(ending));
    let portal = Arc::new(Portal {
        index,
        preparing: Arc::new(Semaphore::new(1)),
        stopping,
        url: options.url,
        sandbox_key: options.sandbox_key,
        cluster,
        authenticator: options.authenticator,
        release: options.release,
        copies,
        tallies: Cache::new(),
        graces: Cache::new(),
        inbound: options.inbound,
        entries: Mutex::default(),
        checks: Mutex::default(),
        tests: Mutex::default(),
        mailed_links: Mutex::default(),
        replies: replies::Replies::default(),
    });
    let site = Site {
        router: router(portal),
        requests: &REQUESTS,
        refusal: page::of_problem,
    };
    web::serve(options.listener, options.tls, site, stop).await;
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
        if let Ok(Err(_)) = tokio::time::timeout(LOOK_EVERY, closing.changed()).await {
            return;
        }
    }
}

/// Resolves when the node stops, is drained or falls behind.
async fn until_stopping(stop: &mut watch::Receiver<bool>) {
    let _sender_gone = stop.wait_for(|stop| *stop).await;
}

impl Portal {
    fn may_enter(&self, who: &str) -> Result<(), Problem> {
        let may = RateLimit::within(
            &self.entries,
            who.to_owned(),
            Duration::from_secs(60),
            ENTRIES_MAX,
        );
        may.then_some(()).ok_or(Problem::TooOften)
    }

    /// The key of the sessions. A node that has just joined does not have it yet.
    fn session_key(&self) -> Result<SessionKey, Problem> {
        let key = session_key(&self.cluster.view())?;
        key.ok_or_else(|| {
            Problem::Unable("this node has just joined, and does not have all data yet".to_owned())
        })
    }
}

/// Derived each time, because the cluster can get another authority. The old authority's key may be on a disk that was
/// thrown away, and must not be good for sessions any more.
fn session_key(view: &dyn KvRead) -> Result<Option<SessionKey>, KvError> {
    let known = query::cluster(view)?;
    Ok(known.map(|known| SessionKey::new(&known.ca_key)))
}

fn routes() -> Routes<Arc<Portal>> {
    let of_domain = Routes::new()
        .route("/", get(overview::show), PAGE)
        .route("/live", get(live::stream), PAGE)
        .route("/receive", post(receive::receive), FORM)
        .route("/deliver", post(deliver_now::post), FORM)
        .route("/delivery", get(delivery::show), PAGE)
        .route(
            "/delivery",
            post(delivery::change),
            FORM.with_remedies(&["cancel"]),
        )
        .route("/people", get(people::show), PAGE)
        .route(
            "/people",
            post(people::change),
            FORM.with_remedies(&["remove"]),
        )
        .route("/outages", get(outages::show), PAGE)
        .route("/notices", get(notices::show), PAGE)
        .route(
            "/notices",
            post(notices::change),
            FORM.with_remedies(&["remove"]),
        )
        .route("/mail", get(mail::list), LIST)
        .route("/mail", post(mail::actions::post), FORM)
        .nest("/mail/{id}", reading::routes(Payer::Account))
        .merge(inbox_admin::routes())
        .route("/grace", get(grace::ask), PAGE)
        .route("/grace", post(grace::confirm), FORM)
        .route("/recipients", get(recipients::show), PAGE)
        .route("/recipients", post(recipients::change), RECIPIENTS_FORM)
        .route("/recipients.txt", get(recipients::export), LIST)
        .route("/settings", get(policy::show), PAGE)
        .route("/settings", post(policy::change), FORM)
        .route("/dns", get(dns::show), PAGE)
        .route("/dns", post(dns::check), FORM)
        .route("/signing", get(signing::show), PAGE)
        .route(
            "/signing",
            post(signing::change),
            FORM.with_remedies(&["ask", "stop"]),
        )
        .route("/setup", get(setup::show), PAGE)
        .route("/setup", post(setup::test), FORM)
        .route("/log", get(log::show), LIST);
    Routes::new()
        .route("/", get(overview::domains), LIST)
        .route("/sign-in", get(sign_in::form), PUBLIC)
        .route("/sign-in", post(sign_in::submit), PUBLIC_FORM)
        .route("/sign-out", post(sign_in::out), REMEDY)
        .route("/enter", get(sign_in_link::ask), PUBLIC)
        .route("/enter", post(sign_in_link::enter), PUBLIC_FORM)
        .route("/sandbox/{key}/{account}", get(sandbox::portal), PUBLIC)
        .route(
            "/sandbox/{key}/{account}/inbox",
            get(sandbox::inbox),
            PUBLIC,
        )
        .route("/join", get(join::ask), PUBLIC)
        .route("/join", post(join::submit), PUBLIC_FORM)
        .route("/notices", get(notices::ask), PUBLIC)
        .route("/notices", post(notices::answer), PUBLIC_FORM)
        .route("/orders/{domain}", get(orders::show), PAGE)
        .route("/orders/{domain}", post(orders::check), FORM)
        .nest("/d/{domain}", of_domain)
        .merge(inbox::routes())
        .route("/account", get(account::show), PAGE)
        .route("/account/password", post(account::password), REMEDY)
        .route(
            "/account/codes",
            post(account::codes),
            FORM.with_remedies(&["offer", "on"]),
        )
        .route(
            "/account/tokens",
            post(account::tokens),
            FORM.with_remedies(&["remove"]),
        )
        .nest("/api/v1", api::router())
        .route("/brand.css", get(brand::style), PUBLIC)
        .route("/logo", get(brand::logo), LOGO)
        .route("/style.css", get(page::style), PUBLIC)
        .route("/live.js", get(page::script), PUBLIC)
}

fn router(portal: Arc<Portal>) -> Router {
    let known = portal.clone();
    routes()
        .into_router()
        .fallback(page::not_found)
        .layer(Meter::layer(move |payer, parts| {
            session::party(&known, payer, parts)
        }))
        .layer(from_fn_with_state(portal.clone(), refuse_while_away))
        .layer(from_fn(page::show_problem))
        .layer(from_fn(sign_in::remember_page))
        .layer(from_fn(failure::as_json))
        .layer(from_fn_with_state(portal.clone(), brand::with_brand))
        // Each route has its own.
        .layer(DefaultBodyLimit::disable())
        .layer(map_response(with_headers))
        .with_state(portal)
}

/// While the node stops, is drained or is behind, the client's next connection reaches another node. This comes before
/// any look at a session or a token.
async fn refuse_while_away(
    State(portal): State<Arc<Portal>>,
    request: Request<Body>,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let problem = match portal.cluster.may_answer_people() {
        Err(behind) => Some(Problem::from(behind)),
        Ok(()) => portal.stopping.borrow().then(|| {
            let why = "this node is under maintenance, and another node takes over";
            Problem::Unable(why.to_owned())
        }),
    };
    let is_public = ["/style.css", "/brand.css", "/logo"].contains(&path);
    let Some(problem) = problem.filter(|_| !is_public) else {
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

    fn account() -> Account {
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
            places: vec![],
            signed_in_at: None,
            signed_in_from: String::new(),
            tokens: vec![],
            send_limits: SendLimits::default(),
            may_read: true,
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
