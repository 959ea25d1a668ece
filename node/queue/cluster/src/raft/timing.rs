//! Raft's timers, set together by the distance between the nodes.
//!
//! The time-out of a heartbeat is its interval. So the interval must be longer than a round trip. An election must
//! begin only after several missed heartbeats.
//!
//! After the leader is lost, a follower waits for the longest time-out, and then for a random time between the shortest
//! and the longest. Then some round trips follow: a pre-vote, a vote, the leader's first entry, and the proposals that
//! have waited. If the follower's log is shorter, finding its end costs one more round trip. No node accepts mail
//! meanwhile. The connections for these requests are open before (`links/probe.rs`).
//!
//! A node counts its own start as a heartbeat of its last leader, because it may have received one just before.

use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use serde::{Deserialize, Serialize};

/// Log entries between two snapshots of the state. After each, old entries are purged.
pub const SNAPSHOT_EVERY: u64 = 20_000;

/// How late a heartbeat may be, milliseconds: for a busy machine, or for a packet that is sent again.
const LATE_MS_MAX: u64 = 400;

/// The distance between the nodes. It sets all Raft timers at once, so that they always match.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum WanProfile {
    /// One site: round trips of a few milliseconds.
    Lan,
    /// One continent: up to 100 ms.
    Regional,
    /// Several continents: up to 300 ms.
    #[default]
    Global,
}

impl WanProfile {
    /// The profile's name in the configuration file.
    pub(crate) fn word(self) -> &'static str {
        self.into()
    }

    /// Milliseconds: heartbeat interval, shortest election time-out, longest election time-out.
    fn millis(self) -> (u64, u64, u64) {
        match self {
            Self::Lan => (250, 1000, 1500),
            Self::Regional => (500, 2000, 3000),
            Self::Global => (800, 2000, 3100),
        }
    }

    /// How long a leader may be silent before this node assumes that there is none.
    pub fn leader_silence_max(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.millis().2)
    }

    /// If a leader has sent nothing for this long, this node drops entries that have waited for their bodies. Usually a
    /// heartbeat comes in this time, and otherwise the leader sends the entries again.
    pub(crate) fn heartbeat_gap_max(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.millis().0 + LATE_MS_MAX)
    }

    /// After `snapshot_every` entries a snapshot is made. Half as many entries stay in the log, so that a follower
    /// can catch up after a short absence without a snapshot.
    pub(crate) fn raft_config(self, snapshot_every: u64) -> Config {
        let (heartbeat_interval, election_timeout_min, election_timeout_max) = self.millis();
        Config {
            cluster_name: "holdfast".into(),
            heartbeat_interval,
            election_timeout_min,
            election_timeout_max,
            enable_pre_vote: Some(true),
            // A leader that is cut off from its quorum must stay silent long enough for the others to elect a new
            // one. openraft asks for at least twice the longest time-out.
            quorum_loss_probe_interval: Some(election_timeout_max * 5 / 2),
            enable_leader_restore: Some(false),
            // A follower with an older disk gets its entries again. That does not make it safe to roll a disk back: the
            // node may have voted before. But the node would vote without this option too, and `divergence.rs` notices
            // the harm.
            allow_log_reversion: Some(true),
            removed_leader_step_down: StepDownPolicy::After(election_timeout_min),
            max_payload_entries: 128,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_every),
            max_in_snapshot_log_to_keep: snapshot_every / 2,
            purge_batch_size: 1024.min(snapshot_every / 2),
            replication_lag_threshold: 200,
            ..Config::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds: the longest round trip, and how long no node may take mail after the leader is lost.
    const PROFILES: [(WanProfile, u64, u64); 3] = [
        (WanProfile::Lan, 10, 4_000),
        (WanProfile::Regional, 100, 8_000),
        (WanProfile::Global, 300, 10_000),
    ];

    /// From the pre-vote to the first proposals, with a follower that gives no hint.
    const ROUND_TRIPS_MAX: u64 = 7;

    #[test]
    fn a_leader_is_replaced_in_time() {
        for (profile, round_trip, time_max) in PROFILES {
            let (heartbeat, _, longest) = profile.millis();
            // The last heartbeat is under way when the leader is lost, and entries may pass the gate a little later.
            let sign_of_life = round_trip / 2 + heartbeat + LATE_MS_MAX;
            let begins = sign_of_life + 2 * longest;
            assert!(
                begins + ROUND_TRIPS_MAX * round_trip <= time_max,
                "{profile:?}"
            );
        }
    }

    #[test]
    fn entries_that_pass_the_gate_late_cost_a_new_leader_no_vote() {
        for (profile, round_trip, _) in PROFILES {
            let config = profile.raft_config(SNAPSHOT_EVERY);
            let late = u128::from(round_trip) + profile.heartbeat_gap_max().as_millis();
            // A node with these entries votes again before another node asks.
            assert!(
                late < u128::from(config.election_timeout_min),
                "{profile:?}"
            );
        }
    }

    #[test]
    fn two_lost_heartbeats_begin_no_election() {
        for (profile, round_trip, _) in PROFILES {
            let config = profile.raft_config(SNAPSHOT_EVERY);
            assert!(
                3 * config.heartbeat_interval + round_trip / 2 < config.election_timeout_max,
                "{profile:?}"
            );
            assert!(config.validate().is_ok(), "{profile:?}");
        }
    }
}
