//! `holdfast mail trace`: what each node saw of a message, what operators did with it, and how it ended.

mod cases;
mod text;

use std::collections::{BTreeSet, HashSet};

use futures::future::BoxFuture;
use holdfast_cluster::now;
use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_context::Cluster;
use holdfast_context::history::{self, NodeHistory};
use holdfast_ledger::query;
use holdfast_mail::{MessageId, Timestamp};
use holdfast_operations::Error;
use holdfast_report_proto as report;

pub use cases::{Case, cases};
pub use text::{gaps, words};

/// The most messages that a search follows up with a request for all their events. It takes the newest.
const MESSAGES_MAX: usize = 500;

pub fn trace(
    cluster: Cluster,
    request: &report::MailTraceRequest,
) -> BoxFuture<'_, Result<report::MailTraceReply, Error>> {
    Box::pin(async move {
        let at = now();
        // The request has ages, but the nodes search by timestamps. In both, 0 means no bound.
        let age_to_timestamp = |ms: u64| if ms == 0 { 0 } else { at.0.saturating_sub(ms) };
        let mut ids = BTreeSet::new();
        for id in &request.ids {
            ids.insert(message_id(id)?);
        }
        let has_address = !request.from.is_empty() || !request.to.is_empty();
        let names_messages = !ids.is_empty() || !request.header_id.is_empty();
        if !names_messages && !has_address && request.client.is_empty() {
            return Err(Error::wrong(
                "name messages, or whose mail is meant: by sender, recipient, client or Message-ID",
            ));
        }
        let asked = TraceRequest {
            messages: wire_ids(&ids),
            from: request.from.clone(),
            to: request.to.clone(),
            client: request.client.clone(),
            header_id: request.header_id.trim_matches(['<', '>']).to_owned(),
            since_ms: age_to_timestamp(request.since_ms),
            until_ms: age_to_timestamp(request.until_ms),
            ..TraceRequest::default()
        };
        let mut timeline = Timeline::default();
        timeline.search(&cluster, &asked).await;
        // The search by address has found some events of these messages. All their events are needed, and those of
        // notifications about them.
        let found: BTreeSet<MessageId> = timeline.messages().difference(&ids).copied().collect();
        let found: BTreeSet<MessageId> = found.into_iter().rev().take(MESSAGES_MAX).collect();
        if !found.is_empty() {
            let asked = TraceRequest {
                messages: wire_ids(&found),
                ..TraceRequest::default()
            };
            timeline.search(&cluster, &asked).await;
        }
        // For messages that the request names, add the outages of their primaries, which explain why they were queued.
        for id in &ids {
            let envelope = query::envelope(&cluster.view(), *id)?;
            timeline.arrivals.extend(envelope.map(|it| {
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
        if names_messages && let Some(asked) = timeline.outages_request() {
            timeline.search(&cluster, &asked).await;
        }
        // The nodes that recorded a fate may be down. The ledger has the fate as long as the finished mail is listed.
        for message in ids.union(&found) {
            for (domain, mail) in query::finished_message(&cluster.view(), *message)? {
                let is_selected =
                    |fate: &_| found.contains(message) || history::is_asked_for(&asked, fate);
                let fates = history::ends(&domain, &mail).into_iter();
                timeline.ledger_fates.extend(fates.filter(is_selected));
            }
        }
        let shown: BTreeSet<MessageId> = ids.union(&found).copied().collect();
        // One bounce can cover several messages. Leave out its events about a message (`other`) that is not shown.
        let is_shown = |other: MessageId| shown.contains(&other);
        (timeline.seen).retain(|(_, seen)| MessageId::from_bytes(&seen.other).is_none_or(is_shown));
        let actions = actions(&cluster, &shown)?;
        Ok(timeline.into_reply(actions, at))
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
    seen: Vec<(String, TraceEvent)>,
    ledger_fates: Vec<TraceEvent>,
    /// Times and recipients from the ledger, because the node that accepted a message may be down. They are not shown.
    arrivals: Vec<TraceEvent>,
    silent: Vec<report::Silent>,
    truncated_nodes: BTreeSet<String>,
    /// The events that each node failed to record. Every answer repeats the node's total, so totals are not added up.
    lost: std::collections::BTreeMap<String, u64>,
}

impl Timeline {
    /// A node that has not answered is not waited for again.
    async fn search(&mut self, cluster: &Cluster, request: &TraceRequest) {
        let silent = Vec::from_iter(self.silent.iter().map(|it| it.node.clone()));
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
                    let found = reply.found.into_iter();
                    self.seen.extend(found.map(|seen| (node.clone(), seen)));
                }
                Err(why) => {
                    if !self.silent.iter().any(|silent| silent.node == node) {
                        self.silent.push(report::Silent { node, why });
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

    fn into_reply(self, actions: Vec<report::Traced>, at: Timestamp) -> report::MailTraceReply {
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
            actions.into_iter().chain(seen).chain(fates).collect();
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
            silent: self.silent,
            now_ms: at.0,
            cut: self.truncated_nodes.into_iter().collect(),
            lost: self.lost.values().sum(),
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
fn actions(cluster: &Cluster, ids: &BTreeSet<MessageId>) -> Result<Vec<report::Traced>, Error> {
    let mut actions = Vec::new();
    for entry in query::audit(&cluster.view())? {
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

#[cfg(test)]
mod tests {
    use holdfast_cluster_proto::TraceReply;
    use holdfast_context::history::about;

    use super::*;

    fn seen(node: &str, found: Vec<TraceEvent>) -> NodeHistory {
        NodeHistory {
            node: node.to_owned(),
            reply: Ok(TraceReply {
                found,
                lost: 2,
                ..TraceReply::default()
            }),
        }
    }

    fn at(at_ms: u64, kind: &str) -> TraceEvent {
        TraceEvent {
            at_ms,
            ..about(kind, MessageId(7))
        }
    }

    #[test]
    fn an_end_appears_once_although_several_nodes_have_it() {
        let fate = |at_ms, kind: &str, fate: &str, to: &[&str]| TraceEvent {
            fate: fate.to_owned(),
            to: to.iter().map(|to| (*to).to_owned()).collect(),
            ..at(at_ms, kind)
        };
        let bounced = fate(5, "expired", "bounced", &["a", "b"]);
        let answer = fate(8, "delivered", "", &["a"]);
        let mut timeline = Timeline::default();
        timeline.add(vec![
            seen("n1", vec![bounced.clone()]),
            seen("n2", vec![bounced, answer]),
        ]);
        // a and b were redelivered. The node that delivered to b does not answer, and no node has noted the end of c.
        timeline.ledger_fates = vec![
            fate(9, "delivered", "delivered", &["a", "b"]),
            fate(5, "expired", "bounced", &["c"]),
        ];
        let timeline = timeline.into_reply(Vec::new(), Timestamp(10)).story;
        let words = |it: &report::Traced| format!("{}|{}|{}", it.node, it.kind, it.to.join(" "));
        assert_eq!(
            timeline.iter().map(words).collect::<Vec<_>>(),
            [
                "|expired|a b",
                "|expired|c",
                "n2|delivered|a",
                "|delivered|b"
            ]
        );
    }

    #[test]
    fn a_story_is_in_the_order_of_time_says_nothing_twice_and_names_who_is_silent() {
        let silent = || NodeHistory {
            node: "n3".to_owned(),
            reply: Err("no answer in time".to_owned()),
        };
        let mut timeline = Timeline::default();
        timeline.add(vec![
            seen("n1", vec![at(1, "accepted"), at(9, "completed")]),
            seen("n2", vec![at(4, "delivered")]),
            silent(),
        ]);
        assert_eq!(timeline.messages(), BTreeSet::from([MessageId(7)]));
        // The second search, by id, finds the same events.
        timeline.add(vec![
            seen("n1", vec![at(1, "accepted"), at(9, "completed")]),
            seen("n2", vec![]),
            silent(),
        ]);
        assert_eq!(timeline.outages_request(), None, "there is no recipient");
        timeline.seen[0].1.to = vec!["a@example.org".to_owned()];
        let outages = timeline.outages_request().unwrap();
        assert_eq!(outages.domains, ["example.org"]);
        assert_eq!((outages.since_ms, outages.until_ms), (1, 9));
        timeline.seen[0].1.to.clear();
        let by_hand = report::Traced {
            at_ms: 3,
            kind: "release".to_owned(),
            ..report::Traced::default()
        };
        let reply = timeline.into_reply(vec![by_hand], Timestamp(10));
        let words: Vec<(u64, &str, &str)> = reply
            .story
            .iter()
            .map(|event| (event.at_ms, event.node.as_str(), event.kind.as_str()))
            .collect();
        assert_eq!(
            words,
            [
                (1, "n1", "accepted"),
                (3, "", "release"),
                (4, "n2", "delivered"),
                (9, "n1", "completed"),
            ]
        );
        assert_eq!(reply.silent.len(), 1);
        assert_eq!(reply.lost, 4, "once for each node");
    }
}
