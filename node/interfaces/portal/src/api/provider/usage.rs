//! What domains used in a month, and what is to be paid for it.

use std::num::NonZeroUsize;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::query;
use holdfast_operations::accounts::operator_token::READ;
use holdfast_operations::domains::names;
use holdfast_operations::provider::usage::{self, UsageRows};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Operator, Owner, page_size, position, text};
use crate::Portal;
use crate::api::failure::Failure;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Month {
    /// As in `2027-01`. The default is this month.
    month: Option<String>,
    /// That of the order, as on the other routes.
    reference: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MonthPage {
    /// As in `2027-01`. The default is this month.
    month: Option<String>,
    after: Option<String>,
    limit: Option<NonZeroUsize>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct UsageList {
    month: String,
    /// The month has ended, and the figures are final.
    is_over: bool,
    days_in_month: u32,
    /// A line for each order of a name.
    usage: Vec<Usage>,
    /// For the next page. `null`: this is the last one.
    after: Option<String>,
}

#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Usage {
    domain: String,
    /// That of the order. `null`: it had none.
    reference: Option<String>,
    /// To charge by the day, instead of `amount`.
    days_on_plans: Vec<PlanDays>,
    plan: Option<String>,
    extra_steps: u32,
    currency: Option<String>,
    /// To be paid, in the smallest coins of the currency.
    amount: u64,
    accepted_messages: u64,
    accepted_bytes: u64,
    delivered_messages: u64,
    bounced_messages: u64,
    /// Dropped or discarded.
    discarded_messages: u64,
    /// By the accounts and inboxes of the domain.
    sent_messages: u64,
    sent_bytes: u64,
    /// The most mail that was stored at one time.
    peak_bytes: u64,
    /// The stored bytes, multiplied by days.
    byte_days: u64,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct DomainUsage {
    #[serde(flatten)]
    usage: Usage,
    days_in_month: u32,
}

/// Days in a row on one plan at one price. The day of a change counts for the new plan or price, and the day of a
/// cancellation counts.
#[derive(Serialize, JsonSchema)]
struct PlanDays {
    /// Of the month, from 1.
    first_day: u32,
    days: u32,
    plan: String,
    extra_steps: u32,
    currency: String,
    /// What a whole month costs, in the smallest coins.
    monthly_amount: u64,
}

impl From<holdfast_ledger::PlanDays> for PlanDays {
    fn from(period: holdfast_ledger::PlanDays) -> Self {
        let bill = period.bill;
        Self {
            first_day: period.first_day,
            days: period.days,
            plan: bill.plan,
            extra_steps: bill.extra_steps,
            currency: bill.currency,
            monthly_amount: bill.amount,
        }
    }
}

impl From<holdfast_ledger::Usage> for Usage {
    fn from(usage: holdfast_ledger::Usage) -> Self {
        let bill = usage.bill.as_ref();
        Self {
            domain: usage.domain.to_string(),
            reference: text(usage.reference),
            days_on_plans: usage.days.into_iter().map(PlanDays::from).collect(),
            plan: bill.and_then(|it| text(it.plan.clone())),
            extra_steps: bill.map_or(0, |it| it.extra_steps),
            currency: bill.and_then(|it| text(it.currency.clone())),
            amount: bill.map_or(0, |it| it.amount),
            accepted_messages: usage.accepted.messages,
            accepted_bytes: usage.accepted.bytes,
            delivered_messages: usage.delivered.messages,
            bounced_messages: usage.bounced.messages,
            discarded_messages: usage.discarded.messages,
            sent_messages: usage.sent.messages,
            sent_bytes: usage.sent.bytes,
            peak_bytes: usage.peak_bytes,
            byte_days: usage.byte_days,
        }
    }
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, MonthPage>,
) -> Result<Json<UsageList>, Failure> {
    let after = position(who.query.after.as_deref())?;
    let limit = page_size(who.query.limit);
    let (month, is_over) =
        usage::month(&portal.cluster.view(), &who.query.month.unwrap_or_default())?;
    let read = (portal.cluster).read_long(move |view| usage::page(view, month, after, limit));
    let UsageRows { rows, after } = read.await?;
    Ok(Json(UsageList {
        month: month.to_string(),
        is_over,
        days_in_month: month.days(),
        after: after.map(|it| it.to_string()),
        usage: rows.into_iter().map(Usage::from).collect(),
    }))
}

pub(super) async fn of_domain(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Month>,
    Path(domain): Path<String>,
) -> Result<Json<DomainUsage>, Failure> {
    let reference = who.query.reference;
    let view = portal.cluster.view();
    let (month, _) = usage::month(&view, &who.query.month.unwrap_or_default())?;
    let answer = |usage| {
        let days_in_month = month.days();
        Ok(Json(DomainUsage {
            usage,
            days_in_month,
        }))
    };
    // The order may have ended, and the name may have another owner.
    let lines = query::usage(&view, &names::parse(&portal.cluster, &domain)?, month)?;
    let is_present =
        query::reference(&view, &names::parse(&portal.cluster, &domain)?)? == reference;
    let mut of_order = lines
        .into_iter()
        .filter(|it| !it.reference.is_empty() && Some(&it.reference) == reference.as_ref());
    if let Some(line) = of_order.next_back().filter(|_| !is_present) {
        return answer(line.into());
    }
    Owner { reference }.check(&portal, &domain)?;
    let record = names::record(&portal.cluster, &domain)?;
    let name = record.name;
    let none = || Usage {
        domain: name.to_string(),
        reference: text(record.reference),
        ..Usage::default()
    };
    answer(query::own_usage(&view, &name, month)?.map_or_else(none, Usage::from))
}
