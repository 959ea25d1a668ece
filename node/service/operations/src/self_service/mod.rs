//! What customers do without their provider: pause or start delivery, change their server's address, invite colleagues.
//!
//! The command line, the portal and the API all call these operations. The ledger has the rules. Here is what only a
//! node can do: read what people type, ask the DNS, generate secrets, and find the timers that are due.

mod colleagues;
pub mod deliver_now;
mod pause;
mod server;

use holdfast_context::Cluster;
use holdfast_ledger::customers::allowance::Bound;
use holdfast_ledger::customers::server_change;
use holdfast_ledger::{Command, KvError, KvRead, Pause, query};
use holdfast_mail::{Domain, Timestamp};

use crate::domains::state::{DomainState, Kind};
use crate::{Error, Person};
pub use colleagues::{NewInvitation, invitation};

/// The context of a self-service operation. The caller has checked that the domain belongs to the person.
pub struct DomainActor<'a> {
    cluster: &'a Cluster,
    person: &'a Person,
    domain: &'a Domain,
}

impl<'a> DomainActor<'a> {
    pub fn new(cluster: &'a Cluster, person: &'a Person, domain: &'a Domain) -> Self {
        Self {
            cluster,
            person,
            domain,
        }
    }

    async fn propose(&self, command: Command) -> Result<(), Error> {
        self.person.execute(self.cluster, command).await
    }
}

/// The commands that advance a pause or a change of the primary whose time has come. The ledger checks the time again.
pub fn due(
    view: &dyn KvRead,
    domain: &Domain,
    state: &DomainState,
    now: Timestamp,
) -> Result<Vec<Command>, KvError> {
    let mut due = Vec::new();
    // The change comes first, so that the end of a pause sends no mail to the old server.
    if state.has(|it| matches!(it, Kind::ServerChange { .. }))
        && let Some(change) = server_change::waiting(view, domain)?
        && change.is_due(view, domain, now)?
    {
        due.push(Command::ReviewServerChange {
            domain: domain.clone(),
        });
    }
    if state.has(|it| matches!(it, Kind::Paused { .. })) {
        let policy = query::policy(view, domain)?;
        let is_bounded = state.has(|it| *it == Kind::BoundReached(Bound::Notices));
        let is_due = |pause: Pause| {
            let waits = is_bounded && pause.announced.is_none() && now < pause.until;
            !waits && pause.review_at(policy.notify_after) <= now
        };
        if policy.pause().is_some_and(is_due) {
            due.push(Command::ReviewPause {
                domain: domain.clone(),
            });
        }
    }
    Ok(due)
}
