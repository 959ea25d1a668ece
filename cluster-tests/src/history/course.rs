//! Follows each recipient of each attempt through a history.
//!
//! All times here are those of the cluster's clocks: seconds since the beginning, with the days that have passed.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{AttemptId, Event, History, Stage, domain_of};
use crate::books::{Act, Books, Row, State};

pub const DAY: f64 = 86_400.0;
const LIFETIME_DEFAULT: f64 = 5.0 * DAY;
/// Seconds by which logged time may be ahead of what a sender has seen.
const AHEAD: f64 = 2.0;

/// What was seen of one recipient of one attempt.
#[derive(Clone, Debug, Default)]
pub struct Course<'a> {
    pub reverse_path: &'a str,
    pub begun: f64,
    /// The earliest time that the cluster may have given it.
    pub received: f64,
    pub acknowledged: Option<f64>,
    /// The primary may have got it from the session of the sender, and not from the queue.
    pub may_be_passed: bool,
    pub deliveries: Vec<f64>,
    pub notices: Vec<f64>,
    pub is_refused: bool,
    pub is_refused_as_spam: bool,
    pub acts: Vec<(f64, Act)>,
    /// The actions on a refused row of its message, whichever recipients that row showed.
    pub acts_on_refused: Vec<(f64, Act)>,
    /// Its rows, each time that the books were read.
    pub rows: Vec<(f64, &'a Books, &'a Row)>,
}

pub type Courses<'a> = BTreeMap<(AttemptId, &'a str), Course<'a>>;

impl Course<'_> {
    /// When a person first did this.
    pub fn acted(&self, act: Act) -> Option<f64> {
        self.acts
            .iter()
            .find(|(_, its)| *its == act)
            .map(|(at, _)| *at)
    }

    /// Whether the cluster has shown that it was still open after this time.
    pub fn is_open_after(&self, time: f64) -> bool {
        let acts = self.acts.iter().map(|(at, _)| at);
        let mut signs = self.deliveries.iter().chain(&self.notices).chain(acts);
        signs.any(|at| *at > time)
    }

    /// Whether it ended without a delivery, in a way that a person was shown.
    pub fn has_failed_visibly(&self) -> bool {
        let has_failed = |row: &Row| !row.status.is_open() && row.status != State::Delivered;
        !self.notices.is_empty() || self.rows.iter().any(|(_, _, row)| has_failed(row))
    }
}

/// The queue lifetimes of the domains, each with its beginning, and the earliest time that the cluster may have given
/// to that.
pub struct Lifetimes<'a>(HashMap<&'a str, Vec<(f64, f64, f64)>>);

impl Lifetimes<'_> {
    /// The earliest time at which mail for `to` may expire. If the lifetime becomes shorter while the mail is queued,
    /// the mail keeps the former one for a day.
    pub fn earliest_end(&self, to: &str, course: &Course<'_>) -> f64 {
        let changes = self.0.get(domain_of(to)).into_iter().flatten();
        let received = course.received;
        let mut lifetime = LIFETIME_DEFAULT;
        let mut since = received;
        let mut grace = received;
        for (at, logged, next) in changes {
            let end = (received + lifetime).max(since).max(grace);
            if end <= *at {
                break;
            }
            if course
                .acknowledged
                .is_some_and(|acknowledged| acknowledged < *at)
            {
                grace = grace.max((received + lifetime).min(logged + DAY));
            }
            (lifetime, since) = (*next, since.max(*at));
        }
        (received + lifetime).max(since).max(grace) - AHEAD
    }
}

impl History {
    /// All events with the time of the cluster's clocks.
    pub fn dated(&self) -> impl Iterator<Item = (f64, &Event)> {
        self.timed().scan(0.0, |ahead, (at, event)| {
            if let Event::TimePasses { seconds } = event {
                *ahead += seconds;
            }
            Some((at + *ahead, event))
        })
    }

    /// The earliest time that the cluster may have at each event.
    fn logged(&self) -> impl Iterator<Item = f64> {
        let jump = |(at, event): (f64, &Event)| match event {
            Event::TimePasses { seconds } => Some((at, *seconds)),
            _ => None,
        };
        let jumps: Vec<(f64, f64)> = self.timed().filter_map(jump).collect();
        let unnoticed = self.limits().old_time;
        self.times.iter().map(move |at| {
            let noticed = jumps.iter().filter(|(then, _)| then + unnoticed <= *at);
            at + noticed.map(|(_, seconds)| seconds).sum::<f64>()
        })
    }

