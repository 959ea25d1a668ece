//! Parses and formats times.

use holdfast_mail::Timestamp;

/// A time that a customer has typed, or a program has sent. Without an offset, it is in UTC.
pub(crate) fn moment(text: &str) -> Result<Timestamp, String> {
    let in_utc = || {
        let time = text.parse::<jiff::civil::DateTime>().ok()?;
        jiff::tz::TimeZone::UTC.to_timestamp(time).ok()
    };
    let at = text.parse::<jiff::Timestamp>().ok().or_else(in_utc);
    let ms = at.and_then(|at| u64::try_from(at.as_millisecond()).ok());
    let wrong = || format!("{text:?} is not a time such as 2027-01-15T08:00:00Z");
    ms.map(Timestamp).ok_or_else(wrong)
}

/// `2027-01-14`, in UTC.
pub(crate) fn day(at: Timestamp) -> String {
    at.rfc3339().chars().take(10).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
