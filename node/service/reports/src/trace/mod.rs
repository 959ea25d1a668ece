//! `holdfast mail trace`: what each node saw of a message, what operators did with it, and how it ended.
//!
//! Each node has its own history, so an answer also says which part it could not look at (`text::gaps`). The ledger
//! adds the queued mail that no history has shown (`listed.rs`).

mod cases;
mod listed;
mod selection;
#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures::future::BoxFuture;
use holdfast_cluster::now;
use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_context::Cluster;
use holdfast_context::history::{self, NodeHistory};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{MessageId, Timestamp};
use holdfast_operations::Error;
use holdfast_report_proto as report;

pub use cases::{Case, cases};
pub use listed::{ListedMail, listed_mail};
use selection::TraceSelection;
pub use text::{gaps, words};

/// The most messages that a search follows up with a request for all their events. It takes the newest.
const MESSAGES_MAX: usize = 500;

pub fn trace(
    cluster: Cluster,
    request: &report::MailTraceRequest,
) -> BoxFuture<'_, Result<report::MailTraceReply, Error>> {
    Box::pin(async move {
        let at = now();
        let selection = TraceSelection::new(request, at)?;
        let mut timeline = Timeline::default();
        timeline.search(&cluster, &selection.asked).await;
        let wanted = selection.clone();
        let selected = cluster.read_long(move |view| timeline.only_selected(view, &wanted));
        let mut timeline = selected.await?;
        let mut found = &timeline.messages() - &selection.ids;
        let queued = timeline.search_queue(&cluster, &selection, &found).await?;
        // Mail from before the period gets only one event, which says that it is queued.
        found.extend(queued.iter().filter(|id| id.at() >= selection.begins()));
        let found = timeline.follow_up(&cluster, &selection, found).await;
        // For messages that the request names, add the outages of their primaries, which explain why they were queued.
        let names_messages = !selection.ids.is_empty() || !selection.asked.header_id.is_empty();
        let read = cluster.read_long(move |view| {
            timeline.add_ledger(view, &selection, &found, &queued)?;
            Ok(timeline)
        });
        let mut timeline = read.await?;
        if names_messages && let Some(asked) = timeline.outages_request() {
            timeline.search(&cluster, &asked).await;
        }
        Ok(timeline.into_reply(at))
    })
}

pub fn message_id(text: &str) -> Result<MessageId, Error> {
    text.parse::<MessageId>().map_err(|_| {
        let why = format!("{text:?} is not a message id, such as 01J8ZQ4T6V0W8X2Y4Z6A8B0C2D");
        let fix = "see them: holdfast mail list";
        Error::wrong(why).operator_fix(fix)
    })
}

fn wire_ids(ids: &BTreeSet<MessageId>) -> Vec<bytes::Bytes> {
    ids.iter().map(|id| id.to_bytes().to_vec().into()).collect()
}

/// A trace shows the outages of at most this many domains.
const DOMAINS_MAX: usize = 20;

#[derive(Default)]
struct Timeline {
    /// Each event with its node. An event from the ledger has an empty name.
    seen: Vec<(String, TraceEvent)>,
    ledger_fates: Vec<TraceEvent>,
    actions: Vec<report::Traced>,
    /// Times and recipients from the ledger, because the node that accepted a message may be down. They are not shown.
    arrivals: Vec<TraceEvent>,
    truncated_nodes: BTreeSet<String>,
    /// The events that each node failed to record. Every answer repeats the node's total, so totals are not added up.
    lost: BTreeMap<String, u64>,
    /// From when each node still has its events.
    kept_since: BTreeMap<String, Timestamp>,
    /// The reply's fields that say what is missing.
    missing: report::MailTraceReply,
}

impl Timeline {
    /// Drops what the nodes have found in excess, and notes which histories do not cover the period.
    fn only_selected(
        mut self,
        view: &dyn KvRead,
        selection: &TraceSelection,
    ) -> Result<Self, KvError> {
        for (node, event) in std::mem::take(&mut self.seen) {
            if selection.fits(view, &event)? {
                self.seen.push((node, event));
            }
        }
        let gap = |(node, until): (String, Timestamp)| report::HistoryGap {
            node,
            until_ms: until.0,
        };
        let begins = selection.begins();
        let kept_since = self.kept_since.clone().into_iter();
        self.missing.expired = kept_since.filter(|(_, it)| *it > begins).map(gap).collect();
        // A node that left before any history begins would add nothing to the note about that time.
        let begins = begins.max(self.kept_since.values().min().copied().unwrap_or_default());
        let mut left = query::removed_since(view, begins)?;
        let restored = query::restored(view)?.filter(|it| it.at >= begins);
        left.extend(restored.map(|it| (String::new(), it.at)));
        self.missing.left = left.into_iter().map(gap).collect();
        Ok(self)
    }

