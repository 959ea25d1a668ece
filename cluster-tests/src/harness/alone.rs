//! Real seconds say something about a node only while its test is alone on the machine. The soak sees to that.

use std::time::{Duration, Instant};

/// The soak sets this for a test that runs beside the processes of other tests.
pub const BESIDE_VARIABLE: &str = "HOLDFAST_TEST_BESIDE_OTHERS";

/// Set for a test that has the machine to itself.
pub const ALONE_VARIABLE: &str = "HOLDFAST_TEST_ALONE";

/// The exit code of such a test if it must run alone (`EX_TEMPFAIL`). The soak starts it again later.
pub const MUST_BE_ALONE: i32 = 75;

/// For a test with time limits that other load would affect. The soak runs no other test at the same time.
pub fn be_alone() {
    if std::env::var_os(BESIDE_VARIABLE).is_some() {
        std::process::exit(MUST_BE_ALONE);
    }
}

/// Whether seconds are judged.
pub fn is_alone() -> bool {
    std::env::var_os(ALONE_VARIABLE).is_some()
}

/// Runs `wait` with a stopwatch. Beside other tests, only the patience limits it.
///
/// # Panics
/// The test is alone, and `wait` took longer than `limit`.
#[track_caller]
pub fn within<T>(limit: Duration, wait: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let found = wait();
    let took = begun.elapsed();
    assert!(
        took <= limit || !is_alone(),
        "that took {took:.1?}, and may take {limit:?}"
    );
    found
}
