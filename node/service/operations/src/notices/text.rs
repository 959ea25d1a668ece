//! The subject and the text of a notice, for each kind of event.

use holdfast_context::Cluster;
use holdfast_ledger::customers::notice::by_server::is_grouped_by_server;
use holdfast_ledger::customers::notice::{Event, EventKind, Target};
use holdfast_ledger::{KvError, Primary, ReadAhead};
use holdfast_mail::address::to_unicode;
use holdfast_mail::own_sentences::{finding_for_customers, without_error_numbers};
use holdfast_mail::printable::plain;
use holdfast_mail::readable::{count, count_is, grouped};
use holdfast_mail::{Domain, Timestamp};

use super::{alarm_text, server_text};
use crate::domains::explain::primary_text;
use crate::domains::feeds::silence::FeedGap;
use crate::domains::state::{Audience, addresses_wait};

/// The most events that a summary lists.
pub(super) const NAMED_MAX: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    pub subject: String,
    pub(crate) paragraphs: Vec<String>,
    /// A page of the portal. `None`: the node has no portal.
    pub link: Option<String>,
}

impl Text {
    /// The text that this target gets. Only operators read about a server's other domains.
    pub async fn for_target(
        cluster: &Cluster,
        owner: Option<&Domain>,
        target: &Target,
        events: &[Event],
        portal: Option<&str>,
    ) -> Result<Self, KvError> {
        if !is_grouped_by_server(owner, target) {
            return Ok(Self::from_events(events, portal));
        }
        let (events, portal) = (events.to_vec(), portal.map(str::to_owned));
        let text = cluster.read_long(move |view| {
            server_text::for_operators(&ReadAhead::new(view), &events, portal.as_deref())
        });
        text.await
    }

    /// One text for all of these events, for a customer or a program. `portal` is its URL.
    pub fn from_events(events: &[Event], portal: Option<&str>) -> Self {
        Self::for_audience(events, portal, Audience::Customer)
    }

    pub(super) fn for_audience(events: &[Event], portal: Option<&str>, audience: Audience) -> Self {
        let (subject, paragraphs, path) = match events {
            [event] => (subject(event), paragraphs(event, audience), path(event)),
            _ => {
                // An alarm must not be lost among the events of many domains.
                let (alarms, others): (Vec<_>, Vec<_>) =
                    events.iter().partition(|it| !it.alarms.is_empty());
                let named = alarms.into_iter().chain(others).take(NAMED_MAX);
                let named = Vec::from_iter(named.map(subject));
                let subject = summary_subject(&named[0], events.len());
                let more = events.len().saturating_sub(NAMED_MAX) as u64;
                let more = (more > 0).then(|| format!("And {} more.", grouped(more)));
                let lines = named.into_iter().chain(more);
                (subject, lines.collect(), "/".to_owned())
            }
        };
        // The portal is for customers, and shows no alarm.
        let portal = portal.filter(|_| events.iter().any(|it| it.alarms.is_empty()));
        let link = portal.map(|portal| format!("{portal}{path}"));
        Self {
            subject,
            paragraphs,
            link,
        }
    }

    pub fn body(&self) -> String {
        let all = self.paragraphs.iter().chain(&self.link);
        all.map(String::as_str).collect::<Vec<_>>().join("\n\n")
    }
}

/// The subject of the first of `all` items, and the number of the others.
pub(super) fn summary_subject(first: &str, all: usize) -> String {
    format!("{first} (and {} more)", grouped(all as u64 - 1))
}

