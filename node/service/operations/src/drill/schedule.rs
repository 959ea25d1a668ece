//! When the drills of a schedule begin: after an interval, or at a time of day.

use std::time::Duration;

use holdfast_ledger::members::drill::{DRILL_EVENT_BYTES_MAX, DrillSchedule, DrillTime};
use holdfast_mail::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;

use crate::Error;

/// A drill that could not run is tried again after this, unless it has a time of day.
const TRY_AGAIN: Duration = Duration::from_secs(3600);

const DAY: Duration = Duration::from_secs(86_400);

/// How long after its time of day a drill may begin. Several drills with one time run one after another.
const LATE_MAX: Duration = Duration::from_secs(2 * 3600);

/// The days of a week, as they are typed.
const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

/// Reads `03:00` or `03:00 Europe/Berlin`, and days such as `sat`.
pub fn parse(at: &str, days: &[String]) -> Result<DrillTime, Error> {
    let (clock, zone) = at.trim().split_once(' ').unwrap_or((at.trim(), ""));
    let zone = match zone.trim() {
        "UTC" => "",
        zone => zone,
    };
    let wrong = || {
        Error::wrong(format!("{at:?} is not a time of day"))
            .operator_fix("--at 03:00, or with a time zone: --at \"03:00 Europe/Berlin\"")
    };
    let time = clock.parse::<Time>().map_err(|_| wrong())?;
    let minutes = i32::from(time.hour()) * 60 + i32::from(time.minute());
    time_zone(zone)?;
    let mut weekdays = 0;
    for day in days {
        let word = day.trim().to_ascii_lowercase();
        // `saturday` begins like `sat`.
        let known = WEEKDAYS.iter().position(|known| word.starts_with(known));
        let known = known.ok_or_else(|| {
            Error::wrong(format!("{day:?} is not a day of the week"))
                .operator_fix(format!("--on {}", WEEKDAYS.join(",")))
        })?;
        weekdays |= 1 << known;
    }
    Ok(DrillTime {
        minute: u32::try_from(minutes).map_err(|_| wrong())?,
        weekdays,
        zone: zone.to_owned(),
    })
}

/// The time of day with its time zone, as [`parse`] reads it.
pub fn clock(time: &DrillTime) -> String {
    let zone = match time.zone.as_str() {
        "" => "UTC",
        zone => zone,
    };
    format!("{:02}:{:02} {zone}", time.minute / 60, time.minute % 60)
}

/// The chosen days of the week. Empty: every day.
pub fn days(time: &DrillTime) -> Vec<String> {
    let days = (0..).zip(WEEKDAYS);
    let chosen = days.filter(|(bit, _)| time.weekdays & (1 << bit) != 0);
    chosen.map(|(_, day)| day.to_owned()).collect()
}

fn time_zone(name: &str) -> Result<TimeZone, Error> {
    match name {
        "" => Ok(TimeZone::UTC),
        name => TimeZone::get(name).map_err(|_| {
            let fix = "name one such as Europe/Berlin; if it is right, install the package tzdata on every node";
            Error::wrong(format!("this machine knows no time zone {name:?}")).operator_fix(fix)
        }),
    }
}

/// The first moment after `from` that has this time of day, on one of the chosen days.
///
/// # Errors
/// The time zone is not known.
pub fn first(time: &DrillTime, from: Timestamp) -> Result<Timestamp, Error> {
    let zone = time_zone(&time.zone)?;
    let from_ms = i64::try_from(from.0).map_err(Error::wrong)?;
    let begin = jiff::Timestamp::from_millisecond(from_ms).map_err(Error::wrong)?;
    let hour = (time.minute / 60 % 24) as i8;
    let minute = (time.minute % 60) as i8;
    let mut date = begin.to_zoned_datetime(zone.clone()).date();
    loop {
        let weekday = date.weekday().to_monday_zero_offset();
        let is_chosen = time.weekdays == 0 || time.weekdays & (1 << weekday) != 0;
        // A time that daylight saving skips is moved to a later time on the same day.
        let at = date.at(hour, minute, 0, 0).to_zoned_datetime(zone.clone());
        let at = at.map_err(Error::wrong)?.timestamp();
        if is_chosen && at > begin {
            let ms = u64::try_from(at.as_millisecond());
            return ms.map(Timestamp).map_err(Error::wrong);
        }
        date = date.tomorrow().map_err(Error::wrong)?;
    }
}

/// Why a drill that is due must not begin at `now`. `None`: it can begin. People choose a time of day at which a
/// failure disturbs little. So a drill that was missed, for instance during an outage, does not begin as soon as it
/// can.
pub(super) fn obstacle(schedule: &DrillSchedule, now: Timestamp) -> Option<String> {
    let time = schedule.time.as_ref()?;
    let late_ms = u64::try_from(LATE_MAX.as_millis()).unwrap_or(u64::MAX);
    match first(time, Timestamp(now.0.saturating_sub(late_ms))) {
        Ok(at) if at <= now => None,
        Ok(_) => Some(format!(
            "it could not begin at {}: the cluster had no leader, or other drills were running",
            clock(time)
        )),
        Err(error) => Some(error.why),
    }
}

