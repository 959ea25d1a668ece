//! Child processes that decode untrusted input, within hard limits of memory and CPU time.
//!
//! A decoder is this program, started as `holdfast worker`. It does one [`Job`] after the other. If a job is beyond a
//! limit, the kernel ends the decoder, the job fails, and the next job starts another decoder.
//!
//! | question | file |
//! |---|---|
//! | What can a decoder do? | `messages.rs`, `lists.rs` |
//! | Whose turn is it, and how many decoders are there? | `pool.rs` |
//! | How does the node talk to one, and why did it end? | `process.rs` |
//! | What are the limits? | `serve.rs` |

pub mod lists;
pub mod messages;
mod pool;
mod process;
mod serve;

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use pool::Turn;
use process::{Head, Process};
pub use serve::{ARGUMENT, serve};
use work::Work;

/// A task that only a decoder process can run.
pub trait Job: Work {}

impl<W: Work> Job for W {}

/// Seals [`Job`], so that other crates cannot run a job outside a decoder.
mod work {
    use super::{DeserializeOwned, JobResult, Serialize};
    use crate::pool::Pool;

    pub trait Work: Serialize + DeserializeOwned + Send + Sync {
        type Answer: Serialize + DeserializeOwned + Send + 'static;
        const NAME: &'static str;

        fn pool() -> &'static Pool;
        fn work(self, input: &[u8]) -> JobResult<Self::Answer>;
    }
}

pub struct JobResult<A> {
    pub answer: A,
    /// Raw data that is too large for the JSON of the answer, such as the content of a file.
    pub output: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum Failed {
    /// The input is the cause, so another attempt fails too.
    #[error("it takes too much memory or time")]
    TooCostly,
    #[error("this server is too busy")]
    Busy,
    #[error("a decoder process has failed: {0}")]
    Broken(#[from] io::Error),
}

/// A finished job whose result is still in the decoder, so that the caller can reserve memory for it first.
pub struct Ready<J> {
    turn: Turn,
    process: Process,
    head: Head,
    job: std::marker::PhantomData<J>,
}

/// Runs the job in a decoder, after the earlier jobs of `customer`. The pieces of `input` are concatenated.
pub async fn run<J: Job>(
    customer: &str,
    job: J,
    input: &[&[u8]],
) -> Result<JobResult<J::Answer>, Failed> {
    begin(customer, job, input).await?.take().await
}

/// Like [`run`], but leaves the result in the decoder. If the caller drops the future, the decoder is killed.
pub async fn begin<J: Job>(customer: &str, job: J, input: &[&[u8]]) -> Result<Ready<J>, Failed> {
    let turn = J::pool().turn(customer).await?;
    let mut process = turn.process()?;
    let question = serde_json::to_vec(&job).map_err(io::Error::from)?;
    match process.ask(J::NAME, &question, input).await {
        Ok(head) => Ok(Ready {
            turn,
            process,
            head,
            job: std::marker::PhantomData,
        }),
        Err(error) => {
            let (failed, last_words) = process.end(error).await;
            tracing::warn!(
                customer,
                job = J::NAME,
                last_words,
                "a job of a decoder has failed: {failed}"
            );
            Err(failed)
        }
    }
}

impl<J: Job> Ready<J> {
    /// The memory that the result takes.
    pub fn bytes(&self) -> u64 {
        2 * self.head.text + self.head.data
    }

    pub async fn take(mut self) -> Result<JobResult<J::Answer>, Failed> {
        let (text, output) = self.process.result(self.head).await?;
        if !self.head.is_last {
            self.turn.keep(self.process);
        }
        drop(self.turn);
        let answer = holdfast_system::blocking(move || serde_json::from_slice(&text)).await?;
        Ok(JobResult {
            answer: answer.map_err(io::Error::from)?,
            output,
        })
    }
}
