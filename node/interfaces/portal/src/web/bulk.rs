//! Moves large data outside the threads for requests.
//!
//! A socket or pipe moves 64 KiB at a time. A request would queue again behind all waiting pages for each such piece.

use axum::body::Bytes;
use holdfast_decoder::{Job, JobResult};
use holdfast_system::spawn;
use tokio_util::task::AbortOnDropHandle;

use super::{Problem, Reservation};

/// Runs `transfer`, which must compute little. It ends if the request does.
pub(crate) async fn in_own_task<T: Send + 'static>(
    transfer: impl Future<Output = T> + Send + 'static,
) -> Result<T, Problem> {
    let task = AbortOnDropHandle::new(spawn(transfer));
    task.await.map_err(Problem::unable)
}

/// Runs a job of the request's customer in a decoder.
pub(crate) async fn decode<J: Job + 'static>(
    memory: &Reservation,
    job: J,
    input: Bytes,
) -> Result<JobResult<J::Answer>, Problem> {
    let customer = memory.customer().to_owned();
    let running = async move { holdfast_decoder::run(&customer, job, &[&input[..]]).await };
    Ok(in_own_task(running).await??)
}
