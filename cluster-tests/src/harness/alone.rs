//! Tests of the soak that other load would disturb.

/// The soak sets this for a test that runs beside the processes of other tests.
pub const BESIDE_VARIABLE: &str = "HOLDFAST_TEST_BESIDE_OTHERS";

/// The exit code of such a test if it must run alone (`EX_TEMPFAIL`). The soak starts it again later.
pub const MUST_BE_ALONE: i32 = 75;

/// For a test with time limits that other load would affect. The soak runs no other test at the same time.
pub fn be_alone() {
    if std::env::var_os(BESIDE_VARIABLE).is_some() {
        std::process::exit(MUST_BE_ALONE);
    }
}
