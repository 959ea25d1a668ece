//! Times and sizes, as pages show and read them.

use std::time::Duration;

use holdfast_mail::Timestamp;

use crate::number_text::count;

/// A time that a customer has typed, or a program has sent. Without an offset, it is in UTC.
pub fn moment(text: &str) -> Result<Timestamp, String> {
    let in_utc = || {
        let time = text.parse::<jiff::civil::DateTime>().ok()?;
        jiff::tz::TimeZone::UTC.to_timestamp(time).ok()
    };
    let at = text.parse::<jiff::Timestamp>().ok().or_else(in_utc);
    let ms = at.and_then(|at| u64::try_from(at.as_millisecond()).ok());
    let wrong = || format!("{text:?} is not a time such as 2027-01-15T08:00:00Z");
    ms.map(Timestamp).ok_or_else(wrong)
}

/// `7 days`, `4 hours`: the time of a setting.
pub fn duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 1.. if seconds.is_multiple_of(86_400) => count(seconds / 86_400, "day"),
        seconds @ 1.. if seconds.is_multiple_of(3600) => count(seconds / 3600, "hour"),
        _ => span(time),
    }
}

/// `2027-01-14`, in UTC.
pub fn day(at: Timestamp) -> String {
    at.rfc3339().chars().take(10).collect()
}

/// `999 B`, `1.2 kB`, `41 MB`.
pub fn bytes(number: u64) -> String {
    const UNITS: [&str; 5] = ["kB", "MB", "GB", "TB", "PB"];
    if number < 1000 {
        return format!("{number} B");
    }
    let mut value = number as f64 / 1000.0;
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    if value < 9.95 {
        format!("{value:.1} {}", UNITS[unit])
    } else {
        format!("{value:.0} {}", UNITS[unit])
    }
}

/// `2 h 14 min`: the two largest units.
pub fn span(span: Duration) -> String {
    let seconds = span.as_secs();
    let units = [(86_400, "d"), (3600, "h"), (60, "min"), (1, "s")];
    let largest = units
        .iter()
        .position(|(size, _)| seconds >= *size)
        .unwrap_or(3);
    let (size, name) = units[largest];
    let whole = format!("{} {name}", seconds / size);
    match units.get(largest + 1) {
        Some((next, next_name)) if seconds % size / next > 0 && largest < 2 => {
            format!("{whole} {} {next_name}", seconds % size / next)
        }
        _ => whole,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::number_text::count_is;

    #[test]
    fn a_time_is_read_as_a_browser_or_a_program_sends_it() {
        for text in [
            "2027-01-15T08:00",
            "2027-01-15T08:00:00Z",
            "2027-01-15T10:00:00+02:00",
        ] {
            assert_eq!(moment(text), Ok(Timestamp(1_800_000_000_000)), "{text}");
        }
        for text in [
            "",
            "1d",
            "1960-01-01T00:00:00Z",
            "2027-01-15T10:00:00 02:00",
        ] {
            assert!(moment(text).is_err(), "{text}");
        }
    }

    #[test]
    fn numbers_are_easy_to_read() {
        assert_eq!(count(1, "message"), "1 message");
        assert_eq!(count(0, "message"), "0 messages");
        assert_eq!(count(1_234_567, "message"), "1,234,567 messages");
        assert_eq!(count_is(1, "message"), "1 message is");
        assert_eq!(count_is(2, "message"), "2 messages are");
        assert_eq!(duration(Duration::from_secs(30 * 86_400)), "30 days");
        assert_eq!(duration(Duration::from_secs(3600)), "1 hour");
        assert_eq!(day(Timestamp(1_800_000_000_000)), "2027-01-15");
        for (number, text) in [
            (0, "0 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (9_960, "10 kB"),
            (41_000_000, "41 MB"),
            (999_600, "1.0 MB"),
            (u64::MAX, "18447 PB"),
        ] {
            assert_eq!(bytes(number), text);
        }
        for (seconds, text) in [
            (0, "0 s"),
            (59, "59 s"),
            (61, "1 min"),
            (8040, "2 h 14 min"),
            (7200, "2 h"),
            (180_000, "2 d 2 h"),
        ] {
            assert_eq!(span(Duration::from_secs(seconds)), text);
        }
    }
}
