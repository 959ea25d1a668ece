//! The limits of a route (rate, size of the body, memory), and the middleware that enforces them.
//!
//! Before a handler runs, [`charge`] identifies the customer, checks the rate, receives the body and reserves memory.
//! Large bodies of both directions wait in the [`Spool`], so memory is reserved only while the node works.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::header;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use holdfast_mail::ip::network::enclosing_networks;
use holdfast_net::rate_limit::RateLimit;
use parking_lot::Mutex;

use super::budget::Budget;
use super::bulk::in_own_task;
use super::shares::{Limits, Share, Shares};
use super::transfer::{PIECE_BYTES, Received, keep_until_sent, receive, spool_response};
use super::{Client, Fields, Problem, Spool};

/// All clients that are not signed in count as one customer with this name.
pub(crate) const ANONYMOUS: &str = "";

const PERIOD: Duration = Duration::from_secs(60);

/// Requests of signed-in clients at a time. Each keeps a connection busy, also while it waits. A browser sends six.
const OPEN_REQUESTS: Limits = Limits {
    person: 64,
    customer: 900,
    all: 1_500,
};

/// Originals on their way. They are streamed from the body store, and each keeps one of its chunks in memory.
const STREAMED_FILES: Limits = Limits {
    person: 64,
    customer: 200,
    all: 300,
};

/// The rate of [`Revocations`]. It counts by person and IP address, so a thief of the account cannot use it up.
const REVOCATIONS: Rate = Rate::per_person("revocations", 120);

/// The rate of requests without the credential that their route needs.
const REFUSALS: Rate = Rate::per_person("refusals", 12_000);

#[derive(Clone, Copy)]
pub(crate) struct Cost {
    pub payer: Payer,
    pub rate: Rate,
    pub revocations: Revocations,
    pub input: Input,
    /// The bytes that the handler needs beside its input. Decoding a message reserves more. Zero: the
    /// response is tiny, or shared by all clients.
    pub memory: u64,
    /// The longest response that is not streamed, in bytes.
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
    pub bytes: usize,
    /// The time to receive each 64 KiB of the body. A slower client would block a connection slot.
    pub time: Duration,
    /// How many further copies of the input the handler makes.
    pub copies: u64,
    /// The error for a longer body. Empty: a standard text with the limit.
    pub too_large: &'static str,
}

/// The limits for a form's fields, in bytes. Only the limit of the whole body applies to files.
#[derive(Clone, Copy)]
pub(crate) struct FieldSizes {
    pub each: usize,
    pub except: &'static [(&'static str, usize)],
}

/// Who sends a request.
#[derive(Clone)]
pub(crate) struct Party {
    pub customer: String,
    pub person: String,
}

#[cfg(test)]
impl Party {
    /// A person's name begins with the letter of the customer.
    pub(super) fn named(person: &str) -> Self {
        Self {
            customer: person[..1].to_owned(),
            person: person.to_owned(),
        }
    }
}

type Identify = dyn Fn(Payer, &Parts) -> Option<Party> + Send + Sync;

/// The rate counters and the budgets of one site.
pub(crate) struct Meter {
    identify: Box<Identify>,
    open_requests: Shares,
    streamed_files: Shares,
    budget: Arc<Budget>,
    spool: Spool,
    /// Keyed by the rate's name, and by whether it counts customers or people. The tables are separate, so that a flood
    /// of keys in one cannot affect the others.
    counts: Mutex<HashMap<(&'static str, bool), Counts>>,
}

type Counts = Arc<Mutex<RateLimit<String>>>;

/// The memory for the copies of a request's body.
enum InputMemory {
    /// The body is small. These bytes are reserved together with the route's.
    Needed(u64),
    Reserved {
        _share: Share,
    },
}

impl Meter {
    /// Makes the layer that a site must put around its routes. `identify` authenticates a request.
    pub(crate) fn layer(
        spool: Spool,
        identify: impl Fn(Payer, &Parts) -> Option<Party> + Send + Sync + 'static,
    ) -> Extension<Arc<Self>> {
        Extension(Arc::new(Self {
            identify: Box::new(identify),
            open_requests: Shares::new(OPEN_REQUESTS),
            streamed_files: Shares::new(STREAMED_FILES),
            budget: Budget::new(),
            spool,
            counts: Mutex::default(),
        }))
    }

