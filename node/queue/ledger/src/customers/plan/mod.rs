//! Plans: what customers pay for, and the defaults for their domains.
//!
//! The terms of a plan apply to everything that a domain's own policy does not set. The plan is read together with
//! the policy, so a changed plan applies to all its domains at once.
//!
//! A plan keeps its old terms, month by month. Its row stays after its removal for as long as a bill may need it.

pub(crate) mod apply;
pub(crate) mod prices;
pub(crate) mod queries;

use std::time::Duration;

use holdfast_proto::{ledger as proto, with_plan_settings};

use crate::customers::account::SEND_RECIPIENTS_DEFAULT;
use crate::mail::domain::policy::{
    KEEP_FINISHED_DEFAULT, LIFETIME_DEFAULT, PROBE_DEFAULT, changed,
};
use crate::{Grace, KvError, KvRead, row, tables};

/// The largest number of plans, including removed ones that are still on a bill. No price list is longer, and one
/// scan can read them all.
pub const PLANS_MAX: usize = 1_000;

/// Bytes of a plan's name. It fits on an invoice.
pub const PLAN_NAME_BYTES_MAX: usize = 64;

/// Steps of extra quota for one domain. The limit keeps amounts from overflowing.
pub const EXTRA_STEPS_MAX: u32 = 100_000;

/// Minor units of a price. This is much more than anyone charges, and low enough that amounts cannot overflow.
pub const PRICE_MAX: u64 = 1_000_000_000_000;

/// Bytes of a plan's quota or of one step: 1 EiB. Sums saturate at `u64::MAX`.
pub const QUOTA_BYTES_MAX: u64 = 1 << 60;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub name: String,
    /// ISO 4217.
    pub currency: String,
    /// The price per month, in minor units of the currency.
    pub price: u64,
    /// `None`: no limit.
    pub quota_bytes: Option<u64>,
    /// `None`: no limit.
    pub quota_messages: Option<u64>,
    /// The size of one step of extra quota. Zero: there are none.
    pub step_bytes: u64,
    pub step_price: u64,
    /// The number of the cluster's hosts in the domain's MX records. Zero: the default.
    pub mx_hosts: u32,
    /// Whether the plan's domains may turn on inboxes.
    pub inboxes: bool,
    /// Zero: no end.
    pub lifetime_ms: u64,
    pub full_for_good: bool,
    /// How often a primary is checked.
    pub probe_ms: u64,
    /// Whether an unreachable primary is pinged.
    pub ping: bool,
    /// How long mail that ends undelivered can be redelivered.
    pub keep_finished_ms: u64,
    /// Whether the plan sets `keep_finished_ms`, instead of using the default.
    pub has_keep_finished: bool,
    /// Outside recipients of an account in an hour. Zero: no limit.
    pub send_recipients: u64,
    /// The settings that a plan has only if it sets them.
    pub further: proto::Policy,
    /// The last time that the lifetime became shorter.
    pub grace: Option<Grace>,
    /// The number of domains with this plan.
    pub domains: u64,
}

/// A change to a plan. Only the given fields change. `ledger.proto` describes the units and the defaults.
pub use proto::Plan as PlanChange;

impl Plan {
    /// `None`: the plan was removed, or has no terms.
    pub(crate) fn from_row(name: &str, row: &proto::PlanRow) -> Option<Self> {
        let terms = row.terms.last().filter(|_| row.removed_month == 0)?;
        Some(Self {
            domains: row.domains,
            grace: row.grace.map(Grace::from_row),
            ..Self::from_terms(name, terms.plan.clone().unwrap_or_default())
        })
    }

