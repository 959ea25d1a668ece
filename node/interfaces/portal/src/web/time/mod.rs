//! How pages show and read times.
//!
//! A node does not know the reader's time zone. So a page has each time in UTC, in an element that `time.js` rewrites
//! for the reader's clock. Many sentences also serve the command line, the API and mail. They are a
//! [`holdfast_mail::Sentence`], and `web/filters.rs` makes the elements for their times.

use std::borrow::Borrow;
use std::fmt;

use askama::filters::HtmlSafe;
use holdfast_cluster::now;
use holdfast_mail::Timestamp;

const WEEKDAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// `Fri 1 Jan`: a day that is the same in all zones.
pub(crate) fn date(at: impl Borrow<Timestamp>) -> String {
    Parts::split(*at.borrow(), now()).date()
}

/// `Fri 1 Jan, 11:00–12:30`: a time that is the same in all zones.
pub(crate) fn wall(from: impl Borrow<Timestamp>, until: Option<Timestamp>) -> String {
    Time::new(*from.borrow(), until.map_or(Style::Minute, Style::Until)).text()
}

/// `11:00:15`
pub(crate) fn clock(at: impl Borrow<Timestamp>) -> Time {
    Time::new(*at.borrow(), Style::Clock)
}

/// `11:00`, on the axis of a chart.
pub(crate) fn tick(at: impl Borrow<Timestamp>) -> Time {
    Time::new(*at.borrow(), Style::Tick)
}

/// A time that a form or a program has sent. Without an offset, it is in UTC: `time.js` adds the reader's.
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

/// The element for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Time {
    at: Timestamp,
    style: Style,
    now: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Minute,
    Second,
    Until(Timestamp),
    Short,
    Clock,
    Tick,
}

impl Style {
    /// The key in `TIME_STYLES` of `time.js`.
    fn name(self) -> &'static str {
        match self {
            Self::Minute => "minute",
            Self::Second => "second",
            Self::Until(_) => "until",
            Self::Short => "short",
            Self::Clock => "clock",
            Self::Tick => "tick",
        }
    }
}

struct Parts {
    weekday: &'static str,
    /// `1 Jan`, with the year unless it is the present one.
    day: String,
    minute: String,
    second: String,
}

impl Parts {
    fn split(at: Timestamp, now: Timestamp) -> Self {
        let civil = at.civil();
        let mut day = format!(
            "{} {}",
            civil.day(),
            MONTHS[(civil.month() as usize + 11) % 12]
        );
        if civil.year() != now.civil().year() {
            day = format!("{day} {}", civil.year());
        }
        let minute = format!("{:02}:{:02}", civil.hour(), civil.minute());
        Self {
            weekday: WEEKDAYS[civil.weekday().to_sunday_zero_offset() as usize],
            day,
            second: format!("{minute}:{:02}", civil.second()),
            minute,
        }
    }

    fn date(&self) -> String {
        format!("{} {}", self.weekday, self.day)
    }

    fn date_and_minute(&self) -> String {
        format!("{}, {}", self.date(), self.minute)
    }
}

impl Time {
    pub(super) fn new(at: Timestamp, style: Style) -> Self {
        let now = now();
        Self { at, style, now }
    }

    fn shows_only_the_day(self) -> bool {
        let day = |at| Parts::split(at, self.now).day;
        self.style == Style::Short && day(self.at) != day(self.now)
    }

    /// In UTC, without the name of the zone.
    fn text(self) -> String {
        let at = Parts::split(self.at, self.now);
        match self.style {
            Style::Minute => at.date_and_minute(),
            Style::Second => format!("{}, {}", at.date(), at.second),
            Style::Until(until) => match Parts::split(until, self.now) {
                end if end.day != at.day => {
                    format!("{} – {}", at.date_and_minute(), end.date_and_minute())
                }
                end if end.minute == at.minute => at.date_and_minute(),
                end => format!("{}–{}", at.date_and_minute(), end.minute),
            },
            Style::Short if self.shows_only_the_day() => at.day,
            Style::Short | Style::Tick => at.minute,
            Style::Clock => at.second,
        }
    }
}

impl fmt::Display for Time {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, style) = (self.at.rfc3339(), self.style.name());
        write!(out, "<time datetime=\"{at}\" data-style=\"{style}\"")?;
        if let Style::Until(until) = self.style {
            write!(out, " data-until=\"{}\"", until.rfc3339())?;
        }
        let zone = if self.shows_only_the_day() {
            ""
        } else {
            " UTC"
        };
        write!(out, ">{}{zone}</time>", self.text())
    }
}

impl HtmlSafe for Time {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_written_as_people_write_it() {
        let at = moment("2027-01-01T11:00:15").unwrap();
        let until = |text| Style::Until(moment(text).unwrap());
        for (style, today, text) in [
            (Style::Minute, "2027-12-31", "Fri 1 Jan, 11:00"),
            (Style::Minute, "2026-12-31", "Fri 1 Jan 2027, 11:00"),
            (Style::Second, "2027-01-01", "Fri 1 Jan, 11:00:15"),
            (Style::Short, "2027-01-01", "11:00"),
            (Style::Short, "2027-01-02", "1 Jan"),
            (Style::Short, "2028-01-01", "1 Jan 2027"),
            (
                until("2027-01-01T11:00:50"),
                "2027-01-01",
                "Fri 1 Jan, 11:00",
            ),
            (
                until("2027-01-01T12:30"),
                "2027-01-01",
                "Fri 1 Jan, 11:00–12:30",
            ),
            (
                until("2027-02-01T12:30"),
                "2027-01-01",
                "Fri 1 Jan, 11:00 – Mon 1 Feb, 12:30",
            ),
        ] {
            let now = moment(&format!("{today}T23:59")).unwrap();
            assert_eq!(Time { at, style, now }.text(), text);
        }
    }

    #[test]
    fn a_time_is_read_as_a_browser_or_a_program_sends_it() {
        for text in [
            "2027-01-15T08:00",
            "2027-01-15T08:00:00.000Z",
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
