//! What a change of a domain or a plan does to waiting mail and to inboxes. `lifetime/` does that for the queue lifetime.
//!
//! The sentences are true before and after the change, so a dry run prints the same.

use holdfast_context::Cluster;
use holdfast_ledger::customers::inbox::Reading;
use holdfast_ledger::{Command, KvError, KvRead, Policy, Probation, kept_for, query};
use holdfast_mail::readable::{count, span_in_words};
use holdfast_mail::{Domain, Timestamp};

use super::explain::{BY_MX, primary_text};
use super::feeds::silence;
use super::lifetime::dry_run::DryRun;
use crate::provider::plans;

pub(super) async fn of_domain(
    cluster: &Cluster,
    domain: &Domain,
    commands: &[Command],
) -> Result<Vec<String>, KvError> {
    if query::domain(&cluster.view(), domain)?.is_none() {
        return Ok(Vec::new());
    }
    let (domain, commands, now) = (domain.clone(), commands.to_vec(), cluster.ledger_now());
    cluster
        .read_long(move |view| sentences(view, &domain, &commands, now))
        .await
}

fn sentences(
    view: &dyn KvRead,
    domain: &Domain,
    commands: &[Command],
    now: Timestamp,
) -> Result<Vec<String>, KvError> {
    let after = DryRun::run(view, commands, now.max(query::now(view)?))?;
    let (old, new) = (query::policy(view, domain)?, query::policy(&after, domain)?);
    let mut says = Vec::new();
    let to = destination(&after, domain)?;
    let is_moved = to != destination(view, domain)?;
    let probation = shorter_probation(&old, &new, query::level(view)?);
    let waiting = if is_moved || probation.is_some() {
        waiting_mail(view, domain)?
    } else {
        None
    };
    if let Some(waiting) = waiting {
        says.extend(is_moved.then(|| format!("The new primary {to} gets {waiting}.")));
        if is_moved && new.keep_delivered_at(now) > old.keep_delivered {
            says.push(format!(
                "If that server is wrong, name the right one within a day, and run: holdfast mail redeliver --domain {} \
                 --delivered --since 1d",
                domain.to_unicode()
            ));
        }
        says.extend(probation.map(|when| {
            format!("The shorter probation affects {waiting}. Refused mail bounces {when}.")
        }));
    }
    let [old_login, new_login] = [
        query::route(view, domain)?.login,
        query::route(&after, domain)?.login,
    ];
    if let Some((user, _)) = old_login.filter(|_| is_moved && new_login.is_none()) {
        says.push(login_ends(domain, &user));
    }
    if is_moved
        && let Some((_, feed)) = silence::expected_feed(view, domain, &new)?
        && feed.server != to
    {
        says.push(format!(
            "Its list of recipients came from the feed of {}. If no feed updates it for a day, the domain shows \
             list_outdated.",
            feed.server
        ));
    }
    if commands
        .iter()
        .any(|it| matches!(it, Command::Subscribe { .. }))
    {
        let (plan, extra_steps) = query::subscription(&after, domain)?.unwrap_or_default();
        let own = query::own_policy(&after, domain)?;
        let overrides = plans::overrides(&after, &plan, extra_steps, &own)?;
        says.extend(overrides.map(|overrides| with_follow_plan(&overrides, domain)));
    }
    if old.inboxes == Reading::On && new.inboxes != Reading::On {
        says.push(inboxes_end(1, links(view, domain, now)?));
    }
    Ok(says)
}

/// Adds the command that ends the overrides to the sentence that names them.
pub fn with_follow_plan(overrides: &str, domain: &Domain) -> String {
    format!(
        "{overrides} To use the plan's values: holdfast domain set {} --follow-plan",
        domain.to_unicode()
    )
}

pub fn login_ends(domain: &impl std::fmt::Display, user: &str) -> String {
    format!(
        "The login {user} ends, because its secret was for the former primary. If the new one needs a login: holdfast \
         domain route {domain} --login USER --secret-file FILE"
    )
}

fn destination(view: &dyn KvRead, domain: &Domain) -> Result<String, KvError> {
    let record = query::domain(view, domain)?
        .filter(|_| !query::route(view, domain).is_ok_and(|it| it.by_mx));
    Ok(record.map_or_else(|| format!("`{BY_MX}`"), |it| primary_text(&it.primary)))
}

/// `3 queued messages and 1 refused message`. `None`: there are none.
fn waiting_mail(view: &dyn KvRead, domain: &Domain) -> Result<Option<String>, KvError> {
    let mut refused = query::in_order(None, |after, limit| {
        query::refused_after(view, domain, after, limit)
    });
    let numbers = [
        (query::pending(view, domain)?, "queued message"),
        (
            refused.try_fold(0, |number, row| row.map(|_| number + 1))?,
            "refused message",
        ),
    ];
    let parts = numbers.into_iter().filter(|(number, _)| *number > 0);
    let parts = Vec::from_iter(parts.map(|(number, what)| count(number, what)));
    Ok((!parts.is_empty()).then(|| parts.join(" and ")))
}

/// When refused mail bounces, if that is earlier than before.
fn shorter_probation(old: &Policy, new: &Policy, feature_level: u32) -> Option<String> {
    let Probation::For(probation) = new.probation else {
        return None;
    };
    if matches!(old.probation, Probation::For(before) if before <= probation) {
        return None;
    }
    let (usual, after_outage) = kept_for(probation, feature_level);
    let when = format!("{} after its first refusal", span_in_words(usual));
    Some(match (usual.is_zero(), after_outage.is_zero()) {
        (true, _) => "at its next refusal, also after an outage".to_owned(),
        (false, true) => format!("{when}, without the extra day after an outage"),
        (false, false) => when,
    })
}

/// What it ends if a plan no longer allows inboxes.
pub async fn of_plan_without_reading(
    cluster: &Cluster,
    plan: &str,
) -> Result<Option<String>, KvError> {
    let (plan, now) = (plan.to_owned(), cluster.ledger_now());
    let read = move |view: &dyn KvRead| {
        let (mut domains, mut all_links) = (0, 0);
        for record in query::all_domains(view) {
            let name = record?.name;
            if query::subscription(view, &name)?.is_some_and(|(of, _)| of == plan)
                && query::policy(view, &name)?.inboxes == Reading::On
            {
                domains += 1;
                all_links += links(view, &name, now)?;
            }
        }
        Ok((domains > 0).then(|| inboxes_end(domains, all_links)))
    };
    cluster.read_long(read).await
}

fn links(view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<u64, KvError> {
    let mut links = 0;
    for inbox in query::each_inbox(view, domain) {
        for key in &inbox?.keys {
            links += u64::from(query::key_end(view, domain, key)? > now);
        }
    }
    Ok(links)
}

fn inboxes_end(domains: u64, links: u64) -> String {
    format!(
        "This ends the inboxes of {}, and {} to them. The links do not come back with the right to read.",
        count(domains, "domain"),
        count(links, "link")
    )
}
