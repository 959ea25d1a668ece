//! The limits of a route (rate, size of the body, memory), and the middleware that enforces them.
//!
//! Before a handler runs, [`charge`] identifies the customer, checks the rate, receives the body and reserves memory.
//! The memory of the response stays reserved until its last byte is sent.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use futures::StreamExt;
use holdfast_mail::ip::network::enclosing_networks;
use holdfast_mail::readable::bytes as rounded;
use holdfast_net::rate_limit::RateLimit;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::budget::{ANONYMOUS, Budget, Reservation};
use super::{Client, Fields, Problem, WAIT_MAX};

const PERIOD: Duration = Duration::from_secs(60);

/// A body of up to this size needs no reservation. The limit on connections bounds their total.
const FREE_OCTETS: usize = 32 << 10;

/// The rate of [`Revocations`]. It counts by person and IP address, so a thief of the account cannot use it up.
const REVOCATIONS: Rate = Rate::per_person("revocations", 120);

/// The rate of requests without the credential that their route needs.
const REFUSALS: Rate = Rate::per_person("refusals", 6_000);

#[derive(Clone, Copy)]
pub(crate) struct Cost {
    pub payer: Payer,
    pub rate: Rate,
    pub revocations: Revocations,
    pub input: Input,
    /// The octets that the handler needs beside its input. A handler can grow its [`Reservation`] later. Zero: the
    /// response is tiny, or shared by all clients.
    pub memory: u64,
    /// The longest response that is not streamed, in octets.
    pub answer: u64,
}

/// How a route identifies the customer whose limits apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payer {
    /// By the session of an account.
    Account,
    /// By a token of an account.
    Token,
    /// By the account that has made the link to an inbox.
    Link,
    /// By the token of a billing system.
    Provider,
    /// The client is not signed in. All such clients share one memory limit, and their rates count by IP address.
    Anyone,
}

/// Requests in a minute, at one node. Routes whose rates have one name share the count.
#[derive(Clone, Copy)]
pub(crate) struct Rate {
    pub name: &'static str,
    pub person: u32,
    pub customer: u32,
}

impl Rate {
    /// A rate without a limit for the customer as a whole.
    pub(crate) const fn per_person(name: &'static str, person: u32) -> Self {
        Self {
            name,
            person,
            customer: u32::MAX,
        }
    }
}

/// Which requests of a route only take rights away, such as signing out or removing a token. Neither the route's rate
/// nor a lack of memory stops them, so a customer can always lock a thief out.
#[derive(Clone, Copy)]
pub(crate) enum Revocations {
    None,
    All,
    /// The forms whose field `do` is one of these.
    Forms(&'static [&'static str]),
}

#[derive(Clone, Copy)]
pub(crate) enum Input {
    None,
    /// Only the whole body has a limit here. `api/` limits the number of entries in a list.
    Json(Size),
    /// The handler gets [`Fields`].
    Form(Size, FieldSizes),
}

#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub octets: usize,
    /// The time to receive the whole body. A slower client would block a connection slot.
    pub time: Duration,
    /// How many further copies of the input the handler makes.
    pub copies: u64,
    /// The error for a longer body. Empty: a standard text with the limit.
    pub too_large: &'static str,
}

/// The limits for a form's fields, in octets. Only the limit of the whole body applies to files.
#[derive(Clone, Copy)]
pub(crate) struct FieldSizes {
    pub each: usize,
    pub except: &'static [(&'static str, usize)],
}

/// Who sends a request.
pub(crate) struct Party {
    pub customer: String,
    pub person: String,
}

type Identify = dyn Fn(Payer, &Parts) -> Option<Party> + Send + Sync;

/// The rate counters and the memory budget of one site.
pub(crate) struct Meter {
    identify: Box<Identify>,
    budget: Budget,
    /// Keyed by the rate's name, and by whether it counts customers or people. The tables are separate, so that a flood
    /// of keys in one cannot affect the others.
    counts: Mutex<HashMap<(&'static str, bool), Counts>>,
}

type Counts = Arc<Mutex<RateLimit<String>>>;

impl Meter {
    /// Makes the layer that a site must put around its routes. `identify` authenticates a request.
    pub(crate) fn layer(
        identify: impl Fn(Payer, &Parts) -> Option<Party> + Send + Sync + 'static,
    ) -> Extension<Arc<Self>> {
        Extension(Arc::new(Self {
            identify: Box::new(identify),
            budget: Budget::default(),
            counts: Mutex::default(),
        }))
    }

