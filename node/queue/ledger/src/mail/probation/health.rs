//! Writes what is known of a primary's answers, and restarts its probation.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::answer_log::AnswerLog;
use crate::migration::mail::acceptance_history;
use crate::{Kv, KvError, KvRead, PrimaryHealth, Reply, Tx, query, row, tables};

pub(crate) fn read(kv: &dyn KvRead, domain: &Domain) -> Result<proto::HealthRow, KvError> {
    Ok(row::get(kv, &tables::health(domain))?.unwrap_or_default())
}

/// Writes the row, if it has changed.
pub(crate) fn store(
    kv: &mut dyn Kv,
    domain: &Domain,
    new: &proto::HealthRow,
) -> Result<(), KvError> {
    // For a domain without a record, the data is deleted with its last message.
    if !query::has_record_or_mail(kv, domain)? {
        kv.delete(&tables::health(domain));
    } else if *new != read(kv, domain)? {
        row::put(kv, &tables::health(domain), new);
    }
    Ok(())
}

/// Deletes all that is known of the server's answers.
pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) {
    kv.delete(&tables::health(domain));
    kv.delete(&tables::rounds(domain));
}

/// Restarts the probation after a pause or for another server. The queued mail is a backlog now.
pub(crate) fn restart(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    restart_for_outage(tx, domain)?;
    let now = tx.now;
    change_log(tx, domain, |log| log.server_has_changed(now))
}

/// The server may come back without its users, so the mail that it has accepted proves nothing any more.
pub(crate) fn restart_for_outage(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    tx.kv.delete(&tables::rounds(domain));
    let old = read(tx.kv, domain)?;
    let new = proto::HealthRow {
        acceptance_history: acceptance_history::without_streak(old.acceptance_history),
        answers: old.answers,
        ..restarted_at(tx.now).to_row()
    };
    row::put(tx.kv, &tables::health(domain), &new);
    Ok(())
}

/// An outage has ended. Restarts the probation, but keeps the counts of mail accepted since the recovery.
pub(crate) fn came_back(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let mut health = read(tx.kv, domain)?;
    health.restarted_ms = tx.now.0;
    row::put(tx.kv, &tables::health(domain), &health);
    Ok(())
}

pub(crate) fn keep_refused_mail(
    tx: &mut Tx<'_>,
    domain: &Domain,
    since: Timestamp,
    until: Timestamp,
) -> Result<Reply, KvError> {
    change_log(tx, domain, |log| log.keep(since, until))?;
    Ok(Reply::Done)
}

fn change_log(
    tx: &mut Tx<'_>,
    domain: &Domain,
    change: impl FnOnce(&mut AnswerLog),
) -> Result<(), KvError> {
    let old = read(tx.kv, domain)?;
    let mut new = PrimaryHealth::from(&old).to_row();
    let mut log = AnswerLog::from_row(old, tx.now);
    change(&mut log);
    new.answers = log.into_field();
    store(tx.kv, domain, &new)
}

pub(crate) fn restarted_at(restarted: Timestamp) -> PrimaryHealth {
    PrimaryHealth {
        restarted,
        ..PrimaryHealth::default()
    }
}
