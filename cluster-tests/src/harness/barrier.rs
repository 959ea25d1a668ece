//! The barrier: after it, the cluster has done all that is due. What has not happened then will not happen without a
//! further cause, so a test needs no sleep to show that.
//!
//! Each node reads its clock and runs a round of its periodic work (`node/src/barrier.rs`). One round's results
//! are the next one's work. So the rounds are repeated until all nodes have finished one that began at the leader's
//! last entry and added none.

use std::thread;

use serde::Deserialize;

use super::sandbox::{Node, Sandbox};
use super::wait_while_moving;

/// The leader logs the time when the clocks are two seconds ahead of the log.
const LOG_BEHIND_MAX_MS: i64 = 2_500;

/// What a node says after a round.
#[derive(Debug, Deserialize)]
struct Round {
    leads: bool,
    applied_before: u64,
    last_entry_after: u64,
    clock_ahead_ms: i64,
    log_ahead_ms: i64,
    unfinished: Vec<String>,
}

impl Sandbox {
    /// Waits until every running node has applied the leader's last entry, has noticed the clock, and has finished a
    /// round of its periodic work. It does not wait for a time that has not come: move the clock for that.
    ///
    /// # Panics
    /// The cluster does not come to rest. It has no leader, or mail flows, or a server hangs.
    pub fn settle(&self) {
        let alive = self.alive();
        let nodes: Vec<&Node> = alive.iter().map(|name| self.node(name)).collect();
        wait_while_moving("a cluster at rest", || at_rest(&rounds_of(&nodes)?));
    }
}

fn rounds_of<'a>(nodes: &[&'a Node]) -> Result<Vec<(&'a str, Round)>, String> {
    let round = |node: &'a Node| {
        let name = node.name.as_str();
        let page = node.get("/sandbox/round");
        let text = page.map_err(|error| format!("{name}: {error}"))?.text;
        let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        let round = serde_json::from_str(body).map_err(|_| format!("{name}: {text}"))?;
        Ok((name, round))
    };
    thread::scope(|scope| {
        let ask = |node: &&'a Node| {
            let node = *node;
            scope.spawn(move || round(node))
        };
        let asked: Vec<_> = nodes.iter().map(ask).collect();
        let answers = asked.into_iter().map(|it| it.join().expect("an answer"));
        answers.collect()
    })
}

/// The error says what is still to come.
fn at_rest(rounds: &[(&str, Round)]) -> Result<(), String> {
    let leader = rounds.iter().find(|(_, round)| round.leads);
    let (_, leader) = leader.ok_or("no node leads")?;
    let last = rounds.iter().map(|(_, it)| it.last_entry_after).max();
    for (name, round) in rounds {
        if !round.unfinished.is_empty() {
            return Err(format!("{name} has not finished {:?}", round.unfinished));
        }
        if Some(round.applied_before) != last {
            return Err(format!("{name} began its round before the last entry"));
        }
    }
    let mut clocks: Vec<i64> = rounds.iter().map(|(_, it)| it.clock_ahead_ms).collect();
    clocks.sort_unstable();
    if leader.log_ahead_ms + LOG_BEHIND_MAX_MS < clocks[(clocks.len() - 1) / 2] {
        return Err("the log does not have the time of the clocks yet".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    fn after(change: impl Fn(&mut [(&str, Round)])) -> Result<(), String> {
        let mut rounds = ["n1", "n2", "n3"].map(|name| {
            let round = Round {
                leads: name == "n1",
                applied_before: 7,
                last_entry_after: 7,
                clock_ahead_ms: DAY_MS,
                log_ahead_ms: DAY_MS,
                unfinished: Vec::new(),
            };
            (name, round)
        });
        change(&mut rounds);
        at_rest(&rounds)
    }

    #[test]
    fn a_cluster_is_at_rest_only_if_nothing_is_to_come() {
        assert_eq!(after(|_| {}), Ok(()));
        assert!(after(|it| it[0].1.leads = false).is_err());
        assert!(after(|it| it[0].1.last_entry_after = 8).is_err());
        assert!(after(|it| it[2].1.applied_before = 6).is_err());
        assert!(after(|it| it[1].1.unfinished.push("outbox".into())).is_err());
        assert!(after(|it| it[0].1.log_ahead_ms = 0).is_err());
    }

    #[test]
    fn one_wrong_clock_is_not_waited_for() {
        assert_eq!(after(|it| it[1].1.clock_ahead_ms = 9 * DAY_MS), Ok(()));
    }
}
