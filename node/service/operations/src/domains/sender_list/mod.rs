//! The sender list: operators block and allow senders, sender domains and client networks.
//!
//! `typed.rs` reads an entry, and `guards.rs` refuses or warns of those that would hit more mail than a person means.
//! `ledger/src/mail/sender_list/queries.rs` says which entry decides about a message.

mod guards;
#[cfg(test)]
mod tests;
mod typed;

use std::collections::HashSet;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{
    Command, KvError, KvRead, ListedSender, Refusal, SENDER_ENTRIES_MAX, SENDERS_PER_COMMAND_MAX,
    SenderEntry, level, query,
};
use holdfast_mail::address::has_part;
use holdfast_mail::readable::{count, grouped, some_of};
use holdfast_mail::{Domain, Timestamp};

use crate::domains::names;
use crate::{Error, Fix, Person};

/// The senders that a sentence names. The others are counted.
const NAMED_MAX: usize = 5;

/// The warnings of one change. The others are counted.
const WARNINGS_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenderAction {
    Block,
    Allow,
    Remove,
}

/// A change of the list, as a person has typed it.
pub struct SenderRequest {
    pub action: SenderAction,
    pub senders: Vec<String>,
    /// The recipients' domain. `None`: all domains.
    pub domain: Option<String>,
    /// `None`: the entries do not expire.
    pub lasts: Option<Duration>,
    pub dry_run: bool,
}

/// What a change has done, or would do.
#[derive(Debug)]
pub struct SenderChange {
    action: SenderAction,
    /// The entries that are added, replaced or removed.
    pub senders: Vec<ListedSender>,
    pub domain: Option<Domain>,
    pub until: Option<Timestamp>,
    /// How many of the senders had an entry before.
    pub existing: u64,
    pub warnings: Vec<String>,
}

/// Checks all entries before it changes one.
pub fn change<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    request: SenderRequest,
) -> BoxFuture<'a, Result<SenderChange, Error>> {
    Box::pin(async move {
        let senders = parse_all(&request.senders).map_err(Error::unchanged)?;
        let domain = match &request.domain {
            Some(name) => Some(names::current_record(cluster, name).await?.name),
            None => None,
        };
        if request.action != SenderAction::Remove {
            (senders.iter().try_for_each(guards::refuse_too_wide)).map_err(Error::unchanged)?;
        }
        if request.action == SenderAction::Block {
            guards::refuse_own_nodes(cluster, &senders).await?;
        }
        cluster.read_barrier().await;
        let now = cluster.ledger_now();
        let wanted = SenderChange {
            action: request.action,
            senders,
            domain,
            until: request.lasts.map(|time| now.plus(time)),
            existing: 0,
            warnings: Vec::new(),
        };
        let change = cluster.read_long(move |view| Ok(wanted.plan(view, now)));
        let change = change.await??;
        if !request.dry_run {
            change.commit(cluster, person).await?;
        }
        Ok(change)
    })
}

/// The senders in their order, each once.
fn parse_all(texts: &[String]) -> Result<Vec<ListedSender>, Error> {
    let senders = texts.iter().map(|text| typed::parse(text));
    let mut senders = senders.collect::<Result<Vec<_>, _>>()?;
    if senders.is_empty() {
        return Err(Error::wrong("no address, domain or network is given"));
    }
    let mut seen = HashSet::new();
    senders.retain(|sender| seen.insert(sender.clone()));
    Ok(senders)
}

impl SenderChange {
    /// Compares the change with the list.
    fn plan(mut self, view: &dyn KvRead, now: Timestamp) -> Result<Self, Error> {
        if query::level(view)? < level::SENDER_LIST {
            return Err(Refusal::NotFinalized.into());
        }
        let domain = self.domain.as_ref();
        let (mut listed, mut unlisted) = (HashSet::new(), Vec::new());
        for sender in &self.senders {
            if query::sender_entry(view, domain, sender, now)?.is_some() {
                listed.insert(sender.clone());
            } else {
                unlisted.push(sender.to_string());
            }
        }
        self.existing = listed.len() as u64;
        if self.action == SenderAction::Remove {
            let missing = format!(
                "the list for {} has no entry for {}",
                self.scope(),
                some_of(&unlisted, NAMED_MAX)
            );
            if listed.is_empty() {
                let fix = self.where_listed(view, now)?;
                return Err(Error::not_found(missing).operator_fix(fix));
            }
            self.warnings
                .extend((!unlisted.is_empty()).then_some(missing));
            self.senders.retain(|sender| listed.contains(sender));
        } else if query::sender_entry_count(view, domain)? + unlisted.len() as u64
            > SENDER_ENTRIES_MAX
        {
            return Err(Refusal::SenderListFull.into());
        }
        self.warnings.extend(guards::warnings(view, &self, now)?);
        if self.warnings.len() > WARNINGS_MAX {
            let others = self.warnings.drain(WARNINGS_MAX..).count() as u64;
            self.warnings.push(count(others, "more warning"));
        }
        Ok(self)
    }

