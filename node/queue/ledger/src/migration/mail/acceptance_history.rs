//! Levels 7 to 9 stored an *acceptance history* in a primary's health row, where the answer log is now.
//!
//! The history has the mail that the primary usually accepts, and its streak of refusals since. It *doubts* a primary
//! that refuses familiar mail. The domain's next Settle replaces it with an answer log.

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;
use prost::Message;

use crate::{AnswerLog, KvError, row};

/// This many refusals of familiar mail, with no accepted message in between, began a doubt.
const REFUSED_IN_A_ROW: u32 = 5;

/// The row's answer log, or else the one that its history becomes. The mail that the history keeps stays kept.
pub(crate) fn answer_log(health: proto::HealthRow, now: Timestamp) -> Option<proto::AnswerLog> {
    let converted = |history: proto::AcceptanceHistory| proto::AnswerLog {
        newest_accepted_ms: history.newest_accepted_ms,
        backlog_accepted_ms: history.backlog_accepted_ms,
        kept_until_ms: if refuses_all(&history) { now.0 } else { 0 },
        ..proto::AnswerLog::default()
    };
    health
        .answers
        .or_else(|| health.acceptance_history.map(converted))
}

/// The history after an outage: without its streak of refusals, but with what the primary accepts, and with a doubt.
pub(crate) fn without_streak(
    history: Option<proto::AcceptanceHistory>,
) -> Option<proto::AcceptanceHistory> {
    let mut history = proto::AcceptanceHistory {
        refused: 0,
        familiar: 0,
        first_name: 0,
        is_general: false,
        first_refused: Vec::new(),
        ..history?
    };
    if history.doubted_since_ms == 0 {
        history.refused_mail.clear();
    }
    (history != proto::AcceptanceHistory::default()).then_some(history)
}

fn refuses_all(history: &proto::AcceptanceHistory) -> bool {
    history.doubted_since_ms != 0 || history.familiar >= REFUSED_IN_A_ROW && history.is_general
}

/// Replaces the history as a Settle does.
pub(super) fn rewritten(
    key: &[u8],
    value: &[u8],
    now: Timestamp,
) -> Result<Option<Vec<u8>>, KvError> {
    let mut health: proto::HealthRow = row::decode(key, value)?;
    if health.acceptance_history.is_none() {
        return Ok(None);
    }
    health.answers = AnswerLog::from_row(health.clone(), now).into_field();
    health.acceptance_history = None;
    Ok(Some(health.encode_to_vec()))
}