/// The schedule after a drill was due at `now`. `not_run` is the reason if the drill did not run.
pub(super) fn moved_on(
    schedule: DrillSchedule,
    now: Timestamp,
    mut not_run: Option<String>,
) -> DrillSchedule {
    let every = Duration::from_millis(schedule.every_ms);
    let next = match &schedule.time {
        None if not_run.is_some() => now.plus(TRY_AGAIN),
        None => now.plus(every),
        Some(time) => {
            // Drills begin a little late. The next one still begins at the same time of day.
            let from = match not_run {
                Some(_) => now,
                None => now.plus(every - every.min(DAY) / 2),
            };
            match first(time, from) {
                Ok(next) => next,
                Err(error) => {
                    not_run = not_run.or(Some(error.why));
                    now.plus(TRY_AGAIN)
                }
            }
        }
    };
    let reason = not_run.as_deref().map(first_line);
    DrillSchedule {
        next_at_ms: next.0,
        not_run_at_ms: if reason.is_some() { now.0 } else { 0 },
        not_run: reason.unwrap_or_default(),
        ..schedule
    }
}

/// The first line of a reason, short enough for the ledger.
fn first_line(why: &str) -> String {
    let line = why.lines().next().unwrap_or_default();
    line[..line.floor_char_boundary(DRILL_EVENT_BYTES_MAX)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Friday, 2027-01-15 08:00 UTC.
    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn time(at: &str, days: &[&str]) -> DrillTime {
        let days: Vec<String> = days.iter().map(|day| (*day).to_owned()).collect();
        parse(at, &days).unwrap()
    }

    fn in_hours(time: &DrillTime, from: Timestamp) -> f64 {
        let next = first(time, from).unwrap();
        (next.0 - from.0) as f64 / HOUR_MS as f64
    }

    #[test]
    fn a_time_of_day_is_told_as_it_is_typed() {
        let saturday = time("03:00", &["sat"]);
        assert_eq!(clock(&saturday), "03:00 UTC");
        assert_eq!(days(&saturday), ["sat"]);
        let both = time("23:30 UTC", &["Sunday", "mon"]);
        assert_eq!((clock(&both).as_str(), days(&both).len()), ("23:30 UTC", 2));
        assert!(days(&time("03:00", &[])).is_empty());
        for (at, day) in [
            ("25:00", "sat"),
            ("soon", "sat"),
            ("03:00 Moon/Base", "sat"),
            ("03:00", "x"),
        ] {
            let why = parse(at, &[day.to_owned()]).unwrap_err();
            assert!(matches!(why.fix, Some(crate::Fix::Operator(_))), "{why}");
        }
    }

    #[test]
    fn the_next_time_is_the_first_on_a_chosen_day() {
        assert_eq!(in_hours(&time("09:30", &[]), NOW), 1.5);
        assert_eq!(in_hours(&time("08:00", &[]), NOW), 24.0);
        assert_eq!(in_hours(&time("03:00", &["sat"]), NOW), 19.0);
        assert_eq!(in_hours(&time("03:00", &["fri"]), NOW), 163.0);
    }

    #[test]
    fn a_schedule_with_a_time_of_day_keeps_it_also_after_a_drill_that_did_not_run() {
        let weekly = DrillSchedule {
            every_ms: 168 * HOUR_MS,
            time: Some(time("08:00", &["fri"])),
            ..DrillSchedule::default()
        };
        // It begins a second late.
        let began = Timestamp(NOW.0 + 1_000);
        let next = moved_on(weekly.clone(), began, None);
        assert_eq!(next.next_at_ms, NOW.0 + 168 * HOUR_MS);
        assert!(next.not_run.is_empty());
        let why = "n3 does not answer\nfix: bring it back".to_owned();
        let next = moved_on(weekly.clone(), began, Some(why.clone()));
        assert_eq!(next.next_at_ms, NOW.0 + 168 * HOUR_MS);
        assert_eq!(next.not_run, "n3 does not answer");
        assert_eq!(next.not_run_at_ms, began.0);
        let plain = DrillSchedule {
            time: None,
            ..weekly
        };
        assert_eq!(obstacle(&plain, NOW), None);
        assert_eq!(
            moved_on(plain.clone(), NOW, Some(why)).next_at_ms,
            NOW.0 + HOUR_MS
        );
        assert_eq!(moved_on(plain, NOW, None).next_at_ms, NOW.0 + 168 * HOUR_MS);
    }

    #[test]
    fn a_drill_that_missed_its_time_of_day_waits_for_the_next_one() {
        let of = |time: DrillTime| DrillSchedule {
            every_ms: 168 * HOUR_MS,
            time: Some(time),
            ..DrillSchedule::default()
        };
        let weekly = of(time("08:00", &["fri"]));
        let after = |minutes: u64| obstacle(&weekly, Timestamp(NOW.0 + minutes * 60_000));
        assert_eq!((after(0), after(110)), (None, None));
        let why = after(130).unwrap();
        assert!(why.starts_with("it could not begin at 08:00 UTC"), "{why}");
        // Another node has set this time zone.
        let elsewhere = of(DrillTime {
            zone: "Moon/Base".to_owned(),
            ..time("08:00", &[])
        });
        let why = obstacle(&elsewhere, NOW).unwrap();
        assert!(why.contains("knows no time zone \"Moon/Base\""), "{why}");
    }
}