    fn count(&self, rate: Rate, party: &Party) -> Result<(), Problem> {
        let is_within = |is_customer, key: &str, most| {
            let counts = self
                .counts
                .lock()
                .entry((rate.name, is_customer))
                .or_default()
                .clone();
            RateLimit::within(&counts, key.to_owned(), PERIOD, most)
        };
        // A person who is refused does not use up the colleagues' rate.
        let is_allowed = is_within(false, &party.person, rate.person)
            && is_within(true, &party.customer, rate.customer);
        is_allowed.then_some(()).ok_or(Problem::TooOften)
    }
}

pub(super) async fn charge(
    State(cost): State<Cost>,
    Extension(meter): Extension<Arc<Meter>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (mut parts, body) = request.into_parts();
    let Client(client) = Client::of(&parts)?;
    let address = enclosing_networks(client)
        .next()
        .map_or_else(String::new, |(network, _)| network.to_string());
    let anonymous = || Party {
        customer: ANONYMOUS.to_owned(),
        person: address.clone(),
    };
    let (party, cost) = match cost.payer {
        Payer::Anyone => (anonymous(), cost),
        payer => match (meter.identify)(payer, &parts) {
            Some(party) => (party, cost),
            // The body is not read. The handler rejects the request with the right error.
            None => (
                anonymous(),
                Cost {
                    rate: REFUSALS,
                    revocations: Revocations::None,
                    input: Input::None,
                    memory: 0,
                    ..cost
                },
            ),
        },
    };
    let memory = meter.budget.reservation(&party.customer);
    if matches!(cost.revocations, Revocations::None) {
        meter.count(cost.rate, &party)?;
    }
    let (mut input, copies) = match cost.input {
        Input::None => (Bytes::new(), 0),
        Input::Json(size) | Input::Form(size, _) => {
            let input = receive(body, size, &memory).await?;
            let copies = size.copies * input.len() as u64;
            (input, copies)
        }
    };
    // A revocation is always small, so a large form reserves its memory before it is parsed.
    let is_small = input.len() <= FREE_OCTETS;
    if !is_small {
        memory.grow(copies + cost.memory).await?;
    }
    if let Input::Form(_, sizes) = cost.input {
        let fields = Fields::read(&parts.headers, &std::mem::take(&mut input), sizes)?;
        parts.extensions.insert(fields);
    }
    let verb = parts.extensions.get::<Fields>().map(|it| it.get("do"));
    let is_revocation = match cost.revocations {
        Revocations::None => false,
        Revocations::All => true,
        Revocations::Forms(verbs) => verb.is_some_and(|verb| verbs.contains(&verb)),
    };
    if is_revocation {
        meter.count(
            REVOCATIONS,
            &Party {
                person: format!("{} {address}", party.person),
                ..party
            },
        )?;
    } else {
        if !matches!(cost.revocations, Revocations::None) {
            meter.count(cost.rate, &party)?;
        }
        memory
            .grow(if is_small { copies + cost.memory } else { 0 })
            .await?;
    }
    parts.extensions.insert(memory.clone());
    let response = next
        .run(Request::from_parts(parts, Body::from(input)))
        .await;
    reserve_until_sent(response, &cost, memory).await
}

/// Receives a body, and reserves memory as it arrives. A `Content-Length` alone reserves nothing.
async fn receive(body: Body, size: Size, memory: &Reservation) -> Result<Bytes, Problem> {
    let too_large = || match size.too_large {
        "" => Problem::Wrong(format!(
            "the request is larger than {}",
            rounded(size.octets as u64)
        )),
        text => Problem::Wrong(text.to_owned()),
    };
    let is_announced_too_large = body.size_hint().lower() > size.octets as u64;
    let mut pieces = body.into_data_stream();
    let receiving = async {
        let mut all = Vec::new();
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|error| Problem::Wrong(error.to_string()))?;
            if is_announced_too_large || all.len() + piece.len() > size.octets {
                return Err(too_large());
            }
            if all.len() + piece.len() > FREE_OCTETS {
                memory.grow(piece.len() as u64).await?;
            }
            all.extend_from_slice(&piece);
        }
        Ok(Bytes::from(all))
    };
    let late = |_| Problem::Wrong("the request took too long to arrive".to_owned());
    let received = timeout(size.time, receiving).await.map_err(late)?;
    if received.is_err() {
        memory.keep_for_answer(0);
        // Discard the rest: a browser shows the response only after it has sent the whole form.
        let _is_slow = timeout(WAIT_MAX, async {
            while let Some(Ok(_)) = pieces.next().await {}
        })
        .await;
    }
    received
}

