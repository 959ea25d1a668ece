//! The top of the overview: an alarm if new mail is not safe, a headline, and the sentences about the customer's server
//! and queue. The API sends the same sentences as `says`.

use std::time::Duration;

use holdfast_ledger::query::DomainRecord;
use holdfast_ledger::{KvError, WhileUp};
use holdfast_mail::own_sentences::without_error_numbers;
use holdfast_mail::{Domain, Sentence, Timestamp};
use holdfast_operations::domains::explain::demand_fix;
use holdfast_operations::domains::state::{Audience, Colour, Kind, Obstacle, Problem};
use holdfast_operations::mail_search::Tally;

use super::other_problems::{self, Remark};
use crate::Portal;
use crate::domain_status::DomainStatus;
use crate::page::{count, count_is, grouped, span_in_words};

const PROTECTED: &str = "Your domain is protected";
const DOWN: &str = "Your server is down";

const ON_HOLD: &str = "Mail on hold is not delivered until you release it.";

/// What matters most about a domain's mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// No mail is queued, and none needs a decision.
    Idle,
    /// The primary is down, and no mail is queued.
    Down,
    /// Mail is queued until the primary accepts it.
    Queued,
    /// The primary is up again, and accepts the queued mail.
    Delivering,
    /// The primary refused mail.
    Refused,
    /// Mail is on hold.
    OnHold,
    /// No new mail is accepted.
    Full,
    /// No mail is queued, but some has expired without a DSN to its sender.
    Missed,
}

impl State {
    /// The word in the API.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Down => "down",
            Self::Queued => "holding",
            Self::Delivering => "delivering",
            Self::Refused => "refused",
            Self::OnHold => "on_hold",
            Self::Full => "full",
            Self::Missed => "missed",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Good,
    Plain,
    Waiting,
    Bad,
}

impl From<Colour> for Tone {
    fn from(colour: Colour) -> Self {
        match colour {
            Colour::Green => Self::Good,
            Colour::Grey => Self::Plain,
            Colour::Yellow => Self::Waiting,
            Colour::Red => Self::Bad,
        }
    }
}

impl Tone {
    /// The class in `style.css`.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Plain => "plain",
            Self::Waiting => "waiting",
            Self::Bad => "bad",
        }
    }
}

pub(crate) struct Summary {
    pub(crate) domain: Domain,
    /// Shown above everything else.
    pub(crate) alarm: Option<Alarm>,
    pub(crate) state: State,
    /// The colour of the headline, which ignores the alarm.
    pub(crate) tone: Tone,
    pub(crate) headline: String,
    pub(crate) text: Sentence,
    /// The last errors from the primary or the network, shown as details.
    pub(crate) reasons: Vec<String>,
    pub(crate) remarks: Vec<Remark>,
    pub(crate) status: DomainStatus,
}

/// Why new mail would not be safe.
pub(crate) struct Alarm {
    pub(crate) headline: &'static str,
    pub(crate) text: Sentence,
    pub(crate) is_about_dns: bool,
}

struct MainPoint {
    state: State,
    headline: String,
    sentences: Vec<String>,
}

impl Summary {
    pub(crate) fn read(portal: &Portal, record: &DomainRecord) -> Result<Self, KvError> {
        let status = DomainStatus::read(portal, record)?;
        Ok(Self::new(record.name.clone(), status))
    }

    fn new(domain: Domain, status: DomainStatus) -> Self {
        let MainPoint {
            state,
            headline,
            sentences,
        } = main_point(&domain, &status);
        let text = Sentence::paragraph(sentences);
        let text = Sentence::paragraph([text].into_iter().chain(further_points(&status, state)));
        let problems = || status.state.problems.iter();
        let alarm_of = |problem| Alarm::from_problem(&domain, problem, status.now);
        let alarm = problems().find_map(alarm_of);
        let other = problems().find(|problem| alarm_of(problem).is_none());
        let least = if alarm.is_some() {
            Tone::Plain
        } else {
            Tone::Good
        };
        Self {
            tone: other.map_or(least, |it| it.kind.colour().into()),
            reasons: reasons(&status),
            remarks: other_problems::remarks(&domain, &status),
            domain,
            alarm,
            state,
            headline,
            text,
            status,
        }
    }

    /// The page's title, which the list of domains shows too.
    pub(crate) fn title(&self) -> &str {
        self.alarm.as_ref().map_or(&self.headline, |it| it.headline)
    }

    /// A key that changes with the title, but not with the numbers in it. A change makes screen readers announce the
    /// title.
    pub(crate) fn topic(&self) -> &str {
        match &self.alarm {
            Some(alarm) => alarm.headline,
            None if self.says_server_is_down() => DOWN,
            None => self.state.word(),
        }
    }