pub(crate) fn subject(event: &Event) -> String {
    let name = to_unicode(&event.domain);
    match event.kind() {
        EventKind::ServerDown if event.until_ms == 0 => {
            format!("The mail server of {name} is down")
        }
        EventKind::ServerDown => format!("The mail server of {name} was down"),
        EventKind::ServerBack => format!("The mail server of {name} is back"),
        EventKind::BacklogDelivered if event.undelivered + event.queued == 0 => {
            format!("The queued mail of {name} is delivered")
        }
        EventKind::BacklogDelivered => format!("Report on the outage of {name}"),
        EventKind::QuotaHigh => format!("The quota of {name} is {}% full", event.percent),
        EventKind::QuotaFull => format!("The quota of {name} is full: no new mail is accepted"),
        EventKind::MailExpiring => format!("Mail for {name} is about to expire"),
        EventKind::MailUndelivered => format!(
            "Not delivered: {} for {name}",
            count(event.undelivered, "message")
        ),
        EventKind::ServerRefuses if event.refused > 0 => {
            format!("The mail server of {name} refuses mail of many authenticated senders")
        }
        EventKind::ServerRefuses => format!("The mail server of {name} refuses the backup servers"),
        EventKind::DeliveryStalled => format!("Queued mail of {name} is not being delivered"),
        EventKind::Unprotected => format!("{name} is no longer protected"),
        EventKind::FeedSilent => format!("The feed of {} has stopped", event.reason),
        EventKind::SourceFailed | EventKind::ListOutdated => {
            format!("The list of recipients of {name} is not up to date")
        }
        EventKind::Protected => format!("{name} is protected again"),
        EventKind::DeliveryPaused => format!("Delivery for {name} is paused"),
        EventKind::PauseReminder => format!("Delivery for {name} is still paused"),
        EventKind::DeliveryResumed => format!("Delivery for {name} is no longer paused"),
        EventKind::ServerChangeRequested => {
            format!("All mail of {name} is about to go to another server")
        }
        EventKind::ServerChangeCancelled => {
            format!("The change of the mail server of {name} is cancelled")
        }
        EventKind::ServerChanged => format!("The mail of {name} goes to another server now"),
        EventKind::ServerMoved => format!("The mail server of {name} may have moved"),
        EventKind::FirstMxChanged => format!("The first MX of {name} has changed"),
        EventKind::DomainSkipped => format!("{name} lists the backup servers, and was not added"),
        EventKind::ColleagueJoined => format!("A colleague now has an account for {name}"),
        EventKind::TokensEnded => {
            format!("A program that sends or fetches mail of {name} needs a new token")
        }
        EventKind::IssuerChosen => format!("Single sign-on was turned on for {name}"),
        EventKind::IssuerRemoved => format!("Single sign-on was turned off for {name}"),
        EventKind::IssuerFailed => format!("Single sign-on for {name} does not work"),
        EventKind::IssuerUnused => format!("Please test single sign-on for {name}"),
        EventKind::AddressesWait => format!("Users of {name} get no sign-in link for their inbox"),
        EventKind::FeedFailed => format!("The list of people of {name} is not up to date"),
        EventKind::AlarmRaised => alarm_text::subject("fault", &event.alarms),
        EventKind::AlarmReminder => alarm_text::subject("reminder", &event.alarms),
        EventKind::AlarmCleared => alarm_text::subject("resolved", &event.alarms),
        EventKind::Confirm => format!("Confirm notices about {}", about(event)),
        EventKind::Test | EventKind::Unspecified => {
            format!("Test of the notices about {}", about(event))
        }
    }
}

/// The new server of a change. Empty: the event has none.
pub(super) fn server(event: &Event) -> String {
    let primary = event.server.as_ref().and_then(|server| {
        let (host, port) = (server.host.clone(), server.port.try_into().ok()?);
        Some(Primary { host, port })
    });
    primary.as_ref().map(primary_text).unwrap_or_default()
}

fn about(event: &Event) -> String {
    match event.domain.as_str() {
        "" => "all domains".to_owned(),
        name => to_unicode(name).into_owned(),
    }
}

