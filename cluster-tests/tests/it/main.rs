//! Tests with real nodes that are killed. Each test has three nodes of its own. `.config/nextest.toml` says
//! how many run at a time.

mod delivery;
mod disk;
mod faults;
mod operator;
mod release;

use std::time::Duration;

/// Set by the soak: how long faults continue.
const SECONDS_VARIABLE: &str = "HOLDFAST_TEST_SECONDS";

/// A node deletes a body so long after no message needs it any more.
const BODY_KEPT: Duration = Duration::from_secs(60);

fn is_soak() -> bool {
    std::env::var_os(SECONDS_VARIABLE).is_some()
}

/// How long faults continue in a test: `seconds`, or the time that the soak sets.
fn test_time(seconds: u64) -> Duration {
    let asked = std::env::var(SECONDS_VARIABLE);
    Duration::from_secs(asked.map_or(seconds, |text| {
        text.parse().expect("HOLDFAST_TEST_SECONDS is a number")
    }))
}

/// The rules that every run with mail tests.
const ALWAYS_TRIED: &[&str] = &[
    "acknowledged mail lost",
    "books do not balance",
    "unexpected mail",
    "bytes changed",
    "envelope changed",
    "delivered to someone else",
    "refused for good",
    "duplicates",
];
