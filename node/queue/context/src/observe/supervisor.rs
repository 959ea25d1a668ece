//! Tells systemd the state of the node (sd_notify(3)), and restarts a node that had to stop.
//!
//! Systemd restarts its service by itself. Without systemd, the node replaces its own process with a new one. A node
//! whose databases do not open waits for them, and says why in its log, in `/readyz` and in `holdfast status`.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_system::spawn;
use sd_notify::NotifyState;
use tokio::runtime::Handle;

/// Set in the environment of a program that has restarted itself.
const RESTARTED_VARIABLE: &str = "HOLDFAST_STARTED_AGAIN";

/// The reason for the stop may still be there. Without a delay, the restarts would keep a processor busy.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Set as soon as the node stops on request.
static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Restarts this program by exec(3), with the same arguments. Returns if that fails, and if the node was
/// stopping: an error during a shutdown must not restart it. Also returns if systemd has started the program, because
/// systemd restarts it and passes it the sockets.
pub fn restart() {
    let has_systemd = std::env::var_os("NOTIFY_SOCKET").is_some();
    if !restarts_itself(IS_STOPPING.load(Ordering::Relaxed), has_systemd) {
        return;
    }
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let arguments: Vec<_> = arguments.collect();
    // After an upgrade, the first path no longer exists. The second always works, but names the process `exe`.
    let programs = [std::env::current_exe().ok(), Some("/proc/self/exe".into())];
    for program in programs.into_iter().flatten() {
        holdfast_system::log::flush();
        let error = Command::new(&program)
            .arg0(&name)
            .args(&arguments)
            .env(RESTARTED_VARIABLE, "1")
            .exec();
        tracing::error!("cannot restart {}: {error}", program.display());
    }
}

fn restarts_itself(is_stopping: bool, has_systemd: bool) -> bool {
    !is_stopping && !has_systemd
}

pub async fn wait_if_restarted() {
    if std::env::var_os(RESTARTED_VARIABLE).is_some() {
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

/// Tells systemd that the node answers, whether it belongs to a cluster or not. From now on, systemd expects regular
/// watchdog pings.
pub fn notify_ready(consensus: &Handle) {
    static WATCHED: Once = Once::new();
    notify(NotifyState::Ready);
    WATCHED.call_once(|| start_watchdog(consensus.clone()));
}

pub fn notify_stopping() {
    IS_STOPPING.store(true, Ordering::Relaxed);
    notify(NotifyState::Stopping);
}

/// Sends watchdog pings if systemd asks for them (`WatchdogSec`). If all threads of this runtime or of consensus are
/// stuck, the pings stop, and systemd restarts the node.
fn start_watchdog(consensus: Handle) {
    let Some(limit) = sd_notify::watchdog_enabled() else {
        return;
    };
    spawn(async move {
        let mut every = tokio::time::interval(watchdog_interval(limit));
        loop {
            every.tick().await;
            let _node_has_stopped = consensus
                .spawn(async { notify(NotifyState::Watchdog) })
                .await;
        }
    });
}

/// Three pings within the limit, so that one may be late.
fn watchdog_interval(limit: Duration) -> Duration {
    (limit / 3).max(Duration::from_millis(100))
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!("cannot notify systemd: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The disk may fill up while the node writes its last outcomes.
    #[test]
    fn a_node_that_was_told_to_stop_does_not_start_again() {
        assert!(restarts_itself(false, false));
        assert!(!restarts_itself(true, false));
        assert!(!restarts_itself(false, true), "systemd does it");
    }
}
