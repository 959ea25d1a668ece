//! Commits changed settings of a domain or a plan, after checking what they do to the lifetime of queued mail.

use holdfast_context::Cluster;
use holdfast_ledger::{Command, Refusal};

use crate::domains::lifetime::{self, Scope, Shortened};
use crate::{Error, Fix, Person};

pub(crate) struct SettingsChange {
    pub(crate) scope: Scope,
    /// They share one log entry, so a node that fails meanwhile cannot leave a domain without its settings.
    pub(crate) commands: Vec<Command>,
    /// A shorter lifetime applies to queued mail at once, without the day of grace.
    pub(crate) expire_now: bool,
    pub(crate) dry_run: bool,
}

impl SettingsChange {
    /// Proposes the commands, and returns what they do to queued mail.
    pub(crate) async fn commit(
        self,
        cluster: &Cluster,
        person: &Person,
    ) -> Result<Option<Shortened>, Error> {
        // The ledger would refuse a command above its feature level too, but only after applying the earlier ones.
        let is_too_new = |command: &Command| command.level() > cluster.level();
        if self.commands.iter().any(is_too_new) {
            return Err(Refusal::NotFinalized.into());
        }
        let mut entries = vec![self.commands];
        // This can end mail, so it is proposed only after the change has succeeded.
        if self.expire_now {
            entries.push(vec![match self.scope.clone() {
                Scope::Domain(domain) => Command::EndGrace { domain },
                Scope::Plan(name) => Command::EndPlanGrace { name },
            }]);
        }
        let shortened = lifetime::foresee(cluster, self.scope, entries.concat()).await?;
        let refusal = shortened.as_ref().and_then(Shortened::refusal);
        if let Some(why) = refusal.filter(|_| !self.expire_now) {
            return Err(Error::conflict(why).with(Fix::ExpireNow));
        }
        entries.retain(|commands| !commands.is_empty() && !self.dry_run);
        if holdfast_mail::mutant("domain-is-added-in-steps") {
            entries = entries.concat().into_iter().map(|it| vec![it]).collect();
        }
        for commands in entries {
            person.propose_together(cluster, commands).await?;
        }
        Ok(shortened)
    }
}
