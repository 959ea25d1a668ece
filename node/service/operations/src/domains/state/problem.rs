//! What can be wrong with a domain: its word for programs, its colour, and its sentences for people.

use std::time::Duration;

use holdfast_ledger::customers::allowance::{ACTS_PER_DAY, BOUNCES_PER_HOUR, Bound};
use holdfast_ledger::query::Shortened;
use holdfast_ledger::{CANCELLATION_TIME, Grace};
use holdfast_mail::answer::Demand;
use holdfast_mail::checkup::TxtRecord;
use holdfast_mail::own_sentences::{finding_for_customers, for_operators, without_error_numbers};
use holdfast_mail::readable::{count, exact_bytes, grouped, span};
use holdfast_mail::{Domain, Sentence, Timestamp, Unreached};

use super::Obstacle;
use super::backlog::Expiring;
use crate::domains::explain::demand_fix;
use crate::domains::feeds::silence::FeedGap;
use crate::whereabouts::why_down;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Colour {
    Green,
    /// Something is not known.
    Grey,
    /// Mail waits, and is safe.
    Yellow,
    /// Mail is deferred or rejected, or is about to be lost.
    Red,
}

impl Colour {
    pub const ALL: [Self; 4] = [Self::Green, Self::Grey, Self::Yellow, Self::Red];

