//! `holdfast domain add` and `domain set`.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_admin_proto::{
    Domain as Shown, DomainAndRouteSetRequest, DomainSetRequest, RouteSetRequest, Shortened,
};
use holdfast_mail::address::to_unicode;
use holdfast_operations::domains::by_primary::PrimarySelector;
use holdfast_operations::domains::state::quota::Limit;
use holdfast_proto::ledger::Policy;
use serde_json::{Value, json};

use super::flags::{self, Settings};
use super::route::{self, Route, RouteChange};
use super::selection::parse_primary;
use super::shortened::{self, EXPIRE_NOW, NO_GRACE, YES};
use crate::client::{self, Client, by_name};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

#[derive(Args, Debug)]
pub(crate) struct NewDomain {
    /// The domain
    pub(crate) name: String,
    /// Where its mail is delivered; `mx`: to the hosts that its MX records list before ours [unless set: mx; a first MX
    /// needs a host]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) primary: Option<String>,
    #[command(flatten)]
    pub(crate) settings: Settings<false>,
    #[command(flatten)]
    pub(crate) subscription: Subscription,
    /// For a host below another domain: its queued mail gets a shorter --lifetime now
    #[arg(long)]
    pub(crate) expire_now: bool,
    /// Only check whether it is possible
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[arg(long, help = YES)]
    pub(crate) yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct SetDomains {
    /// The domain
    #[arg(required_unless_present = "with_primary")]
    pub(crate) name: Option<String>,
    /// Instead of one domain, all domains that have this primary now. Without a port: at any port. It shows the
    /// changes, and asks unless you add --yes
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_primary)]
    #[arg(conflicts_with_all = ["name", "remove_issuer", "keep_private_addresses"])]
    with_primary: Option<PrimarySelector>,
    #[command(flatten)]
    change: DomainChange,
}

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct DomainChange {
    #[arg(skip)]
    pub(crate) name: String,
    /// Where its mail is delivered; `mx`: to the hosts that its MX records list before ours
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with = "to")]
    pub(crate) primary: Option<String>,
    #[command(flatten)]
    pub(crate) settings: Settings<false>,
    #[command(flatten)]
    pub(crate) subscription: Subscription,
    #[arg(long, help = EXPIRE_NOW)]
    pub(crate) expire_now: bool,
    /// Only check whether it is possible
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Confirm a --lifetime below one hour, and the changes of --with-primary
    #[arg(long)]
    pub(crate) yes: bool,
    /// Turn off the customer's single sign-on, and end its sessions. Only the customer can turn it on again
    #[arg(long, conflicts_with_all = ["dry_run", "expire_now"])]
    pub(crate) remove_issuer: bool,
    /// Send sign-in links again to the private addresses that a removed account entered. One of them could be that
    /// account's own
    #[arg(long, conflicts_with_all = ["dry_run", "expire_now", "remove_issuer"])]
    pub(crate) keep_private_addresses: bool,
    #[command(flatten, next_help_heading = "The route to the primary")]
    pub(crate) route: Route,
}

/// A domain's plan; omitted settings are unchanged.
#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(crate) struct Subscription {
    /// The domain's plan, or `none`. The domain's own settings override those of the plan
    #[arg(long, value_name = "NAME")]
    pub(crate) plan: Option<String>,
    /// Steps of extra quota, on top of what the plan includes
    #[arg(long, value_name = "N")]
    pub(crate) extra_steps: Option<u32>,
    /// Forget the domain's own --quota, --quota-messages, --lifetime, --keep-finished, --when-full, --probe, --ping and
    /// --send-recipients, and all else that its plan sets, so that the plan's values apply
    #[arg(long, conflicts_with_all = flags::of_plans())]
    pub(crate) follow_plan: bool,
}

/// Whether the domain must exist before the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Existence {
    Must,
    MustNot,
    Either,
}

impl DomainChange {
    pub(super) fn check_names_a_change(&self, failed: &str) -> Result<(), Failure> {
        if self.names_nothing() && !self.expire_now {
            return Err(Failure::new(failed, "no change was specified")
                .exit(Exit::Usage)
                .fix("see `holdfast domain set --help`"));
        }
        Ok(())
    }

