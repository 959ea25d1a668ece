//! The boxes below the overview's headline, each with links: undelivered mail, changes that may be mistakes, and all
//! other problems that `headline.rs` does not cover. The box for a new kind of problem belongs in [`of_problem`].

use holdfast_ledger::customers::allowance::Bound;
use holdfast_mail::{Domain, Sentence};
use holdfast_operations::domains::recipients::loss_sentence;
use holdfast_operations::domains::state::{Audience, Kind};
use holdfast_operations::mail_search::State as MailState;

use super::headline::{Summary, Tone};
use crate::domain_status::DomainStatus;
use crate::page::count;

pub(crate) struct Remark {
    pub(crate) tone: Tone,
    pub(crate) text: Sentence,
    /// Each link's path below `/d/DOMAIN/`, and its text.
    pub(crate) links: Vec<(String, &'static str)>,
    /// The state and number of the expired messages on which the box's buttons act.
    pub(crate) expired: Option<(MailState, u64)>,
}

/// The domain's boxes, the most severe first.
pub(crate) fn remarks(domain: &Domain, status: &DomainStatus) -> Vec<Remark> {
    let problems = status.state.problems.iter();
    let mut remarks: Vec<Remark> = problems
        .filter_map(|it| of_problem(domain, status, &it.kind))
        .collect();
    let finished = status.tally.finished;
    let ended = [
        (
            MailState::Bounced,
            finished.expired,
            "bounced to the sender",
            "Show bounced mail",
        ),
        (
            MailState::Dropped,
            finished.missed,
            "dropped without a bounce to the sender",
            "Show dropped mail",
        ),
    ];
    for (state, named, how, link) in ended {
        let messages = status.tally.in_state(state);
        if messages > named {
            remarks.push(Remark {
                tone: Tone::Plain,
                text: format!("Not delivered: {} {how}.", count(messages, "message")).into(),
                links: vec![(format!("mail?state={}", state.word()), link)],
                expired: None,
            });
        }
    }
    remarks
}

/// `None`: the problem needs no box, mostly because `headline.rs` covers it.
fn of_problem(domain: &Domain, status: &DomainStatus, kind: &Kind) -> Option<Remark> {
    let mut remark = Remark {
        tone: kind.colour().into(),
        text: kind.what_for_customers(status.now),
        links: Vec::new(),
        expired: None,
    };
    let mut link = |path: &str, text| remark.links.push((path.to_owned(), text));
    match kind {
        Kind::Missed { messages } => {
            link("mail?state=dropped&missed=yes", "Show this mail");
            remark.expired = Some((MailState::Dropped, *messages));
        }
        Kind::Expired { messages } => {
            link("mail?state=bounced", "Show bounced mail");
            remark.expired = Some((MailState::Bounced, *messages));
        }
        Kind::Shortened { mail, .. } => {
            link("settings", "Change the queue lifetime");
            if mail.in_grace > 0 {
                link("grace", "End the grace period now");
            }
            remark.text = status.grace.as_ref()?.text.clone();
        }
        Kind::LostRecipients { names } => {
            link("recipients", "Show the lost names");
            remark.text = format!("Recipients: {}", loss_sentence(*names)).into();
        }
        Kind::Paused { .. } => link("delivery", "End or extend the pause"),
        Kind::ServerChange { .. } => link("delivery", "Show or cancel the change"),
        Kind::TargetGone { .. } => link("notices", "Remove or test it"),
        Kind::Unchecked { .. } => link("dns", "Check them now"),
        Kind::QuotaTiny
        | Kind::QuotaSmall { .. }
        | Kind::BoundReached(_)
        | Kind::RecipientsUnknown
        | Kind::PrimaryUnchecked
        | Kind::Moved { .. }
        | Kind::DnsFault { .. }
        | Kind::SourceFailed { .. }
        | Kind::ListOutdated { .. }
        | Kind::AddressesWait { .. }
        | Kind::FeedFailed { .. }
        | Kind::IssuerFailed { .. }
        | Kind::IssuerUnused
        | Kind::SentWaiting { .. }
        | Kind::HostWaiting { .. } => {
            remark.text = remark.text + " " + kind.fix(domain, Audience::Customer);
            if let Some((path, text)) = cure(kind) {
                link(path, text);
            }
        }
        _ => return None,
    }
    Some(remark)
}

/// The page that the problem's advice is about. `None`: the portal has nothing that helps.
fn cure(kind: &Kind) -> Option<(&'static str, &'static str)> {
    Some(match kind {
        Kind::DnsFault { .. } => ("dns", "Show the records, and check again"),
        Kind::RecipientsUnknown => ("recipients", "Validate recipients"),
        Kind::SourceFailed { .. } => ("recipients", "Show the source"),
        Kind::ListOutdated { .. } => ("recipients", "Show the list"),
        Kind::AddressesWait { .. } => ("inboxes/waiting", "Check the addresses"),
        Kind::FeedFailed { .. } => ("inboxes", "Show your users"),
        Kind::IssuerFailed { .. } | Kind::IssuerUnused => ("single-sign-on", "Test the sign-in"),
        Kind::SentWaiting { .. } | Kind::BoundReached(Bound::SentMail) => {
            ("sent?show=waiting", "Show this mail")
        }
        Kind::BoundReached(Bound::SentInHour) => ("sent", "Show sent mail"),
        Kind::BoundReached(Bound::FinishedMail | Bound::Bounces(_)) => {
            ("mail?state=bounced", "Show bounced mail")
        }
        Kind::BoundReached(Bound::Notices) => ("log", "Show the log"),
        _ => return None,
    })
}

impl Summary {
    /// Like [`cure`], for the gravest problem that the headline covers.
    pub(crate) fn cure(&self) -> Option<(&'static str, &'static str)> {
        let mut problems = self.status.state.problems.iter();
        problems.find_map(|problem| match problem.kind {
            Kind::Expiring(_) => Some(("settings#down", "Keep mail longer")),
            Kind::RefusesNodes { .. } => Some(("setup", "Set up your server")),
            Kind::Stalled { .. } => Some(("mail", "See why mail is queued")),
            Kind::Refused { .. } => Some(("mail?state=refused", "Decide about refused mail")),
            Kind::OnHold => Some(("mail?state=on_hold", "Show mail on hold")),
            _ => None,
        })
    }
}
