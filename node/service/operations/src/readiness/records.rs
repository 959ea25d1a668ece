//! The subjects for which the ledger has the evidence: the operator's notices, quotas, the last backup and drill.

use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::customers::notice::{Target, TargetKind};
use holdfast_ledger::members::drill::{self, DRILL_DOMAIN, DrillKind, DrillVerdict};
use holdfast_ledger::members::{alarm, readiness};
use holdfast_ledger::{Command, KvError, KvRead, query};
use holdfast_mail::readable::{count_is, span};
use holdfast_mail::{Address, Timestamp};

use super::Finding;
use super::Subject::{Backup, Drill, Notices, Quota};
use crate::notices::targets::id_of;
use crate::{Error, Person};

/// A daily backup may be late, or fail once.
const BACKUP_AGE_MAX: Duration = Duration::from_secs(2 * 86_400);

/// As in the alert HoldfastDrillOverdue.
const DRILL_AGE_MAX: Duration = Duration::from_secs(35 * 86_400);

/// A server that greylists defers the first attempts of a notice.
const ATTEMPTS_MAX: u32 = 2;

/// Records that a backup was written completely.
pub async fn record_backup(cluster: &Cluster, person: &Person) -> Result<(), Error> {
    // The last node of a broken cluster is backed up too, and that must not wait.
    if !cluster.has_quorum() {
        return Err(Error::unavailable("the cluster has no quorum"));
    }
    person.execute(cluster, Command::RecordBackup).await
}

pub(super) async fn check(cluster: &Cluster) -> Vec<Finding> {
    let now = cluster.time();
    let read = cluster.read_long(move |view| {
        let mut findings = notices(view)?;
        findings.extend([quota(view)?, backup(view, now)?, last_drill(view, now)?]);
        Ok(findings)
    });
    read.await.unwrap_or_else(|error| {
        let subjects = [Notices, Quota, Backup, Drill];
        subjects
            .map(|it| it.not_tried("", error.to_string()))
            .into()
    })
}

/// The findings about the operator's targets.
pub fn notices(view: &dyn KvRead) -> Result<Vec<Finding>, KvError> {
    let targets = query::targets(view, None)?;
    if targets.is_empty() {
        let found = "no address is set to receive notices";
        return Ok(vec![Notices.fault(
            "",
            found,
            "holdfast notify add ADDRESS --all",
        )]);
    }
    let each = targets.iter().map(|it| notices_to(view, it));
    each.chain(unheard(view, &targets).transpose()).collect()
}

/// The finding if no target would hear that a node or a server is down.
fn unheard(view: &dyn KvRead, targets: &[Target]) -> Result<Option<Finding>, KvError> {
    let mut why = "nobody would be notified that a node is down: only a confirmed mailbox or a chat gets that notice";
    for target in targets.iter().filter(|it| alarm::is_sent_to(it)) {
        if !is_behind_the_queue(view, target)? {
            return Ok(None);
        }
        why = "each mailbox for notices is in a domain of this cluster: while its server is down, they wait in the queue";
    }
    let fix =
        "add a mailbox outside the cluster's domains, or a chat: holdfast notify add ADDRESS --all";
    Ok(Some(Notices.fault("", why, fix)))
}

fn is_behind_the_queue(view: &dyn KvRead, target: &Target) -> Result<bool, KvError> {
    let mailbox = Address::parse(&target.address, true).ok();
    match mailbox.as_ref().and_then(Address::domain) {
        Some(domain) => Ok(query::accepting_domain(view, domain)?.is_some()),
        None => Ok(false),
    }
}

