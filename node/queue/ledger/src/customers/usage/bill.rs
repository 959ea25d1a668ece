//! What a month costs: the whole amount, and the days on each plan at each price.
//!
//! A running order pays the last price of its last plan in the month. When billing ends, the row records the price of
//! that moment, so that no later change of the plan reaches the bill.

use holdfast_mail::Timestamp;
use holdfast_proto::ledger::{Price, Stay, UsageRow};

use crate::customers::plan::prices::{self, Prices};
use crate::{KvError, KvRead, Month};

/// What a whole month on a plan costs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bill {
    pub plan: String,
    pub extra_steps: u32,
    /// ISO 4217.
    pub currency: String,
    /// The amount, in minor units of the currency.
    pub amount: u64,
}

/// Days in a row on one plan at one price. The day of a change counts for the new plan or price, and a last day counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanDays {
    /// The month's first day is 1.
    pub first_day: u32,
    pub days: u32,
    pub bill: Bill,
}

impl Bill {
    fn new(plan: &str, extra_steps: u32, price: &Price) -> Self {
        Self {
            plan: plan.to_owned(),
            extra_steps,
            currency: price.currency.clone(),
            amount: prices::amount(price, extra_steps),
        }
    }

    fn has_price(&self, price: &Price) -> bool {
        self.currency == price.currency && self.amount == prices::amount(price, self.extra_steps)
    }
}

/// Begins a period on a plan today. Call this before `row.plan` changes.
pub(super) fn begin_period(row: &mut UsageRow, now: Timestamp, plan: &str, extra_steps: u32) {
    let first_day = Month::containing(now).day_of(now);
    row.stays = stays(row);
    row.stays.retain(|it| it.first_day < first_day);
    let last = row.stays.last();
    if last.is_none_or(|it| it.plan != plan || it.extra_steps != extra_steps) {
        row.stays.push(Stay {
            first_day,
            plan: plan.to_owned(),
            extra_steps,
            final_price: None,
        });
    }
}

/// Ends billing after today, unless it has ended already.
pub(super) fn end_period(row: &mut UsageRow, now: Timestamp, final_price: Option<Price>) {
    row.stays = stays(row);
    if row.stays.last().is_some_and(|it| !it.plan.is_empty()) {
        row.stays.push(Stay {
            first_day: Month::containing(now).day_of(now) + 1,
            final_price,
            ..Stay::default()
        });
    }
}

fn stays(row: &UsageRow) -> Vec<Stay> {
    if row.stays.is_empty() && !row.plan.is_empty() {
        return vec![Stay {
            plan: row.plan.clone(),
            extra_steps: row.extra_steps,
            ..Stay::default()
        }];
    }
    row.stays.clone()
}

/// The price of the last day before `next` begins.
fn price_before<'a>(next: &'a Stay, prices: &'a Prices) -> &'a Price {
    let of_plan = prices.on(next.first_day.saturating_sub(1));
    next.final_price.as_ref().unwrap_or(of_plan)
}

/// `None`: the domain had no plan.
pub(super) fn of_month(
    kv: &dyn KvRead,
    month: Month,
    row: &UsageRow,
) -> Result<Option<Bill>, KvError> {
    let Some(prices) = Prices::read(kv, &row.plan, month)? else {
        return Ok(None);
    };
    let price = match row.stays.last() {
        Some(end) if end.plan.is_empty() => price_before(end, &prices),
        _ => &prices.last,
    };
    Ok(Some(Bill::new(&row.plan, row.extra_steps, price)))
}

/// The periods of the month up to today, in order.
pub(super) fn by_day(
    kv: &dyn KvRead,
    month: Month,
    now: Timestamp,
    row: &UsageRow,
) -> Result<Vec<PlanDays>, KvError> {
    let stays = stays(row);
    let end = month.days().min(month.day_of(now).saturating_add(1));
    let mut periods: Vec<PlanDays> = Vec::new();
    for (at, stay) in stays.iter().enumerate() {
        let Some(prices) = Prices::read(kv, &stay.plan, month)? else {
            continue;
        };
        let next = stays.get(at + 1);
        for day in stay.first_day..next.map_or(end, |next| next.first_day.min(end)) {
            let price = match next {
                Some(next) if next.first_day == day + 1 => price_before(next, &prices),
                _ => prices.on(day),
            };
            match periods.last_mut() {
                Some(period) if day > stay.first_day && period.bill.has_price(price) => {
                    period.days += 1
                }
                _ => periods.push(PlanDays {
                    first_day: day + 1,
                    days: 1,
                    bill: Bill::new(&stay.plan, stay.extra_steps, price),
                }),
            }
        }
    }
    Ok(periods)
}