    /// Whether [`main_point`] has chosen the headline [`DOWN`].
    fn says_server_is_down(&self) -> bool {
        match self.state {
            State::Queued | State::Refused => self.status.is_in_outage(),
            state => state == State::Down && !self.status.awaits_server,
        }
    }

    /// Whether the headline is shown. Below an alarm, "All delivered" would only distract.
    pub(crate) fn shows_headline(&self) -> bool {
        self.alarm.is_none() || self.state != State::Idle || self.tone != Tone::Plain
    }

    /// The colour of the whole domain, including the alarm.
    pub(crate) fn colour(&self) -> Tone {
        self.status.state.colour().into()
    }

    /// The texts of alarm, summary and boxes in one string, for the API.
    pub(crate) fn says(&self) -> String {
        let alarm = self.alarm.iter().map(|alarm| alarm.text.clone());
        let remarks = self.remarks.iter().map(|remark| remark.text.clone());
        Sentence::paragraph(alarm.chain([self.text.clone()]).chain(remarks)).to_string()
    }
}

impl Alarm {
    fn from_problem(
        domain: &Domain,
        Problem { since, kind }: &Problem,
        now: Timestamp,
    ) -> Option<Self> {
        let is_new = matches!(kind, Kind::Unprotected { was_protected, .. } if !was_protected);
        let headline = match kind {
            Kind::NotAccepting(Obstacle::NoQuorum) => "This backup server is cut off",
            Kind::NotAccepting(_) => "No new mail is accepted now",
            Kind::Cancelled(_) => "Cancelled",
            Kind::Suspended => "Suspended",
            Kind::Unprotected { .. } if is_new => "Not protected yet",
            Kind::Unprotected { .. } => "Not protected",
            _ => return None,
        };
        let mut text = kind.what_for_customers(now);
        if let Some(since) = since.filter(|_| !is_new) {
            text = text + " This was first seen on " + since + ".";
        }
        Some(Self {
            headline,
            text: text + " " + kind.fix(domain, Audience::Customer),
            is_about_dns: matches!(kind, Kind::Unprotected { .. }),
        })
    }
}

fn main_point(domain: &Domain, status: &DomainStatus) -> MainPoint {
    let Tally {
        queued,
        refused,
        on_hold,
        ..
    } = status.tally;
    let point = |state, headline: String, sentences| MainPoint {
        state,
        headline,
        sentences,
    };
    if status.state.is_full() {
        let mut sentences = vec![format!(
            "The quota is full, so {}. Space becomes free when mail is delivered or deleted. You can free up to the size of the quota per day by deleting.",
            when_full(status)
        )];
        sentences.extend((queued > 0).then(|| queued_text(domain, status)));
        return point(
            State::Full,
            "Full: no new mail is accepted".to_owned(),
            sentences,
        );
    }
    if queued > 0 {
        if let Some((headline, progress)) = progress(status) {
            return point(State::Delivering, headline, vec![progress]);
        }
        let headline = if status.is_in_outage() {
            DOWN.to_owned()
        } else {
            format!("{} queued", count(queued, "message"))
        };
        return point(State::Queued, headline, vec![queued_text(domain, status)]);
    }
    if refused > 0 {
        let refusal = format!("Your server refused {}", count(refused, "message"));
        let fate = refused_outlook(status).to_owned();
        let new = new_mail_text(status);
        if status.is_in_outage() {
            let sentences = vec![new, refusal + ".", fate];
            return point(State::Refused, DOWN.to_owned(), sentences);
        }
        let is_about_dns = |it: &Problem| matches!(it.kind, Kind::DnsFault { .. });
        if !status.state.problems.iter().all(is_about_dns) {
            return point(State::Refused, refusal, vec![fate, new]);
        }
        let usual = format!("{refusal}, as is usual with spam.");
        let headline = dns_headline(status).unwrap_or(PROTECTED);
        let sentences = shortfall_text(status).into_iter().chain([usual, fate, new]);
        return point(State::Refused, headline.to_owned(), sentences.collect());
    }
    if status.awaits_server {
        let text = "It must accept our connections, so that we can deliver your mail.";
        let headline = "We cannot reach your server yet".to_owned();
        return point(State::Down, headline, vec![text.to_owned()]);
    }
    if status.state.down().is_some() {
        return point(State::Down, DOWN.to_owned(), vec![new_mail_text(status)]);
    }
    if on_hold > 0 {
        let headline = format!("{} on hold", count(on_hold, "message"));
        return point(
            State::OnHold,
            headline,
            vec![ON_HOLD.to_owned(), new_mail_text(status)],
        );
    }
    let missed = status.tally.finished.missed;
    if missed > 0 {
        let headline = format!("{} expired without a bounce", count(missed, "message"));
        return point(State::Missed, headline, vec![new_mail_text(status)]);
    }
    let headline = match dns_headline(status) {
        Some(headline) => headline,
        None if status.is_all_delivered() => "All delivered",
        None => "No mail is queued",
    };
    let protected = (status.state.problems.is_empty())
        .then(|| shortfall_text(status).unwrap_or_else(|| format!("{PROTECTED}.")));
    let sentences = protected.into_iter().chain([new_mail_text(status)]);
    point(State::Idle, headline.to_owned(), sentences.collect())
}