    fn from_terms(name: &str, plan: proto::Plan) -> Self {
        let limit = |number: Option<u64>| number.filter(|number| *number > 0);
        let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(0);
        Self {
            further: further(&plan),
            name: name.to_owned(),
            currency: plan.currency.unwrap_or_default(),
            price: plan.price.unwrap_or(0),
            quota_bytes: limit(plan.quota_bytes),
            quota_messages: limit(plan.quota_messages),
            step_bytes: plan.step_bytes.unwrap_or(0),
            step_price: plan.step_price.unwrap_or(0),
            mx_hosts: plan.mx_hosts.unwrap_or(0),
            inboxes: plan.inboxes.unwrap_or(true),
            lifetime_ms: plan.lifetime_ms.unwrap_or(ms(LIFETIME_DEFAULT)),
            full_for_good: plan.full_for_good.unwrap_or(false),
            probe_ms: plan.probe_ms.unwrap_or(ms(PROBE_DEFAULT)),
            ping: plan.ping.unwrap_or(false),
            has_keep_finished: plan.keep_finished_ms.is_some(),
            keep_finished_ms: plan.keep_finished_ms.unwrap_or(ms(KEEP_FINISHED_DEFAULT)),
            send_recipients: plan.send_recipients.unwrap_or(SEND_RECIPIENTS_DEFAULT),
            grace: None,
            domains: 0,
        }
    }

    pub fn quota_with(&self, extra_steps: u32) -> Option<u64> {
        let extra = self.step_bytes.saturating_mul(extra_steps.into());
        Some(self.quota_bytes?.saturating_add(extra))
    }

    /// The settings that the plan's domains inherit.
    pub fn settings(&self) -> proto::Policy {
        self.fill(proto::Policy::default(), 0)
    }

    /// Adds the plan's values for everything that the domain's own policy does not set.
    pub(crate) fn fill(&self, own: proto::Policy, extra_steps: u32) -> proto::Policy {
        let limit = |number: Option<u64>| Some(number.unwrap_or(0));
        proto::Policy {
            lifetime_ms: own.lifetime_ms.or(Some(self.lifetime_ms)),
            quota_bytes: own.quota_bytes.or(limit(self.quota_with(extra_steps))),
            quota_messages: own.quota_messages.or(limit(self.quota_messages)),
            full_for_good: own.full_for_good.or(Some(self.full_for_good)),
            probe_ms: own.probe_ms.or(Some(self.probe_ms)),
            ping: own.ping.or(Some(self.ping)),
            keep_finished_ms: own.keep_finished_ms.or(Some(self.keep_finished_ms)),
            send_recipients: own.send_recipients.or(Some(self.send_recipients)),
            ..with_plan_settings!(own, self.further, Option::or)
        }
    }
}

/// The settings that every plan decides, with their defaults.
pub fn settings_of_every_plan() -> proto::Policy {
    Plan::from_terms("", proto::Plan::default()).settings()
}

/// The settings in these terms that not every plan has.
pub(crate) fn further(terms: &proto::Plan) -> proto::Policy {
    let set = with_plan_settings!(proto::Policy::default(), terms);
    proto::Policy {
        lifetime_ms: None,
        keep_finished_ms: None,
        quota_bytes: None,
        quota_messages: None,
        full_for_good: None,
        probe_ms: None,
        ping: None,
        send_recipients: None,
        ..set
    }
}

/// Removes from `own` the settings that the plan decides.
pub(crate) fn follow(own: proto::Policy, plan: Option<&Plan>) -> proto::Policy {
    fn unless<T>(own: Option<T>, of_plan: Option<T>) -> Option<T> {
        own.filter(|_| of_plan.is_none())
    }
    with_plan_settings!(
        own,
        plan.map_or_else(settings_of_every_plan, Plan::settings),
        unless
    )
}

/// The queue lifetime in these terms. `None`: no end.
pub(crate) fn lifetime(terms: &proto::Plan) -> Option<Duration> {
    let lifetime = terms
        .lifetime_ms
        .map_or(LIFETIME_DEFAULT, Duration::from_millis);
    (!lifetime.is_zero()).then_some(lifetime)
}

pub(crate) fn plan_row(kv: &dyn KvRead, name: &str) -> Result<Option<proto::PlanRow>, KvError> {
    row::get(kv, &tables::plan(name))
}

