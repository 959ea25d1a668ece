//! Commits changed settings of a domain or a plan, after checking what they do to the lifetime of queued mail.

use holdfast_context::Cluster;
use holdfast_ledger::{Command, Refusal, level};

use crate::domains::lifetime::{self, Scope, Shortened};
use crate::{Error, Fix, Person};

pub(crate) struct SettingsChange {
    pub(crate) scope: Scope,
    /// The commands of each log entry.
    pub(crate) entries: Vec<Vec<Command>>,
    /// A shorter lifetime applies to queued mail at once, without the day of grace.
    pub(crate) expire_now: bool,
    pub(crate) dry_run: bool,
}

impl SettingsChange {
    /// Proposes the entries one after the other, and returns what they do to queued mail.
    pub(crate) async fn commit(
        mut self,
        cluster: &Cluster,
        person: &Person,
    ) -> Result<Option<Shortened>, Error> {
        // The ledger would refuse a command above its feature level too, but only after applying the earlier ones.
        let is_too_new = |command: &Command| command.level() > cluster.level();
        if self.entries.iter().flatten().any(is_too_new) {
            return Err(Refusal::NotFinalized.into());
        }
        if self.expire_now && cluster.level() >= level::GRACE {
            self.entries.push(vec![match self.scope.clone() {
                Scope::Domain(domain) => Command::EndGrace { domain },
                Scope::Plan(name) => Command::EndPlanGrace { name },
            }]);
        }
        let shortened = lifetime::foresee(cluster, self.scope, self.entries.concat()).await?;
        let refusal = shortened.as_ref().and_then(Shortened::refusal);
        if let Some(why) = refusal.filter(|_| !self.expire_now) {
            return Err(Error::conflict(why).with(Fix::ExpireNow));
        }
        for commands in self.entries.into_iter().filter(|_| !self.dry_run) {
            person.propose_together(cluster, commands).await?;
        }
        Ok(shortened)
    }
}
