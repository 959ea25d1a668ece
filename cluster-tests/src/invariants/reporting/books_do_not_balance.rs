//! The books balance: no acknowledged recipient ends unseen.
//!
//! - Each one is delivered, or its sender got a notice, or the books list it.
//! - It fails only for a reason: the primary refused it, a person acted on a row that showed it, or its lifetime is
//!   over. A shorter lifetime leaves queued mail a day.
//! - It is on hold only if a person did that, or if a disk has lost data and the row says that it is damaged.
//! - An honest sender is told, authenticated or not. The exception is spam from a sender who is not authenticated. A
//!   forged sender is not told, unless a person decides so.
//! - Failed mail keeps its content for its time, unless a disk was full, and arrives if a person restores it.
//! - List, status, usage, metrics, events, trace, API and portal give the same numbers. Only tests with an `Office`
//!   read more than the list.

use std::collections::{BTreeMap, BTreeSet};

use crate::books::{Act, Books, Cause, Content, Counted, Row, Sender, State};
use crate::history::{Course, Courses, DAY, End, Event, Fault, History};
use crate::invariants::Verdict;

/// How long failed mail is kept and listed.
const KEPT: f64 = 7.0 * DAY;

pub fn check(history: &History) -> Verdict {
    let readings: Vec<(f64, &Books)> = history
        .dated()
        .filter_map(|(at, event)| match event {
            Event::Read(books) if books.is_at_rest => Some((at, books)),
            _ => None,
        })
        .collect();
    let courses = history.courses();
    let lifetimes = history.lifetimes();
    let had_full_disk = history.faults().contains_key(&Fault::DiskFull);
    let had_bit_rot = history.faults().contains_key(&Fault::BitRot);
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    let mut tried = 0;
    let mut broken = Vec::new();
    for ((attempt, to), course) in &courses {
        let Some(acknowledged) = course.acknowledged else {
            continue;
        };
        let case = Case {
            to,
            course,
            expires: lifetimes.earliest_end(to, course),
            had_full_disk,
            had_bit_rot,
        };
        let mut faults: BTreeSet<String> = case.wrong_notice().into_iter().collect();
        for (at, books, row) in &course.rows {
            faults.extend(case.without_reason(*at, row));
            faults.extend(case.without_content(*at, row));
            faults.extend(
                books
                    .is_at_rest
                    .then(|| case.unnotified(*at, row))
                    .flatten(),
            );
        }
        let later = readings.iter().filter(|(at, _)| *at > acknowledged);
        tried += usize::from(later.clone().next().is_some());
        faults.extend(later.filter_map(|(at, _)| case.unseen(*at)));
        let from = course.reverse_path;
        for fault in faults {
            let case = format!("attempt {} from <{from}> to {to} {fault}", attempt.0);
            let earlier = kinds.entry(fault).or_default();
            broken.push((*earlier, case));
            *earlier += 1;
        }
    }
    for (_, books) in readings {
        tried += books.counts.len();
        let sum = wrong_sum(history, &courses, books);
        broken.extend((0..).zip(sum.into_iter().chain(disagreements(books))));
    }
    // A report shows only the first cases. They should be of different kinds.
    broken.sort_by_key(|(earlier, _)| *earlier);
    Verdict::new(tried, broken.into_iter().map(|(_, case)| case).collect())
}

/// One acknowledged recipient. Each method returns what is wrong, if anything.
struct Case<'a> {
    to: &'a str,
    course: &'a Course<'a>,
    /// The earliest time at which it may expire.
    expires: f64,
    had_full_disk: bool,
    had_bit_rot: bool,
}