    /// Advice for a removal that has found nothing. Usually it names the wrong domain.
    fn where_listed(&self, view: &dyn KvRead, now: Timestamp) -> Result<String, KvError> {
        let wanted: HashSet<_> = self.senders.iter().collect();
        for entry in query::sender_entries(view, None, now) {
            let SenderEntry { sender, domain, .. } = entry?;
            if wanted.contains(&sender) {
                return Ok(match domain {
                    Some(name) => format!("{sender} has an entry for {name}: add --domain {name}"),
                    None => format!("{sender} has an entry for all domains: leave out --domain"),
                });
            }
        }
        Ok("see the entries: holdfast sender list".to_owned())
    }

    fn commands(&self) -> impl Iterator<Item = Command> + Send {
        self.senders.chunks(SENDERS_PER_COMMAND_MAX).map(|part| {
            let domain = self.domain.clone();
            let senders = part.iter().map(ToString::to_string).collect();
            match self.action {
                SenderAction::Remove => Command::UnlistSenders { domain, senders },
                action => Command::ListSenders {
                    domain,
                    senders,
                    is_allowed: action == SenderAction::Allow,
                    until_ms: self.until.map_or(0, |until| until.0),
                },
            }
        })
    }

    async fn commit(&self, cluster: &Cluster, person: &Person) -> Result<(), Error> {
        for (part, command) in self.commands().enumerate() {
            match person.execute(cluster, command).await {
                Ok(()) => {}
                Err(error) if part == 0 => return Err(error),
                Err(error) => {
                    let done = grouped((part * SENDERS_PER_COMMAND_MAX) as u64);
                    let why = format!("the first {done} entries were changed; {}", error.brief());
                    return Err(Error::unfinished(why).with(Fix::RepeatToFinish));
                }
            }
        }
        Ok(())
    }

    fn scope(&self) -> &str {
        self.domain.as_ref().map_or("all domains", Domain::as_str)
    }

    /// The change and its effect on mail, in sentences.
    pub fn lines(&self, is_dry_run: bool) -> Vec<String> {
        let verb = match (self.action, is_dry_run) {
            (SenderAction::Block, false) => "Blocked",
            (SenderAction::Block, true) => "Would block",
            (SenderAction::Allow, false) => "Allowed",
            (SenderAction::Allow, true) => "Would allow",
            (SenderAction::Remove, false) => "Removed",
            (SenderAction::Remove, true) => "Would remove",
        };
        let senders = Vec::from_iter(self.senders.iter().map(describe));
        let senders = some_of(&senders, NAMED_MAX);
        let until = self.until.map(|it| format!(" until {}", it.minute()));
        let (scope, until) = (self.scope(), until.unwrap_or_default());
        let mut lines = vec![format!("{verb} for {scope}{until}: {senders}.")];
        let has_sender = (self.senders.iter()).any(|it| !matches!(it, ListedSender::Network(_)));
        let effects: &[&str] = match self.action {
            SenderAction::Remove => return lines,
            SenderAction::Block => &["A block rejects new mail with 550. Queued mail stays."],
            SenderAction::Allow if has_sender => &[
                "Allowed mail skips the spam filters and blocklists.",
                "An allowed sender must pass SPF or DKIM.",
            ],
            SenderAction::Allow => &["Allowed mail skips the spam filters and blocklists."],
        };
        lines.push(effects.join(" "));
        if self.existing > 0 {
            let earlier = count(self.existing, "earlier entry");
            lines.push(format!("This replaces {earlier}."));
        }
        lines
    }
}

fn describe(sender: &ListedSender) -> String {
    match sender {
        ListedSender::Address(_) => sender.to_string(),
        ListedSender::Domain(_) => format!("{sender} (with subdomains)"),
        ListedSender::Network(_) => format!("clients at {sender}"),
    }
}

/// Whether the entry allows a sender in vain, because a block covers it.
pub fn is_overridden(
    view: &dyn KvRead,
    entry: &SenderEntry,
    now: Timestamp,
) -> Result<bool, KvError> {
    let senders = std::slice::from_ref(&entry.sender);
    let covering = query::covering_sender_entries(view, entry.domain.as_ref(), senders, now)?;
    Ok(entry.is_allowed && covering.iter().any(|other| !other.is_allowed))
}

/// Which entries a person wants to see.
#[derive(Clone, Default)]
pub struct SenderSearch {
    /// Only the entries that apply to this domain: its own, and those for all domains.
    pub domain: Option<Domain>,
    /// A part of an entry's sender or domain.
    pub text: String,
}

impl SenderSearch {
    /// Up to `limit` entries after `after`.
    pub fn page(
        &self,
        view: &dyn KvRead,
        after: Option<&SenderEntry>,
        limit: usize,
        now: Timestamp,
    ) -> Result<Vec<SenderEntry>, KvError> {
        let is_wanted = |entry: &SenderEntry| {
            let applies = self.domain.is_none() || entry.domain.is_none();
            (applies || entry.domain == self.domain)
                && (has_part(&entry.sender.to_string(), &self.text)
                    || (entry.domain.as_ref()).is_some_and(|it| has_part(it.as_str(), &self.text)))
        };
        query::sender_entries(view, after, now)
            .filter(|entry| entry.as_ref().map_or(true, is_wanted))
            .take(limit)
            .collect()
    }
}