/// Names the target by its id, because a webhook's address is a secret.
fn notices_to(view: &dyn KvRead, target: &Target) -> Result<Finding, KvError> {
    let id = &id_of(target);
    let test = format!("holdfast notify test {id}");
    let queued = query::notices(view, None, target.id, 1)?;
    let sent = query::sent_notices(view, None)?;
    let last = sent.iter().rfind(|it| it.target == target.id);
    let has_failed = target.gone_at_ms > 0
        || queued.iter().any(|it| it.attempts > ATTEMPTS_MAX)
        || last.is_some_and(|it| !it.delivered);
    Ok(if has_failed {
        let found = format!("the last notice to target {id} has not arrived");
        Notices.fault(
            id,
            found,
            format!("see `holdfast notify log`, and then: {test}"),
        )
    } else if !target.confirmed {
        let found = format!("the mailbox of target {id} is not confirmed");
        Notices.fault(id, found, format!("holdfast notify confirm {id} CODE"))
    } else if last.is_some() {
        Notices.good(id, format!("the last notice to target {id} has arrived"))
    } else if target.kind() == TargetKind::Mail {
        Notices.good(id, format!("the code for target {id} has arrived"))
    } else {
        let why = format!("no notice to target {id} is recorded, and this check sends none");
        Notices.not_tried(id, why).to_try(test)
    })
}

fn quota(view: &dyn KvRead) -> Result<Finding, KvError> {
    let mut unlimited = 0;
    for record in query::domains(view, None, usize::MAX)? {
        let policy = query::policy(view, &record.name)?;
        let has_quota = policy.quota_bytes.or(policy.quota_messages).is_some();
        unlimited += u64::from(!has_quota && record.name.as_str() != DRILL_DOMAIN);
    }
    if unlimited == 0 {
        return Ok(Quota.good("", "no domain is without a quota"));
    }
    Ok(Quota.advice(
        "",
        format!("{} without a quota, and can fill the disks", count_is(unlimited, "domain")),
        "`holdfast domain set DOMAIN --quota 10GB`, or the same for its plan; `holdfast domain export --csv` lists the quotas",
    ))
}

fn backup(view: &dyn KvRead, now: Timestamp) -> Result<Finding, KvError> {
    const FIX: &str = "each day: holdfast snapshot save FILE";
    let Some(at) = readiness::stored(view)?.backup_at else {
        return Ok(Backup.advice("", "no backup is recorded", FIX));
    };
    let found = format!("the last backup is {} old", span(now.since(at)));
    Ok(if now.since(at) > BACKUP_AGE_MAX {
        Backup.advice("", found, FIX)
    } else {
        Backup.good("", found)
    })
}

