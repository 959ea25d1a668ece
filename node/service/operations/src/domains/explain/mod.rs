//! What becomes of a domain's mail now, and why, in sentences.

mod demand;
mod recipients;

use std::time::Duration;

use holdfast_ledger::query::{self, Counts, DomainRecord, Reach, ReceiveSession};
use holdfast_ledger::{
    FREE_ENVELOPE_BYTES, Filter, HOSTS_MAX, KvError, KvRead, PickupAcl, Policy, PolicyChange,
    Primary, Probation, SenderCheck, Stop, WhileUp, kept_for,
};
use holdfast_mail::own_sentences::{down_reason, without_error_numbers};
use holdfast_mail::readable::{bytes, span, span_in_words};
use holdfast_mail::{Domain, Sentence, Timestamp};
use holdfast_transport::primary::real_mail::RealMail;
use holdfast_transport::primary::recipient_rule::RecipientRule;
use holdfast_transport::primary::{better_host, health};

use super::recipients::loss_sentence;
use super::state::Audience;
use super::state::quota::is_full;
pub(crate) use demand::demand_in;
pub(super) use demand::is_firm;
pub use demand::{demand, demand_fix};
pub use recipients::recipient_rule;

/// The word that people type instead of a primary. Mail then goes to the hosts that the domain's MX records name before
/// the nodes.
pub const BY_MX: &str = "mx";

/// The count of refused messages stops here.
pub const REFUSED_MAX: usize = 10_000;

/// How durations are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Units {
    /// `1m48s`: for the command line.
    AsTyped,
    /// `1 minute`: for pages.
    InWords,
}

impl Units {
    fn span(self, time: Duration) -> String {
        match self {
            Self::AsTyped => span(time),
            Self::InWords => span_in_words(time),
        }
    }
}

pub fn sentences(
    view: &dyn KvRead,
    record: &DomainRecord,
    audience: Audience,
    units: Units,
) -> Result<Vec<Sentence>, KvError> {
    let domain = &record.name;
    let now = query::now(view)?;
    // The ledger's time stands still without commands, and a session whose node has died sends none.
    let present = now.max(holdfast_cluster::now());
    let is_open = |session: &ReceiveSession| present < session.until;
    let session = query::receive_session(view, domain)?.filter(is_open);
    let hosts = hosts(view, domain)?;
    let real_mail = RealMail::read(view, domain, now)?;
    let policy = query::policy(view, domain)?;
    let mut says = explain(&Facts {
        units,
        domain,
        primary: &destination(view, record)?,
        policy: &policy,
        defers_senders: better_host::is_expected(view, domain, &policy)?,
        own: &query::own_policy(view, domain)?,
        plan: query::subscription(view, domain)?.as_ref(),
        refuses_real_mail: real_mail.refused_share()?.is_some(),
        stored: query::quota_used(view, domain)?,
        lost: query::loss(view, domain)?.map_or(0, |loss| loss.names),
        level: query::level(view)?,
        recipients: RecipientRule::read(view, domain, &policy, present)?,
        pickup_acl: &query::pickup_acl(view, domain)?,
        refused: query::refused(view, domain, REFUSED_MAX)?.len(),
        session: session.as_ref(),
        reach: query::reach(view, domain)?.as_ref(),
        clock: holdfast_cluster::now(),
    });
    says.extend(hosts.map(Sentence::from));
    says.extend(query::issuer(view, domain)?.map(|issuer| {
        let url = holdfast_mail::printable::plain(&issuer.url);
        let account = &issuer.account;
        let rights =
            format!("Single sign-on is on: the identity provider {url} can open inboxes and linked accounts.");
        Sentence::from(format!("{rights} {account} chose it on ")) + issuer.since + "."
    }));
    says.extend(demand(view, domain)?.map(|(demand, reply)| {
        let meaning = demand.meaning();
        let fix = demand_fix(demand, &domain.to_unicode(), audience);
        format!("Mail is queued because the primary {meaning}. To have it delivered, {fix}. The primary's reply: {reply}").into()
    }));
    Ok(says)
}

