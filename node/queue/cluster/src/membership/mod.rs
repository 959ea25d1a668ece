//! How nodes join, leave, replace each other and transfer leadership.
//!
//! **Ids.** A node id is the log index of the entry that allocated it (`Redeem`). The first node has id 1,
//! which no later entry can allocate. No id is used twice.
//!
//! **Joining.** A token names the cluster, its certificate authority (by the hash of the authority's key) and a
//! secret, of which the cluster keeps only the hash. It works once. A node joins in three steps: the ledger
//! allocates its id, Raft adds it as a learner, and it becomes a voter once it lacks neither entries nor
//! bodies.
//!
//! **Leaving.** A member may leave only if the remaining members that are as healthy as it form a quorum. They must
//! also have a good copy of every message.
//!
//! | file | |
//! |---|---|
//! | `invitation.rs`, `admission.rs` | a new node's token, and the answer of the cluster |
//! | `promotion.rs`, `removal.rs`, `replace.rs` | who votes |
//! | `health.rs` | the one judgement of a node: it answers, is current, has room, talks with the others |
//! | `blocked.rs` | which servers take no mail from a node |
//! | `redundancy.rs` | how many good copies the messages have |
//! | `leadership/mod.rs`, `leadership/placement.rs`, `leadership/succession.rs` | who leads |
//! | `step.rs` | finds the leader for each of these steps |
//! | `announce.rs`, `pending_addresses.rs` | new names and addresses of members |
//! | `maintenance.rs` | drained nodes, and nodes whose disk is nearly full |
//! | `identity.rs`, `credentials.rs`, `renewal.rs` | what a node is, and its certificates |

pub(crate) mod admission;
pub(crate) mod announce;
mod blocked;
pub(crate) mod codec;
pub(crate) mod credentials;
pub(crate) mod health;
pub(crate) mod identity;
mod invitation;
pub(crate) mod leadership;
pub mod level;
pub(crate) mod maintenance;
pub(crate) mod pending_addresses;
pub(crate) mod promotion;
pub(crate) mod redundancy;
pub(crate) mod removal;
pub(crate) mod renewal;
pub mod replace;
pub(crate) mod step;

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_ledger::{Command, Reply};
use holdfast_mail::{Advised, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::handle::Replica;
use crate::raft::propose::ProposeError;
use crate::raft::types::VoterSets;
pub use blocked::blocked;
pub use health::{Behind, Fitness, Unfit, fails_self_test};
use invitation::TOKEN_PREFIX;
pub use invitation::{cluster_of, invite, redeem};
pub use leadership::{hand_over, next_leader};
pub use promotion::{MailToCopy, mail_to_copy, promote};
pub use redundancy::{copies_min, may_spare, others_have_all};
pub use removal::{leave, may_go};

/// How long a membership step may take before the operator is told that it did not happen.
pub(crate) const STEP_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a learner may take to catch up. It fetches every queued body, so the bandwidth decides. The operator
/// may interrupt and resume.
pub(crate) const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(6 * 3600);

/// Why a member could not join or leave.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("{}", .0.text())]
    Refused(Advised),
    #[error("not a join token: it must begin with {TOKEN_PREFIX} and be copied whole")]
    NotAToken,
    #[error("a part of the token is missing: copy all of what `holdfast cluster invite` printed")]
    TornToken,
    #[error(
        "no node of the cluster answers at {addresses}: {why}. Nothing was changed, and the token was not used"
    )]
    Unreachable { addresses: String, why: String },
    /// The step has begun, and its result is unknown, for example because a request got no answer.
    #[error("{}", .0.text())]
    InDoubt(Advised),
    #[error("cannot make a certificate request: {0}")]
    Certificate(String),
}

impl MembershipError {
    fn refused(why: impl Into<Advised>) -> Self {
        Self::Refused(why.into())
    }
}

/// Without a quorum a change of the members would wait, and take effect long after its command has ended.
fn no_quorum() -> Advised {
    Advised::new(
        "there is no quorum, and without one no node can be replaced or removed. What was acknowledged is safe on the \
         nodes' disks; nothing was changed",
        "bring back a node; if too many are permanently lost, see the runbook HoldfastNoQuorum: holdfast cluster \
         recover",
    )
}

async fn propose(replica: &Replica, command: Command) -> Result<Reply, MembershipError> {
    let deadline = Instant::now() + STEP_TIME_MAX;
    match replica.propose(command, deadline).await {
        Ok(Reply::Refused(refusal)) => Err(MembershipError::refused(refusal.to_string())),
        Ok(reply) => Ok(reply),
        Err(ProposeError::NotProposed(why)) => Err(MembershipError::refused(format!(
            "{why}; nothing was changed, try again"
        ))),
        Err(ProposeError::Unknown(why)) => Err(MembershipError::InDoubt(
            format!(
                "{why}; it may or may not have happened: look at the status before trying again"
            )
            .into(),
        )),
    }
}

/// The nodes that vote, in both sets of a joint change.
pub(crate) fn voters(replica: &Replica) -> BTreeSet<u64> {
    replica.0.raft.voter_ids().collect()
}

pub(crate) fn voter_sets(replica: &Replica) -> VoterSets {
    let metrics = replica.0.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    membership.get_joint_config().clone()
}

pub(crate) fn name_of(replica: &Replica, node: NodeId) -> String {
    let mut members = replica.members().into_iter();
    let known = members.find(|member| member.id == node);
    known.map_or_else(|| format!("node {node}"), |member| member.name)
}