    fn names_nothing(&self) -> bool {
        self.names_only_route() && self.route == Route::default()
    }

    fn names_only_route(&self) -> bool {
        self.primary.is_none()
            && self.settings == Settings::default()
            && self.subscription == Subscription::default()
    }
}

pub(super) async fn add(
    client: &mut Client,
    asked: NewDomain,
    output: Output,
) -> Result<(), Failure> {
    let asked = DomainChange {
        name: asked.name,
        primary: asked.primary,
        settings: asked.settings,
        subscription: asked.subscription,
        expire_now: asked.expire_now,
        dry_run: asked.dry_run,
        yes: asked.yes,
        remove_issuer: false,
        keep_private_addresses: false,
        route: Route::default(),
    };
    set_and_print(client, &asked, Existence::MustNot, "added", output).await?;
    if asked.dry_run || output.is_json() {
        return Ok(());
    }
    super::dns::print_changes(client, &asked.name, output).await
}

pub(super) async fn modify(
    client: &mut Client,
    asked: SetDomains,
    output: Output,
) -> Result<(), Failure> {
    if let Some(primary) = &asked.with_primary {
        return super::change_many::run(client, primary, &asked.change, output).await;
    }
    let asked = &DomainChange {
        name: asked.name.unwrap_or_default(),
        ..asked.change
    };
    if asked.remove_issuer || asked.keep_private_addresses {
        return change_inboxes(client, asked, output).await;
    }
    asked.check_names_a_change(&format!("{} was not changed", asked.name))?;
    set_and_print(client, asked, Existence::Must, "changed", output).await?;
    if asked.subscription.plan.is_none() || asked.dry_run || output.is_json() {
        return Ok(());
    }
    // A plan can include more MX hosts.
    let after = client::answer("", client.domain_get(by_name(&asked.name))).await;
    let state = after.ok().and_then(|it| it.state);
    if state.is_some_and(|it| it.missing_mx_hosts.is_empty() && !it.listed_mx_hosts.is_empty()) {
        return Ok(());
    }
    super::dns::print_changes(client, &asked.name, output).await
}

async fn change_inboxes(
    client: &mut Client,
    asked: &DomainChange,
    output: Output,
) -> Result<(), Failure> {
    let name = &asked.name;
    let failed = format!("{name} was not changed");
    if !asked.names_nothing() {
        let flag = if asked.remove_issuer {
            "--remove-issuer"
        } else {
            "--keep-private-addresses"
        };
        return Err(Failure::new(
            failed,
            format!("{flag} cannot be combined with another change"),
        )
        .exit(Exit::Usage)
        .fix("use two commands"));
    }
    let (domain, text) = if asked.remove_issuer {
        let domain = client::answer(&failed, client.domain_remove_issuer(by_name(name))).await?;
        (
            domain,
            format!("Single sign-on of {name} is off, and its sessions have ended."),
        )
    } else {
        let kept = client.domain_keep_private_addresses(by_name(name));
        (
            client::answer(&failed, kept).await?,
            format!("The private addresses of {name} are kept, and get sign-in links again."),
        )
    };
    output.result("domain/v1", &super::as_json(&domain), &text)
}

/// Adds or changes a domain and its route. Settings that `asked` does not name stay as they are.
pub(crate) async fn set(
    client: &mut Client,
    asked: &DomainChange,
    known: Existence,
) -> Result<Shown, Failure> {
    let verb = if known == Existence::MustNot {
        "added"
    } else {
        "set"
    };
    let failed = format!("{} was not {verb}", asked.name);
    let route = checked_route(asked, &failed)?;
    set_checked(client, asked, route, known, &failed).await
}

/// Checks what needs no node, and returns the change of the route if there is one.
pub(super) fn checked_route(
    asked: &DomainChange,
    failed: &str,
) -> Result<Option<RouteSetRequest>, Failure> {
    shortened::check_unit(failed, asked.settings.0.lifetime_ms, asked.yes)?;
    let names_route = asked.route != Route::default();
    let route = names_route.then(|| route::request(&asked.name, &asked.route, failed));
    route.transpose()
}