/// What becomes of mail for hosts below the domain. `None`: they have no mail and get none.
fn hosts(view: &dyn KvRead, domain: &Domain) -> Result<Option<String>, KvError> {
    let (stored, hosts) = query::subdomain_counts(view, domain)?;
    let takes = query::route(view, domain)?.direct;
    let signed_in_only = query::policy(view, domain)?.signed_in_only;
    let rule = match (takes, signed_in_only) {
        (false, _) if hosts == 0 => return Ok(None),
        (false, _) => "rejected. Queued mail still goes to its host".to_owned(),
        (true, true) => {
            "rejected, because the domain's mail is delivered only while a customer is signed in"
                .to_owned()
        }
        (true, false) => format!(
            "accepted, counts against the domain's quota, and goes to that host. At most {HOSTS_MAX} hosts can have \
             queued mail"
        ),
    };
    let now = match hosts {
        0 => String::new(),
        _ => format!(
            "; now: {} messages, {} for {hosts} of them",
            stored.messages,
            bytes(stored.bytes)
        ),
    };
    let domain = domain.to_unicode();
    Ok(Some(format!(
        "Mail for hosts below the domain (user@pc.{domain}) is {rule}{now}."
    )))
}

/// Where the domain's mail goes, in words.
pub fn destination(view: &dyn KvRead, record: &DomainRecord) -> Result<String, KvError> {
    Ok(if query::route(view, &record.name)?.by_mx {
        "the hosts that its MX records name before our servers".to_owned()
    } else {
        primary_text(&record.primary)
    })
}

/// The domain's primary as operators type it: `mx`, or `host:port`.
pub fn primary_of(view: &dyn KvRead, record: &DomainRecord) -> Result<String, KvError> {
    Ok(if query::route(view, &record.name)?.by_mx {
        BY_MX.to_owned()
    } else {
        primary_text(&record.primary)
    })
}

/// `host:port`; an IPv6 address stands in brackets.
pub fn primary_text(primary: &Primary) -> String {
    if primary.host.contains(':') {
        format!("[{}]:{}", primary.host, primary.port)
    } else {
        format!("{}:{}", primary.host, primary.port)
    }
}

struct Facts<'a> {
    units: Units,
    domain: &'a Domain,
    primary: &'a str,
    policy: &'a Policy,
    /// The zone lists a host before the nodes, and senders are deferred while it answers.
    defers_senders: bool,
    /// The domain's own settings, which override those of the plan.
    own: &'a PolicyChange,
    /// The plan, with its extra steps.
    plan: Option<&'a (String, u32)>,
    refuses_real_mail: bool,
    /// What counts against the quota.
    stored: Counts,
    /// Names that the list has lost, and that are still accepted.
    lost: u64,
    level: u32,
    refused: usize,
    pickup_acl: &'a PickupAcl,
    recipients: RecipientRule,
    /// The open receive session: ATRN, or "Receive mail here" in the portal.
    session: Option<&'a ReceiveSession>,
    /// Whether the primary can be reached. `None`: it was not checked yet.
    reach: Option<&'a Reach>,
    /// This node's time. Its answers to senders depend on it.
    clock: Timestamp,
}