    pub fn word(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Gets advice that names commands.
    Operator,
    /// Gets advice that names pages of the portal.
    Customer,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// When the problem began. `None`: the ledger does not record that.
    pub since: Option<Timestamp>,
    pub kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    NotAccepting(Obstacle),
    /// The domain is only ordered. Its DNS must have this record.
    Unproven(TxtRecord),
    /// An order for a name whose former customer's mail is still kept.
    AwaitsFormerMail(TxtRecord),
    /// The domain was cancelled at this time.
    Cancelled(Timestamp),
    Suspended,
    /// Senders find no node that takes mail, or may bring mail to a stranger.
    Unprotected {
        why: String,
        fix: String,
        was_protected: bool,
    },
    Full {
        for_good: bool,
    },
    /// A usual message is larger than the whole quota.
    QuotaTiny,
    /// The primary is down, and has never confirmed a recipient.
    RecipientsUnknown,
    Missed {
        messages: u64,
    },
    Expiring(Expiring),
    RefusesNodes {
        demand: Demand,
        reply: String,
    },
    Stalled {
        reply: String,
    },
    /// A customer has asked for another primary.
    ServerChange {
        to: String,
        account: String,
        due_at: Timestamp,
    },
    /// The first MX was the primary, and is now another server.
    Moved {
        to: String,
        primary: String,
        has_login: bool,
        /// Below feature level 11, mail still goes to the primary.
        keeps_mail: bool,
    },
    /// Senders find a node, but not each MX host, or not in the right order.
    DnsFault {
        why: String,
        fix: String,
    },
    Paused {
        until: Timestamp,
    },
    Down {
        how: Unreached,
        why: String,
    },
    Waiting {
        reply: String,
    },
    HostWaiting {
        host: Domain,
    },
    /// Mail that the domain has sent is late.
    /// It has no reply of the server, which can name a blind copy or a private address.
    SentWaiting {
        to: Domain,
    },
    Refused {
        is_retried: bool,
    },
    OnHold,
    Expired {
        messages: u64,
    },
    LostRecipients {
        names: u64,
    },
    /// The list of recipients could not be fetched.
    SourceFailed {
        why: String,
    },
    /// The feed of this server no longer updates the list of recipients.
    ListOutdated {
        server: String,
        gap: FeedGap,
    },
    /// The account that entered these people's private addresses may no longer read mail.
    AddressesWait {
        people: u64,
    },
    /// The source works, but does not bring the people up to date.
    FeedFailed {
        why: String,
    },
    IssuerFailed {
        why: String,
    },
    IssuerUnused,
    Shortened {
        grace: Grace,
        lifetime: Duration,
        mail: Shortened,
    },
    QuotaHigh {
        percent: u64,
    },
    /// A short message fits into the quota, but one with a usual attachment does not.
    QuotaSmall {
        bytes: u64,
        for_good: bool,
    },
    BoundReached(Bound),
    /// A webhook has answered 410.
    TargetGone {
        address: String,
    },
    /// It is not known what the zone says.
    Unchecked {
        why: String,
    },
    /// The zone is right, but no check of this primary with this route is recorded yet.
    PrimaryUnchecked,
}

impl Kind {
    /// The words of all problems, the gravest first. Programs use them.
    pub const WORDS: [(&'static str, Colour); 34] = [
        ("not_accepting", Colour::Red),
        ("unproven", Colour::Red),
        ("cancelled", Colour::Red),
        ("suspended", Colour::Red),
        ("unprotected", Colour::Red),
        ("full", Colour::Red),
        ("recipients_unknown", Colour::Red),
        ("missed", Colour::Red),
        ("expiring", Colour::Red),
        ("refuses_nodes", Colour::Red),
        ("stalled", Colour::Red),
        ("server_change", Colour::Yellow),
        ("moved", Colour::Yellow),
        ("paused", Colour::Yellow),
        ("down", Colour::Yellow),
        ("waiting", Colour::Yellow),
        ("refused", Colour::Yellow),
        ("on_hold", Colour::Yellow),
        ("expired", Colour::Yellow),
        ("lost_recipients", Colour::Yellow),
        ("source_failed", Colour::Yellow),
        ("lifetime_shortened", Colour::Yellow),
        ("quota_high", Colour::Yellow),
        ("bound_reached", Colour::Yellow),
        ("sent_waiting", Colour::Yellow),
        ("target_gone", Colour::Yellow),
        ("quota_small", Colour::Yellow),
        ("addresses_wait", Colour::Yellow),
        ("feed_failed", Colour::Yellow),
        ("issuer_failed", Colour::Yellow),
        ("issuer_unused", Colour::Yellow),
        ("list_outdated", Colour::Yellow),
        ("dns_fault", Colour::Yellow),
        ("unchecked", Colour::Grey),
    ];

    /// The index in [`Self::WORDS`].
    pub(super) fn rank(&self) -> usize {
        match self {
            Self::NotAccepting(_) => 0,
            Self::Unproven(_) | Self::AwaitsFormerMail(_) => 1,
            Self::Cancelled(_) => 2,
            Self::Suspended => 3,
            Self::Unprotected { .. } => 4,
            Self::Full { .. } | Self::QuotaTiny => 5,
            Self::RecipientsUnknown => 6,
            Self::Missed { .. } => 7,
            Self::Expiring(_) => 8,
            Self::RefusesNodes { .. } => 9,
            Self::Stalled { .. } => 10,
            Self::ServerChange { .. } => 11,
            Self::Moved { .. } => 12,
            Self::Paused { .. } => 13,
            Self::Down { .. } => 14,
            Self::Waiting { .. } | Self::HostWaiting { .. } => 15,
            Self::Refused { .. } => 16,
            Self::OnHold => 17,
            Self::Expired { .. } => 18,
            Self::LostRecipients { .. } => 19,
            Self::SourceFailed { .. } => 20,
            Self::Shortened { .. } => 21,
            Self::QuotaHigh { .. } => 22,
            Self::BoundReached(_) => 23,
            Self::SentWaiting { .. } => 24,
            Self::TargetGone { .. } => 25,
            Self::QuotaSmall { .. } => 26,
            Self::AddressesWait { .. } => 27,
            Self::FeedFailed { .. } => 28,
            Self::IssuerFailed { .. } => 29,
            Self::IssuerUnused => 30,
            Self::ListOutdated { .. } => 31,
            Self::DnsFault { .. } => 32,
            Self::Unchecked { .. } | Self::PrimaryUnchecked => 33,
        }
    }

    pub fn word(&self) -> &'static str {
        Self::WORDS[self.rank()].0
    }

    pub fn colour(&self) -> Colour {
        Self::WORDS[self.rank()].1
    }

