//! What is known about a primary's answers.

use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use crate::mail::round::TURN_TIME;
use crate::{
    AcceptanceHistory, Doubt, KvError, KvRead, PrimaryHealth, Probation, Seq, State, query, row,
    tables,
};

/// The queued messages in which the rest of a backlog is looked for.
const BACKLOG_ROWS_MAX: usize = 1_024;

/// How the domain's primary has accepted mail recently.
pub fn health(kv: &dyn KvRead, domain: &Domain) -> Result<PrimaryHealth, KvError> {
    Ok(health_and_history(kv, domain)?.0)
}

pub fn acceptance_history(kv: &dyn KvRead, domain: &Domain) -> Result<AcceptanceHistory, KvError> {
    Ok(health_and_history(kv, domain)?.1)
}

/// Why the refusals of the domain's primary are not believed. A doubt about a backlog ends with that backlog.
pub fn doubt(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Doubt>, KvError> {
    let (health, history) = health_and_history(kv, domain)?;
    if health.refuses_all {
        return Ok(Some(Doubt::FamiliarMail));
    }
    let waits = |seq| -> Result<bool, KvError> {
        Ok(seq != 0
            && !query::open_at(kv, domain, &[State::Queued, State::Refused], Seq(seq))?.is_empty())
    };
    if !waits(history.0.backlog_refused_real)? {
        return Ok(waits(history.0.backlog_refused)?.then_some(Doubt::Backlog));
    }
    // The server may yet accept the rest of the backlog, also after greylisting.
    let may_greylist = query::now(kv)?.since(health.restarted) < TURN_TIME;
    let rest = query::queued(kv, domain, None, BACKLOG_ROWS_MAX)?;
    let mut rest = rest
        .iter()
        .filter(|row| row.message.at() <= health.restarted);
    let is_undecided = rest.any(|row| !row.is_refused && (row.attempts == 0 || may_greylist));
    Ok(Some(if is_undecided {
        Doubt::Backlog
    } else {
        Doubt::RealBacklog
    }))
}

/// Whether people should look at the mail that the primary has refused. Otherwise its end is routine.
pub fn refusals_need_a_person(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(query::policy(kv, domain)?.probation == Probation::Endless
        || doubt(kv, domain)?.is_some_and(Doubt::is_alarm)
        || mutant("each-refusal-is-an-alarm"))
}

pub(crate) fn health_and_history(
    kv: &dyn KvRead,
    domain: &Domain,
) -> Result<(PrimaryHealth, AcceptanceHistory), KvError> {
    let row: proto::HealthRow = row::get(kv, &tables::health(domain))?.unwrap_or_default();
    let history = AcceptanceHistory(row.habits.unwrap_or_default());
    let health = PrimaryHealth {
        since: Timestamp(row.since_ms),
        last: Timestamp(row.last_ms),
        taken: row.taken,
        refused: row.refused,
        restarted: Timestamp(row.restarted_ms),
        refuses_all: history.refuses_all(),
    };
    Ok((health, history))
}
