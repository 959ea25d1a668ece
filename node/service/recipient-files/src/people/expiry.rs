//! The ways in which directories write when an account expires.
//!
//! A person who counts as disabled loses access at once. So a date that can be read in two ways has the later meaning,
//! and a value that cannot be read means "never". The preview of an upload names such rows.

use std::time::Duration;

use holdfast_mail::Timestamp;
use jiff::civil::{Date, DateTime};
use serde::{Deserialize, Serialize};

const DAY_MS: f64 = 86_400_000.0;

/// From the first day of a Windows FILETIME (1601), and of a spreadsheet's dates (1899), until 1970.
const FILETIME_DAYS: f64 = 134_774.0;
const SPREADSHEET_DAYS: f64 = 25_569.0;

const DATE_FORMATS: [&str; 7] = [
    "%Y-%m-%d", "%Y/%m/%d", "%Y%m%d", "%d.%m.%Y", "%d-%m-%Y", "%d/%m/%Y", "%m/%d/%Y",
];

const SHORT_YEAR_FORMATS: [&str; 3] = ["%d.%m.%y", "%d/%m/%y", "%m/%d/%y"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ExpiryFormat {
    /// Active Directory's `accountExpires`: units of 100 ns since 1601.
    FileTime,
    /// `shadowExpire`: days since 1970.
    UnixDays,
    Date,
}

impl ExpiryFormat {
    /// `title`: letters and digits in lower case.
    pub(super) fn from_title(title: &str) -> Option<Self> {
        Some(match title {
            "accountexpires" => Self::FileTime,
            "shadowexpire" => Self::UnixDays,
            "accountexpirationdate"
            | "accountexpiration"
            | "accountexpirydate"
            | "accountexpiry"
            | "krbprincipalexpiration"
            | "loginexpirationtime"
            | "pwdendtime" => Self::Date,
            _ => return None,
        })
    }

    /// `None`: the account does not expire.
    pub(super) fn time(self, value: &str) -> Option<Timestamp> {
        let value = value.trim();
        if let Some(time) = written_time(value) {
            return Some(time);
        }
        // Spreadsheets write large numbers with an exponent. All directories use 0 or -1 for "never".
        let number: f64 = value.parse().ok().filter(|it| *it > 0.0)?;
        let millis = match self {
            Self::FileTime => number / 10_000.0 - FILETIME_DAYS * DAY_MS,
            Self::UnixDays => number * DAY_MS,
            Self::Date => (number + 1.0 - SPREADSHEET_DAYS) * DAY_MS,
        };
        (millis > 0.0).then_some(Timestamp(millis as u64))
    }
}

fn written_time(value: &str) -> Option<Timestamp> {
    // Windows PowerShell writes this in JSON.
    if let Some(millis) = value.strip_prefix("/Date(") {
        return millis.strip_suffix(")/")?.parse().ok().map(Timestamp);
    }
    // LDAP's GeneralizedTime.
    if let Ok(time) = DateTime::strptime("%Y%m%d%H%M%S%.fZ", value) {
        let since_midnight = time.duration_since(time.start_of_day()).unsigned_abs();
        return Some(Timestamp::from_date(time.date()).plus(since_midnight));
    }
    // The time zone of any other date is not known, so the whole day counts.
    let date = dates(value).filter(|it| it.year() >= 1970).max()?;
    Some(Timestamp::from_date(date).plus(Duration::from_secs(24 * 3600)))
}

/// Each reading of the date at the start of `value`. A year of two digits is in this century.
fn dates(value: &str) -> impl Iterator<Item = Date> {
    let day = value.split([' ', 'T', ',']).next().unwrap_or_default();
    let read = move |format| Date::strptime(format, day).ok();
    let full = DATE_FORMATS.into_iter().filter_map(read);
    let short = SHORT_YEAR_FORMATS.into_iter().filter_map(read);
    full.filter(move |it| it.year() >= 1000 && day.len() >= 8)
        .chain(short.filter_map(|it| it.with().year(2000 + it.year() % 100).build().ok()))
}

/// Whether `value` may be a date in a form that is not known here. A word without a digit means "never".
pub(super) fn is_unreadable(value: &str) -> bool {
    let value = value.trim();
    value.contains(|it: char| it.is_ascii_digit())
        && value.replace(',', ".").parse::<f64>().is_err()
        && written_time(value).is_none()
        && dates(value).next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_has_its_own_way_to_write_the_end_of_an_account() {
        let minute = |title, value| {
            let time = ExpiryFormat::from_title(title).unwrap().time(value);
            time.filter(|it| *it < Timestamp::CALENDAR_END)
                .map(Timestamp::rfc3339)
        };
        for (title, value, time) in [
            ("accountexpires", "133801632000000000", "2025-01-01T00:00"),
            ("accountexpires", "1.33801632E+17", "2025-01-01T00:00"),
            ("accountexpires", "31.12.2024", "2025-01-01T00:00"),
            ("shadowexpire", "20089", "2025-01-01T00:00"),
            ("shadowexpire", "1", "1970-01-02T00:00"),
            (
                "krbprincipalexpiration",
                "20250101123000Z",
                "2025-01-01T12:30",
            ),
            (
                "loginexpirationtime",
                "20250101123000.0Z",
                "2025-01-01T12:30",
            ),
            (
                "accountexpirationdate",
                "12/31/2024 12:00:00 AM",
                "2025-01-01T00:00",
            ),
            (
                "accountexpirationdate",
                "1/2/2025 12:00:00 AM",
                "2025-02-02T00:00",
            ),
            (
                "accountexpirationdate",
                "2024-12-31T00:00:00+01:00",
                "2025-01-01T00:00",
            ),
            (
                "accountexpirationdate",
                "/Date(1735689600000)/",
                "2025-01-01T00:00",
            ),
            ("accountexpirationdate", "45657", "2025-01-01T00:00"),
            ("accountexpirationdate", "31.12.24", "2025-01-01T00:00"),
            ("accountexpirationdate", "12/31/99", "2100-01-01T00:00"),
        ] {
            let found = minute(title, value).unwrap_or_default();
            assert!(found.starts_with(time), "{value}: {found}");
        }
        for (title, value) in [
            ("accountexpires", "0"),
            ("accountexpires", "9223372036854775807"),
            ("accountexpires", "9.22337E+18"),
            ("accountexpires", "9,22337E+18"),
            ("accountexpires", "Never"),
            ("accountexpires", "1/1/1601 12:00:00 AM"),
            ("shadowexpire", "-1"),
            ("shadowexpire", "0"),
            ("accountexpirationdate", "NaN"),
        ] {
            assert_eq!(minute(title, value), None, "{value}");
            assert!(!is_unreadable(value), "{value}");
        }
        assert!(is_unreadable("Donnerstag, 31. Dezember 2020"));
    }
}
