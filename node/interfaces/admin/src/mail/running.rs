//! Runs an action on mail while its client is connected, and sends its progress.

use futures::future::BoxFuture;
use holdfast_admin_proto as wire;
use holdfast_operations::mail_action::{ActionError, ActionProgress, OnProgress};
use holdfast_reports::ResultStream;
use holdfast_system::{select, spawn};
use tokio::sync::mpsc;

/// A slower client misses some steps.
const STEPS_AHEAD: usize = 16;

/// `step` makes a page that has only the progress. `work` returns the last pages. An error follows a step with the
/// number of changed messages.
pub(super) fn stream<P: Send + 'static>(
    step: fn(wire::MailActionProgress) -> P,
    work: impl FnOnce(OnProgress<'_>) -> BoxFuture<'_, Result<Vec<P>, ActionError>> + Send + 'static,
) -> ResultStream<P> {
    let (out, pages) = mpsc::channel(STEPS_AHEAD);
    let step = move |progress: ActionProgress| {
        Ok(step(wire::MailActionProgress {
            changed: progress.changed,
            searched: progress.searched,
            total: progress.total,
        }))
    };
    spawn(async move {
        let on_progress = |progress| drop(out.try_send(step(progress)));
        let ended = select! {
            ended = work(&on_progress) => ended,
            () = out.closed() => return,
        };
        let last = match ended {
            Ok(pages) => pages.into_iter().map(Ok).collect(),
            Err(error) => {
                let progress = ActionProgress {
                    changed: error.changed,
                    ..ActionProgress::default()
                };
                vec![step(progress), Err(error.into_cause())]
            }
        };
        for page in last {
            let _gone = out.send(page).await;
        }
    });
    pages
}
