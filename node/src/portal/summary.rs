//! The state of a domain in words: a headline, and sentences about what matters.

use std::time::Duration;

use holdfast_ledger::query::DomainRecord;
use holdfast_ledger::{KvError, WhileUp};
use holdfast_mail::{Domain, Timestamp};

use super::Portal;
use super::notices::{self, Notice};
use crate::mail_search::{State as MailState, Tally};
use crate::portal::page::{count, count_is, day, grouped, span};
use crate::portal::status::DomainStatus;
use crate::primary::health;

/// From this use of the quota on, its owner is warned.
const NEARLY_FULL_PERCENT: u64 = 90;

const ON_HOLD: &str = "Mail on hold is not delivered until you release it.";

/// What matters most about a domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// No mail is queued, and none needs a decision.
    Idle,
    /// The primary is down, and no mail is queued.
    Down,
    /// Mail is queued until the primary accepts it.
    Holding,
    /// The primary is up again, and accepts the queued mail.
    Delivering,
    /// The primary refused mail.
    Refused,
    /// Mail is on hold.
    OnHold,
    /// No new mail is accepted.
    Full,
    /// No mail is queued, but some has expired without a notice to its sender.
    Missed,
}

impl State {
    /// The word in the API.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Down => "down",
            Self::Holding => "holding",
            Self::Delivering => "delivering",
            Self::Refused => "refused",
            Self::OnHold => "on_hold",
            Self::Full => "full",
            Self::Missed => "missed",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tone {
    Good,
    /// Nothing needs a decision, but not all is well.
    Plain,
    Waiting,
    Bad,
}

impl Tone {
    /// The class in `style.css`.
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Plain => "plain",
            Self::Waiting => "waiting",
            Self::Bad => "bad",
        }
    }
}

pub(super) struct Summary {
    pub(super) domain: Domain,
    pub(super) state: State,
    pub(super) tone: Tone,
    pub(super) headline: String,
    pub(super) text: String,
    pub(super) notices: Vec<Notice>,
    pub(super) status: DomainStatus,
}

/// A number with a link to its mail.
pub(super) struct Figure {
    pub(super) name: &'static str,
    /// For the link to the list.
    pub(super) state: &'static str,
    pub(super) number: String,
}

/// What matters most, and the sentences about it.
struct MainPoint {
    state: State,
    tone: Tone,
    headline: String,
    sentences: Vec<String>,
}

impl Summary {
    pub(super) fn read(portal: &Portal, record: &DomainRecord) -> Result<Self, KvError> {
        let status = DomainStatus::read(portal, record)?;
        Ok(Self::of(record.name.clone(), status))
    }

    fn of(domain: Domain, status: DomainStatus) -> Self {
        let MainPoint {
            state,
            mut tone,
            headline,
            mut sentences,
        } = main_point(&status);
        for (least, sentence) in further_points(&status, state) {
            tone = tone.max(least);
            sentences.push(sentence);
        }
        let notices = notices::of(&status);
        Self {
            domain,
            state,
            tone: notices.iter().map(|it| it.tone).fold(tone, Tone::max),
            notices,
            headline,
            text: sentences.join(" "),
            status,
        }
    }

    /// All that the overview says, for programs.
    pub(super) fn says(&self) -> String {
        let notices = self.notices.iter().map(|notice| notice.text.as_str());
        let all: Vec<&str> = [self.text.as_str()].into_iter().chain(notices).collect();
        all.join(" ")
    }

    pub(super) fn figures(&self) -> [Figure; 4] {
        MailState::OPEN.map(|state| Figure {
            name: state.title(),
            state: state.word(),
            number: grouped(self.status.tally.of(state)),
        })
    }
}