/// The headline of a domain that has no graver problem than its DNS records.
fn dns_headline(status: &DomainStatus) -> Option<&'static str> {
    match status.state.problems.first().map(|it| &it.kind) {
        Some(Kind::DnsFault { .. }) => Some("Your DNS records have a fault"),
        None if status.state.mx.is_partial() => Some("Protected, but MX records are missing"),
        _ => None,
    }
}

fn shortfall_text(status: &DomainStatus) -> Option<String> {
    let shortfall = status.state.mx.shortfall()?;
    Some(format!(
        "{PROTECTED}, but its DNS has only {shortfall} for our hosts."
    ))
}

/// What the owner should know besides the main point.
fn further_points(status: &DomainStatus, state: State) -> Vec<Sentence> {
    let Tally {
        refused, on_hold, ..
    } = status.tally;
    let mut points = Vec::new();
    let is_up = status.reach.as_ref().is_some_and(|it| it.down.is_none());
    if is_up && status.policy.pause().is_some() {
        points.push("Your server is up. End the pause when it is ready for mail.".into());
    }
    if refused > 0 && state != State::Refused {
        let messages = count(refused, "message");
        let fate = refused_outlook(status);
        points.push(format!("Your server refused {messages}. {fate}").into());
    }
    if on_hold > 0 && state != State::OnHold {
        points.push(format!("{} on hold. {ON_HOLD}", count_is(on_hold, "message")).into());
    }
    if let Some(soon) = status.state.expiring() {
        let left = soon.first.since(status.now);
        let when = if left.is_zero() {
            "now".to_owned()
        } else {
            format!("in {}", span_in_words(left))
        };
        points.push(
            format!("The oldest message expires {when}, unless it is delivered before.").into(),
        );
        if soon.unnotified > 0 {
            let messages = count(soon.unnotified, "expiring message");
            let or_more = soon.or_more();
            points
                .push(format!("For {messages}{or_more}, the sender will not be notified.").into());
        }
    }
    // While bounced mail is listed, `other_problems.rs` reports it.
    let is_listed = status.tally.finished.bounced > 0;
    let bounced = status.bounced;
    if bounced.messages > 0 && !is_listed {
        let messages = count(bounced.messages, "message");
        let bounces = format!(", {messages} bounced to the sender.");
        points.push(Sentence::from("Since ") + bounced.since + bounces);
    }
    for problem in &status.state.problems {
        if let Kind::QuotaHigh { percent } = problem.kind {
            points.push(
                format!(
                    "The quota is {percent}% full. When it is full, {}.",
                    when_full(status)
                )
                .into(),
            );
        }
    }
    points
}

fn reasons(status: &DomainStatus) -> Vec<String> {
    let down = status.state.down().map(|(_, why)| why);
    let reply = Some(status.last_reply.as_str()).filter(|it| !it.is_empty() && Some(*it) != down);
    let down = down.map(|why| format!("The last check of your server: {why}"));
    let reply = reply.map(|reply| format!("The last attempt to deliver: {reply}"));
    down.into_iter()
        .chain(reply)
        .map(|it| without_error_numbers(&it))
        .collect()
}

/// The headline and sentence while the backlog of an outage is being delivered.
fn progress(status: &DomainStatus) -> Option<(String, String)> {
    let progress = status.state.progress?;
    let headline = format!(
        "Delivering: {} of {}",
        grouped(progress.delivered),
        grouped(progress.all)
    );
    let text = format!(
        "Your server is up again, and has accepted {} since. {} still queued.",
        count(progress.delivered, "message"),
        count_is(status.tally.queued, "message"),
    );
    Some((headline, text))
}

/// Why queued mail is not delivered, if this problem says so.
fn obstacle(domain: &Domain, problem: &Problem, now: Timestamp) -> Option<String> {
    let lasted = span_in_words(now.since(problem.since.unwrap_or(now)));
    Some(match &problem.kind {
        Kind::RefusesNodes { demand, .. } => {
            format!(
                "Your server {}. To have this mail delivered, {}. ",
                demand.meaning(),
                demand_fix(*demand, &domain.to_unicode(), Audience::Customer)
            )
        }
        Kind::Stalled { .. } => format!("Your server has accepted no mail for {lasted}. "),
        Kind::Down { .. } => format!("Your server has been down for {lasted}. "),
        _ => return None,
    })
}

