//! The metrics of finished mail, shortened queue lifetimes and mass removals of recipients. All come from the ledger.

use std::collections::BTreeSet;
use std::fmt;

use holdfast_ledger::{FateCounts, FinishedCounts, KvError, KvRead, State, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::domains::state::backlog::{self, COUNTED_MAX};
use holdfast_operations::mail_search::list_owner;
use prometheus_client::encoding::EncodeMetric;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::{LABELLED_MAX, Page};

pub(super) struct Fates {
    recipients: FateCounts,
    listed: FinishedCounts,
    refusing_receivers: usize,
    /// Some domains with messages that have outlived a shortened lifetime, and are kept only for its grace period.
    in_grace: Vec<(String, f64)>,
    /// Some domains whose recipient lists have lost names.
    lost_names: Vec<(String, f64)>,
}

impl Fates {
    pub(super) fn read(view: &dyn KvRead, now: Timestamp) -> Result<Self, KvError> {
        let losses = query::losses(view, LABELLED_MAX)?.into_iter();
        Ok(Self {
            recipients: query::fates(view)?,
            listed: query::finished_total(view)?,
            refusing_receivers: query::refused_bounces(view, now)?.len(),
            in_grace: in_grace(view, now)?,
            lost_names: losses
                .map(|(domain, loss)| (domain.to_string(), loss.names as f64))
                .collect(),
        })
    }
}

/// Counts the messages that only a grace period keeps, for the first [`LABELLED_MAX`] domains that have some.
fn in_grace(view: &dyn KvRead, now: Timestamp) -> Result<Vec<(String, f64)>, KvError> {
    let mut owners = BTreeSet::new();
    for domain in query::all(view, query::domains_with_mail, Domain::clone) {
        let domain = domain?;
        if backlog::needs_grace(view, &domain, now)? {
            owners.insert(list_owner(view, &domain)?);
        }
        if owners.len() == LABELLED_MAX {
            break;
        }
    }
    let mut hosts = query::Hosts::default();
    let count = |domain| {
        let mail = query::shortened(view, domain, &mut hosts, now, COUNTED_MAX)?;
        Ok((domain.to_string(), mail.in_grace as f64))
    };
    owners.iter().map(count).collect()
}

impl Page<'_, '_> {
    pub(super) fn fates(&mut self, fates: &Fates) -> fmt::Result {
        let mut encoder = self.0.encode_descriptor(
            "recipients_finished",
            "Recipients whose mail was delivered, bounced, dropped or discarded, in the whole cluster. Labels: fate",
            None,
            MetricType::Counter,
        )?;
        for state in State::FINISHED {
            let labels = [("fate", state.word())];
            let count = state.recipients(&fates.recipients);
            ConstCounter::new(count).encode(encoder.encode_family(&labels)?)?;
        }
        self.counter(
            "recipients_missed",
            "Dropped recipients that expired without the bounce that their sender expects",
            fates.recipients.missed,
        )?;
        self.counter(
            "recipients_reopened",
            "Recipients that had counted as finished, and were then redelivered or given another outcome",
            fates.recipients.reopened,
        )?;
        self.labelled(
            "finished_messages",
            "Finished messages that are listed now",
            "fate",
            State::FINISHED.map(|it| (it.word().to_owned(), it.messages(&fates.listed) as f64)),
        )?;
        self.gauge(
            "finished_bytes",
            "Size of the finished messages whose content is kept",
            fates.listed.content_bytes as f64,
        )?;
        self.gauge(
            "expired_messages",
            "Messages that expired and bounced, except those that raise no alarm, until they are redelivered or dismissed",
            fates.listed.expired as f64,
        )?;
        self.gauge(
            "missed_messages",
            "Messages that expired without a bounce, until they are redelivered or dismissed",
            fates.listed.missed as f64,
        )?;
        self.gauge(
            "receivers_refusing_bounces",
            "Receivers that refuse bounces to authenticated senders from all nodes. 0 while they are too few for a \
             problem",
            fates.refusing_receivers as f64,
        )?;
        self.labelled(
            "grace_messages",
            "Messages of a domain that are older than its shortened queue lifetime, and expire within a day of that change",
            "domain",
            fates.in_grace.iter().cloned(),
        )?;
        self.labelled(
            "lost_recipient_names",
            "Names that a domain's list of recipients has lost, and that are accepted until a person confirms",
            "domain",
            fates.lost_names.iter().cloned(),
        )
    }
}
