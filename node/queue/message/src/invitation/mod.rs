//! What a calendar in a message says: an invitation, an answer or a cancellation (RFC 5545, RFC 5546).

mod calendar;
mod values;
mod zone;

use std::time::Duration;

use holdfast_mail::Timestamp;
use icalendar::parser::{Property, unfold};
use serde::{Deserialize, Serialize};

use crate::encoding::charset;
use crate::{line, shown};
use calendar::{Component, parameter};
use values::{DAY, Length};

const CALENDAR_BYTES_MAX: usize = 512 << 10;
const TEXT_BYTES_MAX: usize = 500;
const ANSWERS_MAX: usize = 10;

/// Later times are not shown. This one is in the year 9000.
const SECONDS_MAX: i64 = 221_846_000_000;

/// All texts are sanitized by [`shown`], and may be empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub purpose: Purpose,
    pub dates: Dates,
    pub title: String,
    pub begins: Option<When>,
    /// `None` also for an event of one whole day.
    pub ends: Option<When>,
    pub place: String,
    pub organizer: String,
    /// Who has answered, and what.
    pub answers: Vec<(String, Attendance)>,
    /// The calendar has further events, or exceptions to the series.
    pub has_more: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    Invitation,
    Cancellation,
    Answer,
    /// An attendee proposes a change.
    Proposal,
    ProposalDeclined,
    Other,
}

/// The dates that the message is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dates {
    Single,
    Series,
    OneOfSeries,
    RestOfSeries,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attendance {
    Accepted,
    Declined,
    Tentative,
    Delegated,
    Undecided,
}

/// A day or a time on the wall is stored as if it were in UTC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    Utc(Timestamp),
    Day(Timestamp),
    /// `later` after the time `wall`, in a zone whose rules the calendar lacks. Without a zone, it is the reader's time.
    Local {
        wall: Timestamp,
        later: Duration,
        zone: Option<String>,
    },
}

impl Invitation {
    /// `label` and `method` are from the part's Content-Type.
    pub(crate) fn read(bytes: &[u8], label: &str, method: &str) -> Option<Self> {
        if bytes.len() > CALENDAR_BYTES_MAX {
            return None;
        }
        // The folds of UTF-16 show only after decoding.
        let text = unfold(&charset::decode(&calendar::unfolded(bytes), label));
        let calendar = calendar::components(&text);
        let events = Vec::from_iter(calendar.iter().filter(|it| it.is("VEVENT")));
        // A series comes before its exceptions, in whichever order they are written.
        let event = *events
            .iter()
            .min_by_key(|it| (it.get("RECURRENCE-ID").is_some(), is_cancelled(it)))?;
        let purpose = purpose(calendar.first()?.value("METHOD").unwrap_or(method), event);
        let start = event.get("DTSTART").or(event.get("RECURRENCE-ID"));
        let begins = start.and_then(|it| when(&calendar, it, Length::default()));
        Some(Self {
            purpose,
            dates: dates(event),
            title: event.value("SUMMARY").map(short).unwrap_or_default(),
            ends: begins.as_ref().and_then(|it| end(&calendar, event, it)),
            begins,
            place: event.value("LOCATION").map(short).unwrap_or_default(),
            organizer: event.get("ORGANIZER").map(person).unwrap_or_default(),
            answers: answers(event, purpose),
            has_more: events.len() > 1 || event.get("EXDATE").is_some(),
        })
    }
}

fn is_cancelled(event: &Component<'_>) -> bool {
    event
        .value("STATUS")
        .is_some_and(|it| it.eq_ignore_ascii_case("CANCELLED"))
}

fn purpose(method: &str, event: &Component<'_>) -> Purpose {
    match method.to_ascii_uppercase().as_str() {
        "REPLY" => Purpose::Answer,
        "COUNTER" => Purpose::Proposal,
        "DECLINECOUNTER" => Purpose::ProposalDeclined,
        "CANCEL" => Purpose::Cancellation,
        _ if is_cancelled(event) => Purpose::Cancellation,
        "REQUEST" | "ADD" => Purpose::Invitation,
        _ => Purpose::Other,
    }
}

