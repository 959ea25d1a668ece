//! Calendars in messages.

use holdfast_fuzz::Random;
use holdfast_mail::Timestamp;
use holdfast_message::Message;
use holdfast_message::invitation::{Invitation, When};

/// Spaces separate the lines. New York has its rules from before and after 2007, in the forms of several programs.
const ZONES: &str = r"
    BEGIN:VTIMEZONE TZID:(UTC+00:00)Dublin\,London
    BEGIN:STANDARD DTSTART:16010101T020000 TZOFFSETFROM:+0100 TZOFFSETTO:+0000 RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=10 END:STANDARD
    BEGIN:DAYLIGHT DTSTART:16010101T010000 TZOFFSETFROM:+0000 TZOFFSETTO:+0100 RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=3 END:DAYLIGHT
    END:VTIMEZONE BEGIN:VTIMEZONE TZID:NY
    BEGIN:STANDARD DTSTART:19671029T020000 TZOFFSETFROM:-0400 TZOFFSETTO:-0500
        RRULE:FREQ=YEARLY;BYMONTH=10;BYDAY=-1SU;UNTIL=20061029T060000Z END:STANDARD
    BEGIN:DAYLIGHT DTSTART:20050403T020000 TZOFFSETFROM:-0500 TZOFFSETTO:-0400 RDATE:20060402T020000 END:DAYLIGHT
    BEGIN:DAYLIGHT DTSTART:20070311T020000 TZOFFSETFROM:-0500 TZOFFSETTO:-0400
        RRULE:FREQ=YEARLY;BYMONTH=3;BYDAY=SU;BYMONTHDAY=8,9,10,11,12,13,14 END:DAYLIGHT
    BEGIN:STANDARD DTSTART:20071104T020000 TZOFFSETFROM:-0400 TZOFFSETTO:-0500
        RRULE:FREQ=YEARLY;BYMONTH=11;BYDAY=SU;BYSETPOS=1 END:STANDARD
    END:VTIMEZONE BEGIN:VTIMEZONE TZID:Odd
    BEGIN:STANDARD DTSTART:20000101T000000 TZOFFSETFROM:+0100 TZOFFSETTO:+0200 RRULE:FREQ=MONTHLY END:STANDARD
    END:VTIMEZONE";

fn read(method: &str, event: &str) -> Invitation {
    let calendar = format!(
        "BEGIN:VCALENDAR METHOD:{method} {ZONES} BEGIN:VEVENT {event} END:VEVENT END:VCALENDAR"
    );
    let lines = Vec::from_iter(calendar.split_whitespace()).join("\r\n");
    let message = format!("Content-Type: text/calendar\r\n\r\n{lines}");
    Message::read(message.as_bytes())
        .unwrap()
        .invitation()
        .unwrap()
}

/// The facts that are not empty.
pub(crate) fn facts(event: Invitation) -> String {
    let mut all = vec![
        format!("{:?} {:?}", event.purpose, event.dates),
        event.title,
    ];
    all.extend(
        [event.begins, event.ends]
            .into_iter()
            .flatten()
            .map(|when| match when {
                When::Utc(at) => at.minute(),
                When::Day(day) => day.minute().replace(" 00:00 UTC", ""),
                When::Local { wall, later, zone } => wall
                    .plus(later)
                    .minute()
                    .replace("UTC", zone.as_deref().unwrap_or("anywhere")),
            }),
    );
    all.extend([event.place, event.organizer]);
    all.extend(
        event
            .answers
            .iter()
            .map(|(who, what)| format!("{who} {what:?}")),
    );
    all.extend(event.has_more.then(|| "more".to_owned()));
    all.retain(|it| !it.is_empty());
    all.join("|")
}

#[test]
fn a_calendar_says_what_it_is_about_and_when() {
    let lines = include_str!("invitations.txt").lines();
    let lines = Vec::from_iter(lines.filter(|it| !it.is_empty() && !it.starts_with('#')));
    for case in lines.chunks(2) {
        let (method, event) = case[0].split_once(' ').unwrap();
        assert_eq!(facts(read(method, event)), case[1].trim(), "{event}");
    }
}

/// The clock is simulated hour by hour, so it shares no arithmetic with the rules.
#[test]
fn each_time_on_a_clock_in_london_leads_back_to_its_moment() {
    const HOUR: u64 = 3_600_000;
    let mut random = Random::new(1);
    let (mut offset, mut latest) = (0, Timestamp(0));
    for at in (0..70 * 365 * 24).map(|hour| Timestamp(hour * HOUR)) {
        let utc = at.civil();
        let is_sunday = utc.weekday().to_sunday_zero_offset() == 0;
        let is_day_of_change = matches!(utc.month(), 3 | 10) && is_sunday && utc.day() > 24;
        if is_day_of_change && utc.hour() == 1 {
            offset = HOUR - offset;
        }
        let wall = Timestamp(at.0 + offset);
        let is_repeated = std::mem::replace(&mut latest, wall) == wall;
        if !is_repeated && (is_day_of_change && utc.hour() < 3 || random.below(2_000) == 0) {
            let time = wall.rfc3339().replace(['-', ':', 'Z'], "");
            let event = read(
                "REQUEST",
                &format!("DTSTART;TZID=\"(UTC+00:00)Dublin,London\":{time}"),
            );
            assert_eq!(event.begins, Some(When::Utc(at)), "{time}");
        }
    }
}

#[test]
fn a_fold_inside_a_letter_and_a_bad_line_do_no_harm() {
    let message = b"Content-Type: text/calendar; method=REQUEST\r\n\r\nBEGIN:VEVENT\nno property\r\nSUMMARY:B\xc3\r\n \xbcro\n\t 4\r\nEND:VEVENT";
    let event = Message::read(message).unwrap().invitation().unwrap();
    assert_eq!(facts(event), "Invitation Single|Büro 4");
}
