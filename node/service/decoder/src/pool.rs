//! The decoders for one kind of job. Customers take turns, and each has one decoder at a time.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::Failed;
use crate::process::Process;

/// Decodes messages while people wait. It has two decoders, so that one customer's job cannot block all others.
pub(crate) static MESSAGES: Pool = Pool::new(2, Duration::from_secs(10));

/// Reads lists of recipients. The largest file takes seconds, and must not delay the decoding of a message.
pub(crate) static LISTS: Pool = Pool::new(1, Duration::from_secs(20));

const WAIT_MAX: Duration = Duration::from_secs(30);

pub struct Pool {
    /// The CPU time limit of one job.
    pub(crate) time_max: Duration,
    decoders: Semaphore,
    idle: Mutex<Vec<Process>>,
    /// The customers with a job. Only the first job of each waits for a decoder.
    customers: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

pub(crate) struct Turn {
    pool: &'static Pool,
    _decoder: SemaphorePermit<'static>,
    _customer: OwnedSemaphorePermit,
}

impl Pool {
    const fn new(decoders: usize, time_max: Duration) -> Self {
        Self {
            time_max,
            decoders: Semaphore::const_new(decoders),
            idle: Mutex::new(Vec::new()),
            customers: Mutex::new(BTreeMap::new()),
        }
    }

    pub(crate) async fn turn(&'static self, customer: &str) -> Result<Turn, Failed> {
        let own = {
            let mut customers = self.customers.lock();
            customers.retain(|_, queue| Arc::strong_count(queue) > 1);
            let queue = customers.entry(customer.to_owned());
            queue.or_insert_with(|| Arc::new(Semaphore::new(1))).clone()
        };
        let turn = async {
            let _customer = own.acquire_owned().await.ok()?;
            let _decoder = self.decoders.acquire().await.ok()?;
            Some(Turn {
                pool: self,
                _decoder,
                _customer,
            })
        };
        tokio::time::timeout(WAIT_MAX, turn)
            .await
            .ok()
            .flatten()
            .ok_or(Failed::Busy)
    }
}

impl Turn {
    pub(crate) fn process(&self) -> io::Result<Process> {
        let mut idle = self.pool.idle.lock();
        idle.retain_mut(Process::is_alive);
        let known = idle.pop();
        drop(idle);
        known.map_or_else(Process::start, Ok)
    }

    pub(crate) fn keep(&self, process: Process) {
        self.pool.idle.lock().push(process);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_customer_with_many_jobs_is_before_another_with_one_job_at_most() {
        static POOL: Pool = Pool::new(1, Duration::ZERO);
        let served = Arc::new(Mutex::new(String::new()));
        let mut jobs = tokio::task::JoinSet::new();
        for customer in ["a", "a", "a", "a", "b", "c", "b"] {
            let served = served.clone();
            jobs.spawn(async move {
                let _turn = POOL.turn(customer).await.unwrap();
                served.lock().push_str(customer);
                tokio::time::sleep(Duration::from_secs(1)).await;
            });
        }
        jobs.join_all().await;
        assert_eq!(*served.lock(), "abcabaa");
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_job_holds_up_only_its_own_customer() {
        static POOL: Pool = Pool::new(2, Duration::ZERO);
        let _long = POOL.turn("a").await.unwrap();
        assert!(matches!(POOL.turn("a").await, Err(Failed::Busy)));
        assert!(POOL.turn("b").await.is_ok());
    }
}
