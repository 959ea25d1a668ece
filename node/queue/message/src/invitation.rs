//! Extracts title, time and place from a calendar invitation (RFC 5545). The `icalendar` crate reads the file.

use holdfast_mail::Timestamp;
use icalendar::parser::{Component, Property, read_calendar, unfold};
use mail_parser::DateTime;

use crate::{line, shown};

/// Limits the parser's recursion, which has one level for each nested component.
const COMPONENTS_MAX: usize = 100;
const CALENDAR_OCTETS_MAX: usize = 512 << 10;
const TEXT_OCTETS_MAX: usize = 500;

/// All texts are sanitized by [`shown`], and may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Invitation {
    /// `Invitation`, `Cancelled` or `Answer to an invitation`.
    pub kind: String,
    pub title: String,
    pub begins: Option<When>,
    /// `None` also for an event of one whole day.
    pub ends: Option<When>,
    pub is_repeated: bool,
    pub place: String,
    pub organizer: String,
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum When {
    Utc(Timestamp),
    /// A local time as the calendar has it: `2027-01-14`, or `2027-01-14 10:00` in the zone `W. Europe Standard Time`.
    Written {
        time: String,
        zone: Option<String>,
    },
}

impl std::fmt::Display for When {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Utc(at) => f.write_str(&at.minute()),
            Self::Written { time, zone } => {
                f.write_str(time)?;
                zone.iter().try_for_each(|zone| write!(f, " ({zone})"))
            }
        }
    }
}

impl Invitation {
    pub(crate) fn read(calendar: &str) -> Option<Self> {
        if calendar.len() > CALENDAR_OCTETS_MAX {
            return None;
        }
        let text = unfold(calendar);
        if text.to_ascii_uppercase().matches("BEGIN:").count() > COMPONENTS_MAX {
            return None;
        }
        let calendar = read_calendar(&text).ok()?;
        let event = calendar
            .components
            .iter()
            .find(|it| it.name.as_str().eq_ignore_ascii_case("VEVENT"))?;
        let method =
            property(&calendar.properties, "METHOD").map(|it| it.val.as_str().to_ascii_uppercase());
        let of = |name| property(&event.properties, name);
        let is_cancelled =
            of("STATUS").is_some_and(|it| it.val.as_str().eq_ignore_ascii_case("CANCELLED"));
        let kind = match method.as_deref() {
            Some("REPLY" | "COUNTER") => "Answer to an invitation",
            Some("CANCEL") => "Cancelled",
            _ if is_cancelled => "Cancelled",
            _ => "Invitation",
        };
        let begins = of("DTSTART").and_then(|it| when(it, false));
        Some(Self {
            kind: kind.to_owned(),
            title: text_of(event, "SUMMARY"),
            ends: of("DTEND")
                .and_then(|it| when(it, true))
                .filter(|it| Some(it) != begins.as_ref()),
            begins,
            is_repeated: of("RRULE").is_some(),
            place: text_of(event, "LOCATION"),
            organizer: of("ORGANIZER").map(person).unwrap_or_default(),
        })
    }
}

fn property<'p, 'a>(all: &'p [Property<'a>], name: &str) -> Option<&'p Property<'a>> {
    all.iter()
        .find(|it| it.name.as_str().eq_ignore_ascii_case(name))
}

fn parameter<'p>(of: &'p Property<'_>, name: &str) -> Option<&'p str> {
    let found = of
        .params
        .iter()
        .find(|it| it.key.as_str().eq_ignore_ascii_case(name))?;
    Some(found.val.as_ref()?.as_str().trim_matches('"'))
}

fn short(text: &str) -> String {
    shown(line::cut(text, TEXT_OCTETS_MAX))
}

fn text_of(event: &Component<'_>, name: &str) -> String {
    property(&event.properties, name)
        .map(|it| short(it.val.as_str()))
        .unwrap_or_default()
}

fn person(of: &Property<'_>) -> String {
    let address = of.val.as_str().rsplit(':').next().unwrap_or_default();
    short(format!("{} {address}", parameter(of, "CN").unwrap_or_default()).trim())
}

/// Reads DTSTART or DTEND. The DTEND of an all-day event is the day after its last day, so a day is subtracted.
fn when(of: &Property<'_>, is_end: bool) -> Option<When> {
    let value = of.val.as_str().trim();
    let part = |at: usize| value.get(at..at + 2)?.parse::<u8>().ok();
    let has_time = value.len() > 8;
    let time = DateTime {
        year: value.get(..4)?.parse().ok()?,
        month: part(4)?,
        day: part(6)?,
        hour: if has_time { part(9)? } else { 0 },
        minute: if has_time { part(11)? } else { 0 },
        second: 0,
        tz_before_gmt: false,
        tz_hour: 0,
        tz_minute: 0,
    };
    let seconds = time.is_valid().then(|| time.to_timestamp())?
        - if is_end && !has_time { 86_400 } else { 0 };
    let at = Timestamp(u64::try_from(seconds).ok()? * 1000);
    if has_time && value.ends_with('Z') {
        return Some(When::Utc(at));
    }
    let civil = at.civil();
    let mut time = format!("{:04}-{:02}-{:02}", civil.year, civil.month, civil.day);
    if has_time {
        time.push_str(&format!(" {:02}:{:02}", civil.hour, civil.minute));
    }
    let zone = parameter(of, "TZID").filter(|_| has_time).map(short);
    Some(When::Written { time, zone })
}
