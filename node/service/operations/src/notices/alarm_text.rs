//! The words of a notice about the cluster's own faults. Only operators get it.

use holdfast_ledger::customers::notice::{Event, EventKind};
use holdfast_ledger::members::alarm::Alarm;
use holdfast_mail::Timestamp;
use holdfast_mail::printable::plain;

/// The characters of a fault that a subject has.
const SUBJECT_CHARS_MAX: usize = 100;

pub(super) fn subject(lead: &str, alarms: &[Alarm]) -> String {
    let text = alarms.first().map(|it| plain(&it.text)).unwrap_or_default();
    let first = match text.char_indices().nth(SUBJECT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    };
    match alarms.len().saturating_sub(1) {
        0 => format!("Holdfast {lead}: {first}"),
        more => format!("Holdfast {lead}: {first} (and {more} more)"),
    }
}

pub(super) fn paragraphs(event: &Event) -> Vec<String> {
    let is_over = event.kind() == EventKind::AlarmCleared;
    let describe = |alarm: &Alarm| {
        let text = plain(&alarm.text);
        let since = Timestamp(alarm.since_ms).minute();
        if is_over && alarm.told_ms == 0 {
            // No notice could be sent while the fault lasted, so this one explains it.
            format!("The cluster works again, but {text}. {}", plain(&alarm.fix))
        } else if is_over {
            let until = Timestamp(alarm.gone_ms).minute();
            format!("This has ended at {until}: {text}. It began at {since}.")
        } else {
            format!("Since {since}: {text}. To do: {}", plain(&alarm.fix))
        }
    };
    let last = if is_over {
        "`holdfast events` lists what else is wrong."
    } else {
        "`holdfast status` says whether the cluster can tolerate another node failure. You get a reminder each week, \
         and a notice at the end."
    };
    event
        .alarms
        .iter()
        .map(describe)
        .chain([last.to_owned()])
        .collect()
}
