//! `holdfast domain set --with-primary`: tries the change for each domain of a server, asks, and then makes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_admin_proto::{Domain as Shown, RouteSetRequest};
use holdfast_mail::address::to_unicode;
use holdfast_operations::domains::by_primary::PrimarySelector;
use holdfast_operations::domains::explain::BY_MX;
use holdfast_operations::domains::state::quota::Limit;

use super::change::{self, DomainChange, Existence};
use super::selection::{self, BulkRun, CHANGES_AT_A_TIME};
use super::shortened;
use crate::client::{self, Client, by_name};
use crate::failure::Failure;
use crate::output::confirm::{Stake, confirmed};
use crate::output::{self, Output};

const FAILED: &str = "no domain was changed";

/// The change for any domain.
struct Template {
    client: Client,
    asked: DomainChange,
    /// It has the secret, which standard input gives only once.
    route: Option<RouteSetRequest>,
}

/// What the change would do to one domain.
struct Trial {
    /// Such as `quota: none -> 500 MB`.
    changes: Vec<String>,
    /// What it does to the domain's mail.
    consequences: Vec<String>,
    warning: String,
    json: serde_json::Value,
}

pub(super) async fn run(
    client: &Client,
    primary: &PrimarySelector,
    asked: &DomainChange,
    output: Output,
) -> Result<(), Failure> {
    asked.check_names_a_change(FAILED)?;
    let template = Arc::new(Template {
        client: client.clone(),
        route: change::checked_route(asked, FAILED)?,
        asked: asked.clone(),
    });
    let changes_route = asked.primary.is_some() || template.route.is_some();
    let names = select(client, primary, changes_route, output).await?;
    output.warn(Limit::Quota.warning(asked.settings.0.quota_bytes));
    let (names, trials) = preview(&template, names, output).await?;
    let domains = output::count(names.len() as u64, "domain");
    let refusal = || trials.failure(FAILED.to_owned());
    if names.is_empty() || trials.is_unreachable() {
        return Err(refusal());
    }
    if asked.dry_run {
        output.remark(&format!("{domains} could be changed. Nothing was changed."));
        return trials.finish().map_err(|_| refusal());
    }
    output.warn(trials.reasons());
    let follows = format!("This changes {domains} with the primary {primary}.");
    if !asked.yes && !confirmed(FAILED, &follows, Stake::Mail)? {
        return output.line("Nothing was changed.");
    }
    let is_json = output.is_json();
    let work = |name| Arc::clone(&template).apply(name, is_json);
    let show = |_: &str, json: Option<_>| json.map_or(Ok(()), |it| output.json("domain/v1", &it));
    let run = BulkRun::of("changed", names, CHANGES_AT_A_TIME, work, show).await?;
    run.after(trials).finish()?;
    if !is_json {
        output.line(format!("{domains} changed."))?;
    }
    if asked.subscription.plan.is_some() {
        output.remark(
            "A plan can include more MX hosts. `holdfast domain list` shows the domains that lack records.",
        );
    }
    Ok(())
}

/// A host's new primary or route is not for the domains that follow their MX records. They would stop following them,
/// or take the host's login to their next MX.
async fn select(
    client: &Client,
    primary: &PrimarySelector,
    changes_route: bool,
    output: Output,
) -> Result<Vec<String>, Failure> {
    let all = selection::names(client, primary, FAILED, |_| true).await?;
    if !changes_route || *primary == PrimarySelector::ByMx {
        return Ok(all);
    }
    let named = selection::names(client, primary, FAILED, |it| it.primary != BY_MX).await?;
    if named.is_empty() {
        let why = format!(
            "all domains of {primary} have the primary {BY_MX}, and follow their MX records"
        );
        return Err(Failure::new(FAILED, why)
            .fix("change their MX records, or run the command for each domain by its name"));
    }
    if named.len() < all.len() {
        let others = output::count((all.len() - named.len()) as u64, "domain");
        output.remark(&format!(
            "This leaves out {others} with the primary {BY_MX}."
        ));
    }
    Ok(named)
}

/// Prints what would change. Returns the domains for which the change is possible.
async fn preview(
    template: &Arc<Template>,
    names: Vec<String>,
    output: Output,
) -> Result<(Vec<String>, BulkRun), Failure> {
    let mut possible = Vec::new();
    let mut changes = BTreeMap::<String, u64>::new();
    let mut warnings = BTreeSet::new();
    let work = |name| Arc::clone(template).try_out(name);
    let show = |name: &str, trial: Trial| {
        possible.push(name.to_owned());
        warnings.extend(output::non_empty(&trial.warning).map(output::plain));
        for change in trial.changes {
            *changes.entry(change).or_default() += 1;
        }
        match (output.is_json(), template.asked.dry_run) {
            (true, true) => output.json("domain/v1", &trial.json),
            (true, false) => Ok(()),
            (false, _) => (trial.consequences.iter())
                .try_for_each(|line| output.line(format!("{}: {line}", to_unicode(name)))),
        }
    };
    let verb = "tried without a change";
    let trials = BulkRun::of(verb, names, CHANGES_AT_A_TIME, work, show).await?;
    for (change, domains) in changes.iter().filter(|_| !output.is_json()) {
        output.line(format!("{change} ({})", output::count(*domains, "domain")))?;
    }
    output.warn(warnings);
    Ok((possible, trials))
}

impl Template {
    async fn send(&self, name: String, dry_run: bool) -> Result<(DomainChange, Shown), Failure> {
        let route = self.route.clone().map(|route| RouteSetRequest {
            domain: name.clone(),
            ..route
        });
        let asked = DomainChange {
            name,
            dry_run,
            ..self.asked.clone()
        };
        let client = &mut self.client.clone();
        let answer = change::set_checked(client, &asked, route, Existence::Must, FAILED).await?;
        Ok((asked, answer))
    }

    async fn try_out(self: Arc<Self>, name: String) -> Result<Trial, Failure> {
        let before = client::answer(FAILED, self.client.clone().domain_get(by_name(&name))).await?;
        let (asked, after) = self.send(name, true).await?;
        let mut consequences = after.consequences.clone();
        if let Some(mail) = &after.shortened {
            let names_lifetime = asked.settings.0.lifetime_ms.is_some();
            let undo =
                change::undo_options(Some(&before), &asked.subscription, names_lifetime, mail);
            let set = format!("domain set {}", to_unicode(&asked.name));
            consequences.extend(shortened::lines(mail, &set, &undo, false));
        }
        Ok(Trial {
            changes: change::changes(Some(&before), &after, &asked),
            consequences,
            json: change::dry_run_json(&after, &asked),
            warning: after.warning,
        })
    }

    async fn apply(
        self: Arc<Self>,
        name: String,
        is_json: bool,
    ) -> Result<Option<serde_json::Value>, Failure> {
        let (asked, answer) = self.send(name, false).await?;
        if !is_json {
            return Ok(None);
        }
        let json =
            change::changed_json(&mut self.client.clone(), &asked.name, answer, FAILED).await;
        let unread = "the domain was changed, but its settings could not be read";
        json.map(Some)
            .map_err(|failure| failure.because(vec![unread.to_owned()]))
    }
}
