//! `holdfast node replace`: finds the nodes, and reports the progress.

use holdfast_admin_proto as wire;
use holdfast_cluster::membership::replace::{self, Plan, Stage};
use holdfast_context::Cluster;
use holdfast_ledger::query;
use holdfast_mail::NodeId;
use holdfast_operations::Error;
use holdfast_system::spawn;
use tokio::sync::mpsc;

use super::find_node;
use super::progress::{Reporter, Steps};
use crate::Call;

pub(crate) fn replace(call: &Call, request: wire::NodeReplaceRequest) -> Result<Steps, Error> {
    let cluster = call.cluster()?;
    let new = find_node(&cluster, &request.with).map_err(|error| {
        let fix =
            "on a member: holdfast cluster invite; on the new node: holdfast cluster join TOKEN";
        error.operator_fix(fix)
    })?;
    let dead = find_dead(&cluster, &request.dead)?;
    let is_done = replace::is_done(&cluster, dead, new)?;
    let (reporter, steps) = Reporter::new(new);
    let person = call.person.clone();
    spawn(async move {
        let [from, to] = [&request.dead, &request.with];
        let outcome = async {
            let last = if is_done {
                format!("{from} is no longer a member, and {to} votes: nothing is left to do")
            } else if request.dry_run {
                dry_run_text(&replace::plan(&cluster, dead, new).await?, from, to)
            } else {
                let (stages, reports) = mpsc::channel(16);
                let replacing = replace::replace(&cluster, dead, new, stages);
                tokio::join!(replacing, forward_progress(reports, &reporter, &request)).0?;
                let note = format!("{from} replaced with {to}");
                person.notes(&cluster, note).await;
                // The operator's next command at this node must not find the old member.
                cluster.read_barrier().await;
                String::new()
            };
            reporter.report(last, true).await;
            Ok(())
        };
        reporter.end(outcome.await).await;
    });
    Ok(steps)
}

/// The node that is replaced. A removed node is found too, so that the command is idempotent.
fn find_dead(cluster: &Cluster, text: &str) -> Result<NodeId, Error> {
    let unknown = match find_node(cluster, text) {
        Ok(node) => return Ok(node),
        Err(unknown) => unknown,
    };
    let view = cluster.view();
    if let Ok(id) = text.parse()
        && query::is_removed(&view, NodeId(id))?
    {
        return Ok(NodeId(id));
    }
    query::removed_as(&view, text)?.ok_or(unknown)
}

async fn forward_progress(
    mut stages: mpsc::Receiver<Stage>,
    reporter: &Reporter,
    request: &wire::NodeReplaceRequest,
) {
    let mut missing_most = 0;
    while let Some(stage) = stages.recv().await {
        if let Stage::Fetches { missing } = stage {
            missing_most = missing.max(missing_most);
        }
        let step = stage_to_wire(&stage, &request.dead, &request.with, missing_most);
        if !reporter.send(step).await {
            return;
        }
    }
}

fn stage_to_wire(stage: &Stage, dead: &str, new: &str, missing_most: u64) -> wire::Progress {
    let mut progress = wire::Progress::default();
    progress.step = match stage {
        Stage::OneRegion(region) => region_majority_warning(region),
        Stage::NoLeader => {
            "there is no leader right now; the replacement continues as soon as there is one".into()
        }
        Stage::NoAnswer(why) => {
            format!("{new} does not answer ({why}); the replacement continues when it does")
        }
        Stage::CatchesUp { have, all } => {
            progress.done_units = *have.min(all);
            progress.all_units = *all;
            progress.unit = "entries".into();
            format!("{new} is catching up")
        }
        Stage::Fetches { missing } => {
            progress.done_units = missing_most - missing;
            progress.all_units = missing_most;
            progress.unit = "messages".into();
            format!("{new} is fetching stored messages")
        }
        Stage::Swapped => format!("{new} votes, {dead} does not"),
        Stage::Revoked => format!("{dead}'s certificate is refused from now on"),
    };
    progress
}

fn region_majority_warning(region: &str) -> String {
    format!(
        "warning: region {region} then has a majority of the voters: if it fails, the cluster stops, and a commit \
         may be on disk in that region only"
    )
}

fn dry_run_text(plan: &Plan, dead: &str, new: &str) -> String {
    let first = if plan.votes_already {
        format!("{new} votes already; {dead} would be removed")
    } else {
        format!(
            "{new} lacks {} entries and {} messages; with them it would vote in the place of {dead}",
            plan.entries_behind, plan.bodies_missing
        )
    };
    let warning = plan.one_region.as_deref().map(region_majority_warning);
    let warning = warning.map(|text| format!("; {text}")).unwrap_or_default();
    format!("{first}, whose certificate would be refused from then on{warning}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_is_a_sentence_and_bodies_are_counted_from_the_most_that_lacked() {
        let progress = |stage| {
            let it = stage_to_wire(&stage, "n1", "n4", 12);
            (it.step, it.done_units, it.all_units, it.unit)
        };
        assert_eq!(
            progress(Stage::Fetches { missing: 5 }),
            (
                "n4 is fetching stored messages".into(),
                7,
                12,
                "messages".into()
            )
        );
        // The new node may be ahead of the node that answers.
        assert_eq!(
            progress(Stage::CatchesUp { have: 9, all: 8 }),
            ("n4 is catching up".into(), 8, 8, "entries".into())
        );
        assert_eq!(progress(Stage::Swapped).0, "n4 votes, n1 does not");
    }

    #[test]
    fn a_dry_run_says_what_would_be() {
        let mut plan = Plan {
            votes_already: true,
            entries_behind: 0,
            bodies_missing: 0,
            one_region: None,
        };
        assert_eq!(
            dry_run_text(&plan, "n1", "n4"),
            "n4 votes already; n1 would be removed, whose certificate would be refused from then on"
        );
        plan.votes_already = false;
        plan.bodies_missing = 3;
        plan.one_region = Some("eu".into());
        let text = dry_run_text(&plan, "n1", "n4");
        assert!(
            text.starts_with("n4 lacks 0 entries and 3 messages;"),
            "{text}"
        );
        assert!(
            text.contains("warning: region eu then has a majority"),
            "{text}"
        );
    }
}