    /// The selected mail in the queue that is not among the `found` messages.
    async fn search_queue(
        &mut self,
        cluster: &Cluster,
        selection: &TraceSelection,
        found: &BTreeSet<MessageId>,
    ) -> Result<BTreeSet<MessageId>, KvError> {
        let header_id = &selection.asked.header_id;
        // Reading all headers is slow, and needless if the Message-ID was found and no node is missing.
        let is_identified = !header_id.is_empty()
            && self.seen.iter().any(|(_, it)| it.kind == "accepted")
            && self.missing.silent.is_empty()
            && self.missing.left.is_empty();
        if is_identified || !selection.ids.is_empty() {
            return Ok(BTreeSet::new());
        }
        let queued = listed_mail(cluster, selection.filter.clone(), header_id, found).await?;
        self.missing.is_queue_cut = queued.is_cut;
        Ok(queued.ids)
    }

    /// Fetches all events of the newest `found` messages, and of the notifications about them. Returns the ids of both.
    async fn follow_up(
        &mut self,
        cluster: &Cluster,
        selection: &TraceSelection,
        found: BTreeSet<MessageId>,
    ) -> BTreeSet<MessageId> {
        self.missing.abridged = found.len().saturating_sub(MESSAGES_MAX) as u64;
        let mut found = BTreeSet::from_iter(found.into_iter().rev().take(MESSAGES_MAX));
        self.search_ids(cluster, &found).await;
        let is_shown = |id: MessageId| found.contains(&id) || selection.ids.contains(&id);
        let is_about_shown =
            |seen: &&TraceEvent| MessageId::from_bytes(&seen.other).is_some_and(is_shown);
        let notified = self
            .seen
            .iter()
            .map(|(_, seen)| seen)
            .filter(is_about_shown);
        let notifications = notified.filter_map(|seen| MessageId::from_bytes(&seen.message));
        let notifications = BTreeSet::from_iter(notifications.filter(|id| !is_shown(*id)));
        self.search_ids(cluster, &notifications).await;
        // One bounce can cover several messages. Leave out its events about a message (`other`) that is not shown.
        (self.seen).retain(|(_, seen)| MessageId::from_bytes(&seen.other).is_none_or(is_shown));
        found.extend(notifications);
        found
    }

    async fn search_ids(&mut self, cluster: &Cluster, ids: &BTreeSet<MessageId>) {
        if !ids.is_empty() {
            let asked = TraceRequest {
                messages: wire_ids(ids),
                ..TraceRequest::default()
            };
            self.search(cluster, &asked).await;
        }
    }

    /// Adds what the ledger knows of the named, `found` and `queued` messages. The nodes that recorded it may be gone.
    fn add_ledger(
        &mut self,
        view: &dyn KvRead,
        selection: &TraceSelection,
        found: &BTreeSet<MessageId>,
        queued: &BTreeSet<MessageId>,
    ) -> Result<(), KvError> {
        let is_arrival = |it: &&TraceEvent| matches!(it.kind.as_str(), "accepted" | "notified");
        let arrivals = self.seen.iter().map(|(_, seen)| seen).filter(is_arrival);
        let arrived =
            HashSet::<_>::from_iter(arrivals.filter_map(|it| MessageId::from_bytes(&it.message)));
        let shown = &selection.ids | found;
        for &id in shown.union(queued).filter(|id| !arrived.contains(id)) {
            if let Some(mut event) = listed::queued_event(view, id)?
                && (!selection.ids.contains(&id) || selection.fits(view, &event)?)
            {
                // The search of the queues has read this Message-ID in the message's header.
                if queued.contains(&id) {
                    event.header_id.clone_from(&selection.asked.header_id);
                }
                self.seen.push((String::new(), event));
            }
        }
        for id in &selection.ids {
            self.arrivals.extend(query::envelope(view, *id)?.map(|it| {
                TraceEvent {
                    at_ms: it.received_at.0,
                    to: it
                        .recipients
                        .iter()
                        .map(|to| to.address.to_string())
                        .collect(),
                    ..TraceEvent::default()
                }
            }));
        }
        for id in &shown {
            for (domain, mail) in query::finished_message(view, *id)? {
                let is_selected =
                    |fate: &_| found.contains(id) || history::is_asked_for(&selection.asked, fate);
                let fates = history::ends(&domain, &mail).into_iter();
                self.ledger_fates.extend(fates.filter(is_selected));
            }
        }
        self.actions = actions(view, &(&shown | queued))?;
        Ok(())
    }

    /// A node that has not answered is not waited for again.
    async fn search(&mut self, cluster: &Cluster, request: &TraceRequest) {
        let silent = Vec::from_iter(self.missing.silent.iter().map(|it| it.node.clone()));
        self.add(cluster.trace_everywhere(request, &silent).await);
    }

    fn add(&mut self, answers: Vec<NodeHistory>) {
        for NodeHistory { node, reply } in answers {
            match reply {
                Ok(reply) => {
                    if reply.more {
                        self.truncated_nodes.insert(node.clone());
                    }
                    self.lost.insert(node.clone(), reply.lost);
                    // A node of 0.6.0 says only when its oldest file begins.
                    let kept_since = match reply.kept_since_ms {
                        0 => reply.since_ms,
                        ms => ms,
                    };
                    self.kept_since.insert(node.clone(), Timestamp(kept_since));
                    let found = reply.found.into_iter();
                    self.seen.extend(found.map(|seen| (node.clone(), seen)));
                }
                Err(why) => {
                    if !self.missing.silent.iter().any(|silent| silent.node == node) {
                        self.missing.silent.push(report::Silent { node, why });
                    }
                }
            }
        }
    }