impl Case<'_> {
    fn sender(&self) -> Sender {
        Sender::from_envelope(self.course.reverse_path)
    }

    fn has_acted(&self, act: Act, before: f64) -> bool {
        let course = self.course;
        // The primary may refuse it between the list and the action. Then it is in the refused row too.
        let joined = course.acts_on_refused.iter().filter(|_| course.is_refused);
        course
            .acts
            .iter()
            .chain(joined)
            .any(|(at, its)| *its == act && *at <= before)
    }

    /// The books were at rest at this time.
    fn unseen(&self, at: f64) -> Option<String> {
        let course = self.course;
        if let Some(restored) = course.acted(Act::Restore).filter(|restored| *restored < at) {
            let has_arrived = course.deliveries.iter().any(|then| *then > restored);
            return (!has_arrived).then(|| "was restored, and did not arrive".into());
        }
        let is_seen = course
            .deliveries
            .iter()
            .chain(&course.notices)
            .any(|then| *then <= at)
            || course.rows.iter().any(|(then, ..)| *then == at)
            || course.has_failed_visibly() && at >= course.received + KEPT;
        (!is_seen).then(|| "ended unseen: no delivery, no notice, and in no list".into())
    }

    fn wrong_notice(&self) -> Option<String> {
        let at = *self.course.notices.first()?;
        if self.has_acted(Act::Bounce, at) {
            return None;
        }
        if self.sender() == Sender::Forged {
            return Some("is forged, and its sender was told".into());
        }
        (!self.course.is_refused).then(|| self.early(at)).flatten()
    }

    fn early(&self, at: f64) -> Option<String> {
        (at < self.expires)
            .then(|| "expired before its lifetime, or its day of grace, was over".into())
    }

    fn without_reason(&self, at: f64, row: &Row) -> Option<String> {
        let cause = row.fate_of(self.to).and_then(|fate| fate.cause);
        let has_reason = match (row.status, cause) {
            (State::Queued, _) => true,
            (State::Delivered, _) => !self.course.deliveries.is_empty(),
            (State::Refused, _) | (_, Some(Cause::Refused)) => self.course.is_refused,
            (State::OnHold, _) => {
                self.has_acted(Act::Hold, at) || row.is_damaged() && self.had_bit_rot
            }
            (State::Deleted, _) => self.has_acted(Act::Delete, at),
            (State::Discarded, _) => {
                self.has_acted(Act::Discard, at) || self.has_acted(Act::Delete, at - DAY)
            }
            (_, Some(Cause::ByHand)) => self.has_acted(Act::Bounce, at),
            (_, Some(Cause::Expired)) => return self.early(at),
            (_, None) => false,
        };
        (!has_reason).then(|| {
            format!(
                "is {}, though no primary and no person did that to it",
                row.status.word()
            )
        })
    }

    fn unnotified(&self, at: f64, row: &Row) -> Option<String> {
        let course = self.course;
        let is_owed = match (row.status, self.sender()) {
            (State::Bounced, _) => true,
            // The copy of an answer asks for no notice.
            _ if self.to == course.reverse_path => false,
            // Only a redelivery has failed.
            _ if course.deliveries.iter().any(|then| *then <= at) => false,
            (State::Dropped, Sender::Authenticated) => true,
            (State::Dropped, Sender::Shaky | Sender::Unknown) => !course.is_refused_as_spam,
            _ => false,
        };
        let is_notified = course.notices.iter().any(|then| *then <= at);
        (is_owed && !is_notified)
            .then(|| format!("is {}, and its sender got no notice", row.status.word()))
    }

    fn without_content(&self, at: f64, row: &Row) -> Option<String> {
        let is_missed = row.fate_of(self.to).is_some_and(|fate| fate.missed);
        let may_go = match (row.content?, row.status) {
            (Content::Kept, _) | (Content::Removed, State::Delivered) => true,
            // It has its day in any case. The word is that of the message, and may be another recipient's.
            (Content::Removed | Content::GaveWay, State::Discarded) => {
                self.has_acted(Act::Delete, at - DAY) || self.has_acted(Act::Discard, at - DAY)
            }
            (Content::GaveWay, _) => self.had_full_disk && !is_missed,
            (Content::Removed, _) => at >= self.course.received + KEPT,
        };
        (!may_go).then(|| {
            format!(
                "is {}, and has lost its content too early",
                row.status.word()
            )
        })
    }
}

