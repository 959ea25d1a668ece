//! Parsers for option values: durations and past times. Also the command-line names of enum values.

use std::time::Duration;

use holdfast_config::notation::{self, NoSpan};

/// A typing error must not keep mail for a century.
const SPAN_MAX: Duration = Duration::from_secs(400 * 24 * 3600);

/// Parses a span of at least a second into milliseconds.
pub(crate) fn duration_ms(text: &str) -> Result<u64, String> {
    const WRONG: &str = "not a time span such as 5d, 12h or 30m, up to 400d";
    let span = time_span(text).map_err(|why| why.or(WRONG))?;
    let ms = u64::try_from(span.as_millis()).ok();
    ms.filter(|_| (Duration::from_secs(1)..=SPAN_MAX).contains(&span))
        .ok_or_else(|| WRONG.to_owned())
}

/// Parses a duration: `5d`, `1h30m`, `7 days`, or ISO 8601.
pub(crate) fn time_span(text: &str) -> Result<Duration, NoSpan> {
    match notation::span(text) {
        Err(NoSpan::Other) => {
            let span = text.parse::<jiff::SignedDuration>().ok();
            let span = span.and_then(|span| Duration::try_from(span).ok());
            span.ok_or(NoSpan::Other)
        }
        read => read,
    }
}

/// The name of an enum value on the command line. Requests to a node use the same name.
pub(crate) fn word(value: impl clap::ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map_or_else(String::new, |value| value.get_name().to_owned())
}

/// A time in the past: relative to now, or absolute in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Past {
    /// Milliseconds before now.
    Ago(u64),
    /// Milliseconds since 1970.
    At(u64),
    /// A time of day in milliseconds, and how many days ago. With 0 days, it is the latest such time in the past.
    Clock(u64, u64),
}

const DAY_MS: u64 = 86_400_000;

impl Past {
    /// Milliseconds before now, by the node's clock. At least 1, since 0 stands for no limit.
    pub(crate) fn ago_ms(self, now_ms: u64) -> u64 {
        let at = match self {
            Self::Ago(ms) => return ms,
            Self::At(at) => at,
            Self::Clock(time, days) => {
                let midnight = now_ms / DAY_MS * DAY_MS;
                let last = if midnight + time <= now_ms || days > 0 {
                    midnight + time
                } else {
                    (midnight + time).saturating_sub(DAY_MS)
                };
                last.saturating_sub(days * DAY_MS)
            }
        };
        now_ms.saturating_sub(at).max(1)
    }
}

/// `30m`, `05:00`, `yesterday 14:30`, `2026-12-18`, `2026-12-18T14:30:00Z`.
pub(crate) fn past(text: &str) -> Result<Past, String> {
    const WRONG: &str = "not a time such as 3d (ago), 05:00 or 2026-12-18 14:30 (UTC)";
    let text = text.trim().trim_end_matches(" UTC");
    let (days, clock) = match text.split_once(' ') {
        Some(("yesterday", clock)) => (1, clock),
        Some(("today", clock)) => (0, clock),
        _ if text == "yesterday" => (1, "00:00"),
        _ if text == "today" => (0, "00:00"),
        _ => (0, text),
    };
    let is_clock = |c: char| c.is_ascii_digit() || c == ':';
    if clock.contains(':')
        && clock.chars().all(is_clock)
        && let Ok(time) = clock.parse::<jiff::civil::Time>()
    {
        let seconds = u64::try_from(time.hour()).unwrap_or(0) * 3600
            + u64::try_from(time.minute()).unwrap_or(0) * 60
            + u64::try_from(time.second()).unwrap_or(0);
        return Ok(Past::Clock(seconds * 1000, days));
    }
    let moment = text.parse::<jiff::Timestamp>().ok().or_else(|| {
        let local = text.parse::<jiff::civil::DateTime>().ok()?;
        let moment = local.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok()?;
        Some(moment.timestamp())
    });
    if let Some(moment) = moment {
        let ms = u64::try_from(moment.as_millisecond());
        return ms.map(Past::At).map_err(|_| WRONG.to_owned());
    }
    time_span(text).map_err(|why| why.or(WRONG))?;
    duration_ms(text)
        .map(Past::Ago)
        .map_err(|_| WRONG.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_has_several_notations() {
        assert_eq!(duration_ms("1w"), duration_ms("7 days"));
        assert_eq!(duration_ms("PT36H"), Ok(129_600_000));
        for text in ["", "5", "401d", "0s", "never", "-5d"] {
            assert!(duration_ms(text).is_err(), "{text}");
        }
    }

    #[test]
    fn no_option_takes_a_month_for_a_minute() {
        for why in [duration_ms("1M").unwrap_err(), past("1M").unwrap_err()] {
            assert!(
                why.ends_with("write 1m or 1min for minutes, or 30d for a month"),
                "{why}"
            );
        }
        assert_eq!(duration_ms("PT1M"), Ok(60_000));
        assert!(duration_ms("P1M").is_err());
    }

    #[test]
    fn a_past_time_has_many_forms() {
        // 2027-01-15T08:00:00Z
        let now = 1_800_000_000_000;
        let hour = 3_600_000;
        for (text, hours) in [
            ("2h", 2),
            ("05:00", 3),
            // Not yet today.
            ("09:00", 23),
            ("yesterday 14:00", 18),
            ("yesterday", 32),
            ("2027-01-14", 32),
            ("2027-01-15 07:00", 1),
            ("2027-01-15T07:00:00Z", 1),
            ("2027-01-15 07:00 UTC", 1),
        ] {
            let ago = past(text).map(|past| past.ago_ms(now));
            assert_eq!(ago, Ok(hours * hour), "{text}");
        }
        assert_eq!(past("2027-01-16").unwrap().ago_ms(now), 1);
        for text in ["", "5", "soon", "25:00", "2027-13-01"] {
            assert!(past(text).is_err(), "{text}");
        }
    }
}
