//! What a shorter queue lifetime does to the mail that is queued already, in numbers and in words.
//!
//! For a day after such a change, the *grace*, the ledger keeps the mail that would expire. Each change is run through
//! [`foresee`] before it is proposed. So a change and its dry run say the same, and a mistaken change cannot end mail
//! in the cases that have no grace.

pub(crate) mod dry_run;

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{Command, GRACE_TIME, KvError, KvRead, Policy};
use holdfast_mail::readable::{count, span_in_words};
use holdfast_mail::{Domain, Sentence, Timestamp};

use dry_run::DryRun;

/// Whose queue lifetime changes.
#[derive(Clone, Debug)]
pub enum Scope {
    /// A domain and the hosts below it.
    Domain(Domain),
    /// The domains that have their lifetime from this plan.
    Plan(String),
}

/// The queued and refused mail that was accepted under a longer lifetime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shortened {
    pub messages: u64,
    pub domains: u64,
    /// The messages that only the grace keeps.
    pub in_grace: u64,
    /// The messages that the change makes expire within a day, because no grace keeps them.
    pub ending: u64,
    pub lifetime: Duration,
    /// The lifetime before the change. `None`: unlimited.
    pub before: Option<Duration>,
    /// When the first message expires. `None`: at once.
    pub first: Option<Timestamp>,
    pub grace_until: Option<Timestamp>,
    is_of_plan: bool,
}

/// What the commands would do to the lifetime of queued mail. It includes a grace that is running already.
pub async fn foresee(
    cluster: &Cluster,
    scope: Scope,
    commands: Vec<Command>,
) -> Result<Option<Shortened>, KvError> {
    if let Scope::Domain(domain) = &scope
        && query::charged(&cluster.view(), domain)?.messages == 0
    {
        return Ok(None);
    }
    let now = cluster.ledger_now();
    let read = move |view: &dyn KvRead| Shortened::by(view, &scope, &commands, now);
    cluster.read_long(read).await
}