/// `route` is from [`checked_route`].
pub(super) async fn set_checked(
    client: &mut Client,
    asked: &DomainChange,
    route: Option<RouteSetRequest>,
    known: Existence,
    failed: &str,
) -> Result<Shown, Failure> {
    let domain = request(asked, known);
    let Some(route) = route else {
        return send(client, Some(domain), None, failed).await;
    };
    let before = client::answer(failed, client.domain_get(by_name(&asked.name))).await?;
    let new_primary = asked.primary.as_deref();
    let primary = Some(&before.primary[..]);
    let RouteChange { request, mut new } =
        RouteChange::ask(client, route, new_primary, primary, failed).await?;
    let route = Some(RouteSetRequest {
        dry_run: asked.dry_run,
        ..request
    });
    let domain = if asked.names_only_route() && !asked.expire_now {
        send(client, None, route, failed).await?;
        Shown {
            shortened: None,
            ..before
        }
    } else {
        send(client, Some(domain), route, failed).await?
    };
    // The dry run of the route did not know the new primary.
    if new_primary.is_some() && !asked.dry_run {
        let after = client::answer(failed, client.domain_get(by_name(&asked.name))).await;
        new = after.ok().and_then(|it| it.route).unwrap_or(new);
    }
    Ok(Shown {
        route: Some(new),
        ..domain
    })
}

/// Sends the changes of a domain and of its route, and returns the answer to the first.
///
/// A new primary goes with its route in one call. Between two calls, the new server would get the old login.
pub(super) async fn send(
    client: &mut Client,
    domain: Option<DomainSetRequest>,
    route: Option<RouteSetRequest>,
    failed: &str,
) -> Result<Shown, Failure> {
    if route.is_some() && domain.as_ref().is_some_and(|it| !it.primary.is_empty()) {
        let both = DomainAndRouteSetRequest { domain, route };
        return client::answer(failed, client.domain_and_route_set(both)).await;
    }
    let mut shown = Shown::default();
    let mut failed = failed.to_owned();
    if let Some(domain) = domain {
        shown = client::answer(&failed, client.domain_set(domain)).await?;
        failed = format!("the route of {} was not set", shown.name);
    }
    if let Some(route) = route {
        client::answer(&failed, client.route_set(route)).await?;
    }
    Ok(shown)
}

fn request(asked: &DomainChange, known: Existence) -> DomainSetRequest {
    DomainSetRequest {
        name: asked.name.clone(),
        primary: asked.primary.clone().unwrap_or_default(),
        policy: Some(asked.settings.0),
        must_be_new: known == Existence::MustNot,
        must_exist: known == Existence::Must,
        expire_now: asked.expire_now,
        dry_run: asked.dry_run,
        look_up_primary: true,
        ..of_plans(&asked.subscription)
    }
}

/// The part of a request that is about plans.
pub(super) fn of_plans(subscription: &Subscription) -> DomainSetRequest {
    DomainSetRequest {
        plan: subscription.plan.clone().map(|plan| match &plan[..] {
            "none" => String::new(),
            _ => plan,
        }),
        extra_steps: subscription.extra_steps,
        follow_plan: subscription.follow_plan,
        ..DomainSetRequest::default()
    }
}

