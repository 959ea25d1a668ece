//! Locks an account after failed sign-ins, separately for each client network.
//!
//! Attempts at several nodes are judged in the order of the log. Failures count for the network that they come
//! from: five lock the account for that network. The failures of all unfamiliar networks together lock the account
//! for all of these, but never for a network from which the account is used. Otherwise an attacker who knows a name
//! could lock the customer out.
//!
//! Wrong codes also have counts of their own, with the same limits. Only those apply at a link for a new password. So
//! a person who has guessed at the password can use the link, and the link gives no further guesses at the code.

use std::time::Duration;

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;

use super::apply::TEXT_BYTES_MAX;
use super::{
    FAILURE_PERIOD, FAILURES_EVERYWHERE_MAX, FAILURES_MAX, FAMILIAR_TIME, LOCK_TIME, PLACES_MAX,
    network_of,
};
use crate::Refusal;

pub(crate) struct SignInAttempt<'a> {
    pub(crate) good: bool,
    /// The time step of the code. 0: the account has no second factor.
    pub(crate) step: u64,
    pub(crate) from: &'a str,
    pub(crate) guess: Guess,
}

/// What a failed attempt got wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guess {
    Password,
    Code,
    /// The code, at a link for a new password.
    CodeAtLink,
}

/// Records the attempt, or returns why it is refused. A refused attempt changes nothing.
pub(crate) fn sign_in(
    row: &mut proto::AccountRow,
    now: Timestamp,
    attempt: &SignInAttempt<'_>,
) -> Option<Refusal> {
    let network = network_of(attempt.from);
    let place = row.places.iter().find(|place| place.network == network);
    let mut place = place.cloned().unwrap_or_else(|| proto::SignInPlace {
        network,
        ..proto::SignInPlace::default()
    });
    let was_familiar = is_familiar(&place, now);
    let is_locked =
        |of_place: u64, of_all: u64| now.0 < of_place || now.0 < of_all && !was_familiar;
    let [of_place, of_all] =
        [place.wrong_codes, row.wrong_codes].map(|it| it.unwrap_or_default().locked_until_ms);
    if is_locked(of_place, of_all)
        || attempt.guess != Guess::CodeAtLink
            && is_locked(place.locked_until_ms, row.locked_until_ms)
    {
        return Some(Refusal::AccountLocked);
    }
    if attempt.from.len() > TEXT_BYTES_MAX {
        return Some(Refusal::Malformed);
    }
    if attempt.good {
        if attempt.step != 0 && attempt.step <= row.last_step {
            return Some(Refusal::CodeUsed);
        }
        row.last_step = attempt.step.max(row.last_step);
        row.signed_in_at_ms = now.0;
        attempt.from.clone_into(&mut row.signed_in_from);
        // Failures from other networks still count. Otherwise a program that signs in each minute would give an
        // attacker new tries each minute.
        (place.failures, place.wrong_codes, place.signed_in_at_ms) = (0, None, now.0);
    }
    if !attempt.good && attempt.guess != Guess::Password {
        add_wrong_code(&mut place.wrong_codes, now, FAILURES_MAX);
        if !was_familiar {
            add_wrong_code(&mut row.wrong_codes, now, FAILURES_EVERYWHERE_MAX);
        }
    }
    if !attempt.good && attempt.guess != Guess::CodeAtLink {
        let mut counter = FailureCounter {
            failures: &mut place.failures,
            since_ms: &mut place.failing_since_ms,
            locked_until_ms: &mut place.locked_until_ms,
        };
        counter.add_failure(now, FAILURES_MAX);
        if !was_familiar {
            let mut counter = FailureCounter {
                failures: &mut row.failures,
                since_ms: &mut row.failing_since_ms,
                locked_until_ms: &mut row.locked_until_ms,
            };
            counter.add_failure(now, FAILURES_EVERYWHERE_MAX);
        }
    }
    store_network(&mut row.places, place, now);
    None
}

fn add_wrong_code(wrong_codes: &mut Option<proto::Failures>, now: Timestamp, max: u32) {
    let wrong_codes = wrong_codes.get_or_insert_default();
    let mut counter = FailureCounter {
        failures: &mut wrong_codes.count,
        since_ms: &mut wrong_codes.since_ms,
        locked_until_ms: &mut wrong_codes.locked_until_ms,
    };
    counter.add_failure(now, max);
}

pub(crate) fn unlock(row: &mut proto::AccountRow) {
    forget_wrong_passwords(row);
    row.wrong_codes = None;
    for place in &mut row.places {
        place.wrong_codes = None;
    }
}

pub(crate) fn forget_wrong_passwords(row: &mut proto::AccountRow) {
    (row.failures, row.locked_until_ms) = (0, 0);
    for place in &mut row.places {
        (place.failures, place.locked_until_ms) = (0, 0);
    }
}

struct FailureCounter<'a> {
    failures: &'a mut u32,
    since_ms: &'a mut u64,
    locked_until_ms: &'a mut u64,
}

impl FailureCounter<'_> {
    fn add_failure(&mut self, now: Timestamp, max: u32) {
        if *self.failures == 0 || !is_within(now, *self.since_ms, FAILURE_PERIOD) {
            (*self.failures, *self.since_ms) = (0, now.0);
        }
        *self.failures += 1;
        if *self.failures >= max {
            *self.failures = 0;
            *self.locked_until_ms = now.plus(LOCK_TIME).0;
        }
    }
}

fn store_network(places: &mut Vec<proto::SignInPlace>, place: proto::SignInPlace, now: Timestamp) {
    places.retain(|old| old.network != place.network && still_counts(old, now));
    while places.len() >= PLACES_MAX {
        let age = |place: &proto::SignInPlace| {
            let codes = place.wrong_codes.unwrap_or_default();
            let seen = place
                .signed_in_at_ms
                .max(place.failing_since_ms)
                .max(codes.since_ms);
            (is_familiar(place, now), seen)
        };
        let oldest = (0..places.len()).min_by_key(|at| age(&places[*at]));
        oldest.map(|at| places.remove(at));
    }
    places.push(place);
}

fn still_counts(place: &proto::SignInPlace, now: Timestamp) -> bool {
    let counts = |failures: u32, since_ms: u64, locked_until_ms: u64| {
        now.0 < locked_until_ms || failures > 0 && is_within(now, since_ms, FAILURE_PERIOD)
    };
    let codes = place.wrong_codes.unwrap_or_default();
    is_familiar(place, now)
        || counts(
            place.failures,
            place.failing_since_ms,
            place.locked_until_ms,
        )
        || counts(codes.count, codes.since_ms, codes.locked_until_ms)
}

fn is_familiar(place: &proto::SignInPlace, now: Timestamp) -> bool {
    place.signed_in_at_ms > 0 && is_within(now, place.signed_in_at_ms, FAMILIAR_TIME)
}

fn is_within(now: Timestamp, since_ms: u64, period: Duration) -> bool {
    u128::from(now.0.saturating_sub(since_ms)) < period.as_millis()
}