fn explain(facts: &Facts<'_>) -> Vec<Sentence> {
    if facts.policy.suspended.is_some() {
        let suspended = "The domain is suspended, so senders are asked to try again later. Queued mail is still \
                         delivered, and does not expire.";
        let suspended = match facts.policy.stop {
            _ if facts.policy.cancelled.is_some() => {
                "The domain is cancelled, so senders are asked to try again later. Queued mail has a day from then."
            }
            Some(Stop::Paused(_)) => {
                "The domain is suspended, and delivery is paused. Queued mail does not expire."
            }
            Some(Stop::Moved { .. }) => {
                "The domain is suspended, and its first MX has changed. Queued mail waits, and does not expire."
            }
            None => suspended,
        };
        let says = [
            suspended.to_owned(),
            primary(facts),
            kept(facts),
            refusal(facts),
        ];
        return says.map(Sentence::from).into();
    }
    let first = match facts.policy.stop {
        Some(Stop::Paused(pause)) => {
            let effect = ". Mail is accepted and queued, also while the mail server is up, and none expires.";
            Sentence::from("Delivery is paused until ") + pause.until + effect
        }
        Some(Stop::Moved { .. }) => {
            "The first MX is no longer the primary. Queued mail goes to neither, and none expires, until an operator \
             names the primary."
                .into()
        }
        None => arrival(facts).into(),
    };
    let mut says = Vec::from_iter(quota(facts));
    let recipients = recipient_rule(facts.recipients, facts.policy, "the primary", facts.units);
    says.extend([primary(facts), recipients]);
    says.extend((facts.lost > 0).then(|| loss_sentence(facts.lost)));
    says.extend([
        lifetime(facts),
        kept(facts),
        refusal(facts),
        delay(facts),
        pickup(facts),
        senders(facts.policy.sender_check).to_owned(),
    ]);
    says.extend(filters(facts.policy));
    says.extend(facts.policy.connections.map(connections));
    says.extend(plan(facts));
    [first]
        .into_iter()
        .chain(says.into_iter().map(Sentence::from))
        .collect()
}

fn connections(most: u64) -> String {
    match most {
        1 => "Queued mail is delivered over one connection at a time.".to_owned(),
        _ => format!("Queued mail is delivered over at most {most} connections at a time."),
    }
}

/// Which settings are the plan's, and which are the domain's own.
fn plan(facts: &Facts<'_>) -> Option<String> {
    let (name, extra_steps) = facts.plan?;
    let steps = match extra_steps {
        0 => String::new(),
        1 => " with one extra step".to_owned(),
        number => format!(" with {number} extra steps"),
    };
    let own = facts.own;
    let own = [
        own.quota_bytes.map(|_| "the quota of bytes"),
        own.quota_messages.map(|_| "the quota of messages"),
        own.lifetime_ms.map(|_| "how long mail is queued"),
        own.keep_finished_ms
            .map(|_| "how long finished mail is kept"),
        own.full_for_good
            .map(|_| "the answer to senders when the quota is full"),
        own.probe_ms.map(|_| "how often the primary is checked"),
        own.ping.map(|_| "whether the primary is pinged"),
        own.send_recipients
            .map(|_| "how many recipients an account may send to"),
    ];
    let own: Vec<_> = own.into_iter().flatten().collect();
    let rule = if own.is_empty() {
        "The plan sets the quota, how long mail is queued and kept, and how the primary is checked"
            .to_owned()
    } else {
        format!(
            "Set for the domain itself, and not by the plan: {}",
            own.join(", ")
        )
    };
    Some(format!("The domain is on the plan {name}{steps}. {rule}."))
}

fn arrival(facts: &Facts<'_>) -> String {
    let Facts {
        domain,
        primary,
        policy,
        stored,
        ..
    } = facts;
    let domain = domain.to_unicode();
    let room = match (policy.quota_messages, policy.quota_bytes) {
        (None, None) => "there is no quota".to_owned(),
        (messages, size) => {
            let parts = [
                messages.map(|quota| format!("{} of {quota} messages", stored.messages)),
                size.map(|quota| format!("{} of {}", bytes(stored.bytes), bytes(quota))),
            ];
            let parts: Vec<_> = parts.into_iter().flatten().collect();
            format!("{} are used", parts.join(" and "))
        }
    };
    if is_full(policy, *stored) {
        return if policy.full_for_good {
            format!("A message for {domain} gets 552 now, and bounces to its sender; {room}.")
        } else {
            format!("A message for {domain} gets 452 now, and its sender tries again; {room}.")
        };
    }
    let reach = facts.reach;
    let is_deferred = facts.defers_senders && reach.is_some_and(|reach| reach.down.is_none());
    let to = recipients::admitted(facts.recipients, &domain, is_deferred);
    if is_deferred {
        return format!(
            "A message for {to} gets 451 now if the first MX answers at its public address, so that the sender goes there; {room}."
        );
    }
    if reach.is_some_and(|reach| health::passes_through(policy, reach, facts.clock)) {
        return format!(
            "A message for {to} goes to {primary} now while its sender waits, and the sender gets that server's answer; \
             {room}."
        );
    }
    let is_down = reach.is_some_and(|reach| reach.down.is_some());
    let then = match facts.session {
        _ if !policy.signed_in_only && is_down && policy.atrn => {
            format!("queued until {primary} can be reached, or a client fetches it (ATRN)")
        }
        _ if !policy.signed_in_only && is_down => format!("queued until {primary} can be reached"),
        _ if !policy.signed_in_only => format!("delivered to {primary}"),
        None => "queued until a customer signs in to receive it".to_owned(),
        Some(session) if policy.at_host => format!(
            "delivered to {primary}, while {} is signed in",
            session.account
        ),
        Some(session) => format!(
            "delivered to {}, where {} is signed in",
            session.to, session.account
        ),
    };
    format!("A message for {to} is accepted now and {then}; {room}.")
}