async fn set_and_print(
    client: &mut Client,
    asked: &DomainChange,
    known: Existence,
    done: &str,
    output: Output,
) -> Result<(), Failure> {
    // The text output shows the old values beside the new ones.
    let before = if output.is_json() {
        None
    } else {
        client.domain_get(by_name(&asked.name)).await.ok()
    };
    let before = before.map(tonic::Response::into_inner);
    let domain = set(client, asked, known).await?;
    output.warn(Limit::Quota.warning(asked.settings.0.quota_bytes));
    if !domain.warning.is_empty() {
        eprintln!("warning: {}", output::plain(&domain.warning));
    }
    if output.is_json() && asked.dry_run {
        output.json("domain/v1", &dry_run_json(&domain, asked))?;
    } else if output.is_json() {
        let failed = format!(
            "{} was {done}, but its settings could not be read",
            asked.name
        );
        let value = changed_json(client, &asked.name, domain, &failed).await?;
        output.json("domain/v1", &value)?;
    } else if known != Existence::MustNot && asked.names_nothing() && domain.shortened.is_none() {
        output.line(NO_GRACE)?;
    } else {
        let name = with_dns_name(&domain.name);
        output.line(if asked.dry_run {
            format!("{name} could be {done}. Nothing was changed.")
        } else if known == Existence::MustNot {
            format!("{name} {done}; its primary is {}.", domain.primary)
        } else {
            format!("{name} {done}.")
        })?;
        for change in changes(before.as_ref(), &domain, asked) {
            output.line(format!("  {change}"))?;
        }
        output.lines(&domain.consequences)?;
        if let Some(shortened) = &domain.shortened {
            let set = format!("domain set {}", to_unicode(&domain.name));
            let undo = undo_options(
                before.as_ref(),
                &asked.subscription,
                asked.settings.0.lifetime_ms.is_some(),
                shortened,
            );
            output.lines(&shortened::lines(shortened, &set, &undo, !asked.dry_run))?;
        }
    }
    Ok(())
}

/// The JSON of a domain after a change, to which the node has given this `answer`.
pub(super) async fn changed_json(
    client: &mut Client,
    name: &str,
    answer: Shown,
    failed: &str,
) -> Result<Value, Failure> {
    let after = client::answer(failed, client.domain_get(by_name(name))).await?;
    let mut value = super::as_json(&after);
    value["shortened"] = shortened::as_json(answer.shortened.as_ref());
    value["dry_run"] = false.into();
    value["consequences"] = answer.consequences.into();
    Ok(value)
}

/// The options of `domain set` that bring the former lifetime back. `names_lifetime`: the change names --lifetime.
pub(super) fn undo_options(
    before: Option<&Shown>,
    asked: &Subscription,
    names_lifetime: bool,
    shortened: &Shortened,
) -> String {
    let hold = shortened::former_lifetime(shortened);
    let changes_plan = |before: &&Shown| {
        (asked.plan.as_ref()).is_some_and(|plan| *plan != super::or_none(&before.plan))
    };
    let Some(before) = before.filter(changes_plan) else {
        return hold;
    };
    let mut options = format!("--plan {}", super::or_none(&before.plan));
    if before.extra_steps > 0 {
        options.push_str(&format!(" --extra-steps {}", before.extra_steps));
    }
    let lifetime = |policy: Option<Policy>| policy.and_then(|policy| policy.lifetime_ms);
    let was_of_plan = lifetime(before.own).is_none()
        && lifetime(before.policy) == Some(shortened.lifetime_before_ms);
    if was_of_plan && !names_lifetime {
        return options;
    }
    format!("{options} {hold}")
}

/// One line for each given option, such as `quota: none -> 500 MB`.
pub(super) fn changes(before: Option<&Shown>, after: &Shown, asked: &DomainChange) -> Vec<String> {
    let old = before.and_then(|before| before.policy.as_ref());
    let old: BTreeMap<&str, String> = old
        .map(|old| flags::texts(old).collect())
        .unwrap_or_default();
    let mut changes = Vec::new();
    if let Some(before) = before.filter(|_| asked.primary.is_some()) {
        let mut problems = before.state.iter().flat_map(|state| &state.problems);
        let is_confirmed = before.primary == after.primary && problems.any(|it| it.word == "moved");
        changes.push(if is_confirmed {
            format!(
                "primary: {}, confirmed; it gets the queued mail",
                after.primary
            )
        } else {
            change_line("primary", Some(&before.primary), &after.primary)
        });
    }
    let own = before.and_then(|before| before.own).unwrap_or_default();
    let own = BTreeMap::from_iter(flags::texts(&own));
    for (name, new) in flags::texts(&asked.settings.0) {
        let old = old.get(name).map(String::as_str);
        // An own value overrides plans and later defaults, and some rules apply only while there is none.
        changes.push(if old == Some(&new) && !own.contains_key(name) {
            change_line(name, None, &format!("{new}, now set explicitly"))
        } else {
            change_line(name, old, &new)
        });
    }
    if let Some(plan) = &asked.subscription.plan {
        let old = before.map(|before| super::or_none(&before.plan));
        changes.push(change_line("plan", old.as_deref(), plan));
    }
    if let Some(steps) = asked.subscription.extra_steps {
        let old = before.map(|before| before.extra_steps.to_string());
        changes.push(change_line(
            "extra-steps",
            old.as_deref(),
            &steps.to_string(),
        ));
    }
    let routes = before
        .and_then(|before| before.route.as_ref())
        .zip(after.route.as_ref());
    if let Some((old, new)) = routes.filter(|_| asked.route != Route::default()) {
        let of_route = route::changes(old, new).into_iter();
        changes.extend(
            of_route.map(|(key, old, new)| change_line(&key.replace('_', "-"), Some(&old), &new)),
        );
        if asked.route.to.is_some() {
            let [old, new] = [old, new].map(|it| route::typed(&route::as_json(it)["to"]));
            changes.push(change_line("to", Some(&old), &new));
        }
    }
    if asked.subscription.follow_plan {
        changes.push("quota, lifetime and the like: those of its plan".to_owned());
    }
    changes
}