pub(super) fn paragraphs(event: &Event, audience: Audience) -> Vec<String> {
    let (since, until) = (Timestamp(event.since_ms), Timestamp(event.until_ms));
    let (from, to) = (since.minute(), until.minute());
    let queued = format!("{} queued, and safe.", count_is(event.queued, "message"));
    let account = &event.account;
    let name = to_unicode(&event.domain);
    let server = server(event);
    let step = next_step(event, audience);
    let first = match event.kind() {
        EventKind::ServerDown if event.until_ms == 0 => {
            format!(
                "The mail server of {name} has been down since {from}. {queued} Queued mail is delivered when the \
                 server is back. {step}"
            )
        }
        EventKind::ServerDown => format!(
            "The mail server of {name} failed at {from}, and has answered again since {to}."
        ),
        EventKind::ServerBack if event.queued == 0 => {
            format!("The mail server of {name} failed at {from}, and has been up since {to}.")
        }
        EventKind::ServerBack => format!(
            "The mail server of {name} failed at {from}, and has been up since {to}. {} not delivered yet.",
            count_is(event.queued, "message")
        ),
        EventKind::BacklogDelivered => return outage_report(event, step),
        EventKind::QuotaHigh => {
            format!("{queued} When the quota is full, new mail is rejected.")
        }
        EventKind::QuotaFull => format!("New mail is rejected. {queued}"),
        EventKind::MailExpiring => format!(
            "At least {} will expire unless the server accepts mail, the first at {to}.",
            count(event.queued, "message")
        ),
        EventKind::MailUndelivered => {
            let refused = event.undelivered.saturating_sub(event.expired);
            let causes = [(event.expired, "expired"), (refused, "refused permanently")]
                .into_iter()
                .filter(|it| it.0 > 0);
            let causes: Vec<String> = causes
                .map(|(number, how)| format!("{} {how}", count(number, "message")))
                .collect();
            format!(
                "Since {from}: {}. {step}",
                causes.join(", ")
            )
        }
        EventKind::ServerRefuses if event.refused > 0 => {
            let senders = match event.refused_senders {
                0 => String::new(),
                refused => format!(
                    " Since {from}, among senders that SPF or DKIM has authenticated, it has refused mail of {}, and \
                     accepted mail of {}.",
                    count(refused, "domain"),
                    grouped(event.accepted_senders)
                ),
            };
            format!(
                "The server has refused {}.{senders} It may have lost its mailboxes, or its filter may be broken. The \
                 mail is kept, and tried again until it expires.",
                count(event.refused, "message")
            )
        }
        EventKind::ServerRefuses => format!(
            "The server has refused mail from the backup servers since {from}. That mail is kept, and tried again until \
             it expires."
        ),
        EventKind::DeliveryStalled => {
            format!("No queued mail has arrived since {from}. {queued}")
        }
        EventKind::Unprotected => {
            format!("Since {from}, mail may not be kept safe while the mail server is down.")
        }
        EventKind::SourceFailed => format!(
            "The list could not be fetched since {from}. The old list stays, and no recipient is rejected permanently."
        ),
        EventKind::ListOutdated => format!("The list was last updated at {from}."),
        EventKind::FeedSilent => format!(
            "The feed has not run since {from}. Domains and mailboxes that the server has got since then have no \
             backup. {}.",
            FeedGap::Silent { is_announced: true }.advice(&event.reason, &name)
        ),
        EventKind::Protected => "Mail is kept safe again while the mail server is down.".to_owned(),
        EventKind::DeliveryPaused | EventKind::PauseReminder => format!(
            "Delivery has been paused since {from}. {queued} Delivery begins again at {to}. {step}"
        ),
        EventKind::DeliveryResumed => {
            format!("The pause from {from} has ended at {to}. Queued mail is delivered now.")
        }
        EventKind::ServerChangeRequested => format!(
            "The account {account} has asked to send all mail to {server} from {to} on. {step}"
        ),
        EventKind::ServerChangeCancelled => {
            format!(
                "The account {account} had asked to send all mail to {server}. That will not happen."
            )
        }
        EventKind::ServerChanged => format!(
            "All mail goes to {server}, as the account {account} has asked at {from}. {step}"
        ),
        EventKind::ServerMoved => {
            "The domain's MX records have changed. The backup servers cannot tell which server has the mailboxes now. \
             Their operator must run one of the commands below."
                .to_owned()
        }
        EventKind::FirstMxChanged => format!(
            "Queued mail still goes to the same mail server. That is right if only a filtering service has changed. If the \
             mailboxes have moved, the operator of the backup servers must run: holdfast domain set {} --primary mx",
            event.domain
        ),
        EventKind::DomainSkipped => format!(
            "The backup servers defer its mail. To protect it, run: holdfast domain add {}. Otherwise have their MX records \
             removed from its zone.",
            event.domain
        ),
        EventKind::ColleagueJoined => format!(
            "{account} has used an invitation at {from}. If you did not expect this, remove the account in the portal."
        ),
        EventKind::TokensEnded => format!(
            "The password of the account {account} was reset at {from}. That has ended these tokens: {}. A server or \
             program that uses one cannot send or fetch mail until it has a new token. Queued mail is kept.",
            plain(&event.reason)
        ),
        EventKind::IssuerChosen => format!(
            "The account {account} has chosen the sign-in service {} at {from}. That service can open your users' \
             inboxes. If you did not expect this, turn it off in the portal or tell your provider at once, and have \
             the account's password reset.",
            plain(&event.reason)
        ),
        EventKind::IssuerRemoved => format!(
            "The sign-in service {} opens no inbox and no account any more, and its sessions have ended. To use it \
             again, set it up in the portal.",
            plain(&event.reason)
        ),
        EventKind::IssuerFailed => format!(
            "Our check of your sign-in service has failed since {from}. In an outage, your users could not open their \
             inboxes with it."
        ),
        EventKind::IssuerUnused => format!(
            "Your sign-in service was last used here at {from}. A test shows that it would work in an outage. It also \
             counts as a use: Google deletes a client after six months without one."
        ),
        EventKind::AddressesWait => addresses_wait(event.people),
        EventKind::FeedFailed => {
            "Your directory is not updating your users. New ones get no sign-in link, and those who have left may keep \
             theirs."
                .to_owned()
        }
        EventKind::AlarmRaised | EventKind::AlarmReminder | EventKind::AlarmCleared => {
            return alarm_text::paragraphs(event);
        }
        EventKind::Confirm => format!(
            "This address will be notified when something is wrong with the mail of {}. If you do not want that, do \
             nothing.",
            about(event)
        ),
        EventKind::Test | EventKind::Unspecified => {
            "This is a test. Notices arrive here.".to_owned()
        }
    };
    let has_reason = !event.reason.is_empty()
        && !matches!(
            event.kind(),
            EventKind::ServerBack
                | EventKind::BacklogDelivered
                | EventKind::TokensEnded
                | EventKind::FeedSilent
                | EventKind::IssuerChosen
                | EventKind::IssuerRemoved
        );
    // The reason can quote another server, so it may have control characters.
    let reason = match event.kind() {
        EventKind::Unprotected => finding_for_customers(&plain(&event.reason)),
        _ => without_error_numbers(&plain(&event.reason)),
    };
    let reason = has_reason.then(|| format!("Reason: {reason}"));
    let fix = (!event.fix.is_empty()).then(|| fix(event, audience));
    [Some(first), reason, fix].into_iter().flatten().collect()
}

