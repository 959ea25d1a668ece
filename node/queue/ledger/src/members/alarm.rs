//! SetAlarms: the faults of the cluster itself, and the operators' notices about them.
//!
//! The leader decides what is worth a notice (`reports/src/alarms/`). The entry that queues the notices also raises the
//! row's version. So each notice is made once, whichever nodes propose it.

use holdfast_proto::ledger::AlarmsRow;

use crate::customers::notice::{self, Event, EventKind, Target, TargetKind};
use crate::wire::field::Field;
use crate::{Effect, KvError, KvRead, Refusal, Reply, Tx, query, refuse, row, tables};

pub use holdfast_proto::ledger::Alarm;

pub const ALARMS_MAX: usize = 200;

/// The limit for each text of an alarm.
pub const ALARM_BYTES_MAX: usize = 1_000;

/// More alarms make several notices. The list of sent notices is one row, which must stay small.
const ALARMS_PER_NOTICE_MAX: usize = 20;

pub fn stored(kv: &dyn KvRead) -> Result<AlarmsRow, KvError> {
    Ok(row::get(kv, tables::ALARMS)?.unwrap_or_default())
}

/// Whether an operator's target gets alarms. The JSON format promises its readers a domain, and an alarm has none.
pub fn is_sent_to(target: &Target) -> bool {
    target.confirmed && target.kind() != TargetKind::Json
}

pub(crate) fn set(
    tx: &mut Tx<'_>,
    version: u64,
    open: &[Alarm],
    [raised, reminded, cleared]: [&[Alarm]; 3],
) -> Result<Reply, KvError> {
    if ![open, raised, reminded, cleared]
        .into_iter()
        .all(is_within_limits)
    {
        return refuse(Refusal::Malformed);
    }
    if stored(tx.kv)?.version != version {
        return Ok(Reply::Done);
    }
    let row = AlarmsRow {
        version: version + 1,
        open: open.to_vec(),
    };
    row::put(tx.kv, tables::ALARMS, &row);

    let mut targets = query::targets(tx.kv, None)?;
    targets.retain(is_sent_to);
    let mut events = 0;
    for (kind, alarms) in [
        (EventKind::AlarmCleared, cleared),
        (EventKind::AlarmReminder, reminded),
        (EventKind::AlarmRaised, raised),
    ] {
        for part in alarms.chunks(ALARMS_PER_NOTICE_MAX) {
            let event = Event {
                id: notice::announce::event_id(tx, events).to_wire(),
                kind: kind.into(),
                at_ms: tx.now.0,
                alarms: part.to_vec(),
                ..Event::default()
            };
            events += 1;
            for target in &targets {
                notice::apply::queue(tx, (None, target.id), event.clone())?;
            }
        }
    }
    if events > 0 && !targets.is_empty() {
        tx.effects.push(Effect::ReportDue);
    }
    Ok(Reply::Done)
}

fn is_within_limits(alarms: &[Alarm]) -> bool {
    let mut texts = alarms
        .iter()
        .flat_map(|it| [&it.key, &it.kind, &it.text, &it.fix]);
    alarms.len() <= ALARMS_MAX && texts.all(|text| text.len() <= ALARM_BYTES_MAX)
}
