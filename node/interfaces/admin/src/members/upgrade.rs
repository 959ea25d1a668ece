//! `holdfast cluster finalize-upgrade`: raising the feature level when every node knows the new one.

use holdfast_admin_proto as wire;
use holdfast_ledger::Command;
use holdfast_mail::Advised;
use holdfast_operations::Error;

use super::conflict;
use crate::Call;

/// Raises the cluster's feature level to that of the newest member. Fails unless all members support that level.
pub(crate) async fn finalize(
    call: &Call,
    request: &wire::FinalizeRequest,
) -> Result<wire::FinalizeReply, Error> {
    let cluster = call.cluster()?;
    let before = cluster.level();
    let members = cluster.members();
    let reports = cluster.reports().await;
    let known: Vec<(String, Result<u32, String>)> = members
        .iter()
        .map(|member| {
            let found = reports.iter().find(|report| report.member.id == member.id);
            let level = match found.map(|report| &report.status) {
                Some(Ok(status)) => Ok(status.level),
                Some(Err(why)) => Err(why.clone()),
                None => Err("it has joined and is not in the log yet".to_owned()),
            };
            (member.name.clone(), level)
        })
        .collect();
    let level = common_level(&known, before).map_err(conflict)?;
    if level > before && !request.dry_run {
        let command = Command::RaiseLevel {
            level,
            members: members.iter().map(|member| member.id).collect(),
        };
        call.propose(command).await?;
    }
    Ok(wire::FinalizeReply { before, level })
}

/// The highest level, if every member knows it; otherwise an error says which do not.
fn common_level(members: &[(String, Result<u32, String>)], before: u32) -> Result<u32, Advised> {
    let newest = members
        .iter()
        .filter_map(|(_, level)| level.as_ref().ok())
        .max()
        .map_or(before, |newest| before.max(*newest));
    let behind: Vec<String> = members
        .iter()
        .filter_map(|(name, level)| match level {
            Ok(level) if *level >= newest => None,
            Ok(level) => Some(format!("{name} supports only level {level}")),
            Err(why) => Some(format!("{name} does not answer ({why})")),
        })
        .collect();
    if behind.is_empty() {
        return Ok(newest);
    }
    let why = format!(
        "not every node supports feature level {newest}: {}. The cluster stays at level {before}, which is safe for as \
         long as it takes",
        behind.join(", ")
    );
    let fix = "upgrade or bring back these nodes, and then try again";
    Err(Advised::new(why, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_goes_up_only_when_every_member_knows_it() {
        let of = |levels: &[Result<u32, &str>]| -> Vec<(String, Result<u32, String>)> {
            let known = levels.iter().map(|it| it.map_err(str::to_owned));
            known
                .zip(1..)
                .map(|(level, n)| (format!("n{n}"), level))
                .collect()
        };
        assert_eq!(common_level(&of(&[Ok(11), Ok(11), Ok(11)]), 10), Ok(11));
        assert_eq!(common_level(&of(&[Ok(10), Ok(10)]), 10), Ok(10));
        let why = common_level(&of(&[Ok(11), Ok(10), Err("no route")]), 10)
            .unwrap_err()
            .text();
        assert!(
            why.contains("n2 supports only level 10, n3 does not answer (no route)"),
            "{why}"
        );
        assert!(why.contains("stays at level 10"), "{why}");
    }
}
