//! Whether a domain's mail may leave the cluster now.
//!
//! A session sends a message only in exchange for a [`Clearance`], and only [`may_leave`] makes one. So a new reason to
//! keep mail is one more case here: every delivery path obeys it, and the compiler lists the texts to add.

use holdfast_mail::{Domain, Timestamp};

use crate::query::{is_rehearsal, policy, receive_session};
use crate::{KvError, KvRead, Stop};

#[derive(Debug)]
pub enum Leaving {
    Cleared(Clearance),
    /// The domain needs a receive session, and has none now.
    NotSignedIn,
    /// Delivery is stopped, even if a client requests it.
    Stopped(Stop),
    /// The cluster is a rehearsal of a restore.
    Rehearsal,
}

/// The permission to send one message. It is asked for right before the message is sent, and cannot be copied.
#[derive(Debug)]
pub struct Clearance(());

/// Also for hosts and external domains. `now` is the cluster's time.
pub fn may_leave(kv: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Leaving, KvError> {
    let policy = policy(kv, domain)?;
    Ok(if let Some(stop) = policy.stop {
        Leaving::Stopped(stop)
    } else if is_rehearsal(kv)? {
        Leaving::Rehearsal
    } else if policy.signed_in_only && receive_session(kv, domain)?.is_none_or(|it| it.until <= now)
    {
        Leaving::NotSignedIn
    } else {
        Leaving::Cleared(Clearance(()))
    })
}

impl Leaving {
    pub fn clearance(self) -> Option<Clearance> {
        match self {
            Self::Cleared(clearance) => Some(clearance),
            Self::NotSignedIn | Self::Stopped(_) | Self::Rehearsal => None,
        }
    }

    pub fn stop(&self) -> Option<Stop> {
        match self {
            Self::Stopped(stop) => Some(*stop),
            Self::Cleared(_) | Self::NotSignedIn | Self::Rehearsal => None,
        }
    }
}
