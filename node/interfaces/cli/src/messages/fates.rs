//! Counts by fate, as `status` and `usage` show them.

use holdfast_operations::mail_search::State;
use holdfast_proto::ledger::{FateCounts, FinishedCountsRow};
use serde_json::{Value, json};

/// The numbers of recipients under their JSON keys: each fate, then `missed` and `reopened`.
pub(crate) fn recipients(counts: &FateCounts) -> impl Iterator<Item = (&'static str, u64)> + use<> {
    let fates = State::FINISHED.map(|state| (state.word(), state.recipients(counts)));
    let others = [("missed", counts.missed), ("reopened", counts.reopened)];
    fates.into_iter().chain(others)
}

/// The numbers of finished messages that are still listed, under their JSON keys.
pub(crate) fn messages(counts: &FinishedCountsRow) -> [(&'static str, u64); State::FINISHED.len()] {
    State::FINISHED.map(|state| (state.word(), state.messages(counts)))
}

pub(crate) fn as_json(counts: impl IntoIterator<Item = (&'static str, u64)>) -> Value {
    let fields = counts.into_iter();
    Value::Object((fields.map(|(word, count)| (word.to_owned(), json!(count)))).collect())
}