/// What counts against the quota. `None`: there is no quota.
fn quota(facts: &Facts<'_>) -> Option<String> {
    facts.policy.quota_bytes.or(facts.policy.quota_messages)?;
    let rest = match facts.policy.quota_bytes {
        Some(quota) if facts.stored.bytes > 0 && !is_full(facts.policy, facts.stored) => {
            let rest = bytes(quota.saturating_sub(facts.stored.bytes));
            format!(" A message of more than {rest} does not fit now.")
        }
        _ => String::new(),
    };
    Some(format!(
        "The quota counts mail that is queued, refused, on hold or deleted, with each envelope above {} KiB. Finished \
         mail does not count.{rest}",
        FREE_ENVELOPE_BYTES / 1024
    ))
}

fn primary(facts: &Facts<'_>) -> String {
    let Facts { policy, clock, .. } = facts;
    if policy.signed_in_only && policy.at_host {
        return format!(
            "Mail goes to {} only while a customer is signed in.",
            facts.primary
        );
    }
    if policy.signed_in_only {
        return "Mail goes only to the address that a customer is signed in from.".to_owned();
    }
    let state = match facts.reach {
        None => "The primary was not checked yet".to_owned(),
        Some(Reach {
            down: None, since, ..
        }) => format!(
            "The primary has been up for {}",
            facts.units.span(clock.since(*since))
        ),
        Some(Reach {
            down: Some(why),
            since,
            ..
        }) => format!(
            "The primary has been down for {} ({})",
            facts.units.span(clock.since(*since)),
            without_error_numbers(&down_reason(why).cause)
        ),
    };
    let then = match policy.while_up {
        WhileUp::Defer if facts.defers_senders => {
            "While a host that the zone lists before our servers answers, senders get 451 and go there; a sender that cannot \
             reach it comes back, and is accepted"
        }
        WhileUp::Relay | WhileUp::Defer => "While it is up, new mail is passed on at once",
        WhileUp::Pass => {
            "While it is up, senders get its own answers, and mail is queued if it gives none"
        }
    };
    format!(
        "{state}. It is checked every {}, and every few seconds while mail is queued and it is down. {then}.",
        facts.units.span(policy.probe)
    )
}

fn lifetime(facts: &Facts<'_>) -> String {
    match facts.policy.lifetime {
        Some(lifetime) => format!(
            "Mail that cannot be delivered is tried again for {} after it arrived. Then it expires, and {}.",
            facts.units.span(lifetime),
            bounces(facts)
        ),
        None => "Mail that cannot be delivered is retried indefinitely.".to_owned(),
    }
}

