//! `holdfast node prepare-downgrade`: converts a stopped node's stored messages to the format of the previous release.

use std::io;
use std::time::{Duration, Instant};

use holdfast_cluster::StartError;
use holdfast_cluster::recovery::downgrade::{self, Downgraded};
use holdfast_cluster::recovery::offline::OfflineError;
use holdfast_mail::readable::some_of;
use holdfast_storage::StoreError;
use serde_json::json;

use super::stopped::{Data, not_done};
use crate::cli::Global;
use crate::failure::Failure;
use crate::output::progress::on_stderr;
use crate::output::{Output, count};

const FAILED: &str = "the data is not ready for the previous release";

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The warning names so many unreadable messages. The JSON has all of them.
const UNREADABLE_NAMED: usize = 10;

pub(super) fn prepare(global: &Global, output: Output) -> Result<(), Failure> {
    let data = Data::open(global, FAILED)?;
    let mut shown_at = Instant::now();
    let show_progress = |bodies| {
        if shown_at.elapsed() >= PROGRESS_INTERVAL {
            on_stderr(&format!("{} converted", count(bodies, "message")));
            shown_at = Instant::now();
        }
    };
    let prepared = downgrade::prepare(&data.options(), show_progress);
    let prepared = data.restore_owner(prepared.map_err(|error| failure(&error)))?;
    report(&prepared, output)
}

fn failure(error: &OfflineError) -> Failure {
    match error {
        OfflineError::Io(cause) if cause.kind() == io::ErrorKind::StorageFull => {
            Failure::new(FAILED, error).fix(
                "no mail is lost. Free some space, and run this command again; or start the node with this release",
            )
        }
        OfflineError::Start(StartError::Store(StoreError::Damaged { .. })) => Failure::new(FAILED, error)
            .fix("start the node with this release, and do what its log says; then run this command again"),
        _ => not_done(FAILED, error),
    }
}

fn report(prepared: &Downgraded, output: Output) -> Result<(), Failure> {
    let unreadable = Vec::from_iter(prepared.unreadable.iter().map(ToString::to_string));
    if !unreadable.is_empty() {
        output.warn([format!(
            "this disk has no good copy of {}: {}. After its start, the node fetches such mail from the other nodes, if \
             they have it",
            count(unreadable.len() as u64, "message"),
            some_of(&unreadable, UNREADABLE_NAMED),
        )]);
    }
    let text = format!(
        "The data is ready for 0.6.0; {} converted. Install 0.6.0 before you start the node.",
        count(prepared.bodies, "message")
    );
    let value = json!({"bodies": prepared.bodies, "unreadable": unreadable});
    output.result("node-prepare-downgrade/v1", &value, &text)
}
