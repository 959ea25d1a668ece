//! Which voters can carry the quorum: they answer, have nearly the whole log, and are not leaving.

use holdfast_proto::cluster as wire;

use crate::handle::NodeReport;

/// How many entries a learner may lack to become a voter. A voter may lack as many to get leadership, or to count
/// as healthy when another voter leaves. The missing entries are fetched within a moment, but while mail arrives a
/// follower is never completely up to date.
pub(super) const ENTRIES_BEHIND_MAX: u64 = 64;

pub(super) fn last_index(status: &wire::MemberStatus) -> u64 {
    status.last_log.as_ref().map_or(0, |log| log.index)
}

fn applied_index(status: &wire::MemberStatus) -> u64 {
    status.applied.as_ref().map_or(0, |log| log.index)
}

/// The index of the newest entry that a node has applied. Later ones are in transit, hundreds between busy regions.
pub(super) fn newest(reports: &[NodeReport]) -> u64 {
    let known = reports
        .iter()
        .filter_map(|report| report.status.as_ref().ok());
    known.map(applied_index).max().unwrap_or(0)
}

/// Why a voter should not lead now, and does not count as healthy. `None` if it is healthy.
pub(super) fn weakness(status: &Result<wire::MemberStatus, String>, newest: u64) -> Option<String> {
    match status {
        Err(why) => Some(format!("does not answer ({why})")),
        Ok(it) if it.retiring => Some("is leaving".to_owned()),
        Ok(it) => {
            let behind = newest.saturating_sub(applied_index(it));
            (behind > ENTRIES_BEHIND_MAX).then(|| format!("is still {behind} entries behind"))
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::membership) fn status(applied: u64) -> wire::MemberStatus {
        wire::MemberStatus {
            applied: Some(wire::LogId {
                index: applied,
                ..wire::LogId::default()
            }),
            ..wire::MemberStatus::default()
        }
    }

    #[test]
    fn a_voter_that_could_not_lead_at_once_has_a_weakness() {
        let at = |applied: u64| weakness(&Ok(status(applied)), 1_000);
        assert_eq!(at(1_000), None);
        // Mail arrives in the meantime.
        assert_eq!(at(1_000 - ENTRIES_BEHIND_MAX), None);
        assert_eq!(at(500).as_deref(), Some("is still 500 entries behind"));
        let leaving = wire::MemberStatus {
            retiring: true,
            ..wire::MemberStatus::default()
        };
        assert_eq!(weakness(&Ok(leaving), 0).as_deref(), Some("is leaving"));
        let silent = Err("no answer within 2 s".to_owned());
        assert_eq!(
            weakness(&silent, 0).as_deref(),
            Some("does not answer (no answer within 2 s)")
        );
    }
}