/// What the reader can do: a customer in the portal, and an operator with a command. Empty for most kinds.
fn next_step(event: &Event, audience: Audience) -> String {
    let name = &event.domain;
    let (customer, operator) = match event.kind() {
        EventKind::ServerDown => (
            "If you restore the server from a backup, first pause delivery in the portal.",
            format!(
                "If you restore the server from a backup, first run: holdfast domain pause {name} --for 1d"
            ),
        ),
        EventKind::BacklogDelivered => (
            "Spam and mistyped addresses need no action. If the server should accept some of this mail, fix the server, \
             and then retry the mail in the portal.",
            format!("To see the refused mail, run: holdfast mail list --domain {name} --refused"),
        ),
        EventKind::MailUndelivered => (
            "The portal lists this mail, says whether its senders were notified, and can deliver it again for some days.",
            format!("To see this mail, run: holdfast mail list --domain {name} --finished"),
        ),
        EventKind::DeliveryPaused | EventKind::PauseReminder => (
            "In the portal, you can end the pause now, or extend it.",
            format!("To end the pause now, run: holdfast domain pause {name} --end"),
        ),
        EventKind::ServerChangeRequested => (
            "If you did not expect this, cancel it in the portal or tell your provider before that time, and have the \
             account's password reset.",
            format!("If that is wrong, run: holdfast domain cancel-server-change {name}"),
        ),
        EventKind::ServerChanged => (
            "If that is wrong, pause delivery in the portal at once, and tell your provider.",
            format!("If that is wrong, run: holdfast domain pause {name} --for 1d"),
        ),
        _ => return String::new(),
    };
    match audience {
        Audience::Customer => customer.to_owned(),
        Audience::Operator => operator,
    }
}

