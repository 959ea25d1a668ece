//! `holdfast mail trace`: what each node saw of a message, what operators did with it, and how it ended.

mod text;

use std::collections::{BTreeSet, HashSet};

use holdfast_cluster::now;
use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_context::Cluster;
use holdfast_context::history::{self, NodeHistory};
use holdfast_ledger::query;
use holdfast_mail::{MessageId, Timestamp};
use holdfast_operations::Error;
use holdfast_report_proto as report;

pub use text::{gaps, words};

/// Messages that are traced after a search by address.
const MESSAGES_MAX: usize = 500;

pub async fn trace(
    cluster: Cluster,
    request: &report::MailTraceRequest,
) -> Result<report::MailTraceReply, Error> {
    let at = now();
    let ago = |ms: u64| Timestamp(at.0.saturating_sub(ms));
    let mut ids = BTreeSet::new();
    for id in &request.ids {
        ids.insert(message_id(id)?);
    }
    if ids.is_empty()
        && [
            &request.from,
            &request.to,
            &request.client,
            &request.header_id,
        ]
        .iter()
        .all(|s| s.is_empty())
    {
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
        since_ms: if request.since_ms == 0 {
            0
        } else {
            ago(request.since_ms).0
        },
        until_ms: if request.until_ms == 0 {
            0
        } else {
            ago(request.until_ms).0
        },
        ..TraceRequest::default()
    };
    let mut story = Story::default();
    story.add(cluster.trace_everywhere(&asked).await);
    // The search by address has found some events of these messages. All their events are needed, and those of
    // notifications about them.
    let found: BTreeSet<MessageId> = story.messages().difference(&ids).copied().collect();
    let found: BTreeSet<MessageId> = found.into_iter().take(MESSAGES_MAX).collect();
    if !found.is_empty() {
        let asked = TraceRequest {
            messages: wire_ids(&found),
            ..TraceRequest::default()
        };
        story.add(cluster.trace_everywhere(&asked).await);
    }
    // For messages that the request names: why they were queued.
    if !(ids.is_empty() && request.header_id.is_empty())
        && let Some(asked) = story.waits()
    {
        story.add(cluster.trace_everywhere(&asked).await);
    }
    // No node that answers may have noted an end. The ledger has it as long as the mail is listed.
    for message in ids.union(&found) {
        for (domain, mail) in query::finished_message(&cluster.view(), *message)? {
            let is_meant = |end: &_| found.contains(message) || history::is_asked_for(&asked, end);
            let ends = history::ends(&domain, &mail).into_iter();
            story.listed.extend(ends.filter(is_meant));
        }
    }
    let shown: BTreeSet<MessageId> = ids.union(&found).copied().collect();
    // A merged notification is about other messages too.
    let is_shown = |other: MessageId| shown.contains(&other);
    (story.seen).retain(|(_, seen)| MessageId::from_bytes(&seen.other).is_none_or(is_shown));
    let acts = acts(&cluster, &shown)?;
    Ok(story.into_reply(acts, at))
}

pub fn message_id(text: &str) -> Result<MessageId, Error> {
    text.parse::<MessageId>().map_err(|_| {
        Error::wrong(format!(
            "{text:?} is not a message id, such as 01J8ZQ4T6V0W8X2Y4Z6A8B0C2D\nfix: see them: holdfast mail list"
        ))
    })
}

fn wire_ids(ids: &BTreeSet<MessageId>) -> Vec<bytes::Bytes> {
    ids.iter().map(|id| id.to_bytes().to_vec().into()).collect()
}

/// Domains whose primaries are in the story.
const DOMAINS_MAX: usize = 20;

/// The events from all nodes.
#[derive(Default)]
struct Story {
    seen: Vec<(String, TraceEvent)>,
    /// The ends that the lists of finished mail have.
    listed: Vec<TraceEvent>,
    silent: Vec<report::Silent>,
    cut: BTreeSet<String>,
    /// By node, because each answer has the node's total.
    lost: std::collections::BTreeMap<String, u64>,
}