fn main_point(status: &DomainStatus) -> MainPoint {
    let Tally {
        queued,
        refused,
        on_hold,
        ..
    } = status.tally;
    let point = |state, tone, headline: String, sentences| MainPoint {
        state,
        tone,
        headline,
        sentences,
    };
    if !status.has_room() {
        let mut sentences = vec![format!(
            "The quota is full, so {}. Space becomes free when mail is delivered, or a day after mail is deleted.",
            when_full(status)
        )];
        sentences.extend((queued > 0).then(|| waiting(status)));
        let headline = "Full: no new mail is accepted".to_owned();
        return point(State::Full, Tone::Bad, headline, sentences);
    }
    if queued > 0 {
        if let Some((headline, progress)) = progress(status) {
            return point(State::Delivering, Tone::Good, headline, vec![progress]);
        }
        let headline = format!("{} queued", count(queued, "message"));
        let sentences = vec![waiting(status)];
        return point(State::Holding, Tone::Waiting, headline, sentences);
    }
    if refused > 0 {
        let headline = format!("Your server refused {}", count(refused, "message"));
        let sentences = vec![refused_fate(status).to_owned(), arriving(status)];
        return point(State::Refused, Tone::Waiting, headline, sentences);
    }
    if status.is_down() && !status.policy.atrn {
        let headline = "Your server is down".to_owned();
        return point(State::Down, Tone::Waiting, headline, vec![arriving(status)]);
    }
    if on_hold > 0 {
        let headline = format!("{} on hold", count(on_hold, "message"));
        let sentences = vec![ON_HOLD.to_owned(), arriving(status)];
        return point(State::OnHold, Tone::Waiting, headline, sentences);
    }
    let missed = status.tally.finished.missed;
    if missed > 0 {
        let headline = format!("{} expired without a notice", count(missed, "message"));
        return point(State::Missed, Tone::Bad, headline, vec![arriving(status)]);
    }
    let headline = if status.is_all_delivered() {
        "All delivered"
    } else {
        "No mail is queued"
    };
    point(
        State::Idle,
        Tone::Good,
        headline.to_owned(),
        vec![arriving(status)],
    )
}

/// What the owner should know besides the main point, each with the tone that it needs at least.
fn further_points(status: &DomainStatus, state: State) -> Vec<(Tone, String)> {
    let Tally {
        refused, on_hold, ..
    } = status.tally;
    let mut points = Vec::new();
    if refused > 0 && state != State::Refused {
        let messages = count(refused, "message");
        let fate = refused_fate(status);
        let text = format!("Your server refused {messages}. {fate}");
        points.push((Tone::Waiting, text));
    }
    if on_hold > 0 && state != State::OnHold {
        let text = format!("{} on hold. {ON_HOLD}", count_is(on_hold, "message"));
        points.push((Tone::Waiting, text));
    }
    if let Some(soon) = status.expiring {
        let left = soon.first.since(status.now);
        let when = if left.is_zero() {
            "now".to_owned()
        } else {
            format!("in {}", span(left))
        };
        let text = format!("The oldest message expires {when}, unless it is delivered before.");
        points.push((Tone::Bad, text));
        if soon.untold > 0 {
            let messages = count(soon.untold, "expiring message");
            let or_more = soon.or_more();
            let text = format!("For {messages}{or_more}, the sender will not be told.");
            points.push((Tone::Bad, text));
        }
    }
    // A notice names the bounced mail while it is listed.
    let is_listed = status.tally.finished.bounced > 0;
    if let Some(given_back) = status.given_back.filter(|it| it.messages > 0 && !is_listed) {
        let messages = count(given_back.messages, "message");
        let since = day(given_back.since);
        let text = format!("Since {since}, {messages} bounced to the sender.");
        points.push((Tone::Plain, text));
    }
    if let Some(used) = status.quota_used()
        && used >= NEARLY_FULL_PERCENT
        && state != State::Full
    {
        let then = when_full(status);
        let text = format!("The quota is {used}% full. When it is full, {then}.");
        points.push((Tone::Waiting, text));
    }
    points
}

/// How far the delivery of the queued mail is, if the primary is up again and accepts it.
fn progress(status: &DomainStatus) -> Option<(String, String)> {
    let reach = status.reach.as_ref().filter(|reach| reach.down.is_none())?;
    let delivered = status.delivered.filter(|delivered| *delivered > 0)?;
    if status.oldest_at? >= reach.since || status.demand.is_some() {
        return None;
    }
    let queued = status.tally.queued;
    let headline = format!(
        "Delivering: {} of {}",
        grouped(delivered),
        grouped(delivered + queued)
    );
    let text = format!(
        "Your server is up again, and has accepted {} since. {} still queued.",
        count(delivered, "message"),
        count_is(queued, "message"),
    );
    Some((headline, text))
}

