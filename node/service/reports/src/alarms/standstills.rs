//! Tells operators afterwards of a time in which the cluster accepted no mail, and records it in the audit.
//!
//! Nothing can be stored or sent without a quorum. So the notice is that of an alarm which has ended before anyone was
//! told of it. The alarm stays stored for a while, so that a repeated proposal makes no second notice.

use std::time::Duration;

use holdfast_cluster::Standstill;
use holdfast_context::Cluster;
use holdfast_ledger::members::alarm::{self, ALARMS_MAX, Alarm};
use holdfast_ledger::{CLUSTER, Command, KvError, KvRead, query};
use holdfast_mail::readable::span_in_words;
use holdfast_operations::Error;
use tokio::time::{Instant, sleep};

use super::{PROPOSAL_TIME_MAX, STANDSTILL};
use crate::faults::cluster::NO_QUORUM;
use crate::faults::see_runbook;

const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn report_all(cluster: &Cluster) {
    loop {
        let standstill = cluster.next_standstill().await;
        loop {
            match propose(cluster, standstill).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "a standstill was not recorded yet"),
            }
            sleep(RETRY_AFTER).await;
        }
    }
}

/// Returns whether nothing was left to propose. Only the state shows that, because the ledger ignores a proposal
/// if the alarms have changed meanwhile.
async fn propose(cluster: &Cluster, standstill: Standstill) -> Result<bool, Error> {
    let commands = commands(&cluster.view(), standstill, &cluster.me().name)?;
    if commands.is_empty() {
        return Ok(true);
    }
    let until = Instant::now() + PROPOSAL_TIME_MAX;
    cluster.propose_together(commands, until).await?;
    cluster.read_barrier().await;
    Ok(false)
}

/// The commands with which the node `me` records a standstill. Empty: it needs none.
fn commands(view: &dyn KvRead, standstill: Standstill, me: &str) -> Result<Vec<Command>, KvError> {
    let ended = describe(standstill);
    let stored = alarm::stored(view)?;
    // The old cluster may have accepted mail long after the time of its backup.
    let spans_restore = query::restored(view)?.is_some_and(|it| it.at >= standstill.from);
    if spans_restore || stored.open.iter().any(|it| it.key == ended.key) {
        return Ok(Vec::new());
    }
    let audit = Command::Audited {
        who: CLUSTER.to_owned(),
        from: me.to_owned(),
        says: ended.text.clone(),
        command: Box::new(Command::Note),
    };
    let mut open = stored.open;
    open.truncate(ALARMS_MAX - 1);
    open.push(ended.clone());
    let notice = Command::SetAlarms {
        version: stored.version,
        open,
        raised: Vec::new(),
        reminded: Vec::new(),
        cleared: vec![ended],
    };
    Ok(vec![notice, audit])
}

fn describe(Standstill { from, until }: Standstill) -> Alarm {
    let kind = NO_QUORUM.events.as_ref().map_or("", |kinds| kinds.begins);
    Alarm {
        key: format!("{STANDSTILL}{}", from.0),
        kind: kind.to_owned(),
        text: format!(
            "no mail was accepted from {} to {}",
            from.rfc3339(),
            until.rfc3339()
        ),
        fix: format!(
            "For {}, too few nodes were running or could reach each other. Senders keep their mail and retry. To \
             find the cause, {}",
            span_in_words(until.since(from)),
            see_runbook(NO_QUORUM.alert)
        ),
        since_ms: from.0,
        told_ms: 0,
        gone_ms: until.0,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::TestState;
    use holdfast_ledger::{Batch, Reply, apply_batch, level};
    use holdfast_mail::Timestamp;

    use super::*;
    use crate::alarms::schedule::review;

    #[test]
    fn a_standstill_is_recorded_once_also_before_an_upgrade_is_finalized() {
        let mut ledger = TestState::at_level(level::PREVIOUS);
        let from = query::now(&ledger.kv).unwrap();
        let until = from.plus(Duration::from_secs(720));
        let standstill = Standstill { from, until };
        let batch = Batch {
            at: until,
            commands: commands(&ledger.kv, standstill, "n1").unwrap(),
        };
        let replies = apply_batch(&mut ledger.kv, 1_000, &batch, &mut Vec::new()).unwrap();
        assert_eq!(replies, [Reply::Done, Reply::Done]);
        assert_eq!(commands(&ledger.kv, standstill, "n2").unwrap(), []);
        let entry = query::audit(&ledger.kv).unwrap().pop().unwrap();
        assert_eq!(
            (&*entry.by, entry.what),
            (CLUSTER, describe(standstill).text)
        );

        // The leader's checks keep the alarm for a while, and then drop it without another notice.
        let stored = alarm::stored(&ledger.kv).unwrap().open;
        for (minutes, kept) in [(1, 1), (31, 0)] {
            let now = Timestamp(until.0 + minutes * 60_000);
            let next = review(&stored, Vec::new(), true, now);
            assert_eq!((next.open.len(), next.cleared.len()), (kept, 0));
        }
    }
}
