//! What the cluster does for all domains at this moment. The ledger cannot know it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use holdfast_ledger::Member;

#[derive(Clone, Debug, Default)]
pub struct Service {
    /// Why no node accepts mail.
    pub obstacle: Option<Obstacle>,
    /// The names of the nodes that take mail, as in MX records. `None`: they were not asked yet.
    pub live: Option<Arc<BTreeSet<String>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    NoQuorum,
    Stalled,
    NoRoom,
    Rehearsal,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoQuorum => "too few nodes answer",
            Self::Stalled => "the nodes cannot store it",
            Self::NoRoom => "the disks of the nodes are nearly full",
            Self::Rehearsal => "this cluster is a rehearsal of a restore",
        })
    }
}

/// Changes when the nodes get other names.
pub(crate) fn members_hash(members: &[Member]) -> u64 {
    let names: BTreeSet<&str> = members.iter().map(|it| it.smtp_name.as_str()).collect();
    let hash = blake3::hash(Vec::from_iter(names).join(" ").as_bytes());
    u64::from_be_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}