    fn messages(&self) -> BTreeSet<MessageId> {
        self.seen
            .iter()
            .flat_map(|(_, seen)| [&seen.message, &seen.other])
            .filter_map(|id| MessageId::from_bytes(id))
            .collect()
    }

    /// The request for what happened to the recipients' primaries while the messages were queued.
    fn outages_request(&self) -> Option<TraceRequest> {
        let mail = || self.seen.iter().map(|(_, seen)| seen).chain(&self.arrivals);
        let of = |address: &String| Some(address.rsplit_once('@')?.1.to_owned());
        let domains: BTreeSet<String> = mail().flat_map(|seen| &seen.to).filter_map(of).collect();
        let is_completion = |seen: &&TraceEvent| seen.kind == "completed";
        let completed_at = mail().filter(is_completion).map(|seen| seen.at_ms).max();
        Some(TraceRequest {
            domains: domains.into_iter().take(DOMAINS_MAX).collect(),
            since_ms: mail().map(|seen| seen.at_ms).min()?,
            until_ms: completed_at.unwrap_or(0),
            ..TraceRequest::default()
        })
        .filter(|asked| !asked.domains.is_empty())
    }

    fn into_reply(self, at: Timestamp) -> report::MailTraceReply {
        let seen = self.seen.into_iter();
        let (recorded, seen): (Vec<_>, Vec<_>) = seen.partition(|(_, it)| !it.fate.is_empty());
        let fates = recorded
            .into_iter()
            .map(|(_, fate)| fate)
            .chain(self.ledger_fates);
        // A fate belongs to the cluster, so its event names no node.
        let fates = unique_fates(fates, &seen).into_iter();
        let fates = fates.map(|fate| traced(String::new(), fate));
        let seen = seen.into_iter().map(|(node, seen)| traced(node, seen));
        let mut timeline: Vec<report::Traced> =
            self.actions.into_iter().chain(seen).chain(fates).collect();
        // The sort is stable: the events of one node stay in their order.
        timeline.sort_by_key(|event| event.at_ms);
        let mut unique: Vec<report::Traced> = Vec::with_capacity(timeline.len());
        for event in timeline {
            let same_time = unique
                .iter()
                .rev()
                .take_while(|one| one.at_ms == event.at_ms);
            if !{ same_time }.any(|one| *one == event) {
                unique.push(event);
            }
        }
        report::MailTraceReply {
            story: unique,
            now_ms: at.0,
            cut: self.truncated_nodes.into_iter().collect(),
            lost: self.lost.values().sum(),
            ..self.missing
        }
    }
}

/// Removes duplicate fates, which every node and the ledger report. A delivery is left out if `seen` has the primary's
/// reply to it.
fn unique_fates(
    fates: impl Iterator<Item = TraceEvent>,
    seen: &[(String, TraceEvent)],
) -> Vec<TraceEvent> {
    let mut delivered = HashSet::new();
    for (_, answer) in seen.iter().filter(|(_, it)| it.kind == "delivered") {
        for to in &answer.to {
            delivered.insert((answer.message.to_vec(), to.clone()));
        }
    }
    let mut known = HashSet::new();
    let mut unique = Vec::new();
    for mut fate in fates {
        fate.to.retain(|to| {
            let recipient = (fate.message.to_vec(), to.clone());
            let is_answered = fate.kind == "delivered" && delivered.contains(&recipient);
            !is_answered && known.insert((recipient, fate.at_ms, fate.fate.clone()))
        });
        if !fate.to.is_empty() {
            unique.push(fate);
        }
    }
    unique
}

fn traced(node: String, seen: TraceEvent) -> report::Traced {
    let id =
        |bytes: &[u8]| MessageId::from_bytes(bytes).map_or_else(String::new, |id| id.to_string());
    report::Traced {
        at_ms: seen.at_ms,
        node,
        kind: seen.kind,
        id: id(&seen.message),
        from: seen.from,
        to: seen.to,
        client: seen.client,
        text: seen.text,
        bytes: seen.bytes,
        domain: seen.domain,
        primary: seen.primary,
        other: id(&seen.other),
        by: seen.by,
        header_id: seen.header_id,
        fate: seen.fate,
        cause: seen.cause,
        silence: seen.silence,
    }
}

/// What operators and customers did with the messages, from the audit.
fn actions(view: &dyn KvRead, ids: &BTreeSet<MessageId>) -> Result<Vec<report::Traced>, KvError> {
    let mut actions = Vec::new();
    if ids.is_empty() {
        return Ok(actions);
    }
    for entry in query::audit(view)? {
        for message in entry.messages.iter().filter(|id| ids.contains(id)) {
            actions.push(report::Traced {
                at_ms: entry.at.0,
                kind: entry.what.clone(),
                id: message.to_string(),
                domain: entry.domain.clone(),
                by: entry.by.clone(),
                ..report::Traced::default()
            });
        }
    }
    Ok(actions)
}
