//! Decides when a fault is worth a notice: once when it has lasted, each week after that, and once at its end.

use std::time::Duration;

use holdfast_ledger::members::alarm::{ALARM_BYTES_MAX, ALARMS_MAX, Alarm};
use holdfast_mail::Timestamp;

use super::{NODE, STANDSTILL};

/// A reboot is shorter. The times of a node that comes and goes add up.
const LASTING: Duration = Duration::from_secs(10 * 60);

/// A node's fault is over when it has been gone so long. So a node that flaps makes one notice.
const STEADY: Duration = Duration::from_secs(30 * 60);

const REMIND_EVERY: Duration = Duration::from_secs(7 * 86_400);

/// A fault that is seen now. The fields are those of [`Alarm`].
pub(super) struct Fault {
    pub(super) key: String,
    pub(super) kind: String,
    pub(super) text: String,
    pub(super) fix: String,
    pub(super) notify: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Notify {
    AtOnce {
        since: Timestamp,
    },
    IfItLasts,
    /// The fault only keeps an alarm open of which operators have been told.
    NotYet,
}

/// The alarms to store, and those that get a notice.
#[derive(Default)]
pub(super) struct Review {
    pub(super) open: Vec<Alarm>,
    pub(super) raised: Vec<Alarm>,
    pub(super) reminded: Vec<Alarm>,
    pub(super) cleared: Vec<Alarm>,
}

/// Of faults with one key, the first counts. `open` equals `stored` while nothing begins, ends or is due.
/// `is_heard`: a target gets the notices. Until then, first notices wait.
pub(super) fn review(
    stored: &[Alarm],
    mut faults: Vec<Fault>,
    is_heard: bool,
    now: Timestamp,
) -> Review {
    let age = |at_ms| now.since(Timestamp(at_ms));
    let known = |key: &str| stored.iter().find(|it| it.key == key);
    let told = |key: &str| known(key).filter(|it| it.told_ms > 0);
    for fault in &mut faults {
        for text in [&mut fault.key, &mut fault.text, &mut fault.fix] {
            text.truncate(text.floor_char_boundary(ALARM_BYTES_MAX));
        }
    }
    faults.retain(|it| it.notify != Notify::NotYet || told(&it.key).is_some());
    faults.truncate(ALARMS_MAX);
    // One reminder names all faults.
    let reminds = faults
        .iter()
        .filter_map(|it| told(&it.key))
        .any(|it| age(it.told_ms) >= REMIND_EVERY);

    let mut review = Review::default();
    for fault in faults {
        if review.has(&fault.key) {
            continue;
        }
        let old = known(&fault.key);
        let is_urgent = matches!(fault.notify, Notify::AtOnce { .. });
        let mut alarm = seen(fault, old, now);
        if is_heard && alarm.told_ms == 0 && (is_urgent || age(alarm.since_ms) >= LASTING) {
            alarm.told_ms = now.0;
            review.raised.push(alarm.clone());
        } else if alarm.told_ms > 0 && reminds {
            alarm.told_ms = now.0;
            review.reminded.push(alarm.clone());
        } else if let Some(old) = old.filter(|it| it.kind == alarm.kind && it.gone_ms == 0) {
            // Other words alone are worth no entry.
            alarm = old.clone();
        }
        review.open.push(alarm);
    }
    for old in stored {
        if review.has(&old.key) {
            continue;
        }
        let gone_ms = if old.gone_ms == 0 { now.0 } else { old.gone_ms };
        let alarm = Alarm {
            gone_ms,
            ..old.clone()
        };
        let lingers = alarm.key.starts_with(NODE) || alarm.key.starts_with(STANDSTILL);
        if lingers && age(gone_ms) < STEADY && review.open.len() < ALARMS_MAX {
            review.open.push(alarm);
        } else if alarm.told_ms > 0 {
            review.cleared.push(alarm);
        }
    }
    review
}

impl Review {
    fn has(&self, key: &str) -> bool {
        self.open.iter().any(|it| it.key == key)
    }
}

fn seen(fault: Fault, old: Option<&Alarm>, now: Timestamp) -> Alarm {
    let since_ms = match old {
        None => match fault.notify {
            Notify::AtOnce { since } => since.0,
            _ => now.0,
        },
        // The time without the fault does not count toward the first notice.
        Some(old) if old.told_ms == 0 && old.gone_ms > 0 => {
            old.since_ms + now.0.saturating_sub(old.gone_ms)
        }
        Some(old) => old.since_ms,
    };
    Alarm {
        key: fault.key,
        kind: fault.kind,
        text: fault.text,
        fix: fault.fix,
        since_ms,
        told_ms: old.map_or(0, |it| it.told_ms),
        gone_ms: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks once a minute. `down 20, up 5` is a node that is down for 20 minutes, and then well for five. Returns the
    /// notices with their minutes, and the number of entries.
    fn play(story: &str) -> (String, usize) {
        let (mut stored, mut notices, mut entries) = (Vec::new(), Vec::new(), 0);
        let minutes = story.split(", ").flat_map(|part| {
            let (state, minutes) = part.split_once(' ').unwrap();
            std::iter::repeat_n(state, minutes.parse().unwrap())
        });
        for (minute, state) in (0..).zip(minutes) {
            let now = Timestamp(1 + minute * 60_000);
            let fault = match state {
                "up" => None,
                "down" | "full" | "unheard" => Some((NODE, Notify::IfItLasts)),
                "drained" => Some((NODE, Notify::NotYet)),
                "forgotten" => Some((NODE, Notify::AtOnce { since: now })),
                "no-backup" => Some(("readiness backup", Notify::AtOnce { since: now })),
                other => panic!("{other}"),
            };
            let fault = fault.map(|(key, notify)| Fault {
                key: key.into(),
                kind: state.into(),
                text: format!("words of minute {minute}"),
                fix: String::new(),
                notify,
            });
            let next = review(&stored, Vec::from_iter(fault), state != "unheard", now);
            for (word, alarms) in [
                ("fault", next.raised),
                ("reminder", next.reminded),
                ("end", next.cleared),
            ] {
                notices.extend(alarms.iter().map(|_| format!("{word} {minute}")));
            }
            entries += usize::from(stored != next.open);
            stored = next.open;
        }
        (notices.join(", "), entries)
    }

    #[test]
    fn a_fault_is_told_once_then_weekly_and_at_its_end() {
        for (story, notices) in [
            ("down 9, up 60, down 9, up 60", ""),
            ("down 1, up 9, down 1, up 9, down 1, up 60", ""),
            ("down 20, up 60", "fault 10, end 50"),
            (
                "down 21000, up 60",
                "fault 10, reminder 10090, reminder 20170, end 21030",
            ),
            (
                "down 6, up 6, down 6, up 20, down 20, up 20, down 20",
                "fault 16",
            ),
            ("full 6, down 60, full 60", "fault 10"),
            ("drained 1400, down 2, up 60", ""),
            ("drained 1440, forgotten 5, up 60", "fault 1440, end 1475"),
            ("down 20, drained 600, up 60", "fault 10, end 650"),
            ("unheard 100, up 60", ""),
            ("unheard 100, down 1", "fault 100"),
            ("no-backup 3000, up 1", "fault 0, end 3000"),
        ] {
            assert_eq!(play(story).0, notices, "{story}");
        }
    }

    #[test]
    fn a_fault_that_lasts_writes_nothing() {
        assert_eq!(play("up 1000").1, 0);
        assert_eq!(play("down 10000").1, 2);
    }
}