fn dates(event: &Component<'_>) -> Dates {
    match event.get("RECURRENCE-ID").map(|it| parameter(it, "RANGE")) {
        Some(Some(range)) if range.eq_ignore_ascii_case("THISANDFUTURE") => Dates::RestOfSeries,
        Some(_) => Dates::OneOfSeries,
        None if event.get("RRULE").or(event.get("RDATE")).is_some() => Dates::Series,
        None => Dates::Single,
    }
}

fn answers(event: &Component<'_>, purpose: Purpose) -> Vec<(String, Attendance)> {
    // A proposal may list all attendees, and then does not say whose it is.
    let is_of_one = purpose == Purpose::Proposal && event.all("ATTENDEE").count() == 1;
    if purpose != Purpose::Answer && !is_of_one {
        return Vec::new();
    }
    let mut all = Vec::from_iter(event.all("ATTENDEE").map(|it| (person(it), attendance(it))));
    if all.iter().any(|(_, it)| *it != Attendance::Undecided) {
        all.retain(|(_, it)| *it != Attendance::Undecided);
    }
    all.truncate(ANSWERS_MAX);
    all
}

fn attendance(attendee: &Property<'_>) -> Attendance {
    let status = parameter(attendee, "PARTSTAT").unwrap_or_default();
    match status.to_ascii_uppercase().as_str() {
        "ACCEPTED" => Attendance::Accepted,
        "DECLINED" => Attendance::Declined,
        "TENTATIVE" => Attendance::Tentative,
        "DELEGATED" => Attendance::Delegated,
        _ => Attendance::Undecided,
    }
}

fn short(text: &str) -> String {
    shown(line::cut(text, TEXT_BYTES_MAX))
}

fn person(of: &Property<'_>) -> String {
    let address = of.val.as_str().rsplit(':').next().unwrap_or_default();
    match parameter(of, "CN").filter(|it| !it.is_empty() && *it != address) {
        Some(name) => format!("{} ({})", short(name), short(address)),
        None => short(address),
    }
}

/// `None` also if the end is not after the beginning.
fn end(calendar: &[Component<'_>], event: &Component<'_>, begins: &When) -> Option<When> {
    let (base, mut length) = match event.get("DTEND") {
        Some(end) => (end, Length::default()),
        None => (
            event.get("DTSTART")?,
            values::length(event.value("DURATION")?)?,
        ),
    };
    // An event of whole days ends on the day after its last one.
    length.days -= i64::from(values::is_date(base.val.as_str()));
    when(calendar, base, length).filter(|ends| match (begins, ends) {
        (When::Utc(first), When::Utc(last)) | (When::Day(first), When::Day(last)) => first < last,
        _ => begins != ends,
    })
}

/// The time that is `length` after that of the property.
fn when(calendar: &[Component<'_>], of: &Property<'_>, length: Length) -> Option<When> {
    let stamp = |seconds: i64| {
        (0..SECONDS_MAX)
            .contains(&seconds)
            .then(|| Timestamp(seconds.unsigned_abs() * 1000))
    };
    let text = of.val.as_str().trim();
    let seconds = values::time(text)? + length.days * DAY;
    let wall = stamp(seconds)?;
    if values::is_date(text) {
        return Some(When::Day(wall));
    }
    let name = parameter(of, "TZID");
    let offset = if values::is_utc(text) {
        Some(0)
    } else {
        name.and_then(|it| zone::offset(calendar, it, seconds))
    };
    let later = Duration::from_secs(length.seconds.into());
    Some(match offset {
        Some(offset) => When::Utc(stamp(seconds - offset)?.plus(later)),
        None => When::Local {
            wall,
            later,
            zone: name.map(short),
        },
    })
}