/// The changed terms. `None` if a plan cannot have them.
pub(crate) fn changed_terms(old: proto::Plan, change: &PlanChange) -> Option<proto::Plan> {
    let new = changed(old, change);
    let currency = new.currency.as_deref().unwrap_or_default().as_bytes();
    let is_within = |number: Option<u64>, max| number.is_none_or(|number| number <= max);
    let sound = currency.len() == 3
        && currency.iter().all(u8::is_ascii_uppercase)
        && is_within(new.price, PRICE_MAX)
        && is_within(new.step_price, PRICE_MAX)
        && is_within(new.quota_bytes, QUOTA_BYTES_MAX)
        && is_within(new.step_bytes, QUOTA_BYTES_MAX);
    sound.then_some(new)
}

/// Whether the text can be a name. It must be usable in a command line, a table and an invoice.
pub(crate) fn is_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=PLAN_NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(plan: &PlanChange) -> Option<proto::Plan> {
        changed_terms(proto::Plan::default(), plan)
    }

    #[test]
    fn a_plan_has_a_currency_and_numbers_that_can_be_added_up() {
        let euro = || Some("EUR".to_owned());
        let plan = |currency, price, step_bytes| PlanChange {
            currency,
            price: Some(price),
            step_bytes: Some(step_bytes),
            ..PlanChange::default()
        };
        assert!(terms(&plan(euro(), PRICE_MAX, QUOTA_BYTES_MAX)).is_some());
        assert_eq!(terms(&plan(None, 1, 1)), None);
        assert_eq!(terms(&plan(Some("Eur".to_owned()), 1, 1)), None);
        assert_eq!(terms(&plan(euro(), PRICE_MAX + 1, 1)), None);
        assert_eq!(terms(&plan(euro(), 1, QUOTA_BYTES_MAX + 1)), None);
    }

    #[test]
    fn the_dearest_plan_with_the_most_steps_has_a_price_and_a_quota() {
        let dearest = terms(&PlanChange {
            currency: Some("EUR".to_owned()),
            price: Some(PRICE_MAX),
            quota_bytes: Some(QUOTA_BYTES_MAX),
            step_bytes: Some(QUOTA_BYTES_MAX),
            step_price: Some(PRICE_MAX),
            ..PlanChange::default()
        });
        let price = prices::price(dearest.as_ref().unwrap());
        let plan = Plan::from_terms("dearest", dearest.unwrap());
        let steps = u64::from(EXTRA_STEPS_MAX);
        assert_eq!(
            prices::amount(&price, EXTRA_STEPS_MAX),
            PRICE_MAX * (steps + 1)
        );
        assert_eq!(plan.quota_with(EXTRA_STEPS_MAX), Some(u64::MAX));
    }

    #[test]
    fn how_a_primary_is_watched_is_the_plans_unless_the_domain_says_otherwise() {
        let watched = terms(&PlanChange {
            currency: Some("EUR".to_owned()),
            probe_ms: Some(900_000),
            ping: Some(true),
            ..PlanChange::default()
        });
        let plan = Plan::from_terms("watched", watched.unwrap());
        let in_force = |own| {
            let filled = plan.fill(own, 0);
            (filled.probe_ms, filled.ping)
        };
        let own = proto::Policy {
            probe_ms: Some(60_000),
            ping: Some(false),
            ..proto::Policy::default()
        };
        let plans = (Some(900_000), Some(true));
        assert_eq!(in_force(proto::Policy::default()), plans);
        assert_eq!(in_force(own), (Some(60_000), Some(false)));
        assert_eq!(in_force(follow(own, None)), plans);
    }

    #[test]
    fn a_plan_without_a_quota_has_none_however_many_steps_are_added() {
        let free = terms(&PlanChange {
            currency: Some("EUR".to_owned()),
            step_bytes: Some(1),
            ..PlanChange::default()
        });
        assert_eq!(Plan::from_terms("free", free.unwrap()).quota_with(3), None);
    }

    #[test]
    fn a_name_is_one_word() {
        assert!(is_name("Premium-2.0_eu"));
        for text in ["", "two words", "a,b", "ü", "a\n", &"x".repeat(65)] {
            assert!(!is_name(text), "{text:?}");
        }
    }
}
