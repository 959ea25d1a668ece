//! The cluster's `level` asks the database too: this one never behaves as an older version.

pub(crate) mod level {
    pub(crate) fn understands(_: &holdfast_ledger::Batch) -> bool {
        true
    }
}