    /// What is wrong, with the server's own words. Another sentence can follow.
    pub fn what(&self, now: Timestamp) -> Sentence {
        match (self, self.reply().trim_end_matches('.')) {
            (Self::Down { why, .. }, _) => format!("The mail server is down: {why}.").into(),
            (_, "") => self.summary(now),
            (_, reply) => self.summary(now) + format!(" The last answer: {reply}."),
        }
    }

    /// Like [`Self::what`], without the operators' words of a zone's stored fault.
    pub fn what_for_customers(&self, now: Timestamp) -> Sentence {
        match self {
            Self::Unprotected { why, .. } => unprotected(&finding_for_customers(why)).into(),
            Self::DnsFault { why, .. } => dns_fault(&finding_for_customers(why)).into(),
            _ => self.what(now),
        }
    }

    /// The server's last answer, or the error of the connection. Empty: the problem has neither.
    pub fn reply(&self) -> &str {
        match self {
            Self::RefusesNodes { reply, .. }
            | Self::Stalled { reply }
            | Self::Waiting { reply }
            | Self::Down { why: reply, .. } => reply,
            _ => "",
        }
    }

    /// What is wrong, for a page that shows [`Self::reply`] separately.
    pub fn summary(&self, now: Timestamp) -> Sentence {
        let messages = |number: &u64| count(*number, "message");
        let text = match self {
            Self::NotAccepting(Obstacle::NoQuorum) => {
                "This backup server reaches too few of the others, so it accepts no new mail, and what it shows may be out \
                 of date. Senders try the others, or try again later.".to_owned()
            }
            Self::NotAccepting(why) => {
                format!("No new mail is accepted, because {why}. Senders try again.")
            }
            Self::Unproven(_) => "The domain is not protected: its DNS does not prove yet who owns it.".to_owned(),
            Self::AwaitsFormerMail(_) => {
                "The domain is not protected: its order waits until the mail that is kept for a former customer of this \
                 name has ended.".to_owned()
            }
            Self::Cancelled(at) => {
return Sentence::from("The domain is cancelled, and accepts no new mail. What is not delivered by ")
                    + at.plus(CANCELLATION_TIME)
                    + " bounces to its senders, and the domain is removed.";
            }
            Self::TargetGone { address } => format!("The webhook {address} has answered that it is gone, and gets no more notices."),
            Self::Suspended => {
                "The domain is suspended. Senders must try again later, and queued mail does not expire.".to_owned()
            }
            Self::SourceFailed { why } => format!(
                "The list of recipients is not up to date: {}. Until it is, no recipient is rejected permanently.",
                without_error_numbers(why)
            ),
            Self::ListOutdated { server, .. } => format!(
                "The feed of {server} no longer updates the list of recipients. In an outage, mail for newer mailboxes is \
                 not accepted."
            ),
            Self::AddressesWait { people } => addresses_wait(*people),
            Self::FeedFailed { why } => format!(
                "The list of people is not up to date: {}. Those who have left may keep their sign-in links.",
                without_error_numbers(why.trim_end_matches('.'))
            ),
            Self::IssuerFailed { why } => {
                format!("Single sign-on does not work: {}.", without_error_numbers(why.trim_end_matches('.')))
            }
            Self::IssuerUnused => {
                "Single sign-on was not used for five months. Google deletes an unused client after six.".to_owned()
            }
            Self::Unprotected { why, .. } => unprotected(why),
            Self::DnsFault { why, .. } => dns_fault(why),
            Self::Full { for_good: true } => {
                "The quota is full, so new mail bounces to its senders.".to_owned()
            }
            Self::Full { .. } => "The quota is full, so senders must try again later.".to_owned(),
            Self::QuotaTiny => "The quota is smaller than a usual message.".to_owned(),
            Self::RecipientsUnknown => {
                "The mail server has confirmed no recipient, so senders must wait until it is back."
                    .to_owned()
            }
            Self::Missed { messages: n } => {
                format!("{} expired, and no sender was notified.", messages(n))
            }
            Self::Expiring(soon) => format!(
                "{}{} will expire soon, the first in {}.",
                messages(&soon.messages),
                soon.or_more(),
                span(soon.first.since(now))
            ),
            Self::RefusesNodes { demand, .. } => format!("The mail server {}.", demand.meaning()),
            Self::Stalled { .. } => {
                "The mail server answers, but accepts no queued mail.".to_owned()
            }
            Self::ServerChange { to, account, due_at } => {
                let change = format!(" on, all mail goes to the server {to}, as {account} has asked.");
                return Sentence::from("From ") + *due_at + change;
            }
            Self::Moved { to, primary, keeps_mail: true, .. } => format!(
                "The first MX is now {to}, and no longer {primary}. Queued mail goes to neither, and none expires."
            ),
            Self::Moved { to, primary, .. } => format!("The first MX is now {to}, but queued mail still goes to {primary}."),
            Self::Paused { until } => {
                return Sentence::from("Delivery is paused until ") + *until + ". New mail is queued, and none expires.";
            }
            Self::Down { how, .. } => format!("The mail server is down: it {}.", why_down(*how)),
            Self::Waiting { .. } => "Mail is queued.".to_owned(),
            Self::HostWaiting { host } => format!(
                "Mail for the host {} is not delivered yet.",
                host.to_unicode()
            ),
            Self::SentWaiting { to } => {
                format!("Mail that was sent to {} is not delivered yet.", to.to_unicode())
            }
            Self::Refused { is_retried: true } => {
                "The mail server refuses most mail of authenticated senders. That mail is kept and tried \
                 again.".to_owned()
            }
            Self::Refused { .. } => {
                "The mail server has refused mail, which is kept until a person decides.".to_owned()
            }
            Self::OnHold => "Mail is on hold until a person releases it.".to_owned(),
            Self::Expired { messages: n } => format!("{} expired and bounced.", messages(n)),
            Self::LostRecipients { names } => format!(
                "The list of recipients has lost {} at once.",
                count(*names, "name")
            ),
            Self::Shortened { lifetime, .. } => format!(
                "The queue lifetime was shortened to {} while mail was queued.",
                span(*lifetime)
            ),
            Self::QuotaHigh { percent } => format!("The quota is {percent}% full."),
            Self::QuotaSmall { bytes, for_good } => format!(
                "The quota is only {}, so each larger message {}.",
                exact_bytes(*bytes),
                if *for_good { "bounces to its sender" } else { "stays with its sender" }
            ),
            Self::BoundReached(bound) => bound_text(*bound),
            Self::Unchecked { why } => {
                format!("It is not known whether the MX records name one of our servers: {}.", without_error_numbers(why))
            }
            Self::PrimaryUnchecked => "It is not known yet whether the mail server answers.".to_owned(),
        };
        text.into()
    }

