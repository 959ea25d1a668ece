//! Plans: what customers pay for.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{
    Command, EXTRA_STEPS_MAX, KvError, KvRead, PLAN_NAME_BYTES_MAX, PRICE_MAX, Plan, PlanChange,
    PolicyChange, QUOTA_BYTES_MAX, Refusal, query,
};
use holdfast_mail::Domain;

use crate::domains::change::Change;
use crate::domains::lifetime::{Scope, Shortened};
use crate::domains::settings::SETTINGS;
use crate::domains::settings::commit::SettingsChange;
use crate::{Error, Person};

/// A new plan, or a change of one. A field of `change` that is `None` keeps its value.
#[derive(Default)]
pub struct PlanRequest {
    pub name: String,
    pub change: PlanChange,
    /// If not, the plan must exist.
    pub is_new: bool,
    /// A shorter lifetime applies to queued mail without a grace.
    pub expire_now: bool,
    pub dry_run: bool,
}

/// Adds or changes a plan, and says what that does to queued mail.
pub fn set<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    wanted: PlanRequest,
) -> BoxFuture<'a, Result<Option<Shortened>, Error>> {
    Box::pin(async move {
        let PlanRequest { name, change, .. } = wanted;
        let known = query::plan(&cluster.view(), &name)?;
        check(&name, &change, known.as_ref())?;
        if wanted.is_new && change.currency.is_none() {
            return Err(Error::wrong("a new plan needs a currency, such as EUR"));
        }
        // The ledger checks this, but a dry run does not reach the ledger.
        if wanted.dry_run && known.is_some() == wanted.is_new {
            return Err(known
                .map_or(Refusal::UnknownPlan, |_| Refusal::PlanExists)
                .into());
        }
        let ends_only_a_grace =
            wanted.expire_now && known.is_some() && change == PlanChange::default();
        let command = (!ends_only_a_grace).then(|| Command::SetPlan {
            name: name.clone(),
            change,
            must_be_new: wanted.is_new,
            must_exist: !wanted.is_new,
        });
        let change = SettingsChange {
            scope: Scope::Plan(name),
            commands: Vec::from_iter(command),
            expire_now: wanted.expire_now,
            dry_run: wanted.dry_run,
        };
        change.commit(cluster, person).await
    })
}

/// Checks what the ledger checks too, with errors that say what to run.
fn check(name: &str, change: &PlanChange, known: Option<&Plan>) -> Result<(), Error> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    // `--plan none` removes a domain from its plan.
    let is_name = !name.is_empty() && name != "none" && name.chars().all(is_plain);
    if !is_name || name.len() > PLAN_NAME_BYTES_MAX {
        return Err(Error::wrong(format!(
            "{name:?} is not a valid name for a plan: use 1 to {PLAN_NAME_BYTES_MAX} letters, digits and ._-"
        )));
    }
    let is_beyond = |number: Option<u64>, max| number.is_some_and(|number| number > max);
    if is_beyond(change.price, PRICE_MAX) || is_beyond(change.step_price, PRICE_MAX) {
        return Err(Error::wrong(format!(
            "a price is at most {PRICE_MAX} in the currency's minor unit"
        )));
    }
    if is_beyond(change.quota_bytes, QUOTA_BYTES_MAX)
        || is_beyond(change.step_bytes, QUOTA_BYTES_MAX)
    {
        return Err(Error::wrong(format!(
            "a quota is at most {QUOTA_BYTES_MAX} bytes"
        )));
    }
    let Some(currency) = &change.currency else {
        return Ok(());
    };
    if currency.len() != 3 || !currency.bytes().all(|byte| byte.is_ascii_uppercase()) {
        return Err(Error::wrong(format!(
            "{currency:?} is not a currency such as EUR (ISO 4217)"
        )));
    }
    // A new currency for one price would change the other price from 5.00 EUR to 5.00 USD.
    match known {
        Some(plan)
            if plan.currency != *currency
                && (change.price.is_none()
                    || plan.step_price > 0 && change.step_price.is_none()) =>
        {
            Err(Error::wrong(format!(
                "the plan's prices are in {}; to change the currency, name all its prices",
                plan.currency
            )))
        }
        _ => Ok(()),
    }
}

