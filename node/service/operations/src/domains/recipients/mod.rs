//! The recipients for which a domain accepts mail, and changes to its list of them.

use std::collections::BTreeSet;

use futures::StreamExt;
use futures::future::BoxFuture;
use holdfast_cluster::ProposeError;
use holdfast_context::Cluster;
use holdfast_ledger::query::OpenList;
use holdfast_ledger::{
    Command, KvRead, Policy, PolicyChange, RECIPIENTS_MAX, RECIPIENTS_PER_COMMAND_MAX, Refusal,
    is_collapse, is_wipe, query,
};
use holdfast_mail::readable::count;
use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_recipient_files::{Difference, EVERYONE};
pub use holdfast_recipient_files::{NotARecipient, recipient as parse};
use holdfast_transport::primary::recipient_rule::RecipientRule;
use tokio::time::Instant;

use crate::audit::{commit, deadline, done};
use crate::{Error, Person};

/// The limit for one list in a request. It leaves room for duplicates.
pub const ENTRIES_MAX: usize = 2 * RECIPIENTS_MAX;

/// Which recipients a domain accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Mode {
    Any,
    Listed,
    /// The recipients that the primary confirms.
    Verify,
}

impl Mode {
    pub fn from_policy(policy: &Policy) -> Self {
        match (policy.verify, policy.listed_only) {
            (true, _) => Self::Verify,
            (false, true) => Self::Listed,
            (false, false) => Self::Any,
        }
    }

    pub fn name(self) -> &'static str {
        self.into()
    }

    pub fn named(name: &str) -> Option<Self> {
        name.parse().ok()
    }

    pub fn change(self) -> PolicyChange {
        PolicyChange {
            listed_only: Some(self == Self::Listed),
            verify: Some(self == Self::Verify),
            ..PolicyChange::default()
        }
    }
}

pub async fn set_mode(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    mode: Mode,
) -> Result<(), Error> {
    let (domain, change) = (domain.clone(), mode.change());
    person
        .execute(cluster, Command::SetPolicy { domain, change })
        .await
}

/// Chooses between 451 and 550 for a list that is on.
pub async fn set_unlisted(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    defers: bool,
) -> Result<(), Error> {
    let change = PolicyChange {
        defer_unlisted: Some(defers),
        ..PolicyChange::default()
    };
    let domain = domain.clone();
    person
        .execute(cluster, Command::SetPolicy { domain, change })
        .await
}

/// A change of a domain's list. The names are as [`parse`] returns them.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// These names are on the list afterwards, even if `remove` has them too.
    pub add: Vec<String>,
    pub remove: Vec<String>,
    /// Remove all old names.
    pub clear: bool,
    /// A person confirms that the names which the list loses, or has lost before, are no recipients.
    pub is_confirmed: bool,
}

impl Change {
    /// The change that makes this difference. Only `clear` tells the ledger that a whole list is replaced.
    pub fn from_difference(difference: &Difference, is_replacement: bool) -> Self {
        Self {
            add: difference.added.clone(),
            remove: difference.removed.clone(),
            clear: is_replacement && difference.kept == 0,
            is_confirmed: false,
        }
    }

    pub fn is_empty(&self) -> bool {
        !self.clear && self.add.is_empty() && self.remove.is_empty()
    }
}

/// The numbers of names that a change affects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    pub added: u64,
    pub removed: u64,
    pub kept: u64,
    /// The names that a mass removal took off the list, now or earlier. Their mail is accepted until a person confirms
    /// the removal.
    pub lost: u64,
    /// The names of a mass removal that this change confirms. Their mail is no longer accepted.
    pub confirmed: u64,
    /// The domain's new rule, if the change puts the list in force or ends that.
    pub new_rule: Option<RecipientRule>,
}

/// Explains [`Changed::new_rule`] to operators and customers, before or after the change.
pub fn new_rule_sentence(is_in_force: bool) -> &'static str {
    if is_in_force {
        "With this change the list takes effect, so it must have all mailboxes, groups and aliases."
    } else {
        "With this change the list no longer has an effect. In an outage, mail for invented addresses is accepted."
    }
}

/// Explains [`Changed::lost`] to operators and customers.
pub fn loss_sentence(names: u64) -> String {
    format!(
        "The list lost most of its names at once, as after a failed export. Mail for {} stays accepted until the \
         removal is confirmed.",
        count(names, "lost name")
    )
}

/// What [`change`] would do now.
pub async fn preview(
    cluster: &Cluster,
    domain: &Domain,
    change: &Change,
) -> Result<Changed, Error> {
    let domain = domain.clone();
    let change = change.clone();
    let read = move |view: &dyn KvRead| Ok(foresee(view, &domain, &change));
    cluster.read_long(read).await?
}