/// `quota: none -> 500 MB`.
pub(crate) fn change_line(name: &str, old: Option<&str>, new: &str) -> String {
    let name = holdfast_operations::domains::settings::flag_of(name);
    match old {
        Some(old) if old == new => format!("{name}: {new}, as before"),
        Some(old) => format!("{name}: {old} -> {new}"),
        None => format!("{name}: {new}"),
    }
}

/// The domain's name in Unicode, followed by its A-label form if that differs.
fn with_dns_name(name: &str) -> String {
    match to_unicode(name) {
        written if written == name => name.to_owned(),
        written => format!("{written} ({name} in the DNS)"),
    }
}

/// The JSON of a dry run. It has only the given settings, because the reply does not have the others.
pub(super) fn dry_run_json(domain: &Shown, asked: &DomainChange) -> Value {
    let mut value = json!({
        "name": domain.name,
        "unicode_name": to_unicode(&domain.name),
        "primary": domain.primary,
        "dry_run": true,
        "shortened": shortened::as_json(domain.shortened.as_ref()),
    });
    if asked.settings != Settings::default() {
        value["policy"] = flags::as_json(&asked.settings.0);
    }
    if asked.route != Route::default() {
        value["route"] = domain.route.as_ref().map(route::as_json).into();
    }
    if let Some(plan) = &asked.subscription.plan {
        value["plan"] = json!((plan != "none").then_some(plan));
    }
    if let Some(steps) = asked.subscription.extra_steps {
        value["extra_steps"] = steps.into();
    }
    if asked.subscription.follow_plan {
        value["follow_plan"] = true.into();
    }
    value["consequences"] = json!(domain.consequences);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_told_with_what_was_in_force_before() {
        let before = Shown {
            policy: Some(Policy {
                quota_bytes: Some(0),
                lifetime_ms: Some(432_000_000),
                keep_delivered_ms: Some(0),
                ..Policy::default()
            }),
            own: Some(Policy {
                lifetime_ms: Some(432_000_000),
                ..Policy::default()
            }),
            ..Shown::default()
        };
        let asked = DomainChange {
            name: "shop.example".into(),
            settings: Settings(Policy {
                quota_bytes: Some(500_000_000),
                keep_delivered_ms: Some(0),
                lifetime_ms: Some(432_000_000),
                ..Policy::default()
            }),
            subscription: Subscription {
                plan: Some("basic".into()),
                ..Subscription::default()
            },
            ..DomainChange::default()
        };
        assert_eq!(
            changes(Some(&before), &Shown::default(), &asked),
            [
                "lifetime: 5d, as before",
                "keep-delivered: none, now set explicitly",
                "quota: none -> 500 MB",
                "plan: none -> basic"
            ]
        );
        assert_eq!(
            changes(None, &Shown::default(), &asked),
            [
                "lifetime: 5d",
                "keep-delivered: none",
                "quota: 500 MB",
                "plan: basic"
            ]
        );
    }
}
