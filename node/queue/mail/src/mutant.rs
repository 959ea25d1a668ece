//! Deliberate bugs, to check that the tests find them.
//!
//! All mutants are in one build: with the feature `mutants`, a process has the bug that the environment variable
//! `HOLDFAST_MUTANT` names. Without the feature, [`mutant`] is a constant, and the compiler removes all of them.
//! `cluster-tests/mutants.txt` lists them; `ops/dev/mutants` runs them.

/// Whether this process has the bug `name`.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn mutant(_name: &str) -> bool {
    false
}

/// Whether this process has the bug `name`.
#[cfg(feature = "mutants")]
pub fn mutant(name: &str) -> bool {
    static CHOSEN: std::sync::LazyLock<Option<String>> =
        std::sync::LazyLock::new(|| std::env::var("HOLDFAST_MUTANT").ok());
    CHOSEN.as_deref() == Some(name)
}

/// Whether this process has empty tables of phrases (`answer/phrases.rs`).
#[cfg(feature = "mutants")]
pub(crate) fn is_without_phrases() -> bool {
    static IS_SET: std::sync::LazyLock<bool> =
        std::sync::LazyLock::new(|| std::env::var_os("HOLDFAST_NO_PHRASES").is_some());
    *IS_SET
}