impl Shortened {
    /// The mail of a domain whose grace is running.
    pub fn running(
        view: &dyn KvRead,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<Option<Self>, KvError> {
        if query::grace(view, domain, now)?.is_none() {
            return Ok(None);
        }
        Self::by(view, &Scope::Domain(domain.clone()), &[], now)
    }

    fn by(
        view: &dyn KvRead,
        scope: &Scope,
        commands: &[Command],
        now: Timestamp,
    ) -> Result<Option<Self>, KvError> {
        let now = now.max(query::now(view)?);
        let after = DryRun::run(view, commands, now)?;
        let mut found = Self {
            before: Some(Duration::ZERO),
            first: Some(Timestamp(u64::MAX)),
            is_of_plan: matches!(scope, Scope::Plan(_)),
            ..Self::default()
        };
        let mut owners = BTreeSet::new();
        for (queue, owner) in queues(view, scope)? {
            let (old, new) = (query::policy(view, &queue)?, query::policy(&after, &queue)?);
            let counted = found.messages;
            found.add(view, &queue, &old, &new, now)?;
            owners.extend((found.messages > counted).then_some(owner));
        }
        found.domains = owners.len() as u64;
        found.first = found.first.filter(|first| *first > now);
        Ok((found.messages > 0).then_some(found))
    }

    /// Adds the mail of one domain or host, if its lifetime is shorter than it was.
    fn add(
        &mut self,
        view: &dyn KvRead,
        queue: &Domain,
        old: &Policy,
        new: &Policy,
        now: Timestamp,
    ) -> Result<(), KvError> {
        let running = old.grace.filter(|grace| grace.until() > now);
        let before = running.map_or(old.lifetime, |grace| longer(grace.lifetime, old.lifetime));
        let is_below = |other: Option<Duration>| new.lifetime != longer(new.lifetime, other);
        let Some(lifetime) = new.lifetime.filter(|_| is_below(before)) else {
            return Ok(());
        };
        let earlier = running.filter(|_| !is_below(old.lifetime));
        let since = earlier.map_or(now, |grace| grace.since);
        let grace = new.grace.filter(|grace| grace.until() > now);
        let without_grace = Policy {
            grace: None,
            ..*new
        };
        visit_expirable(view, queue, |row| {
            // A message's id contains the time at which its content began to arrive, so no envelope has to be read.
            let received_at = row.message.at();
            if received_at > since {
                return;
            }
            let [former_end, end, bare_end] = [old, new, &without_grace]
                .map(|policy| row.expires_at(policy, received_at))
                .map(|end| end.unwrap_or(Timestamp(u64::MAX)));
            self.messages += 1;
            self.in_grace += u64::from(end > bare_end);
            self.ending += u64::from(end < former_end.min(now.plus(GRACE_TIME)));
            self.lifetime = lifetime;
            self.before = longer(self.before, before);
            self.first = self.first.min(Some(end));
            self.grace_until = self.grace_until.max(grace.map(|grace| grace.until()));
        })
    }

    /// Describes the effect for operators and customers. The sentences are true before and after the change.
    pub fn sentences(&self) -> Vec<Sentence> {
        let of_domains = if self.is_of_plan {
            format!(" of {}", count(self.domains, "domain"))
        } else {
            String::new()
        };
        let messages = count(self.messages, "queued message");
        let effect = format!("A {} affects {messages}{of_domains}.", self.change());
        let mut says = vec![Sentence::from(effect)];
        if let Some(until) = self.grace_until.filter(|_| self.in_grace > 0) {
            let kept = count(self.in_grace, "message");
            let grace = format!("A one-day grace period keeps {kept} from expiring, until ");
            says.push(Sentence::from(grace) + until + " at the latest.");
        }
        let first = match self.first {
            Some(first) => Sentence::from("The first expires at ") + first + ".",
            None => "The first expires at once.".into(),
        };
        if self.ending > 0 {
            let ending = count(self.ending, "message");
            let end = format!("Without a grace period, it expires {ending} within a day. ");
            says.push(Sentence::from(end) + first);
        } else if self.in_grace == 0 {
            says.push(first);
        }
        says
    }

    /// Why the change is not made, unless a person asks that the mail expires now.
    pub fn refusal(&self) -> Option<String> {
        (self.ending > 0).then(|| {
            format!(
                "a {} would make {} expire at once or within a day, and this change gives no grace period; \
                 nothing was changed",
                self.change(),
                count(self.ending, "queued message")
            )
        })
    }

    fn change(&self) -> String {
        let before = self
            .before
            .map_or_else(|| "one without end".to_owned(), span_in_words);
        format!(
            "queue lifetime of {} instead of {before}",
            span_in_words(self.lifetime)
        )
    }
}

/// `None` is a lifetime without end.
fn longer(a: Option<Duration>, b: Option<Duration>) -> Option<Duration> {
    Some(a?.max(b?))
}

/// The domains and hosts in the scope that may have mail, each with the domain that it belongs to.
fn queues(view: &dyn KvRead, scope: &Scope) -> Result<Vec<(Domain, Domain)>, KvError> {
    if let Scope::Domain(domain) = scope
        && query::subdomain_counts(view, domain)?.1 == 0
    {
        return Ok(vec![(domain.clone(), domain.clone())]);
    }
    let mut found = Vec::new();
    for queue in query::domains_with_mail(view, None, usize::MAX)? {
        if matches!(scope, Scope::Domain(domain) if !queue.as_str().ends_with(domain.as_str())) {
            continue;
        }
        let owner = query::parent_domain(view, &queue)?.unwrap_or_else(|| queue.clone());
        let is_meant = match scope {
            Scope::Domain(domain) => owner == *domain,
            Scope::Plan(name) => {
                query::subscription(view, &owner)?.is_some_and(|(plan, _)| plan == *name)
                    && query::own_policy(view, &owner)?.lifetime_ms.is_none()
            }
        };
        found.extend(is_meant.then_some((queue, owner)));
    }
    Ok(found)
}

/// Visits each message that can expire once, also if it is queued for one recipient and refused for another.
fn visit_expirable(
    view: &dyn KvRead,
    queue: &Domain,
    mut visit: impl FnMut(&QueueEntry),
) -> Result<(), KvError> {
    let mut seen = BTreeSet::new();
    for read in [query::queued, query::refused_after] {
        for row in query::in_order(None, |after, limit| read(view, queue, after, limit)) {
            let row = row?;
            if seen.insert(row.seq) {
                visit(&row);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