fn foresee(view: &dyn KvRead, domain: &Domain, change: &Change) -> Result<Changed, Error> {
    if query::domain(view, domain)?.is_none() {
        return Err(Refusal::UnknownDomain.into());
    }
    let listed = query::recipients(view, domain, None, usize::MAX)?;
    let listed: BTreeSet<String> = listed.into_iter().collect();
    let add = distinct(&change.add);
    let difference = Difference::between(&listed, &add, &distinct(&change.remove), change.clear);
    let lost = query::lost_names(view, domain, None, usize::MAX)?;
    let found = lost.iter().filter(|name| add.contains(*name)).count();
    let is_everyone = |names: &[String]| names.iter().any(|name| name == EVERYONE);
    let had_lost_wildcard = is_everyone(&lost);
    let removes_wildcard = is_everyone(&difference.removed);
    let has_wildcard = add.contains(EVERYONE) || listed.contains(EVERYONE) && !removes_wildcard;
    let [listed, removed, lost, found] =
        [listed.len(), difference.removed.len(), lost.len(), found].map(|names| names as u64);
    let is_replacement = change.clear && !add.is_empty();
    let is_loss = is_collapse(listed, removed, lost, found)
        || is_replacement && is_wipe(listed, removed, lost);
    let lost_after = lost - found + if is_loss { removed } else { 0 };
    let open = OpenList::of(
        difference.kept + difference.added.len() == 0,
        has_wildcard,
        !change.is_confirmed && (had_lost_wildcard || is_loss && removes_wildcard),
    );
    let confirmed = if change.is_confirmed { lost_after } else { 0 };
    Ok(Changed {
        added: difference.added.len() as u64,
        removed,
        kept: difference.kept as u64,
        lost: lost_after - confirmed,
        confirmed,
        new_rule: new_rule(view, domain, open)?,
    })
}

fn new_rule(
    view: &dyn KvRead,
    domain: &Domain,
    open: Option<OpenList>,
) -> Result<Option<RecipientRule>, Error> {
    let policy = query::policy(view, domain)?;
    let now = query::now(view)?.max(holdfast_cluster::now());
    let before = RecipientRule::read(view, domain, &policy, now)?;
    let after = RecipientRule::with_list(view, domain, &policy, open, now)?;
    Ok((before.list.is_in_force() != after.list.is_in_force()).then_some(after))
}

pub fn change<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    domain: &'a Domain,
    change: Change,
) -> BoxFuture<'a, Result<Changed, Error>> {
    Box::pin(async move {
        let until = deadline();
        // Another node may have added the domain or changed the list a moment ago.
        cluster.read_barrier().await;
        let mut changed = preview(cluster, domain, &change).await?;
        let is_confirmed = change.is_confirmed;
        if !change.is_empty() {
            propose(cluster, person, domain, change, until).await?;
        }
        let loss = query::loss(&cluster.view(), domain)?;
        match loss {
            Some(loss) if is_confirmed => {
                let domain = domain.clone();
                let lost_at = loss.at;
                let command = Command::ConfirmRecipients { domain, lost_at };
                commit(cluster, person.gives(command), until).await?;
                changed.confirmed = loss.names;
            }
            _ => changed.lost = loss.map_or(0, |loss| loss.names),
        }
        Ok(changed)
    })
}

/// Pieces of a long change that are proposed at once. With fewer, a distant quorum takes long. With more, new mail
/// waits.
const PIECES_AT_ONCE: usize = 16;

/// Changes the list in one entry, so that the ledger sees how much it loses.
async fn propose(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    mut change: Change,
    until: Instant,
) -> Result<(), Error> {
    if change.clear {
        change.remove.clear();
    }
    if change.add.len() + change.remove.len() <= RECIPIENTS_PER_COMMAND_MAX {
        let command = Command::SetRecipients {
            domain: domain.clone(),
            add: change.add,
            remove: change.remove,
            clear: change.clear,
        };
        return commit(cluster, person.gives(command), until)
            .await
            .map(drop);
    }
    if distinct(&change.add).len() > RECIPIENTS_MAX {
        return Err(Refusal::TooManyRecipients.into());
    }
    let import = cluster.new_id();
    let command = Command::ImportRecipients {
        domain: domain.clone(),
        import,
        clear: change.clear,
        added: change.add.len() as u64,
        removed: change.remove.len() as u64,
    };
    stage(cluster, domain, import, &change, until).await?;
    commit(cluster, person.gives(command), until)
        .await
        .map(drop)
}

/// Stores the names under the id of an import.
pub(crate) async fn stage(
    cluster: &Cluster,
    domain: &Domain,
    import: MessageId,
    change: &Change,
    until: Instant,
) -> Result<(), Error> {
    let staged = (0..)
        .zip(pieces(&change.add, &change.remove))
        .map(|(piece, (add, remove))| Command::StageRecipients {
            domain: domain.clone(),
            import,
            piece,
            add,
            remove,
        });
    let mut staged = futures::stream::iter(staged)
        .map(|piece| cluster.propose(piece, until))
        .buffer_unordered(PIECES_AT_ONCE);
    while let Some(reply) = staged.next().await {
        // A staged piece has no effect without the import.
        done(reply.map_err(|error| ProposeError::NotProposed(error.to_string()))?)?;
    }
    Ok(())
}

/// The names to add and to remove, in pieces that fit into a command.
fn pieces(add: &[String], remove: &[String]) -> Vec<(Vec<String>, Vec<String>)> {
    let added = add.chunks(RECIPIENTS_PER_COMMAND_MAX);
    let removed = remove.chunks(RECIPIENTS_PER_COMMAND_MAX);
    added
        .map(|names| (names.to_vec(), vec![]))
        .chain(removed.map(|names| (vec![], names.to_vec())))
        .collect()
}

/// The names in lower case, as the list has them.
fn distinct(names: &[String]) -> BTreeSet<String> {
    names.iter().map(|name| name.to_lowercase()).collect()
}

/// Confirms the mass removal at `lost_at`, so that its names are rejected. Returns their number.
pub async fn confirm_loss(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    lost_at: Timestamp,
) -> Result<u64, Error> {
    cluster.read_barrier().await;
    let Some(loss) = query::loss(&cluster.view(), domain)? else {
        return Err(Error::conflict("the list has no lost names"));
    };
    let domain = domain.clone();
    let command = Command::ConfirmRecipients { domain, lost_at };
    person.execute(cluster, command).await?;
    Ok(loss.names)
}

#[cfg(test)]
mod tests;
