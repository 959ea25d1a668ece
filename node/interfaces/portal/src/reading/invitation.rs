//! The words and times in the box above a message that has a calendar.

use holdfast_mail::sentence::Part;
use holdfast_mail::{Sentence, Timestamp};
use holdfast_message::invitation::{Attendance, Dates, Invitation, Purpose, When};
use jiff::tz::TimeZone;

use crate::web::time;

pub(super) struct Event {
    pub(super) facts: Invitation,
    pub(super) heading: &'static str,
    pub(super) when: Sentence,
    /// The sender's name for a zone whose rules are unknown. `when` is then in that zone.
    pub(super) unknown_zone: String,
    pub(super) series: &'static str,
    pub(super) answers: Vec<(String, &'static str)>,
}

impl Event {
    pub(super) fn new(facts: Invitation) -> Self {
        let [begins, ends] = [&facts.begins, &facts.ends].map(|it| it.as_ref().map(resolved));
        let answers = facts
            .answers
            .iter()
            .map(|(who, what)| (who.clone(), answer(*what)));
        Self {
            heading: heading(&facts),
            unknown_zone: match &begins {
                Some(When::Local {
                    zone: Some(name), ..
                }) => name.clone(),
                _ => String::new(),
            },
            when: begins.map(|it| when(it, ends)).unwrap_or_default(),
            series: match facts.dates {
                Dates::Single => "",
                Dates::Series => "The event repeats. This is about all its dates.",
                Dates::OneOfSeries if facts.has_more => {
                    "This is about some dates, not the whole series."
                }
                Dates::OneOfSeries => "This is about one date, not the whole series.",
                Dates::RestOfSeries => "This is about this date and all later ones.",
            },
            answers: answers.collect(),
            facts,
        }
    }
}

fn heading(facts: &Invitation) -> &'static str {
    match (facts.purpose, facts.dates) {
        (Purpose::Invitation, _) => "Invitation",
        (Purpose::Cancellation, Dates::Single | Dates::Series) => "Cancelled",
        (Purpose::Cancellation, Dates::OneOfSeries) if facts.has_more => "Some dates are cancelled",
        (Purpose::Cancellation, Dates::OneOfSeries) => "One date is cancelled",
        (Purpose::Cancellation, Dates::RestOfSeries) => "The remaining dates are cancelled",
        (Purpose::Answer, _) => "Reply to an invitation",
        (Purpose::Proposal, _) => "Proposed change",
        (Purpose::ProposalDeclined, _) => "The proposed change is declined",
        (Purpose::Other, _) => "Event",
    }
}

fn answer(attendance: Attendance) -> &'static str {
    match attendance {
        Attendance::Accepted => "has accepted",
        Attendance::Declined => "has declined",
        Attendance::Tentative => "has tentatively accepted",
        Attendance::Delegated => "has delegated it to another person",
        Attendance::Undecided => "has not decided",
    }
}

/// Many programs name a zone such as `Europe/Berlin`, and send no rules. The system's database has them.
fn resolved(when: &When) -> When {
    match when {
        When::Local {
            wall,
            later,
            zone: Some(name),
        } => in_zone(*wall, name).map_or_else(|| when.clone(), |at| When::Utc(at.plus(*later))),
        _ => when.clone(),
    }
}

fn in_zone(wall: Timestamp, name: &str) -> Option<Timestamp> {
    // A leading slash begins the prefix of a program, as in `/mozilla.org/20050126_1/Europe/Berlin`.
    let slashes = name
        .match_indices('/')
        .take(if name.starts_with('/') { 3 } else { 0 });
    let mut names = std::iter::once(name).chain(slashes.map(|(at, _)| &name[at + 1..]));
    let zone = names
        .find_map(|it| TimeZone::get(it).ok())
        .filter(|it| !it.is_unknown())?;
    let wall = jiff::Timestamp::from_millisecond(wall.0.try_into().ok()?).ok()?;
    let at = zone.to_timestamp(TimeZone::UTC.to_datetime(wall)).ok()?;
    at.as_millisecond().try_into().ok().map(Timestamp)
}

/// An end by another clock than the beginning is left out.
fn when(begins: When, ends: Option<When>) -> Sentence {
    let in_every_zone = match (begins, ends) {
        (When::Utc(from), Some(When::Utc(until))) if from < until => {
            return Part::Period(from, until).into();
        }
        (When::Utc(at), _) => return at.into(),
        (When::Day(first), Some(When::Day(last))) => {
            format!("{} – {}", time::date(first), time::date(last))
        }
        (When::Day(day), _) => time::date(day),
        (
            When::Local {
                wall: from, zone, ..
            },
            Some(When::Local {
                wall,
                later,
                zone: of_end,
            }),
        ) if zone == of_end && from < wall.plus(later) => time::wall(from, Some(wall.plus(later))),
        (When::Local { wall, .. }, _) => time::wall(wall, None),
    };
    in_every_zone.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_without_rules_is_looked_up_and_never_guessed() {
        let wall = Timestamp(1_815_559_200_000);
        let at = |name| in_zone(wall, name).map(Timestamp::minute);
        assert_eq!(at("UTC").unwrap(), "2027-07-14 10:00 UTC");
        assert_eq!(at("Europe/Berlin").unwrap(), "2027-07-14 08:00 UTC");
        assert_eq!(
            at("/mozilla.org/20050126_1/Europe/Berlin"),
            at("Europe/Berlin")
        );
        for name in ["(UTC+00:00) Dublin, London", "Etc/Unknown", "../UTC", ""] {
            assert_eq!(at(name), None, "{name}");
        }
    }
}