fn last_drill(view: &dyn KvRead, now: Timestamp) -> Result<Finding, KvError> {
    let run = |kind: &str| format!("holdfast drill run --kind {kind} --duration 1m");
    let mut passed = Vec::new();
    for drill in drill::drills(view)?.into_iter().rev() {
        let kind = drill::kind_name(drill.plan.kind());
        match drill.report.map(|it| it.verdict()) {
            Some(DrillVerdict::Passed) => passed.push((kind, now.since(drill.began_at))),
            Some(DrillVerdict::Failed) if passed.iter().all(|(it, _)| *it != kind) => {
                return Ok(Drill.fault(
                    kind,
                    format!("the last drill of {kind} has failed"),
                    run(kind),
                ));
            }
            _ => {}
        }
    }
    let Some(&(kind, age)) = passed.first() else {
        return Ok(Drill.advice("", "no drill has passed", "holdfast drill run"));
    };
    let outage = drill::kind_name(DrillKind::PrimaryOutage);
    if passed.iter().all(|(it, _)| *it == outage) && query::members(view)?.len() >= 3 {
        return Ok(Drill.advice(
            "",
            "no drill has tested the failure of a node",
            "holdfast drill run",
        ));
    }
    let found = format!("the last drill passed {} ago", span(age));
    Ok(if age > DRILL_AGE_MAX {
        Drill.advice("", found, run(kind))
    } else {
        Drill.good("", found)
    })
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::TestState;
    use holdfast_ledger::PolicyChange;
    use holdfast_ledger::level;
    use holdfast_ledger::members::drill::{DrillPlan, DrillReport};
    use holdfast_mail::MessageId;

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[track_caller]
    fn begins(finding: Result<Finding, KvError>, expected: &str) {
        let line = finding.unwrap().to_string();
        assert!(line.starts_with(expected), "{line}");
    }

    #[test]
    fn a_backup_is_good_for_two_days() {
        let of = |ledger: &TestState| backup(&ledger.kv, ledger.now);
        let mut ledger = TestState::at_level(level::NEWEST);
        begins(of(&ledger), "advice backup: no backup");
        ledger.enter(Command::RecordBackup);
        ledger.pass(2 * DAY);
        begins(of(&ledger), "good");
        ledger.pass(DAY);
        begins(of(&ledger), "advice backup: the last backup is 3d old");
    }

    #[test]
    fn a_failed_drill_counts_until_one_of_its_kind_has_passed() {
        use DrillKind::{LeaderLoss, NodeLoss};
        use DrillVerdict::{Failed, Passed, Stopped};
        let mut ledger = TestState::at_level(level::NEWEST);
        for (kind, verdict, days, expected) in [
            (NodeLoss, Stopped, 1, "advice drill: no drill has passed"),
            (
                NodeLoss,
                Failed,
                1,
                "fault drill node-loss: the last drill of node-loss",
            ),
            (
                LeaderLoss,
                Passed,
                1,
                "fault drill node-loss: the last drill of node-loss",
            ),
            (NodeLoss, Passed, 35, "good"),
            (
                NodeLoss,
                Stopped,
                1,
                "advice drill: the last drill passed 36d ago",
            ),
        ] {
            let id = MessageId::new(ledger.now, 1);
            let plan = DrillPlan {
                kind: kind.into(),
                nodes: vec![2],
                duration_ms: 1,
                rate: 1,
                ..DrillPlan::default()
            };
            let report = DrillReport {
                verdict: verdict.into(),
                ..DrillReport::default()
            };
            ledger.enter(Command::BeginDrill { id, plan });
            ledger.enter(Command::EndDrill { id, report });
            ledger.pass(DAY * days);
            begins(last_drill(&ledger.kv, ledger.now), expected);
        }
    }

    #[test]
    fn each_domain_of_a_customer_needs_a_quota() {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add(DRILL_DOMAIN);
        ledger.add("a.example");
        begins(quota(&ledger.kv), "advice quota: 1 domain is");
        let change = PolicyChange {
            quota_bytes: Some(1 << 30),
            ..PolicyChange::default()
        };
        ledger.set("a.example", change);
        begins(quota(&ledger.kv), "good");
    }

    #[test]
    fn one_target_must_hear_of_a_dead_node_and_of_its_own_servers_outage() {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add("shop.example");
        for (kind, address, hears) in [
            (TargetKind::Mail, "ann@shop.example", false),
            (TargetKind::Mail, "ann@elsewhere.example", true),
            (TargetKind::Json, "https://hooks.example/a", false),
            (TargetKind::Chat, "https://hooks.example/a", true),
        ] {
            let target = Target {
                kind: kind.into(),
                address: address.into(),
                confirmed: true,
                ..Target::default()
            };
            let finding = unheard(&ledger.kv, &[target]).unwrap();
            assert_eq!(finding.is_none(), hears, "{kind:?} {address}");
        }
    }

    #[test]
    fn a_target_is_not_good_because_it_exists() {
        let ledger = TestState::at_level(level::NEWEST);
        begins(
            notices(&ledger.kv).map(|mut it| it.remove(0)),
            "fault notices: no address is set",
        );
        for (kind, confirmed, gone_at_ms, expected) in [
            (
                TargetKind::Mail,
                false,
                0,
                "fault notices 00000000: the mailbox",
            ),
            (TargetKind::Mail, true, 0, "good"),
            (TargetKind::Json, true, 0, "not_tried"),
            (
                TargetKind::Json,
                true,
                1,
                "fault notices 00000000: the last notice",
            ),
        ] {
            let target = Target {
                kind: kind.into(),
                confirmed,
                gone_at_ms,
                ..Target::default()
            };
            begins(notices_to(&ledger.kv, &target), expected);
        }
    }
}