/// The number according to the rows, if they have it.
fn listed(books: &Books, counted: &Counted) -> Option<u64> {
    let rows = books.rows.iter();
    let number = match counted {
        Counted::Messages(domain, state) => rows
            .filter(|row| {
                row.status == *state && domain.as_ref().is_none_or(|it| *it == row.domain)
            })
            .count(),
        Counted::Open => {
            let open = rows.filter(|row| row.status.is_open());
            open.map(|row| &row.id).collect::<BTreeSet<_>>().len()
        }
        Counted::DomainsWithMissedMail => {
            let missed = rows.filter(|row| row.fates.iter().any(|fate| fate.missed));
            missed.map(|row| &row.domain).collect::<BTreeSet<_>>().len()
        }
        Counted::Recipients { id, domain, state } => rows
            .filter(|row| (&row.id, &row.domain, &row.status) == (id, domain, state))
            .map(|row| row.to.len())
            .sum(),
        Counted::Ended(_) | Counted::Reopened => return None,
    };
    Some(number as u64)
}

fn disagreements(books: &Books) -> Vec<String> {
    let mut views: BTreeMap<&Counted, Vec<(&str, Option<u64>)>> = BTreeMap::new();
    for count in &books.counts {
        let list = || listed(books, &count.of).map(|number| ("the list", Some(number)));
        let numbers = views
            .entry(&count.of)
            .or_insert_with(|| Vec::from_iter(list()));
        numbers.push((&count.view, count.number));
    }
    views.retain(|_, numbers| {
        numbers
            .iter()
            .any(|(_, number)| number.is_none() || *number != numbers[0].1)
    });
    views
        .iter()
        .map(|(of, numbers)| format!("the views differ in {of:?}: {numbers:?}"))
        .collect()
}

