//! A point in time as the cluster logs it: milliseconds since the Unix epoch, UTC.

use std::fmt;
use std::time::Duration;

use jiff::civil::{Date, DateTime};
use serde::{Deserialize, Serialize};

/// Milliseconds since 1970-01-01T00:00:00Z.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Timestamp(pub u64);

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

impl Timestamp {
    /// The last millisecond of the year 9999. A later time has the same date and time of day.
    pub const CALENDAR_END: Self = Self(253_402_300_799_999);

    /// The beginning of a day in UTC, but not before 1970.
    pub fn from_date(date: Date) -> Self {
        let millis = DateTime::from(date).duration_since(EPOCH).as_millis();
        Self(u64::try_from(millis).unwrap_or(0))
    }

    /// This time plus `span`. The result stops at the largest value instead of wrapping.
    #[must_use]
    pub fn plus(self, span: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)),
        )
    }

    #[must_use]
    pub fn minus(self, span: Duration) -> Self {
        Self(
            self.0
                .saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)),
        )
    }

    /// The time since `earlier`. Zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// The date and the time of day, in UTC.
    pub fn civil(self) -> DateTime {
        EPOCH.saturating_add(Duration::from_millis(self.min(Self::CALENDAR_END).0))
    }

    /// `2026-11-23 04:20 UTC`, for people to read.
    pub fn minute(self) -> String {
        self.civil().strftime("%Y-%m-%d %H:%M UTC").to_string()
    }

    /// `2026-11-23T04:20:11Z`: RFC 3339, for programs to read.
    pub fn rfc3339(self) -> String {
        self.civil().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
    }

    /// The date and time of RFC 5322 section 3.3, in UTC: `Mon, 23 Nov 2026 04:20:11 +0000`.
    pub fn rfc5322(self) -> String {
        self.civil()
            .strftime("%a, %d %b %Y %H:%M:%S +0000")
            .to_string()
    }
}

/// RFC 3339, UTC, with milliseconds: `2026-11-23T04:20:11.000Z`.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}Z", self.civil())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leap_day_is_written_as_people_write_it() {
        let leap = Timestamp(1_709_210_096_789); // 2024-02-29 12:34:56.789
        assert_eq!(leap.to_string(), "2024-02-29T12:34:56.789Z");
        assert_eq!(leap.rfc5322(), "Thu, 29 Feb 2024 12:34:56 +0000");
        assert_eq!(leap.rfc3339(), "2024-02-29T12:34:56Z");
        assert_eq!(leap.minute(), "2024-02-29 12:34 UTC");
    }

    #[test]
    fn the_calendar_goes_from_1970_to_9999() {
        assert_eq!(Timestamp(0).to_string(), "1970-01-01T00:00:00.000Z");
        assert_eq!(Timestamp(u64::MAX).to_string(), "9999-12-31T23:59:59.999Z");
        assert_eq!(Timestamp::from_date(Date::MIN), Timestamp(0));
    }

    #[test]
    fn the_epoch_was_a_thursday() {
        assert_eq!(Timestamp(0).rfc5322(), "Thu, 01 Jan 1970 00:00:00 +0000");
    }
}