fn bounces(facts: &Facts<'_>) -> &'static str {
    match facts.policy.sender_check {
        SenderCheck::Off => "bounces",
        _ => "bounces unless its sender looks forged",
    }
}

/// How long finished mail can be delivered again.
fn kept(facts: &Facts<'_>) -> String {
    let kept = |time: Duration| match time {
        Duration::ZERO => "is not kept".to_owned(),
        time => format!(
            "is kept for {}, and can be redelivered",
            facts.units.span(time)
        ),
    };
    let unanswered = match facts.policy.unanswered_kept_for(facts.level) {
        Duration::ZERO => String::new(),
        time => unanswered(facts, time),
    };
    format!(
        "Mail that ends undelivered {}.{unanswered} Delivered mail {}.",
        kept(facts.policy.keep_finished),
        kept(
            facts
                .policy
                .keep_delivered_at(facts.clock)
                .max(facts.policy.readable_for)
        )
    )
}

fn unanswered(facts: &Facts<'_>, kept: Duration) -> String {
    format!(
        " If it has expired in an outage without a bounce, it is delivered when the primary returns within {}.",
        facts.units.span(kept)
    )
}

fn pickup(facts: &Facts<'_>) -> String {
    let who = match facts.pickup_acl {
        PickupAcl::Anybody => "Any client".to_owned(),
        PickupAcl::Networks(networks) if networks.is_empty() => {
            return "Only operators and the domain's accounts can start delivery.".to_owned();
        }
        PickupAcl::Networks(networks) => {
            let list: Vec<_> = networks.iter().map(ToString::to_string).collect();
            format!("Clients in {}", list.join(", "))
        }
    };
    let call = if facts.policy.atrn {
        " A client that logs in can fetch it over the same connection (ATRN)."
    } else {
        ""
    };
    format!(
        "{who} may ask for delivery (ETRN, finger). The mail goes only to {}.{call}",
        facts.primary
    )
}

fn refusal(facts: &Facts<'_>) -> String {
    let kept = match facts.refused {
        0 => String::new(),
        1 => " One refused message is kept.".to_owned(),
        number => format!(" {number} refused messages are kept."),
    };
    let rule = match facts.policy.probation {
        Probation::Endless => {
            "is kept until you decide, because the probation has no end".to_owned()
        }
        Probation::For(Duration::ZERO) => format!(
            "ends at once, because there is no probation. It {}",
            bounces(facts)
        ),
        Probation::For(_) if facts.refuses_real_mail => {
            "is tried until it expires, because the primary refuses most mail of authenticated senders"
                .to_owned()
        }
        Probation::For(probation) => {
            let (usual, after_outage) = kept_for(probation, facts.level);
            let outage = if after_outage > usual {
                format!(
                    " Mail of an outage is tried until {} after the primary's return, or until it expires if the primary accepts none of it.",
                    facts.units.span(after_outage)
                )
            } else {
                String::new()
            };
            return format!(
                "Mail that the primary refuses (5xx) is tried again for {}. Then it {}.{outage}{kept}",
                facts.units.span(usual),
                bounces(facts)
            );
        }
    };
    format!("Mail that the primary refuses (5xx) {rule}.{kept}")
}

fn delay(facts: &Facts<'_>) -> String {
    match facts.policy.delay {
        Some(delay) => format!(
            "Senders are notified after {} that their mail is late.",
            facts.units.span(delay)
        ),
        None => "Senders are not notified that their mail is late, unless the primary refuses the recipient of an \
            authenticated sender.".to_owned(),
    }
}

fn senders(check: SenderCheck) -> &'static str {
    match check {
        SenderCheck::Off => "Senders are not checked (SPF, DKIM, DMARC).",
        SenderCheck::Mark => "Senders are checked by SPF, DKIM and DMARC.",
        SenderCheck::Refuse => {
            "Senders are checked by SPF, DKIM and DMARC. A forged message is rejected with 550 \
             if the owner of the From domain asks for that."
        }
    }
}

/// What becomes of spam. `None`: filtering is off.
fn filters(policy: &Policy) -> Option<String> {
    let fate = match policy.filter {
        Filter::Off => return None,
        Filter::Mark => "accepted with the filters' results",
        Filter::Refuse => "rejected with 554",
    };
    if policy.signed_in_only {
        return Some(format!(
            "Where a filter is configured, suspect mail is {fate}."
        ));
    }
    let while_up = match policy.while_up {
        WhileUp::Relay | WhileUp::Defer => "it gets 451",
        WhileUp::Pass => "the primary judges it",
    };
    Some(format!(
        "Where a filter is configured, suspect mail is {fate} while the primary is down. While the primary is up, {while_up}."
    ))
}

#[cfg(test)]
mod tests;
