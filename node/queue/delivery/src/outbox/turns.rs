//! Which nodes try an item of the outbox, and when it may be dropped.
//!
//! Pure. One attempt is a whole round (`ledger/src/mail/round/`): after a failure, the next node tries at once. A
//! deferral ends the attempt, and the same node retries until greylisting would be over. The node that got mail through
//! begins the next time. If no node has got through, further attempts are made by one node, in turns. But an item is
//! dropped only after a round.
//!
//! Only the lease holder's memory has this state. A new holder starts with whole rounds, so it drops nothing early.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_cluster_proto::send_request::What;
use holdfast_ledger::mail::round::{self, GREYLISTING_TIME, RESULT_KEPT};
use holdfast_mail::answer::likeness;
use holdfast_mail::{NodeId, Timestamp, mutant};

use super::other_nodes::{Item, Sent, Server};

/// After this many rounds with the same refusal for all nodes, that refusal is final at the server for a day.
const SAMPLES: u32 = 2;

/// The bound of each table, because strangers choose the domains that bounces go to.
const REMEMBERED_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct Turns {
    servers: BTreeMap<Server, (LastRound, Timestamp)>,
    /// The node whose mail each server has accepted last.
    got_through: BTreeMap<Server, NodeId>,
    items: BTreeMap<ItemId, Waiting>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastRound {
    AllFailed,
    AllRefused { likeness: u32, times: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ItemId {
    Report(u64),
    Notice(u64),
}

#[derive(Clone, Copy, Debug, Default)]
struct Waiting {
    deferred: Option<Deferred>,
    /// Since when the item would be dropped, if all nodes had tried.
    lacks_node_since: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug)]
struct Deferred {
    node: NodeId,
    since: Timestamp,
    has_retried: bool,
}

/// The nodes that have tried in one attempt, in order, with their results.
pub(super) type Tries = [(NodeId, Sent)];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Attempted {
    pub(super) sent: Sent,
    /// The round is over, so an item that is too old may be dropped.
    pub(super) may_end: bool,
    /// The server refuses, and no node that can try gets through, in this round or in the last one.
    pub(super) refuses_all_nodes: bool,
}

impl Turns {
    /// Rotates `nodes`, which begins with the lease holder, into the order in which they try.
    pub(super) fn order(&self, item: &Item, nodes: &mut [NodeId], now: Timestamp) {
        let position = |node| nodes.iter().position(|it| *it == node).unwrap_or(0);
        let deferred = self
            .items
            .get(&id(item))
            .and_then(|waiting| waiting.deferred);
        let first = match (deferred, self.last_round(item, now)) {
            (Some(deferred), _) => {
                let is_stuck =
                    deferred.has_retried && now.since(deferred.since) >= GREYLISTING_TIME;
                position(deferred.node) + usize::from(is_stuck)
            }

            (None, Some(LastRound::AllFailed)) => item.attempts as usize,
            (None, Some(LastRound::AllRefused { .. }) | None) => self
                .got_through
                .get(&item.server)
                .map_or(0, |node| position(*node)),
        };
        nodes.rotate_left(first % nodes.len());
    }

    /// Whether another node tries in this attempt.
    pub(super) fn goes_on(&self, item: &Item, tries: &Tries, now: Timestamp) -> bool {
        let Some((node, last)) = tries.last() else {
            return true;
        };
        match last.outcome {
            _ if mutant("outbox-has-one-node") => false,
            Outcome::Delivered | Outcome::Dropped | Outcome::InDoubt | Outcome::NotTried => false,
            _ if item.is_last => true,
            Outcome::Deferred => false,
            Outcome::Refused => !self.is_common(item, *node, last, now),
            Outcome::RefusedNode | Outcome::Unreached | Outcome::Cut => {
                tries.len() > 1 || self.last_round(item, now) != Some(LastRound::AllFailed)
            }
        }
    }

    pub(super) fn end(
        &mut self,
        item: &Item,
        on_duty: &[NodeId],
        tries: &Tries,
        now: Timestamp,
    ) -> Attempted {
        let Some((node, last)) = tries
            .last()
            .filter(|(_, last)| last.outcome != Outcome::NotTried)
        else {
            return Attempted {
                sent: Sent::new(Outcome::NotTried, ""),
                may_end: false,
                refuses_all_nodes: false,
            };
        };
        let before = self.items.remove(&id(item)).unwrap_or_default();
        let is_common = last.outcome == Outcome::Refused
            && self.is_common(item, *node, last, now)
            && !item.is_last;
        match last.outcome {
            Outcome::Delivered => self.delivered(item, *node, tries.len() > 1, now),
            Outcome::Dropped => {}
            _ if is_common => {
                return Attempted {
                    sent: Sent::new(Outcome::Dropped, &last.reply),
                    may_end: true,
                    refuses_all_nodes: true,
                };
            }
            // The server may have the item. The silence may be this node's fault, so the nodes take turns from now on.
            Outcome::InDoubt => self.remember(item, LastRound::AllFailed, now),
            Outcome::Deferred if !item.is_last => {
                let same = before.deferred.filter(|deferred| deferred.node == *node);
                let deferred = Deferred {
                    node: *node,
                    since: same.map_or(now, |same| same.since),
                    has_retried: same.is_some(),
                };
                self.keep(item).deferred = Some(deferred);
                return Attempted {
                    sent: last.clone(),
                    may_end: false,
                    refuses_all_nodes: false,
                };
            }
            _ => return self.all_failed(item, on_duty, tries, before, now),
        }
        Attempted {
            sent: last.clone(),
            may_end: true,
            refuses_all_nodes: false,
        }
    }

    fn all_failed(
        &mut self,
        item: &Item,
        on_duty: &[NodeId],
        tries: &Tries,
        before: Waiting,
        now: Timestamp,
    ) -> Attempted {
        let all = || tries.iter().map(|(_, sent)| sent);
        // An answer says more than a connection that failed.
        let most_informative = all().min_by_key(|sent| match sent.outcome {
            Outcome::Deferred | Outcome::RefusedNode => 0,
            Outcome::Refused => 1,
            _ => 2,
        });
        let mut sent = most_informative
            .cloned()
            .unwrap_or_else(|| Sent::new(Outcome::NotTried, ""));
        let is_refused = sent.outcome == Outcome::Refused;
        let refuses_all_nodes = is_refused || sent.outcome == Outcome::RefusedNode;
        // A node without a session has not had the server's answer. It is waited for like a node that is down.
        let failed = tries
            .iter()
            .filter(|(_, own)| !is_refused || own.outcome == Outcome::Refused);
        let failed: Vec<NodeId> = failed.map(|(node, _)| *node).collect();
        let waited = before
            .lacks_node_since
            .map_or(Duration::ZERO, |since| now.since(since));
        let next = round::next(on_duty, &failed, waited);
        if !next.may_end && (is_refused || item.is_last) {
            self.keep(item).lacks_node_since = before.lacks_node_since.or(Some(now));
        }
        let answer = likeness(&sent.reply);
        if is_refused && next.untried.is_empty() && all().all(|own| likeness(&own.reply) == answer)
        {
            let times = match self.last_round(item, now) {
                Some(LastRound::AllRefused { likeness, times }) if likeness == answer => times + 1,
                _ => 1,
            };
            self.remember(
                item,
                LastRound::AllRefused {
                    likeness: answer,
                    times,
                },
                now,
            );
        } else if !is_refused && tries.len() > 1 {
            self.remember(item, LastRound::AllFailed, now);
        }
        if is_refused && next.may_end {
            sent.outcome = Outcome::Dropped;
        }
        Attempted {
            sent,
            may_end: next.may_end,
            refuses_all_nodes,
        }
    }

    /// `after_failure`: the server tells the nodes apart, so no refusal is known to be the same for all.
    fn delivered(&mut self, item: &Item, node: NodeId, after_failure: bool, now: Timestamp) {
        if after_failure || self.last_round(item, now) == Some(LastRound::AllFailed) {
            self.servers.remove(&item.server);
        }
        if self.got_through.len() >= REMEMBERED_MAX {
            self.got_through.clear();
        }
        self.got_through.insert(item.server.clone(), node);
    }

    /// Whether earlier rounds show that all nodes get this refusal. A server may block one node in the same words, so
    /// if a node has got mail through, only the refusals of that node count.
    fn is_common(&self, item: &Item, node: NodeId, sent: &Sent, now: Timestamp) -> bool {
        if self
            .got_through
            .get(&item.server)
            .is_some_and(|welcome| *welcome != node)
        {
            return false;
        }
        let answer = likeness(&sent.reply);
        matches!(self.last_round(item, now), Some(LastRound::AllRefused { likeness, times }) if likeness == answer && times >= SAMPLES)
    }

    fn last_round(&self, item: &Item, now: Timestamp) -> Option<LastRound> {
        let (round, at) = *self.servers.get(&item.server)?;
        (now.since(at) < RESULT_KEPT).then_some(round)
    }

    fn remember(&mut self, item: &Item, round: LastRound, now: Timestamp) {
        if self.servers.len() >= REMEMBERED_MAX {
            self.servers.clear();
        }
        self.servers.insert(item.server.clone(), (round, now));
    }

    /// The item's entry. A full table evicts another item, which only delays the dropping of that item.
    fn keep(&mut self, item: &Item) -> &mut Waiting {
        if self.items.len() >= REMEMBERED_MAX {
            self.items.pop_first();
        }
        self.items.entry(id(item)).or_default()
    }
}

fn id(item: &Item) -> ItemId {
    match &item.what {
        What::Report(seq) => ItemId::Report(*seq),
        What::Notices(notices) => ItemId::Notice(notices.first),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line is an attempt: its minute, the item's number, `last` if it is too old, what each of three nodes would
    /// get, and after the arrow who tries and what becomes of the item.
    fn tell(story: &[&str]) {
        let mut turns = Turns::default();
        for (attempts, line) in (0..).zip(story) {
            let (given, expected) = line.split_once(" -> ").unwrap();
            let words: Vec<&str> = given.split(' ').collect();
            let now = Timestamp(1).plus(Duration::from_secs(60) * words[0].parse().unwrap());
            let item = Item {
                destination: String::new(),
                server: Server::Named(String::new()),
                what: What::Report(words[1].trim_start_matches('#').parse().unwrap()),
                attempts,
                is_last: words[2] == "last",
            };
            let mut nodes = [1, 2, 3].map(NodeId);
            turns.order(&item, &mut nodes, now);
            let mut tries = Vec::new();
            for node in nodes {
                let word = words[words.len() - 4 + node.0 as usize];
                let outcome = match word {
                    "down" => continue,
                    "250" => Outcome::Delivered,
                    "451" => Outcome::Deferred,
                    "550" | "554" => Outcome::Refused,
                    "unknown-user" => Outcome::Dropped,
                    "silence" => Outcome::InDoubt,
                    "closed" => Outcome::Unreached,
                    _ => panic!("{word}"),
                };
                if turns.goes_on(&item, &tries, now) {
                    tries.push((node, Sent::new(outcome, format!("{word} no"))));
                }
            }
            let ended = turns.end(&item, &nodes, &tries, now);
            let fate = match ended.sent.outcome {
                Outcome::Delivered => "delivered",
                Outcome::Dropped => "dropped",
                _ if item.is_last && ended.may_end => "dropped",
                _ => "kept",
            };
            let is_refused = ended.sent.reply.starts_with('5');
            assert_eq!(ended.refuses_all_nodes, is_refused, "{line}");
            let nodes: String = tries.iter().map(|(node, _)| node.0.to_string()).collect();
            assert_eq!(format!("{nodes} {fate}"), expected, "{line}");
        }
    }

    #[test]
    fn a_bounce_leaves_by_the_node_that_the_relay_knows() {
        tell(&[
            "0 #1 554 554 250 -> 123 delivered",
            "0 #2 554 554 250 -> 3 delivered",
            "0 #5 554 554 554 -> 312 dropped",
            "0 #6 554 554 554 -> 312 dropped",
            "0 #7 554 554 250 -> 3 delivered",
            "0 #8 554 554 554 -> 3 dropped",
            "1 #3 250 250 550 -> 31 delivered",
            "1 #4 unknown-user 250 250 -> 1 dropped",
        ]);
    }

    #[test]
    fn a_refusal_that_all_nodes_get_costs_two_rounds_a_day() {
        tell(&[
            "0 #1 550 550 550 -> 123 dropped",
            "0 #2 550 550 550 -> 123 dropped",
            "0 #3 550 550 550 -> 1 dropped",
            "1440 #4 550 550 550 -> 123 dropped",
            "1440 #5 550 550 550 -> 123 dropped",
            "1441 #6 554 250 250 -> 12 delivered",
        ]);
    }

    #[test]
    fn a_node_that_cannot_try_is_waited_for_and_then_passed_over() {
        tell(&[
            "0 #1 554 554 down -> 12 kept",
            "5 #1 554 554 250 -> 123 delivered",
        ]);
        tell(&[
            "0 #1 554 closed down -> 12 kept",
            "5 #1 554 closed down -> 12 kept",
            "15 #1 554 closed down -> 12 dropped",
        ]);
    }

    #[test]
    fn greylisting_sees_the_same_node_again_and_a_longer_deferral_the_next() {
        tell(&[
            "0 #1 451 451 250 -> 1 kept",
            "5 #1 451 451 250 -> 1 kept",
            "15 #1 451 451 250 -> 2 kept",
            "35 #1 451 250 250 -> 2 delivered",
        ]);
    }

    #[test]
    fn an_item_that_is_too_old_gets_a_round_unless_it_may_have_arrived() {
        tell(&["0 #1 last 451 closed 250 -> 123 delivered"]);
        tell(&[
            "0 #1 last 451 451 down -> 12 kept",
            "60 #1 last 451 451 down -> 21 dropped",
        ]);
        tell(&[
            "0 #1 silence 250 250 -> 1 kept",
            "5 #1 silence 250 250 -> 2 delivered",
        ]);
    }
}
