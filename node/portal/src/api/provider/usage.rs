//! What domains used in a month, and what is to be paid for it.

use std::num::NonZeroUsize;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_node::accounts::operator_token::READ;
use holdfast_node::admin::plans;
use holdfast_proto::admin as wire;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Operator, Owner, first_rows, page_size, position, text};
use crate::Portal;
use crate::failure::Failure;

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
    usage: Vec<Usage>,
    /// For the next page. `null`: this is the last one.
    after: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Usage {
    domain: String,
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
    /// The most mail that was stored at one time.
    peak_bytes: u64,
    /// The stored bytes, multiplied by days.
    byte_days: u64,
}

impl From<wire::Usage> for Usage {
    fn from(usage: wire::Usage) -> Self {
        Self {
            domain: usage.domain,
            plan: text(usage.plan),
            extra_steps: usage.extra_steps,
            currency: text(usage.currency),
            amount: usage.amount,
            accepted_messages: usage.accepted_messages,
            accepted_bytes: usage.accepted_bytes,
            delivered_messages: usage.delivered_messages,
            bounced_messages: usage.returned_messages,
            discarded_messages: usage.discarded_messages,
            peak_bytes: usage.peak_bytes,
            byte_days: usage.byte_days,
        }
    }
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, MonthPage>,
) -> Result<Json<UsageList>, Failure> {
    let request = wire::UsageRequest {
        month: who.query.month.unwrap_or_default(),
        domain: String::new(),
    };
    let pages = plans::usage(
        &portal.admin,
        &request,
        position(who.query.after.as_deref())?,
    )?;
    let (mut month, mut is_over) = (String::new(), false);
    let rows = |page: wire::UsagePage| {
        (month, is_over) = (page.month, page.is_over);
        page.usages
    };
    let (found, has_more) = first_rows(pages, rows, page_size(who.query.limit)).await?;
    Ok(Json(UsageList {
        month,
        is_over,
        after: found
            .last()
            .filter(|_| has_more)
            .map(|last| last.domain.clone()),
        usage: found.into_iter().map(Usage::from).collect(),
    }))
}

pub(super) async fn of_domain(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Month>,
    Path(domain): Path<String>,
) -> Result<Json<Usage>, Failure> {
    let reference = who.query.reference;
    Owner { reference }.check(&portal, &domain)?;
    let request = wire::UsageRequest {
        month: who.query.month.unwrap_or_default(),
        domain,
    };
    Ok(Json(plans::own_usage(&portal.admin, &request)?.into()))
}