impl Story {
    fn add(&mut self, answers: Vec<NodeHistory>) {
        for NodeHistory { node, reply } in answers {
            match reply {
                Ok(reply) => {
                    if reply.more {
                        self.cut.insert(node.clone());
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

    /// The question about the primaries that the messages were queued for.
    fn waits(&self) -> Option<TraceRequest> {
        let mail = || self.seen.iter().map(|(_, seen)| seen);
        let of = |address: &String| {
            address
                .rsplit_once('@')
                .map(|(_, domain)| domain.to_owned())
        };
        let domains: BTreeSet<String> = mail().flat_map(|seen| &seen.to).filter_map(of).collect();
        let is_last = |seen: &&TraceEvent| seen.kind == "completed";
        let over = mail().filter(is_last).map(|seen| seen.at_ms).max();
        Some(TraceRequest {
            domains: domains.into_iter().take(DOMAINS_MAX).collect(),
            since_ms: mail().map(|seen| seen.at_ms).min()?,
            until_ms: over.unwrap_or(0),
            ..TraceRequest::default()
        })
        .filter(|asked| !asked.domains.is_empty())
    }

    fn into_reply(self, acts: Vec<report::Traced>, at: Timestamp) -> report::MailTraceReply {
        let seen = self.seen.into_iter();
        let (noted, seen): (Vec<_>, Vec<_>) = seen.partition(|(_, it)| !it.fate.is_empty());
        let ends = noted.into_iter().map(|(_, end)| end).chain(self.listed);
        // An end belongs to the cluster, not to a node.
        let ends = once(ends, &seen).into_iter();
        let ends = ends.map(|end| traced(String::new(), end));
        let seen = seen.into_iter().map(|(node, seen)| traced(node, seen));
        let mut story: Vec<report::Traced> = acts.into_iter().chain(seen).chain(ends).collect();
        // The sort is stable: the events of one node stay in their order.
        story.sort_by_key(|event| event.at_ms);
        let mut unique: Vec<report::Traced> = Vec::with_capacity(story.len());
        for event in story {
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
            cut: self.cut.into_iter().collect(),
            lost: self.lost.values().sum(),
        }
    }
}

/// Each end of a recipient once, although every node and the ledger have it. A delivery is left out if a node has
/// `seen` the primary's answer.
fn once(ends: impl Iterator<Item = TraceEvent>, seen: &[(String, TraceEvent)]) -> Vec<TraceEvent> {
    let mut delivered = HashSet::new();
    for (_, answer) in seen.iter().filter(|(_, it)| it.kind == "delivered") {
        delivered.extend(
            answer
                .to
                .iter()
                .map(|to| (answer.message.to_vec(), to.clone())),
        );
    }
    let mut known = HashSet::new();
    let mut unique = Vec::new();
    for mut end in ends {
        end.to.retain(|to| {
            let recipient = (end.message.to_vec(), to.clone());
            let is_answered = end.kind == "delivered" && delivered.contains(&recipient);
            !is_answered && known.insert((recipient, end.at_ms, end.fate.clone()))
        });
        if !end.to.is_empty() {
            unique.push(end);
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
fn acts(cluster: &Cluster, ids: &BTreeSet<MessageId>) -> Result<Vec<report::Traced>, Error> {
    let mut acts = Vec::new();
    for entry in query::audit(&cluster.view())? {
        for message in entry.messages.iter().filter(|id| ids.contains(id)) {
            acts.push(report::Traced {
                at_ms: entry.at.0,
                kind: entry.what.clone(),
                id: message.to_string(),
                domain: entry.domain.clone(),
                by: entry.by.clone(),
                ..report::Traced::default()
            });
        }
    }
    Ok(acts)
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
    fn an_end_appears_once_whoever_has_it() {
        let end = |at_ms, kind: &str, fate: &str, to: &[&str]| TraceEvent {
            fate: fate.to_owned(),
            to: to.iter().map(|to| (*to).to_owned()).collect(),
            ..at(at_ms, kind)
        };
        let bounced = end(5, "expired", "bounced", &["a", "b"]);
        let answer = end(8, "delivered", "", &["a"]);
        let mut story = Story::default();
        story.add(vec![
            seen("n1", vec![bounced.clone()]),
            seen("n2", vec![bounced, answer]),
        ]);
        // a and b were redelivered. The node that delivered to b does not answer, and no node has noted the end of c.
        story.listed = vec![
            end(9, "delivered", "delivered", &["a", "b"]),
            end(5, "expired", "bounced", &["c"]),
        ];
        let story = story.into_reply(Vec::new(), Timestamp(10)).story;
        let words = |it: &report::Traced| format!("{}|{}|{}", it.node, it.kind, it.to.join(" "));
        assert_eq!(
            story.iter().map(words).collect::<Vec<_>>(),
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
        let mut story = Story::default();
        story.add(vec![
            seen("n1", vec![at(1, "accepted"), at(9, "completed")]),
            seen("n2", vec![at(4, "delivered")]),
            NodeHistory {
                node: "n3".to_owned(),
                reply: Err("no answer in time".to_owned()),
            },
        ]);
        assert_eq!(story.messages(), BTreeSet::from([MessageId(7)]));
        // Found again by the message.
        story.add(vec![
            seen("n1", vec![at(1, "accepted"), at(9, "completed")]),
            seen("n2", vec![]),
            NodeHistory {
                node: "n3".to_owned(),
                reply: Err("no answer in time".to_owned()),
            },
        ]);
        assert_eq!(story.waits(), None, "there is no recipient");
        story.seen[0].1.to = vec!["a@example.org".to_owned()];
        let waits = story.waits().unwrap();
        assert_eq!(waits.domains, ["example.org"]);
        assert_eq!((waits.since_ms, waits.until_ms), (1, 9));
        story.seen[0].1.to.clear();
        let by_hand = report::Traced {
            at_ms: 3,
            kind: "release".to_owned(),
            ..report::Traced::default()
        };
        let reply = story.into_reply(vec![by_hand], Timestamp(10));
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