/// Why mail is queued, where it is safe, and when it is delivered.
fn waiting(status: &DomainStatus) -> String {
    let DomainStatus {
        policy,
        primary,
        now,
        ..
    } = status;
    let down = status.reach.as_ref().filter(|reach| reach.down.is_some());
    let why = match (&status.demand, down) {
        (Some(demand), _) => format!("{demand} "),
        (None, Some(reach)) => format!(
            "Your server has been down for {}. ",
            span(now.since(reach.since))
        ),
        (None, None) => String::new(),
    };
    let waited = status.oldest_at.map_or(Duration::ZERO, |at| now.since(at));
    let then = match &status.signed_in_at {
        _ if !policy.signed_in_only => next_try(status),
        Some(_) if policy.at_host => format!("The mail is being delivered to {primary}."),
        Some(address) => format!("The mail is being delivered to {address}."),
        None if policy.at_host => {
            format!("The mail is delivered to {primary}, in order, while you receive it.")
        }
        None => "The mail is delivered, in order, while you receive it here.".to_owned(),
    };
    format!(
        "{why}{} queued, safe on {}. The oldest has waited for {}. {then}",
        count_is(status.tally.queued, "message"),
        status.copies,
        span(waited),
    )
}

/// When the primary is tried again, and what follows.
fn next_try(status: &DomainStatus) -> String {
    let server = match status.by_mx {
        true => "The mail servers that your MX records name before ours are",
        false => "Your server is",
    };
    let call = match status.policy.atrn {
        true => ", or when you fetch it (ATRN)",
        false => "",
    };
    let next = until(status.next_try_at, status.now);
    format!(
        "{server} tried again {next}. All mail is delivered, in order, as soon as it is accepted{call}."
    )
}

/// What happens to new mail while no mail is queued.
fn arriving(status: &DomainStatus) -> String {
    let DomainStatus {
        policy,
        primary,
        now,
        ..
    } = status;
    if policy.signed_in_only {
        return "New mail is queued until you receive it.".to_owned();
    }
    let Some(reach) = &status.reach else {
        return format!("New mail that arrives here is delivered to {primary} at once.");
    };
    match &reach.down {
        Some(_) if policy.atrn => "New mail is queued until you fetch it (ATRN).".to_owned(),
        Some(_) => format!(
            "Your server has been down for {}. New mail is queued, and delivered as soon as {primary} answers.",
            span(now.since(reach.since))
        ),
        None if policy.while_up == WhileUp::Pass => {
            "Your server is up. Senders who connect here are connected to it.".to_owned()
        }
        None if health::puts_off(policy, reach, *now) => format!(
            "Your server is up, so senders who connect here are asked to use it. If a sender keeps coming back, its \
             mail is accepted, and delivered to {primary} at once."
        ),
        None => format!(
            "Your server is up. New mail that arrives here is delivered to {primary} at once."
        ),
    }
}

fn refused_fate(status: &DomainStatus) -> &'static str {
    match status.is_retried {
        true => {
            "Refused mail is kept, and tried again automatically. You can also decide about it under Mail."
        }
        false => "Refused mail is kept until you decide about it under Mail.",
    }
}

fn when_full(status: &DomainStatus) -> &'static str {
    match status.policy.full_for_good {
        true => "new mail is refused, and its sender gets it back at once (552)",
        false => "senders of new mail are asked to try again later (452)",
    }
}

/// `in 23 s`
pub(super) fn until(at: Option<Timestamp>, now: Timestamp) -> String {
    match at.map(|at| at.since(now)) {
        Some(wait) if wait >= Duration::from_secs(1) => format!("in {}", span(wait)),
        _ => "at any moment".to_owned(),
    }
}

#[cfg(test)]
mod tests;