/// The advice in an event is for a customer, unless only an operator can act.
fn fix(event: &Event, audience: Audience) -> String {
    let name = &event.domain;
    match (audience, event.kind()) {
        (Audience::Customer, _) | (_, EventKind::ServerMoved | EventKind::ListOutdated) => {
            event.fix.clone()
        }
        (_, EventKind::QuotaHigh | EventKind::QuotaFull) => {
            format!("To raise the quota, run: holdfast domain set {name} --quota SIZE")
        }
        _ => format!("For advice, run: holdfast domain show {name}"),
    }
}

/// The facts about an outage's mail. Whether a refusal is right is for the reader to say.
fn outage_report(event: &Event, next_step: String) -> Vec<String> {
    let rest = [
        (
            event.refused,
            "still refused by the server, and kept for now",
        ),
        (
            event.queued.saturating_sub(event.refused),
            "deferred by the server, or on hold",
        ),
        (event.undelivered, "expired, bounced or deleted"),
    ];
    let rest = rest.into_iter().filter(|(number, _)| *number > 0);
    let rest: String = rest
        .map(|(number, how)| format!(" {}: {how}.", count(number, "message")))
        .collect();
    let mut paragraphs = vec![format!(
        "The server has accepted {} from the outage of {}.{rest}",
        count(event.delivered, "message"),
        Timestamp(event.since_ms).minute()
    )];
    if !event.unknown.is_empty() {
        let named = event.unknown.iter();
        let named = named.map(|it| format!("{} ({})", plain(&it.name), grouped(it.messages)));
        let more = event
            .unknown_mailboxes
            .saturating_sub(event.unknown.len() as u64);
        let more = (more > 0).then(|| format!("and {} more", grouped(more)));
        paragraphs.push(format!(
            "The server called these mailboxes unknown (with the number of messages): {}.",
            Vec::from_iter(named.chain(more)).join(", ")
        ));
    }
    if !event.reply.is_empty() {
        paragraphs.push(format!("The most frequent reply: {}", plain(&event.reply)));
    }
    if event.refused > 0 {
        paragraphs.push(next_step);
    }
    paragraphs
}

fn path(event: &Event) -> String {
    let page = match event.kind() {
        kind if event.domain.is_empty() || kind == EventKind::DomainSkipped => {
            return "/".to_owned();
        }
        EventKind::TokensEnded => return "/account".to_owned(),
        // The advice in this event is about the inboxes.
        EventKind::ServerDown if !event.fix.is_empty() => "/inboxes",
        EventKind::BacklogDelivered | EventKind::ServerRefuses if event.refused > 0 => {
            "/mail?state=refused"
        }
        EventKind::ServerBack | EventKind::BacklogDelivered => "/outages",
        EventKind::Unprotected
        | EventKind::Protected
        | EventKind::ServerMoved
        | EventKind::FirstMxChanged => "/dns",
        EventKind::SourceFailed | EventKind::ListOutdated | EventKind::FeedSilent => "/recipients",
        EventKind::DeliveryPaused
        | EventKind::PauseReminder
        | EventKind::ServerChangeRequested
        | EventKind::ServerChangeCancelled
        | EventKind::ServerChanged => "/delivery",
        EventKind::ColleagueJoined => "/people",
        EventKind::IssuerChosen
        | EventKind::IssuerRemoved
        | EventKind::IssuerFailed
        | EventKind::IssuerUnused => "/single-sign-on",
        EventKind::AddressesWait => "/inboxes/waiting",
        EventKind::FeedFailed => "/inboxes",
        EventKind::Test => "/notices",
        _ => "",
    };
    let name = holdfast_net::dns::ascii(&event.domain);
    format!("/d/{name}{page}")
}
