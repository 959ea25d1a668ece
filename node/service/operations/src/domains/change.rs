//! Adds a domain, or changes its primary, its route, its settings and its plan.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, Order, PolicyChange, Refusal, level, query};
use holdfast_mail::Domain;

use super::consequences;
use super::contract::{orders, retired};
use super::explain::{BY_MX, primary_text};
use super::lifetime::{Scope, Shortened};
use super::names::{checked_primary, parse};
use super::route::{Plan, RouteChange};
use super::settings::commit::SettingsChange;
use crate::provider::plans;
use crate::{Error, Person};

/// A change of one domain. A field with its default value changes nothing.
#[derive(Default)]
pub struct Change {
    pub name: String,
    /// The primary as people type it. Empty: no change, or `mx` for a new domain.
    pub primary: String,
    pub route: RouteChange,
    pub policy: PolicyChange,
    /// An empty name takes the domain off its plan.
    pub plan: Option<String>,
    pub extra_steps: Option<u32>,
    /// Removes the domain's own settings that a plan has too.
    pub follow_plan: bool,
    pub must_be_new: bool,
    pub must_exist: bool,
    /// A shorter lifetime applies to queued mail without a grace.
    pub expire_now: bool,
    pub dry_run: bool,
}

/// What was committed, or would be.
pub enum Changed {
    Order(Box<Order>),
    Domain {
        name: String,
        primary: String,
        shortened: Option<Shortened>,
        /// Sentences about the mail that it moves or ends, and the links that it ends.
        consequences: Vec<String>,
    },
}

pub fn set<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    change: Change,
) -> BoxFuture<'a, Result<Changed, Error>> {
    Box::pin(async move {
        let domain = parse(cluster, &change.name)?;
        if let Some(order) = query::order(&cluster.view(), &domain)? {
            if !change.route.is_empty() {
                return Err(Refusal::NotProven.into());
            }
            let order = orders::change(cluster, person, order, change).await?;
            return Ok(Changed::Order(Box::new(order)));
        }
        let known = query::domain(&cluster.view(), &domain)?;
        let subscribe = plans::subscription(&cluster.view(), &domain, &change)?;
        let typed = match change.primary.as_str() {
            "" if known.is_none() && !change.must_exist => {
                default_primary(&domain, &change.policy)?
            }
            typed => typed,
        };
        let (name, new_primary) = match typed {
            "" => (change.name, None),
            typed => (
                domain.to_string(),
                Some(checked_primary(cluster, &domain, typed).await?),
            ),
        };
        let primary = match (&new_primary, &known) {
            (Some((primary, _)), _) => primary_text(primary),
            (None, Some(record)) => primary_text(&record.primary),
            (None, None) => return Err(Refusal::UnknownDomain.into()),
        };
        // The ledger checks this, but a dry run does not reach the ledger.
        if known.is_none() && change.dry_run && change.must_exist {
            return Err(Refusal::UnknownDomain.into());
        }
        let plan = Plan {
            domain: &domain,
            primary: new_primary,
            route: change.route,
            must_be_new: change.must_be_new,
            must_exist: change.must_exist,
        };
        let planned = plan.make(cluster, change.dry_run).await?;
        let primary = if planned.new.by_mx {
            BY_MX.to_owned()
        } else {
            primary
        };
        let mut commands = planned.commands;
        commands.extend(set_policy(cluster, &domain, change.policy)?);
        commands.extend(subscribe);
        if known.is_none() && cluster.level() >= level::FIRST_PRIMARIES {
            let domain = domain.clone();
            commands.push(Command::NoteFirstPrimary { domain });
        }
        // The plan has waited for the newest state.
        if !change.must_exist {
            retired::refuse_reuse(&cluster.view(), &domain, !change.must_be_new)?;
        }
        let consequences = consequences::of_domain(cluster, &domain, &commands).await?;
        let change = SettingsChange {
            scope: Scope::Domain(domain),
            commands,
            expire_now: change.expire_now,
            dry_run: change.dry_run,
        };
        let shortened = change.commit(cluster, person).await?;
        Ok(Changed::Domain {
            name,
            primary,
            shortened,
            consequences,
        })
    })
}

/// The primary of a new domain for which none is named.
fn default_primary(domain: &Domain, policy: &PolicyChange) -> Result<&'static str, Error> {
    if policy.first_mx() {
        return Err(Error::wrong(format!(
            "the nodes are the first MX of {domain}, so its MX records cannot name its server. Name it with --primary"
        )));
    }
    Ok(BY_MX)
}

/// Suspends or resumes a domain. While it is suspended, new mail is deferred and queued mail does not expire.
pub async fn suspend(
    cluster: &Cluster,
    person: &Person,
    name: &str,
    suspended: bool,
) -> Result<(), Error> {
    let domain = parse(cluster, name)?;
    let command = Command::Suspend { domain, suspended };
    person.execute(cluster, command).await
}

fn set_policy(
    cluster: &Cluster,
    domain: &Domain,
    mut change: PolicyChange,
) -> Result<Option<Command>, Error> {
    let old = query::policy(&cluster.view(), domain)?;
    change.at_host.take_if(|at_host| !*at_host && !old.at_host);
    if cluster.level() < level::EXPLICIT_CHOICES {
        // Nodes of level 10 do not know this field, so it is left out if it changes nothing.
        change.ask_primary.take_if(|asks| *asks == old.ask_primary);
    }
    let domain = domain.clone();
    Ok((change != PolicyChange::default()).then_some(Command::SetPolicy { domain, change }))
}