/// Ties the reservation to the response's body, so that it is released when the body is sent.
async fn reserve_until_sent(
    response: Response,
    cost: &Cost,
    memory: Reservation,
) -> Result<Response, Problem> {
    struct ReservedBody {
        content: Bytes,
        _memory: Reservation,
    }
    impl AsRef<[u8]> for ReservedBody {
        fn as_ref(&self) -> &[u8] {
            &self.content
        }
    }
    let Some(octets) = response.body().size_hint().exact() else {
        return Ok(response);
    };
    let too_long = || {
        tracing::error!(
            octets,
            "an answer is longer than its route declares; please report this"
        );
        Problem::Unable("the answer is too long".to_owned())
    };
    if octets > cost.answer {
        return Err(too_long());
    }
    if cost.memory == 0 {
        return Ok(response);
    }
    let (parts, body) = response.into_parts();
    let content = to_bytes(body, usize::MAX).await.map_err(|_| too_long())?;
    memory.keep_for_answer(octets);
    Ok(Response::from_parts(
        parts,
        Body::from(Bytes::from_owner(ReservedBody {
            content,
            _memory: memory,
        })),
    ))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::Router;
    use axum::http::{StatusCode, header};
    use axum::routing::{get, post};
    use futures::stream;
    use tokio::time::Instant;
    use tower::ServiceExt;

    use super::*;
    use crate::web::Routes;

    const TIME: Duration = Duration::from_secs(300);
    const ANSWER: usize = 24 << 20;

    const COST: Cost = Cost {
        payer: Payer::Account,
        rate: Rate {
            name: "test",
            person: 20,
            customer: 30,
        },
        revocations: Revocations::Forms(&["remove"]),
        input: Input::Form(
            Size {
                octets: 20 << 20,
                time: TIME,
                copies: 3,
                too_large: "",
            },
            FieldSizes {
                each: 10,
                except: &[("text", 1_000)],
            },
        ),
        memory: ANSWER as u64,
        answer: ANSWER as u64,
    };

    /// A person's name begins with the letter of the customer.
    fn site() -> Router {
        let routes = Routes::new()
            .route("/", post(async |_: Fields| ()), COST)
            .route("/large", post(async || vec![0u8; ANSWER]), COST)
            .route("/too-large", get(async || vec![0u8; ANSWER + 1]), COST);
        routes.into_router().layer(Meter::layer(|_, parts| {
            let person = parts.headers.get(header::FROM)?.to_str().ok()?.to_owned();
            Some(Party {
                customer: person[..1].to_owned(),
                person,
            })
        }))
    }

    async fn ask(site: &Router, person: &str, path: &str, body: impl Into<Body>) -> Response {
        let request = if path == "/too-large" {
            Request::get(path)
        } else {
            Request::post(path)
        };
        let request = request
            .header(header::FROM, person)
            .extension(Client([192, 0, 2, 1].into()));
        let request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        site.clone()
            .oneshot(request.body(body.into()).unwrap())
            .await
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn colleagues_share_a_rate_and_a_thief_does_not_stop_a_revocation() {
        let site = site();
        let times_allowed = async |person| {
            let mut times = 0;
            while ask(&site, person, "/", "do=add")
                .await
                .status()
                .is_success()
            {
                times += 1;
            }
            times
        };
        assert_eq!(
            [
                times_allowed("ann").await,
                times_allowed("al").await,
                times_allowed("bob").await
            ],
            [20, 10, 20]
        );
        assert_eq!(
            ask(&site, "ann", "/", "do=remove").await.status(),
            StatusCode::OK
        );
    }

    #[tokio::test(start_paused = true)]
    async fn forms_that_are_announced_and_never_come_take_no_memory() {
        let site = site();
        let begun = Instant::now();
        let idle = |_| {
            ask(
                &site,
                "ann",
                "/",
                Body::from_stream(stream::pending::<Result<Bytes, Infallible>>()),
            )
        };
        let colleague = async {
            (
                ask(&site, "al", "/", "do=add").await.status(),
                begun.elapsed(),
            )
        };
        let (idle, colleague) =
            tokio::join!(futures::future::join_all((0..16).map(idle)), colleague);
        assert_eq!(colleague, (StatusCode::OK, Duration::ZERO));
        assert!(
            idle.iter()
                .all(|it| it.status() == StatusCode::UNPROCESSABLE_ENTITY)
        );
        assert_eq!(begun.elapsed(), TIME);
    }

    #[tokio::test(start_paused = true)]
    async fn unread_answers_keep_their_memory_and_stop_only_their_customer() {
        let site = site();
        let mut unread = Vec::new();
        for _ in 0..5 {
            unread.push(ask(&site, "ann", "/large", "").await);
        }
        assert_eq!(
            Vec::from_iter(unread.iter().map(|it| it.status().as_u16())),
            [200, 200, 200, 503, 503]
        );
        assert_eq!(
            ask(&site, "ann", "/", "do=remove").await.status(),
            StatusCode::OK
        );
        assert_eq!(
            ask(&site, "bob", "/large", "").await.status(),
            StatusCode::OK
        );
        drop(unread);
        assert_eq!(
            ask(&site, "ann", "/large", "").await.status(),
            StatusCode::OK
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_field_a_body_and_an_answer_end_at_what_the_route_declares() {
        let site = site();
        for (path, body, status) in [
            (
                "/",
                format!("name={}&text={}", "a".repeat(10), "a".repeat(1_000)),
                200,
            ),
            ("/", format!("name={}", "a".repeat(11)), 422),
            ("/", format!("text={}", "a".repeat(1_001)), 422),
            ("/large", "a".repeat(21 << 20), 422),
            ("/too-large", String::new(), 503),
        ] {
            assert_eq!(
                ask(&site, "ann", path, body).await.status().as_u16(),
                status,
                "{path}"
            );
        }
    }
}