/// The command that changes the domain's plan, if `change` asks for that. What the ledger would refuse is refused here,
/// so that no domain is added without its plan.
pub fn subscription(
    view: &dyn KvRead,
    domain: &Domain,
    change: &Change,
) -> Result<Option<Command>, Error> {
    let plan = change.plan.clone();
    let extra_steps = change.extra_steps;
    if plan.is_none() && extra_steps.is_none() && !change.follow_plan {
        return Ok(None);
    }
    if extra_steps.is_some_and(|steps| steps > EXTRA_STEPS_MAX) {
        return Err(Error::wrong(format!(
            "a domain has at most {EXTRA_STEPS_MAX} extra steps"
        )));
    }
    let old = query::subscription(view, domain)?;
    let name = plan
        .clone()
        .or(old.map(|(plan, _)| plan))
        .unwrap_or_default();
    let of = query::plan(view, &name)?;
    if of.is_none() && !name.is_empty() {
        return Err(Refusal::UnknownPlan.into());
    }
    let has_steps = of.is_some_and(|plan| plan.step_bytes > 0);
    if extra_steps.is_some_and(|steps| steps > 0) && !has_steps {
        return Err(Refusal::NoSteps.into());
    }
    Ok(Some(Command::Subscribe {
        domain: domain.clone(),
        plan,
        extra_steps,
        follow: change.follow_plan,
    }))
}

/// The sentence that names the settings in `own` whose values differ from those of the plan, and so override it.
/// `None`: there are none, or there is no such plan.
pub fn overrides(
    view: &dyn KvRead,
    plan: &str,
    extra_steps: u32,
    own: &PolicyChange,
) -> Result<Option<String>, KvError> {
    Ok(query::plan(view, plan)?.and_then(|plan| overrides_of(&plan, extra_steps, own)))
}

fn overrides_of(plan: &Plan, extra_steps: u32, own: &PolicyChange) -> Option<String> {
    let of_plan = PolicyChange {
        quota_bytes: Some(plan.quota_with(extra_steps).unwrap_or(0)),
        ..plan.settings()
    };
    let named = Vec::from_iter(SETTINGS.iter().filter_map(|setting| {
        let (own, of_plan) = (setting.text(own)?, setting.text(&of_plan)?);
        (own != of_plan).then(|| format!("{} {own} (plan: {of_plan})", setting.flag()))
    }));
    (!named.is_empty()).then(|| {
        format!(
            "The domain's own settings override the plan {}: {}.",
            plan.name,
            named.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_price_keeps_its_currency_unless_all_prices_change() {
        let known = basic();
        let change = |currency: &str, price, step_price| PlanChange {
            currency: Some(currency.to_owned()),
            price,
            step_price,
            ..PlanChange::default()
        };
        let check = |change: &PlanChange| check("basic", change, Some(&known));
        check(&change("EUR", Some(1), None)).unwrap();
        check(&change("USD", Some(1), Some(1))).unwrap();
        for half in [change("USD", Some(1), None), change("USD", None, Some(1))] {
            let why = check(&half).unwrap_err().why;
            assert!(why.contains("prices are in EUR"), "{why}");
        }
        assert!(check(&change("eur", Some(1), Some(1))).is_err());
        assert!(check(&change("EUR", Some(PRICE_MAX + 1), None)).is_err());
    }

    #[test]
    fn only_own_settings_that_differ_from_the_plan_are_named_as_overrides() {
        const DAY_MS: u64 = 86_400_000;
        let plan = Plan {
            lifetime_ms: 30 * DAY_MS,
            quota_bytes: Some(1000),
            ..basic()
        };
        let own = PolicyChange {
            lifetime_ms: Some(14 * DAY_MS),
            // The plan's quota with two steps.
            quota_bytes: Some(1002),
            // The plan does not set this.
            delay_ms: Some(DAY_MS),
            ..PolicyChange::default()
        };
        assert_eq!(
            overrides_of(&plan, 2, &own).unwrap(),
            "The domain's own settings override the plan basic: lifetime 14d (plan: 30d)."
        );
        assert_eq!(overrides_of(&plan, 2, &PolicyChange::default()), None);
    }

    fn basic() -> Plan {
        Plan {
            inboxes: true,
            further: PolicyChange::default(),
            grace: None,
            keep_finished_ms: 0,
            has_keep_finished: false,
            send_recipients: 0,
            name: "basic".to_owned(),
            currency: "EUR".to_owned(),
            price: 500,
            quota_bytes: None,
            quota_messages: None,
            step_bytes: 1,
            step_price: 100,
            mx_hosts: 0,
            lifetime_ms: 0,
            full_for_good: false,
            probe_ms: 0,
            ping: false,
            domains: 0,
        }
    }
}
