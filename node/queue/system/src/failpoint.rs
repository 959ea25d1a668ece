//! Steps at which a test stops the process, so that it can kill the process or cut its power exactly there.
//!
//! With the feature `failpoints`, the environment variable `HOLDFAST_FAILPOINT` names a step and how often the
//! process passes it before, for example `entry-written*20`. Without the feature, [`reach`] does nothing.
//! `cluster-tests/tests/it/faults/failpoints.rs` lists the steps.

/// Called when the process reaches `step`.
#[cfg(not(feature = "failpoints"))]
#[inline(always)]
pub const fn reach(_step: &str) {}

/// Called when the process reaches `step`. Does not return if the process has to stop there.
#[cfg(feature = "failpoints")]
pub fn reach(step: &str) {
    use std::process::{Command, id};
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    static CHOSEN: LazyLock<Option<(String, AtomicU64)>> = LazyLock::new(|| {
        let text = std::env::var("HOLDFAST_FAILPOINT").ok()?;
        let (step, before) = text.split_once('*')?;
        Some((step.to_owned(), AtomicU64::new(before.parse().ok()?)))
    });
    let Some((chosen, before)) = &*CHOSEN else {
        return;
    };
    if chosen != step {
        return;
    }
    let count_down = |left: u64| left.checked_sub(1);
    if before
        .try_update(Ordering::Relaxed, Ordering::Relaxed, count_down)
        .is_ok()
    {
        return;
    }
    tracing::warn!(step, "halted here");
    crate::log::flush();
    // SIGSTOP stops all threads, so that nothing happens before the kill or the power cut.
    let halted = Command::new("kill")
        .args(["-STOP", &id().to_string()])
        .status();
    if let Err(error) = halted {
        tracing::error!("kill cannot be run: {error}");
        crate::log::flush();
        std::process::abort();
    }
    // If the process is continued, it must not pass this step.
    loop {
        std::thread::park();
    }
}

/// A long time limit that a test must see run out. With the feature `failpoints`, the environment variable
/// `HOLDFAST_SHORT_LIMITS` makes it a tenth.
pub fn limit(usual: std::time::Duration) -> std::time::Duration {
    let is_short =
        cfg!(feature = "failpoints") && std::env::var_os("HOLDFAST_SHORT_LIMITS").is_some();
    if is_short { usual / 10 } else { usual }
}
