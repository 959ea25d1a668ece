//! Writes what is known of a primary's answers, and begins its probation again.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::apply::Logged;
use crate::{Habits, Health, Kv, KvError, level, query, row, tables};

pub(crate) fn put(kv: &mut dyn Kv, domain: &Domain, health: Health, habits: Habits) {
    let row = proto::HealthRow {
        since_ms: health.since.0,
        last_ms: health.last.0,
        taken: health.taken,
        refused: health.refused,
        restarted_ms: health.restarted.0,
        habits: (habits != Habits::default()).then_some(habits.0),
    };
    row::put(kv, &tables::health(domain), &row);
}

/// Deletes all that is known of the server's answers.
pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) {
    kv.delete(&tables::health(domain));
    kv.delete(&tables::rounds(domain));
}

/// The server may be another one now, or lack its users. So its earlier answers prove nothing.
pub(crate) fn restart(kv: &mut dyn Kv, when: Logged, domain: &Domain) -> Result<(), KvError> {
    if query::level(kv)? < level::HABITS {
        kv.delete(&tables::health(domain));
        return Ok(());
    }
    kv.delete(&tables::rounds(domain));
    let (_, mut habits) = query::health_and_history(kv, domain)?;
    habits.end_row();
    put(kv, domain, restarted_at(when.at), habits);
    Ok(())
}

/// An outage has ended. Mail that the server has accepted before a node reported that still counts.
pub(crate) fn came_back(kv: &mut dyn Kv, when: Logged, domain: &Domain) -> Result<(), KvError> {
    if query::level(kv)? >= level::HABITS {
        let (health, habits) = query::health_and_history(kv, domain)?;
        put(
            kv,
            domain,
            Health {
                restarted: when.at,
                ..health
            },
            habits,
        );
    }
    Ok(())
}

pub(crate) fn restarted_at(restarted: Timestamp) -> Health {
    Health {
        restarted,
        ..Health::default()
    }
}