    /// What to do, in a sentence.
    pub fn fix(&self, domain: &Domain, audience: Audience) -> String {
        let name = domain.to_unicode();
        let list = |which: &str| format!("See `holdfast mail list --domain {name} --{which}`");
        let redeliver = |which| {
            let operator = format!("{}, then `mail redeliver` or `mail dismiss`", list(which));
            (operator, "In the overview, deliver it again or dismiss it")
        };
        let (operator, customer) = match self {
            Self::Unprotected { fix, .. } | Self::DnsFault { fix, .. } => {
                return advice(&match audience {
                    Audience::Operator => for_operators(fix, domain),
                    Audience::Customer => finding_for_customers(fix),
                });
            }
            Self::RefusesNodes { demand, .. } => {
                return advice(&demand_fix(*demand, &name, audience));
            }
            Self::AwaitsFormerMail(record) if audience == Audience::Operator => {
                return format!(
                    "Wait, or delete that mail: holdfast mail purge --domain {domain} --finished. The zone needs this line: {record}"
                );
            }
            Self::Unproven(record) | Self::AwaitsFormerMail(record) => {
                return format!("Add this line to its zone: {record}");
            }
            Self::PrimaryUnchecked => {
                return "It is checked automatically, usually within a minute.".to_owned();
            }
            Self::TargetGone { .. } => (
                format!(
                    "Remove it, or test it to have it used again: `holdfast notify list --domain {name}`"
                ),
                "Under Notices, remove it, or test it to have it used again",
            ),
            Self::Cancelled(_) | Self::Suspended => (
                format!("To end that: `holdfast domain resume {name}`"),
                "Ask your provider",
            ),
            Self::ServerChange { .. } => (
                format!("If that is wrong: `holdfast domain cancel-server-change {name}`"),
                "If that is wrong, cancel it under Settings, \"Pause or move\"",
            ),
            Self::Moved {
                primary, has_login, ..
            } => (
                format!(
                    "To follow the move: `holdfast domain set {name} --primary mx{}`. To keep the server: `holdfast domain \
                     set {name} --primary {primary}`",
                    // The new server must not get the old one's password.
                    if *has_login { " --no-login" } else { "" }
                ),
                "Tell your provider whether your mailboxes have moved",
            ),
            Self::Paused { .. } => (
                format!("To end that now: `holdfast domain pause {name} --end`"),
                "You can end or extend the pause under Settings, \"Pause or move\"",
            ),
            Self::SourceFailed { .. } => (
                format!("Try it now: `holdfast domain source {name} --fetch`"),
                "Make sure that the source answers with all recipients, or ask your provider",
            ),
            Self::ListOutdated { server, gap } => (
                gap.advice(server, &name),
                "Under Recipients, check the list, and tell your provider",
            ),
            Self::AddressesWait { .. } => (
                format!(
                    "The customer can check them in the portal. To keep them all: `holdfast domain set {name} --keep-private-addresses`"
                ),
                "Under Inboxes, check the addresses and keep them",
            ),
            Self::FeedFailed { .. } => (
                format!("Try it now: `holdfast domain source {name} --fetch`"),
                "Check your directory. Under Inboxes, you can confirm that people have left",
            ),
            Self::IssuerFailed { .. } => (
                "The customer can renew the secret and test the sign-in in the portal".to_owned(),
                "Under Single sign-on, enter a new secret if it has expired, and test the sign-in",
            ),
            Self::IssuerUnused => (
                "The customer can test the sign-in in the portal".to_owned(),
                "Under Single sign-on, test the sign-in",
            ),
            Self::BoundReached(bound) => bound_advice(*bound, &name),
            Self::NotAccepting(Obstacle::LargeUser) => (
                format!(
                    "Give the nodes more disk space, or remove some of its mail: `holdfast mail list --domain {name}`"
                ),
                "Have the queued mail delivered, purge finished mail, or ask your provider",
            ),
            Self::NotAccepting(_) => (
                "See `holdfast status`".to_owned(),
                "Your provider has to fix this",
            ),
            Self::QuotaTiny | Self::QuotaSmall { .. } => (
                format!("Raise it, here or in its plan: `holdfast domain set {name} --quota SIZE`"),
                "Ask your provider for a larger quota",
            ),
            Self::Full { .. } | Self::QuotaHigh { .. } => (
                format!("Raise it: `holdfast domain set {name} --quota SIZE`"),
                "Have the queued mail delivered, or ask your provider for a larger quota",
            ),
            Self::RecipientsUnknown => (
                format!("Accept all mail for now: `holdfast domain set {name} --recipients any`"),
                "Under Recipients, accept mail for all recipients for now",
            ),
            Self::Missed { .. } => redeliver("missed"),
            Self::Expired { .. } => redeliver("bounced"),
            Self::Expiring(_) => (
                format!("Keep it longer: `holdfast domain set {name} --lifetime TIME`"),
                "Have your server accept the mail, or keep mail longer under Settings",
            ),
            Self::Stalled { .. } | Self::Waiting { .. } => (
                format!("See `holdfast mail list --domain {name}`"),
                "See under Mail what waits, and why",
            ),
            Self::HostWaiting { host } => (
                format!("See `holdfast mail list --domain {}`", host.to_unicode()),
                "Make sure that this host accepts mail",
            ),
            Self::SentWaiting { to } => (
                format!("See `holdfast mail list --domain {}`", to.to_unicode()),
                "It is tried again automatically. If all sent mail waits, ask your provider",
            ),
            Self::Down { .. } => (
                format!("If it should be up: `holdfast domain check {name}`"),
                "Bring your server back. Its mail is delivered then",
            ),
            Self::Refused { .. } => (list("refused"), "See under Mail why it was refused"),
            Self::OnHold => (list("on-hold"), "Release it under Mail"),
            Self::LostRecipients { .. } => (
                format!("See `holdfast domain recipients {name} --lost`"),
                "Under Recipients, load the whole list again or confirm the removal",
            ),
            Self::Shortened { .. } => (
                format!("If that is a mistake: `holdfast domain set {name} --lifetime TIME`"),
                "If that is a mistake, change it under Settings",
            ),
            Self::Unchecked { .. } => (
                format!("Check them now: `holdfast domain check {name}`"),
                "Check them now under DNS",
            ),
        };
        match audience {
            Audience::Operator => format!("{operator}."),
            Audience::Customer => format!("{customer}."),
        }
    }
}

fn unprotected(why: &str) -> String {
    format!("The domain is not protected: {why}.")
}

fn dns_fault(why: &str) -> String {
    format!("The DNS records have a fault: {why}.")
}

pub(crate) fn addresses_wait(people: u64) -> String {
    let affected = match people {
        1 => "1 person".to_owned(),
        _ => format!("{} people", grouped(people)),
    };
    format!(
        "No sign-in link is mailed to {affected}. The account that entered their private addresses has lost its right \
         to read mail, and an address could be its own."
    )
}

fn bound_text(bound: Bound) -> String {
    match bound {
        Bound::SentInHour => "The domain has sent nearly as much as it may in this hour.".to_owned(),
        Bound::SentMail => {
            "Sent mail that waits is as large as the quota, so no more can be sent. Incoming mail is still accepted.".to_owned()
        }
        Bound::FinishedMail => {
            "Finished mail that is kept is as large as the quota, so no more can be bounced or discarded by hand.".to_owned()
        }
        Bound::Bounces(wait) => format!(
            "More than {BOUNCES_PER_HOUR} unauthenticated senders were to be notified in an hour. The last bounce waits for {}.",
            span(wait)
        ),
        Bound::Notices => format!(
            "The domain has had {ACTS_PER_DAY} invitations, pauses and changes of its server today. Notices of outages go on."
        ),
    }
}

/// The advice about a reached limit: first for an operator, then for a customer.
fn bound_advice(bound: Bound, name: &str) -> (String, &'static str) {
    match bound {
        Bound::SentInHour => (
            format!(
                "If it needs more: `holdfast domain set {name} --send-recipients N`, or `holdfast account set`"
            ),
            "Mail to your own domains still goes out. If you need more, ask your provider",
        ),
        Bound::SentMail => (
            format!("Raise the quota: `holdfast domain set {name} --quota SIZE`"),
            "Wait until some of it is delivered, or ask your provider for a larger quota",
        ),
        Bound::FinishedMail => (
            format!("See `holdfast mail list --domain {name} --finished`, then `mail purge`"),
            "Under Mail, purge bounced, dropped or discarded mail",
        ),
        Bound::Bounces(_) => (
            format!("See why its mail bounces: `holdfast mail list --domain {name} --bounced`"),
            "See under Mail why it bounces. A list of recipients keeps mail for unknown names out",
        ),
        Bound::Notices => (
            format!("See who made them: `holdfast audit --domain {name}`"),
            "See under Log who made them. More are possible tomorrow",
        ),
    }
}

/// Makes a sentence of `fix`.
fn advice(fix: &str) -> String {
    let mut letters = fix.chars();
    let first = letters.next().map(|it| it.to_ascii_uppercase());
    first.into_iter().chain(letters).chain(['.']).collect()
}