    /// Counts a request, in its rate and as open.
    fn admit(&self, cost: &Cost, party: &Party) -> Result<Option<Share>, Problem> {
        self.count(cost.rate, party)?;
        if cost.payer == Payer::Anyone {
            return Ok(None);
        }
        let open = self.open_requests.try_take(party, 1);
        open.map(Some).ok_or(Problem::TooOften)
    }

    fn admit_stream(&self, response: &Response, party: &Party) -> Result<Option<Share>, Problem> {
        let is_file = response.headers().contains_key(header::CONTENT_DISPOSITION);
        if !is_file || response.body().size_hint().exact().is_some() {
            return Ok(None);
        }
        let share = self.streamed_files.try_take(party, 1);
        share.map(Some).ok_or_else(Problem::busy)
    }

    /// Receives a request's body. A large one comes into memory when it is complete, and has its share.
    async fn input(
        self: &Arc<Self>,
        body: Body,
        input: Input,
        party: &Party,
    ) -> Result<(Bytes, InputMemory), Problem> {
        let (Input::Json(size) | Input::Form(size, _)) = input else {
            return Ok((Bytes::new(), InputMemory::Needed(0)));
        };
        let (meter, sender) = (self.clone(), party.clone());
        let receiving = async move { receive(body, size, &meter.spool, &sender).await };
        match in_own_task(receiving).await?? {
            Received::Small(all) => {
                let copies = size.copies * all.len() as u64;
                Ok((all, InputMemory::Needed(copies)))
            }
            Received::Large(spooled) => {
                let bytes = (1 + size.copies) * spooled.bytes() as u64;
                let share = self.budget.for_input(party, bytes).await?;
                let all = spooled.read(0, spooled.bytes()).await?;
                Ok((all, InputMemory::Reserved { _share: share }))
            }
        }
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
    let Client(client) = Client::from_parts(&parts)?;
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
                    payer: Payer::Anyone,
                    rate: REFUSALS,
                    revocations: Revocations::None,
                    input: Input::None,
                    memory: 0,
                    ..cost
                },
            ),
        },
    };
    // Only the body shows whether a form is a revocation, which is small and needs no admission.
    let is_large = body.size_hint().lower() >= PIECE_BYTES as u64;
    let admitted = if is_large || matches!(cost.revocations, Revocations::None) {
        Some(meter.admit(&cost, &party)?)
    } else {
        None
    };
    let (mut input, input_memory) = meter.input(body, cost.input, &party).await?;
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
    let (open, bytes) = if is_revocation {
        let at_address = Party {
            person: format!("{} {address}", party.person),
            customer: party.customer.clone(),
        };
        meter.count(REVOCATIONS, &at_address)?;
        (None, 0)
    } else {
        let open = admitted.map_or_else(|| meter.admit(&cost, &party), Ok)?;
        match input_memory {
            InputMemory::Needed(copies) => (open, cost.memory + copies),
            InputMemory::Reserved { .. } => (open, cost.memory),
        }
    };
    let memory = meter.budget.reserve(party.clone(), bytes).await?;
    parts.extensions.insert(memory.clone());
    let request = Request::from_parts(parts, Body::from(input));
    let mut response = next.run(request).await;
    check_length(&response, &cost)?;
    let streamed = meter.admit_stream(&response, &party)?;
    if cost.memory > 0 {
        spool_response(&mut response, &meter.spool, &party).await?;
    }
    drop((memory, input_memory));
    Ok(keep_until_sent(response, (open, streamed)))
}

fn check_length(response: &Response, cost: &Cost) -> Result<(), Problem> {
    let bytes = response.body().size_hint().lower();
    if bytes <= cost.answer {
        return Ok(());
    }
    tracing::error!(
        bytes,
        "an answer is longer than its route declares; please report this"
    );
    Err(Problem::Unable("the answer is too long".to_owned()))
}

#[cfg(test)]
mod tests;
