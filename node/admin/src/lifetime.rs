//! The way of every change of a domain or a plan, because each can shorten the lifetime of queued mail.

use std::time::Duration;

use holdfast_ledger::{Command, Refusal};
use holdfast_proto::admin as wire;
use tonic::Status;

use super::{Admin, broken, refused};
use crate::domains::lifetime::{self, Scope, Shortened};

pub(super) struct Change {
    pub(super) scope: Scope,
    pub(super) commands: Vec<Command>,
    /// A shorter lifetime applies to queued mail without a grace.
    pub(super) expire_now: bool,
    pub(super) dry_run: bool,
}

/// Proposes the commands one after the other, and says what they do to queued mail.
pub(super) async fn make(
    admin: &Admin,
    mut change: Change,
) -> Result<Option<wire::Shortened>, Status> {
    let cluster = admin.cluster()?;
    // The ledger would refuse it too, but after the commands before it.
    let level = cluster.level();
    if change.commands.iter().any(|it| it.level() > level) {
        return Err(refused(&Refusal::NotFinalized));
    }
    if change.expire_now {
        let end = lifetime::end_grace(&cluster, &change.scope);
        change.commands.extend(end);
    }
    let shortened = lifetime::foresee(&cluster, change.scope, change.commands.clone()).await;
    let shortened = shortened.map_err(broken)?;
    let refusal = shortened.as_ref().and_then(Shortened::refusal);
    if let Some(why) = refusal.filter(|_| !change.expire_now) {
        return Err(Status::failed_precondition(format!(
            "{why}\nfix: if that mail should expire, add --expire-now"
        )));
    }
    if !change.dry_run {
        for command in change.commands {
            admin.propose(command).await?;
        }
    }
    Ok(shortened.as_ref().map(to_wire))
}

pub(super) fn to_wire(shortened: &Shortened) -> wire::Shortened {
    let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    wire::Shortened {
        messages: shortened.messages,
        domains: shortened.domains,
        in_grace: shortened.in_grace,
        ending: shortened.ending,
        lifetime_ms: ms(shortened.lifetime),
        lifetime_before_ms: shortened.before.map_or(0, ms),
        first_expires_ms: shortened.first.unwrap_or_else(holdfast_cluster::now).0,
        grace_until_ms: shortened.grace_until.map_or(0, |until| until.0),
        says: shortened.sentences(),
    }
}