/// Why mail is queued, where it is safe, and when it is delivered.
fn queued_text(domain: &Domain, status: &DomainStatus) -> String {
    let policy = &status.policy;
    let primary = &status.primary;
    let mut problems = status.state.problems.iter();
    let why = problems
        .find_map(|it| obstacle(domain, it, status.now))
        .unwrap_or_default();
    let waited = status
        .state
        .oldest
        .map_or(Duration::ZERO, |at| status.now.since(at));
    let then = match &status.receiving_at {
        _ if policy.pause().is_some() => "The mail is delivered when the pause ends.".to_owned(),
        _ if policy.stop.is_some() => {
            "The mail is delivered when your provider has named the right server.".to_owned()
        }
        _ if !policy.signed_in_only => next_try(status),
        Some(_) if policy.at_host => format!("The mail is being delivered to {primary}."),
        Some(address) => format!("The mail is being delivered to {address}."),
        None if policy.at_host => {
            format!("The mail is delivered to {primary}, in order, while you receive it.")
        }
        None => "The mail is delivered, in order, while you receive it here.".to_owned(),
    };
    let oldest = if status.is_in_outage() {
        String::new()
    } else {
        format!(" The oldest has waited for {}.", span_in_words(waited))
    };
    format!(
        "{why}{} queued, safe on {}.{oldest} {then}",
        count_is(status.tally.queued, "message"),
        status.copies,
    )
}

/// When the primary is tried again, and what follows.
fn next_try(status: &DomainStatus) -> String {
    if status.is_in_outage() {
        return "All mail will be delivered as soon as your server is back.".to_owned();
    }
    let server = if status.by_mx {
        "The mail servers that your MX records list before ours are"
    } else {
        "Your server is"
    };
    let call = if status.policy.atrn {
        ", or when you fetch it"
    } else {
        ""
    };
    let next = until(status.next_try_at, status.now);
    format!(
        "{server} tried again {next}. All mail is delivered, in order, as soon as it is accepted{call}."
    )
}

/// What happens to new mail while no mail is queued.
fn new_mail_text(status: &DomainStatus) -> String {
    let policy = &status.policy;
    let primary = &status.primary;
    if status.state.gets_no_mail() {
        return server_text(status);
    }
    match policy.stop {
        Some(holdfast_ledger::Stop::Paused(_)) => {
            return "New mail is queued until the pause ends.".to_owned();
        }
        Some(holdfast_ledger::Stop::Moved { .. }) => {
            return "New mail is queued until your provider has named the right server.".to_owned();
        }
        None if policy.signed_in_only => {
            return "New mail is queued until you receive it.".to_owned();
        }
        None => {}
    }
    let Some(reach) = &status.reach else {
        return format!("New mail that arrives here is delivered to {primary} at once.");
    };
    match &reach.down {
        Some(_) if policy.atrn => "New mail is queued until you fetch it.".to_owned(),
        Some(_) => server_text(status) + " New mail is queued, and delivered as soon as it is back.",
        None if policy.while_up == WhileUp::Pass => {
            "Your server is up. Senders who connect here are passed through to it.".to_owned()
        }
        None if status.defers_senders => {
            "Your server is up, so senders who connect here are asked to use it. If a sender keeps retrying, its \
             mail is accepted, and passed on at once."
                .to_owned()
        }
        None => "Your server is up. New mail that arrives here is passed on to it at once.".to_owned(),
    }
}

/// Whether the primary is up, without a promise about new mail.
fn server_text(status: &DomainStatus) -> String {
    match &status.reach {
        Some(reach) if reach.down.is_some() => format!(
            "Your server has been down for {}.",
            span_in_words(status.now.since(reach.since))
        ),
        Some(_) => "Your server is up.".to_owned(),
        None => "It is not known whether your server is up.".to_owned(),
    }
}

fn refused_outlook(status: &DomainStatus) -> &'static str {
    if status.is_retried {
        "Refused mail is kept, and tried again automatically. You can also decide about it under Mail."
    } else {
        "Refused mail is kept until you decide about it under Mail."
    }
}

fn when_full(status: &DomainStatus) -> &'static str {
    if status.policy.full_for_good {
        "new mail is rejected, and bounces at once"
    } else {
        "senders of new mail are asked to try again later"
    }
}

/// `in 23 seconds`
pub(crate) fn until(at: Option<Timestamp>, now: Timestamp) -> String {
    match at.map(|at| at.since(now)) {
        Some(wait) if wait >= Duration::from_secs(1) => format!("in {}", span_in_words(wait)),
        _ => "at any moment".to_owned(),
    }
}

#[cfg(test)]
mod tests;
