//! Long work, reported step by step to the operator who asked for it.

use holdfast_admin_proto as wire;
use holdfast_mail::NodeId;
use holdfast_operations::Error;
use holdfast_reports::ResultStream;
use tokio::sync::mpsc;

/// The last step has `done` set. A failure ends the steps.
pub(crate) type Steps = ResultStream<wire::Progress>;

/// How many steps are buffered for a slow client.
const STEPS_AHEAD: usize = 64;

/// Reports the steps of work with one node. The work continues if the operator disconnects.
pub(crate) struct Reporter {
    pub(crate) node: NodeId,
    progress: mpsc::Sender<Result<wire::Progress, Error>>,
}

impl Reporter {
    pub(crate) fn new(node: NodeId) -> (Self, Steps) {
        let (progress, steps) = mpsc::channel(STEPS_AHEAD);
        (Self { node, progress }, steps)
    }

    pub(super) fn step(&self, text: String, done: bool) -> wire::Progress {
        wire::Progress {
            node_id: self.node.0,
            ..step(text, done)
        }
    }

    /// Returns whether the operator still listens.
    pub(super) async fn send(&self, step: wire::Progress) -> bool {
        self.progress.send(Ok(step)).await.is_ok()
    }

    pub(super) async fn report(&self, text: String, done: bool) -> bool {
        self.send(self.step(text, done)).await
    }

    pub(crate) async fn end(&self, outcome: Result<(), Error>) {
        if let Err(error) = outcome {
            let _gone = self.progress.send(Err(error)).await;
        }
    }
}

pub(super) fn step(step: String, done: bool) -> wire::Progress {
    wire::Progress {
        step,
        done,
        ..wire::Progress::default()
    }
}
