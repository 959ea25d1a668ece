//! How feature level 9 decides that a primary's refusals cannot be trusted: by its acceptance history.
//!
//! A node needs this to replay an older log, and to agree with nodes of 0.5.0 until the upgrade is finalized. So its
//! behaviour must not change. The first Settle of level 10 replaces a domain's history by an answer log
//! (`mail/probation/answer_log.rs`).

pub(crate) mod acceptance_history;
mod doubts;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::mail::probation::health;
use crate::mail::round::TURN_TIME;
use crate::{KvError, KvRead, Seq, State, query};
use acceptance_history::AcceptanceHistory;
pub(crate) use doubts::Doubts;

/// The queued messages in which the rest of a backlog is looked for.
const BACKLOG_ROWS_MAX: usize = 1_024;

/// Whether the domain still has a history, and that shows a primary which refuses real mail.
pub fn has_level_9_alarm(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    let row = health::read(kv, domain)?;
    let restarted = Timestamp(row.restarted_ms);
    let history = AcceptanceHistory::from_field(row.habits);
    if history.refuses_all() {
        return Ok(true);
    }
    let real = Seq(history.0.backlog_refused_real);
    if real.0 == 0 || query::open_at(kv, domain, &[State::Queued, State::Refused], real)?.is_empty()
    {
        return Ok(false);
    }
    // The server may yet accept the rest of the backlog, also after greylisting.
    let may_greylist = query::now(kv)?.since(restarted) < TURN_TIME;
    let rest = query::queued(kv, domain, None, BACKLOG_ROWS_MAX)?;
    let mut rest = rest.iter().filter(|row| row.message.at() <= restarted);
    Ok(!rest.any(|row| !row.is_refused && (row.attempts == 0 || may_greylist)))
}

pub(crate) fn without_streak(habits: Option<proto::Habits>) -> Option<proto::Habits> {
    let mut history = AcceptanceHistory::from_field(habits);
    history.end_streak();
    history.into_field()
}

/// The mail that the history keeps stays kept.
pub(crate) fn to_answer_log(habits: proto::Habits, now: Timestamp) -> proto::AnswerLog {
    let history = AcceptanceHistory(habits);
    proto::AnswerLog {
        newest_accepted_ms: history.0.newest_accepted_ms,
        backlog_accepted_ms: history.0.backlog_accepted_ms,
        kept_until_ms: if history.refuses_all() { now.0 } else { 0 },
        ..proto::AnswerLog::default()
    }
}
