//! Long work, reported step by step to the operator who asked for it.

use holdfast_admin_proto as wire;
use holdfast_mail::NodeId;
use holdfast_operations::Error;
use holdfast_reports::Pieces;
use tokio::sync::mpsc;

/// The last step has `done` set. A failure ends the steps.
pub(crate) type Steps = Pieces<wire::Progress>;

/// Steps that may wait for the operator.
const STEPS_AHEAD: usize = 64;

/// Reports the steps of work with one node. The work goes on if the operator has gone.
pub(crate) struct Reporter {
    pub(crate) node: NodeId,
    progress: mpsc::Sender<Result<wire::Progress, Error>>,
}

impl Reporter {
    pub(crate) fn new(node: NodeId) -> (Self, Steps) {
        let (progress, steps) = mpsc::channel(STEPS_AHEAD);
        (Self { node, progress }, steps)
    }

    /// Returns whether the operator still listens.
    pub(crate) async fn report(&self, step: String, done: bool) -> bool {
        let step = wire::Progress {
            step,
            done,
            node_id: self.node.0,
            ..wire::Progress::default()
        };
        self.progress.send(Ok(step)).await.is_ok()
    }

    pub(crate) async fn end(self, outcome: Result<(), Error>) {
        if let Err(error) = outcome {
            let _gone = self.progress.send(Err(error)).await;
        }
    }
}