    pub fn lifetimes(&self) -> Lifetimes<'_> {
        let mut lifetimes: HashMap<&str, Vec<_>> = HashMap::new();
        for ((at, event), logged) in self.dated().zip(self.logged()) {
            if let Event::Hold { domain, seconds } = event {
                lifetimes
                    .entry(domain)
                    .or_default()
                    .push((at, logged, *seconds));
            }
        }
        Lifetimes(lifetimes)
    }

    /// The recipients of all attempts.
    pub fn courses(&self) -> Courses<'_> {
        let mut courses = Courses::new();
        let mut ids: HashMap<&str, AttemptId> = HashMap::new();
        let mut recipients_of: HashMap<AttemptId, &[String]> = HashMap::new();
        let mut refusals: HashMap<&str, bool> = HashMap::new();
        let mut passing: HashSet<&str> = HashSet::new();
        for event in &self.events {
            match event {
                Event::Named { attempt, id }
                | Event::Delivered {
                    attempt: Some(attempt),
                    id: Some(id),
                    ..
                } => {
                    ids.insert(id, *attempt);
                }
                Event::Refused { recipient, as_spam } => {
                    *refusals.entry(recipient).or_default() |= as_spam;
                }
                _ => {}
            }
        }
        for ((at, event), logged) in self.dated().zip(self.logged()) {
            match event {
                Event::PassThrough { domain } => {
                    passing.insert(domain);
                }
                Event::Attempt {
                    attempt,
                    reverse_path,
                    recipients,
                    ..
                } => {
                    recipients_of.insert(*attempt, recipients);
                    for to in recipients {
                        let refusal = refusals.get(to.as_str());
                        let course = Course {
                            reverse_path,
                            begun: at,
                            received: logged,
                            is_refused: refusal.is_some(),
                            is_refused_as_spam: refusal == Some(&true),
                            ..Course::default()
                        };
                        courses.insert((*attempt, to), course);
                    }
                }
                Event::Replied {
                    attempt,
                    stage: Stage::AfterTheDot,
                    code: 0..400,
                } => {
                    let recipients = recipients_of.get(attempt).copied().unwrap_or_default();
                    each(&mut courses, Some(attempt), recipients, |course| {
                        course.acknowledged = Some(at)
                    });
                }
                Event::Delivered {
                    attempt,
                    primary,
                    recipients,
                    ..
                } => {
                    each(&mut courses, attempt.as_ref(), recipients, |course| {
                        course.may_be_passed |=
                            course.acknowledged.is_none() && passing.contains(primary.as_str());
                        course.deliveries.push(at);
                    });
                }
                Event::Bounced {
                    attempt, recipient, ..
                } => {
                    let recipients = std::slice::from_ref(recipient);
                    each(&mut courses, attempt.as_ref(), recipients, |course| {
                        course.notices.push(at)
                    });
                }
                Event::Acted {
                    act,
                    id,
                    state,
                    recipients,
                } => {
                    let attempt = ids.get(id.as_str()).filter(|_| *state == State::Refused);
                    let all = attempt
                        .and_then(|it| recipients_of.get(it))
                        .copied()
                        .unwrap_or_default();
                    each(&mut courses, attempt, all, |course| {
                        course.acts_on_refused.push((at, *act))
                    });
                    each(&mut courses, ids.get(id.as_str()), recipients, |course| {
                        course.acts.push((at, *act))
                    });
                }
                Event::Read(books) => {
                    for row in &books.rows {
                        each(&mut courses, ids.get(row.id.as_str()), &row.to, |course| {
                            course.rows.push((at, books, row))
                        });
                    }
                }
                _ => {}
            }
        }
        courses
    }

    /// The recipients that ended without a delivery. The rule
    /// [`books_do_not_balance`](crate::invariants::reporting::books_do_not_balance) judges whether that was right.
    pub fn failed(&self) -> HashSet<(AttemptId, &str)> {
        let courses = self.courses();
        let failed = courses
            .iter()
            .filter(|(_, course)| course.has_failed_visibly());
        failed.map(|(key, _)| *key).collect()
    }

    /// The attempts that a primary may have got from the session of their sender.
    pub fn passed(&self) -> HashSet<AttemptId> {
        let passed = self
            .courses()
            .into_iter()
            .filter(|(_, course)| course.may_be_passed);
        passed.map(|((attempt, _), _)| attempt).collect()
    }
}

/// Changes the courses of these recipients. Mail that is not from the run has none.
fn each<'a>(
    courses: &mut Courses<'a>,
    attempt: Option<&AttemptId>,
    recipients: &'a [String],
    mut change: impl FnMut(&mut Course<'a>),
) {
    let Some(attempt) = attempt else { return };
    for to in recipients {
        if let Some(course) = courses.get_mut(&(*attempt, to.as_str())) {
            change(course);
        }
    }
}
