//! Collects the facts about a domain that its pages and the API show. `headline.rs` turns them into sentences.

pub(crate) mod cache;
pub(crate) mod copies;
pub(crate) mod grace;
pub(crate) mod headline;
pub(crate) mod lookup;
mod other_problems;
pub(crate) mod protection;
pub(crate) mod replies;
pub(crate) mod settings_table;

use std::time::Duration;

use holdfast_ledger::customers::inbox::Reading;
use holdfast_ledger::query::{self, Counts, DomainRecord, Loss, Reach};
use holdfast_ledger::{FateCounts, KvError, KvRead, Month, Policy};
use holdfast_mail::{Domain, Timestamp, Unreached};
use holdfast_operations::domains::explain;
use holdfast_operations::domains::state::{DomainState, Kind, States, outages, quota};
use holdfast_operations::mail_search::{self, Tally};
use holdfast_transport::primary::better_host;
use holdfast_transport::primary::recipient_rule::RecipientRule;

use super::Portal;
use grace::Grace;

/// How long the overview names an outage that has ended.
const OUTAGE_SHOWN: Duration = Duration::from_secs(86_400);

pub(super) struct DomainStatus {
    /// The only source of the domain's colour and problems.
    pub(super) state: DomainState,
    pub(super) policy: Policy,
    /// Where the mail goes, in words.
    pub(super) primary: String,
    /// The domain's MX records name the primary.
    pub(super) by_mx: bool,
    /// Senders are deferred while the first MX answers.
    pub(super) defers_senders: bool,
    /// A list or the primary decides who gets mail.
    pub(super) validates_recipients: bool,
    pub(super) tally: Tally,
    /// The open mail of the domain and its subdomains.
    pub(super) charged: Counts,
    pub(super) quota_usage: Counts,
    /// The recipients that got a fate this month.
    pub(super) fates: FateCounts,
    /// No mail of this month or the last has ended undelivered.
    pub(super) has_only_delivered: bool,
    pub(super) grace: Option<Grace>,
    pub(super) loss: Option<Loss>,
    pub(super) bounced: Bounced,
    /// Whether the primary is reachable. `None`: it was not probed, or mail leaves only in receive sessions.
    pub(super) reach: Option<Reach>,
    /// Recipients whose mail the primary has accepted since it is up again.
    pub(super) delivered: Option<u64>,
    /// The domain is being set up, and its server does not answer yet. That is no outage.
    pub(super) awaits_server: bool,
    /// The primary greets, and has taken no mail for so long that this is an outage.
    pub(super) has_stall_outage: bool,
    /// The beginning and end of the last outage, if it ended within [`OUTAGE_SHOWN`].
    pub(super) recent_outage: Option<(Timestamp, Timestamp)>,
    pub(super) next_try_at: Option<Timestamp>,
    /// The primary's last answer about the oldest queued message.
    pub(super) last_reply: String,
    /// On how many nodes the oldest queued message is, in words.
    pub(super) copies: String,
    /// The IP address and port of the open receive session (`customer/receive.rs`).
    pub(super) receiving_at: Option<String>,
    /// Refused mail is tried again automatically.
    pub(super) is_retried: bool,
    pub(super) now: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounced {
    pub(super) messages: u64,
    /// The start of the month, or the later time at which the cluster began to count.
    pub(super) since: Timestamp,
}

impl Bounced {
    fn read(view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Self, KvError> {
        let counted_since = query::usage_since(view)?.unwrap_or_default();
        let month = Month::containing(now);
        let usage = query::own_usage(view, domain, month)?;
        Ok(Self {
            messages: usage.map_or(0, |usage| usage.bounced.messages),
            since: counted_since.max(month.start()),
        })
    }
}

/// The domain's messages by state.
pub(super) fn tally(portal: &Portal, view: &dyn KvRead, domain: &Domain) -> Result<Tally, KvError> {
    let counted = portal
        .tallies
        .get(domain, || mail_search::tally(view, domain))?;
    // The ledger has counters for these states, so they are never taken from the cache.
    Ok(Tally {
        queued: query::pending(view, domain)?,
        finished: query::finished_counts(view, domain)?,
        ..counted
    })
}

/// The last month counts too, so that the first of a month does not hide yesterday's bounces.
fn has_only_delivered(view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<bool, KvError> {
    let this = Month::containing(now);
    for month in [
        this,
        Month::containing(Timestamp(this.start().0.saturating_sub(1))),
    ] {
        let usage = query::own_usage(view, domain, month)?;
        if usage.is_some_and(|usage| usage.bounced.messages + usage.discarded.messages > 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl DomainStatus {
    pub(super) fn read(portal: &Portal, record: &DomainRecord) -> Result<Self, KvError> {
        let view = portal.cluster.view();
        let domain = &record.name;
        let policy = query::policy(&view, domain)?;
        let now = portal.cluster.ledger_now();
        let oldest = query::queued(&view, domain, None, 1)?.into_iter().next();
        let reach = query::reach(&view, domain)?.filter(|_| !policy.signed_in_only);
        let health = query::health(&view, domain)?;
        let is_back = |reach: &Reach| reach.down.is_none() && health.since >= reach.since;
        let session = query::receive_session(&view, domain)?.filter(|here| now < here.until);
        let refused = query::refused(&view, domain, 1)?;
        Ok(Self {
            state: States::new(&view, &portal.cluster.service(), now).for_domain(domain)?,
            primary: explain::destination(&view, record)?,
            by_mx: query::route(&view, domain)?.by_mx,
            defers_senders: better_host::is_expected(&view, domain, &policy)?,
            validates_recipients: RecipientRule::read(&view, domain, &policy, now)?.is_set_up(),
            tally: tally(portal, &view, domain)?,
            quota_usage: query::quota_used(&view, domain)?,
            fates: query::own_usage(&view, domain, Month::containing(now))?
                .map_or_else(FateCounts::default, |usage| usage.fates),
            has_only_delivered: has_only_delivered(&view, domain, now)?,
            grace: Grace::read(portal, &view, domain)?,
            loss: query::loss(&view, domain)?,
            charged: query::charged(&view, domain)?,
            bounced: Bounced::read(&view, domain, now)?,
            delivered: reach
                .as_ref()
                .filter(|reach| is_back(reach))
                .map(|_| health.taken),
            reach,
            awaits_server: outages::awaits_server(&view, record)?,
            has_stall_outage: query::running_outage(&view, domain)?
                .is_some_and(|it| it.how == Unreached::Stalled),
            recent_outage: outages::listed(&view, record)?
                .pop()
                .and_then(|last| Some((last.since, last.until?)))
                .filter(|(_, until)| now.since(*until) < OUTAGE_SHOWN),
            next_try_at: portal
                .copies
                .next_try(domain, now)
                .filter(|_| oldest.is_some()),
            copies: oldest
                .as_ref()
                .map_or_else(String::new, |first| portal.copies.in_words(first.seq)),
            last_reply: oldest.map_or_else(String::new, |first| first.last_reply),
            receiving_at: session.map(|here| here.to.to_string()),
            is_retried: refused
                .first()
                .is_some_and(|first| first.retry_at.is_some()),
            policy,
            now,
        })
    }

    /// Whether the primary is down. A primary that only refuses our nodes is up from its owner's point of view.
    pub(super) fn is_in_outage(&self) -> bool {
        let refuses_nodes = |kind: &Kind| matches!(kind, Kind::RefusesNodes { .. });
        self.state.down().is_some() && !self.state.has(refuses_nodes) && !self.awaits_server
    }

    /// Whether the domain's plan allows inboxes.
    pub(super) fn offers_reading(&self) -> bool {
        self.policy.inboxes != Reading::Forbidden
    }

    /// Whether all mail that the cluster has accepted lately was delivered.
    pub(super) fn is_all_delivered(&self) -> bool {
        let is_empty = |state| self.tally.in_state(state) == 0;
        self.has_only_delivered
            && self.charged.messages == 0
            && mail_search::State::UNDELIVERED.into_iter().all(is_empty)
    }

    /// The used part of the quota, in percent. `None`: there is no quota.
    pub(super) fn quota_used(&self) -> Option<u64> {
        quota::percent(&self.policy, self.quota_usage)
    }

    /// `41 MB of 1.0 GB, 97 of 100 messages`
    pub(super) fn quota_text(&self) -> String {
        settings_table::quota_text(&self.policy, self.quota_usage)
    }
}
