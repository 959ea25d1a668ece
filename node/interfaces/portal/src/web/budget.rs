//! Limits the memory of requests while the node works on them. What waits for a client's line is in `spool.rs`.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use parking_lot::Mutex;

use super::Problem;
use super::cost::Party;
use super::shares::{Limits, Share, Shares};

/// Work with more memory than this is large.
const SMALL_BYTES_MAX: u64 = 8 << 20;

/// A request takes its shares in the order of these fields, and one of each at most. So requests cannot deadlock.
pub(super) struct Budget {
    /// Bodies that come from the spool, with their copies.
    small_inputs: Shares,
    large_inputs: Shares,
    /// A person has one job in the customer's queue for a decoder.
    decoding: Shares,
    /// Pages and usual messages. No upload and no large message takes from this.
    small: Shares,
    large: Shares,
    /// Results of a decoder, as far as they are larger than expected.
    results: Shares,
}

impl Budget {
    pub(super) fn new() -> Arc<Self> {
        let mebibytes = |person: u32, customer: u32, all: u32| {
            Shares::new(Limits {
                person: person << 20,
                customer: customer << 20,
                all: all << 20,
            })
        };
        Arc::new(Self {
            small_inputs: mebibytes(4, 8, 16),
            large_inputs: mebibytes(16, 32, 64),
            decoding: Shares::new(Limits {
                person: 1,
                customer: u32::MAX,
                all: u32::MAX,
            }),
            small: mebibytes(12, 24, 64),
            large: mebibytes(16, 48, 96),
            results: mebibytes(8, 8, 16),
        })
    }

    pub(super) async fn for_input(&self, party: &Party, bytes: u64) -> Result<Share, Problem> {
        let memory = if bytes <= SMALL_BYTES_MAX {
            &self.small_inputs
        } else {
            &self.large_inputs
        };
        memory.take(party, bytes).await
    }

    /// Waits for the memory that a route declares.
    pub(super) async fn reserve(
        self: &Arc<Self>,
        party: Party,
        declared: u64,
    ) -> Result<Reservation, Problem> {
        let reservation = Reservation(Arc::new(Reserved {
            budget: self.clone(),
            party,
            declared,
            held: Mutex::default(),
        }));
        if declared > 0 {
            reservation.hold(declared).await?;
        }
        Ok(reservation)
    }
}

/// The memory reserved for one request. It is released when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Reservation(Arc<Reserved>);

struct Reserved {
    budget: Arc<Budget>,
    party: Party,
    declared: u64,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    bytes: u64,
    shares: Vec<Share>,
}

/// A person's turn to decode one message.
pub(crate) struct Decoding<'a> {
    reserved: &'a Reserved,
    _turn: Share,
}

impl Reservation {
    /// Who is charged for the request.
    pub(crate) fn customer(&self) -> &str {
        &self.0.party.customer
    }

    /// Waits for the person's turn, and for `bytes` beside the declared memory. They replace those of the request's
    /// previous message. A request that waits here has no share, so it holds up no page.
    pub(crate) async fn for_decoding(&self, bytes: u64) -> Result<Decoding<'_>, Problem> {
        let reserved = &*self.0;
        *reserved.held.lock() = Held::default();
        let turn = reserved.budget.decoding.take(&reserved.party, 1).await?;
        self.hold(reserved.declared + bytes).await?;
        Ok(Decoding {
            reserved,
            _turn: turn,
        })
    }

    /// Waits for `bytes` in place of the declared memory, before the work begins.
    pub(crate) async fn enlarge(&self, bytes: u64) -> Result<(), Problem> {
        *self.0.held.lock() = Held::default();
        self.hold(bytes).await
    }

    async fn hold(&self, bytes: u64) -> Result<(), Problem> {
        let memory = if bytes <= SMALL_BYTES_MAX {
            &self.0.budget.small
        } else {
            &self.0.budget.large
        };
        let shares = vec![memory.take(&self.0.party, bytes).await?];
        *self.0.held.lock() = Held { bytes, shares };
        Ok(())
    }
}

impl Decoding<'_> {
    /// Ends the turn, and makes sure that the request has `bytes` for the result.
    pub(crate) async fn finish(self, bytes: u64) -> Result<(), Problem> {
        let reserved = self.reserved;
        let missing = bytes.saturating_sub(reserved.held.lock().bytes);
        if missing > 0 {
            let results = &reserved.budget.results;
            let share = results.take(&reserved.party, missing).await?;
            reserved.held.lock().shares.push(share);
        }
        Ok(())
    }
}

impl<S: Sync> FromRequestParts<S> for Reservation {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let memory = parts.extensions.get().cloned();
        memory.ok_or_else(|| Problem::Unable("the route has no cost".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    const WORK: Duration = Duration::from_millis(200);

    /// Returns how long the request has waited.
    async fn read(budget: &Arc<Budget>, person: String, bytes: u64) -> Duration {
        let begun = Instant::now();
        let memory = budget.reserve(Party::named(&person), 1 << 20).await;
        let memory = memory.unwrap();
        let decoding = memory.for_decoding(bytes).await.unwrap();
        let waited = begun.elapsed();
        sleep(WORK).await;
        decoding.finish(bytes + (2 << 20)).await.unwrap();
        waited
    }

    #[tokio::test(start_paused = true)]
    async fn a_company_opens_a_large_message_in_turns_and_holds_up_no_small_one() {
        let budget = Budget::new();
        let company = join_all((0..400).map(|n| read(&budget, format!("a{n}"), 54 << 20)));
        let others = async {
            sleep(WORK / 2).await;
            tokio::join!(
                read(&budget, "ann".to_owned(), 100_000),
                read(&budget, "bob".to_owned(), 54 << 20)
            )
        };
        let (company, (colleague, other_customer)) = tokio::join!(company, others);
        assert_eq!(company.into_iter().max(), Some(400 * WORK));
        assert_eq!((colleague, other_customer), (Duration::ZERO, WORK / 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_person_decodes_one_message_at_a_time() {
        let budget = Budget::new();
        let waits = join_all((0..60).map(|_| read(&budget, "ann".to_owned(), 1_000))).await;
        assert_eq!(waits.into_iter().max(), Some(59 * WORK));
    }
}