/// Each recipient that the cluster has queued is open, or counts for one fate.
fn wrong_sum(history: &History, courses: &Courses<'_>, books: &Books) -> Option<String> {
    let number = |of: Counted| books.counts.iter().find(|count| count.of == of)?.number;
    let ended: Option<u64> = State::FINISHED
        .map(|state| number(Counted::Ended(state)))
        .into_iter()
        .sum();
    let open = books.rows.iter().filter(|row| row.status.is_open());
    let open = open.map(|row| row.to.len() as u64).sum::<u64>();
    let sum = (ended? + open).saturating_sub(number(Counted::Reopened)?);
    let (read, _) = history
        .dated()
        .find(|(_, event)| matches!(event, Event::Read(it) if std::ptr::eq(it, books)))?;
    let is_certain = |course: &&Course<'_>| {
        course.acknowledged.is_some_and(|at| at < read) && !course.may_be_passed
    };
    let at_least = courses.values().filter(is_certain).count() as u64;
    let tries = history.tries();
    let possible = tries.iter().map(|a_try| {
        (a_try.unanswered + usize::from(a_try.end == End::Acknowledged)) * a_try.recipients.len()
    });
    let other = history.events.iter().map(|event| match event {
        Event::OtherMail { recipients } => *recipients,
        _ => 0,
    });
    let at_most = possible.chain(other).sum::<usize>() as u64;
    (!(at_least..=at_most).contains(&sum)).then(|| {
        format!("the cluster counts {sum} recipients as open or ended, and has accepted {at_least} to {at_most}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::books::{Count, Fate};
    use crate::history::AttemptId;
    use crate::history::sketch::{accepted, began, delivered, history};

    const TO: &str = "a@example.test";
    const PROVEN: &str = "s@sender.test";
    const UNKNOWN: &str = "s@unknown.test";
    const FORGED: &str = "s@forged.test";

    fn row(status: State, cause: Option<Cause>, content: Option<Content>) -> Row {
        let fate = Fate {
            to: TO.into(),
            cause,
            missed: status == State::Dropped && cause == Some(Cause::Expired),
        };
        Row {
            id: "M1".into(),
            domain: "example.test".into(),
            status,
            to: vec![TO.into()],
            age_ms: 0,
            last_reply: String::new(),
            fates: Vec::from_iter((!status.is_open()).then_some(fate)),
            content,
        }
    }

    fn expired(status: State) -> Row {
        row(status, Some(Cause::Expired), Some(Content::Kept))
    }

    fn read(rows: &[Row]) -> Event {
        counted(rows, &[])
    }

    fn counted(rows: &[Row], counts: &[(Counted, u64)]) -> Event {
        let count = |(of, number): &(Counted, u64)| Count {
            view: "a view".into(),
            of: of.clone(),
            number: Some(*number),
        };
        Event::Read(Books {
            rows: rows.to_vec(),
            is_at_rest: true,
            counts: counts.iter().map(count).collect(),
        })
    }

    fn days(days: f64) -> Event {
        Event::TimePasses {
            seconds: days * DAY,
        }
    }

    fn reported(sender: &str) -> Event {
        Event::Bounced {
            attempt: Some(AttemptId(1)),
            sender: sender.into(),
            recipient: TO.into(),
        }
    }

    fn refused(as_spam: bool) -> Event {
        Event::Refused {
            recipient: TO.into(),
            as_spam,
        }
    }

    fn acted(act: Act, to: &str) -> Event {
        Event::Acted {
            act,
            id: "M1".into(),
            state: State::Refused,
            recipients: vec![to.into()],
        }
    }

    /// What is wrong if these events follow a message.
    fn faults(from: &str, events: &[Event]) -> String {
        match check(&history(&[&accepted(1, from, &[TO]), events].concat())) {
            Verdict::Broken { how } => how.join("\n"),
            Verdict::Holds { .. } => String::new(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_recipient_is_delivered_or_bounced_or_listed() {
        assert!(faults(FORGED, &[days(6.0), read(&[])]).contains("ended unseen"));
        assert_eq!(faults(PROVEN, &[delivered(1, &[TO]), read(&[])]), "");
        assert_eq!(
            faults(PROVEN, &[days(6.0), reported(PROVEN), read(&[])]),
            ""
        );
        assert_eq!(
            faults(PROVEN, &[read(&[row(State::Queued, None, None)])]),
            ""
        );
        let dropped = [days(6.0), read(&[expired(State::Dropped)])];
        assert_eq!(faults(FORGED, &dropped), "");
        let later = |time| faults(FORGED, &[&dropped[..], &[days(time), read(&[])]].concat());
        assert!(later(0.5).contains("ended unseen"));
        assert_eq!(later(7.0), "");
    }

    #[test]
    fn an_honest_sender_is_told_and_a_forged_one_is_not() {
        for status in [State::Dropped, State::Bounced] {
            let silent = [days(6.0), read(&[expired(status)])];
            assert!(faults(UNKNOWN, &silent).contains("no notice"));
        }
        let dropped = read(&[row(
            State::Dropped,
            Some(Cause::Refused),
            Some(Content::Kept),
        )]);
        assert_eq!(faults(UNKNOWN, &[refused(true), dropped.clone()]), "");
        assert!(faults(UNKNOWN, &[refused(false), dropped.clone()]).contains("no notice"));
        assert!(faults(PROVEN, &[refused(true), dropped]).contains("no notice"));
        assert!(faults(FORGED, &[days(6.0), reported(FORGED), read(&[])]).contains("is forged"));
        assert_eq!(
            faults(
                FORGED,
                &[acted(Act::Bounce, TO), reported(FORGED), read(&[])]
            ),
            ""
        );
    }

    #[test]
    fn a_shorter_lifetime_leaves_a_day() {
        let lifetime = |seconds| Event::Hold {
            domain: "example.test".into(),
            seconds,
        };
        let end = read(&[expired(State::Dropped)]);
        assert!(faults(FORGED, &[lifetime(60.0), days(0.9), end.clone()]).contains("grace"));
        assert!(
            faults(
                PROVEN,
                &[lifetime(60.0), days(0.1), reported(PROVEN), read(&[])]
            )
            .contains("grace")
        );
        assert_eq!(
            faults(FORGED, &[lifetime(60.0), days(1.0), end.clone()]),
            ""
        );
        let undone = [
            lifetime(60.0),
            days(0.5),
            lifetime(5.0 * DAY),
            days(1.0),
            end,
        ];
        assert!(faults(FORGED, &undone).contains("lifetime"));
    }

    #[test]
    fn an_action_takes_only_the_recipients_of_its_row() {
        let deleted = read(&[row(State::Deleted, None, None)]);
        assert_eq!(
            faults(PROVEN, &[acted(Act::Delete, TO), deleted.clone()]),
            ""
        );
        let of_another = acted(Act::Delete, "b@example.test");
        assert!(faults(PROVEN, &[of_another, deleted]).contains("no person"));
    }

    #[test]
    fn mail_is_on_hold_without_a_person_only_if_a_disk_has_damaged_it() {
        let on_hold = |last_reply: &str| {
            read(&[Row {
                last_reply: last_reply.into(),
                ..row(State::OnHold, None, None)
            }])
        };
        let rot = began(Fault::BitRot);
        let damaged = on_hold("damaged: no good copy");
        assert_eq!(faults(PROVEN, &[rot.clone(), damaged.clone()]), "");
        assert!(faults(PROVEN, &[damaged]).contains("no person"));
        assert!(faults(PROVEN, &[rot, on_hold("")]).contains("no person"));
    }

    #[test]
    fn failed_mail_can_be_restored() {
        let without = |status, content| read(&[row(status, Some(Cause::Expired), Some(content))]);
        assert!(
            faults(
                FORGED,
                &[days(6.0), without(State::Dropped, Content::Removed)]
            )
            .contains("content")
        );
        let full = began(Fault::DiskFull);
        let was_evicted = [
            days(6.0),
            reported(PROVEN),
            without(State::Bounced, Content::GaveWay),
        ];
        assert!(faults(PROVEN, &was_evicted).contains("content"));
        assert_eq!(
            faults(
                PROVEN,
                &[std::slice::from_ref(&full), &was_evicted].concat()
            ),
            ""
        );
        let only_trace = [full, days(6.0), without(State::Dropped, Content::GaveWay)];
        assert!(faults(FORGED, &only_trace).contains("content"));

        let listed = read(&[expired(State::Dropped)]);
        let restored = [days(6.0), listed.clone(), acted(Act::Restore, TO)];
        assert!(faults(FORGED, &[&restored[..], &[listed]].concat()).contains("did not arrive"));
        assert_eq!(
            faults(
                FORGED,
                &[&restored[..], &[delivered(1, &[TO]), read(&[])]].concat()
            ),
            ""
        );
    }

    #[test]
    fn all_views_give_the_same_numbers() {
        let rows = [row(State::Queued, None, None)];
        let queued = |number| [(Counted::Messages(None, State::Queued), number)];
        assert_eq!(faults(PROVEN, &[counted(&rows, &queued(1))]), "");
        assert!(faults(PROVEN, &[counted(&rows, &queued(0))]).contains("differ"));
        let reopened = [(Counted::Reopened, 1), (Counted::Reopened, 2)];
        assert!(faults(PROVEN, &[counted(&rows, &reopened)]).contains("differ"));
        let mut ended = State::FINISHED
            .map(|state| (Counted::Ended(state), 0))
            .to_vec();
        ended.push((Counted::Reopened, 0));
        assert_eq!(faults(PROVEN, &[counted(&rows, &ended)]), "");
        let forgotten = [delivered(1, &[TO]), counted(&[], &ended)];
        assert!(faults(PROVEN, &forgotten).contains("counts 0 recipients"));
    }
}
