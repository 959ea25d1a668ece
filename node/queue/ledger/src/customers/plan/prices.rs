//! What a plan has cost on each day. The day of a change has the new price.

use holdfast_mail::Timestamp;
use holdfast_proto::ledger::{self as proto, EarlierPrice, Price};

use super::plan_row;
use crate::{KvError, KvRead, Month};

/// A plan's prices in one month.
pub(crate) struct Prices {
    /// The oldest first, and at most one a day.
    earlier: Vec<EarlierPrice>,
    pub(crate) last: Price,
}

impl Prices {
    /// `None`: there is no such plan, nor a removed one.
    pub(crate) fn read(kv: &dyn KvRead, plan: &str, month: Month) -> Result<Option<Self>, KvError> {
        Ok(plan_row(kv, plan)?.and_then(|row| Self::from_row(&row, month)))
    }

    /// The first terms also apply to earlier months, because the plan could not be used before.
    fn from_row(row: &proto::PlanRow, month: Month) -> Option<Self> {
        let in_force = row.terms.iter().rfind(|terms| terms.from_month <= month.0);
        let terms = in_force.or(row.terms.first())?;
        let earlier = if terms.from_month == month.0 {
            terms.earlier_prices.clone()
        } else {
            Vec::new()
        };
        let last = terms.plan.as_ref().map(price).unwrap_or_default();
        Some(Self { earlier, last })
    }

    /// The month's first day is 0.
    pub(crate) fn on(&self, day: u32) -> &Price {
        let earlier = self.earlier.iter().find(|it| day < it.until_day);
        earlier
            .and_then(|it| it.price.as_ref())
            .unwrap_or(&self.last)
    }
}

/// The prices of this month before today, for a plan that gets the terms `new` now.
pub(super) fn before_today(
    row: &proto::PlanRow,
    now: Timestamp,
    new: &proto::Plan,
) -> Vec<EarlierPrice> {
    let month = Month::containing(now);
    let Some(Prices { mut earlier, last }) = Prices::from_row(row, month) else {
        return Vec::new();
    };
    let today = month.day_of(now);
    let last_since = earlier.last().map_or(0, |it| it.until_day);
    if last != price(new) && last_since < today {
        earlier.push(EarlierPrice {
            until_day: today,
            price: Some(last),
        });
    }
    earlier
}

/// The price of a month with additional steps, in minor units.
pub(crate) fn amount(price: &Price, extra_steps: u32) -> u64 {
    let extra = price.step.saturating_mul(extra_steps.into());
    price.base.saturating_add(extra)
}

pub(super) fn price(terms: &proto::Plan) -> Price {
    Price {
        currency: terms.currency().to_owned(),
        base: terms.price(),
        step: terms.step_price(),
    }
}
