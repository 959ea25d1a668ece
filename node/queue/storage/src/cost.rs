//! Records what the stores of simulated nodes do, for the budget of a message (`node/src/tests/budget/`). Without the
//! feature `simulation`, nothing is recorded and no code is left.

#[cfg(feature = "simulation")]
pub use recording::{Access, record};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cost {
    /// A view is asked for a row or for a range. The cache may have the answer.
    Reads,
    /// RocksDB is asked for a row.
    UncachedReads,
    /// RocksDB is asked for a range.
    UncachedScans,
    /// Deleted rows count too.
    RowsWritten,
    LogEntries,
    LogBytes,
    BodyReads,
    BodyWrites,
    BodyBytes,
    Flushes,
}

impl Cost {
    pub(crate) fn add(self, amount: usize) {
        self.note(&[], amount);
    }

    /// Adds one access to this key.
    pub(crate) fn add_key(self, key: &[u8]) {
        self.note(key, 1);
    }

    #[cfg(not(feature = "simulation"))]
    fn note(self, _key: &[u8], _amount: usize) {}
}

#[cfg(feature = "simulation")]
mod recording {
    use std::cell::RefCell;

    use holdfast_system::simulated::here;
    use tokio::task;

    use super::Cost;

    thread_local! {
        static RECORDED: RefCell<Option<Vec<Access>>> = const { RefCell::new(None) };
    }

    pub struct Access {
        pub host: usize,
        pub task: Option<task::Id>,
        pub cost: Cost,
        /// Only a read has one.
        pub key: Vec<u8>,
        pub amount: usize,
    }

    /// What the simulated machines of this thread do during `work`.
    pub fn record(work: impl FnOnce()) -> Vec<Access> {
        RECORDED.set(Some(Vec::new()));
        work();
        RECORDED.take().unwrap_or_default()
    }

    impl Cost {
        pub(super) fn note(self, key: &[u8], amount: usize) {
            RECORDED.with_borrow_mut(|recorded| {
                if let Some(recorded) = recorded
                    && let Some(machine) = here()
                {
                    recorded.push(Access {
                        host: machine.host,
                        task: task::try_id(),
                        cost: self,
                        key: key.to_vec(),
                        amount,
                    });
                }
            });
        }
    }
}
