//! The calls for plans (prices, quotas and default settings), and for the domains' monthly usage, for billing.

use holdfast_admin_proto as wire;
use holdfast_ledger::{Plan, PlanChange, PlanDays, Refusal, Usage, query};
use holdfast_operations::Error;
use holdfast_operations::domains::consequences;
use holdfast_operations::domains::names;
use holdfast_operations::provider::plans::{self, PlanRequest};
use holdfast_operations::provider::usage::{self, UsageRows};
use holdfast_proto::with_plan_settings;
use holdfast_reports::ResultStream;

use super::{Call, domains, pages};

const PAGE: usize = 256;

/// Adds or changes a plan. The reply describes the queued mail whose lifetime the change shortens.
pub(super) async fn set(
    call: &Call,
    request: wire::PlanSetRequest,
    dry_run: bool,
) -> Result<wire::PlanSetReply, Error> {
    let plan = request.plan.unwrap_or_default();
    let change = PlanChange {
        currency: plan.currency.clone(),
        price: plan.price,
        step_bytes: plan.step_bytes,
        step_price: plan.step_price,
        mx_hosts: plan.mx_hosts,
        inboxes: plan.inboxes,
        ..PlanChange::default()
    };
    let consequences = match plan.inboxes {
        Some(false) => consequences::of_plan_without_reading(&call.cluster()?, &plan.name).await?,
        _ => None,
    };
    let wanted = PlanRequest {
        change: with_plan_settings!(change, plan),
        name: plan.name,
        is_new: request.must_be_new,
        expire_now: request.expire_now,
        dry_run,
    };
    let shortened = plans::set(&call.cluster()?, &call.person, wanted).await?;
    let shortened = shortened.as_ref().map(domains::shortened_to_wire);
    Ok(wire::PlanSetReply {
        shortened,
        consequences: Vec::from_iter(consequences),
    })
}

/// All plans, or the one of that name.
pub(super) fn in_pages(call: &Call, name: &str) -> Result<ResultStream<wire::PlanList>, Error> {
    let view = call.cluster()?.view();
    let plans = if name.is_empty() {
        query::plans(&view)?
    } else {
        let plan = query::plan(&view, name)?;
        vec![plan.ok_or(Refusal::UnknownPlan)?]
    };
    let rows = plans.into_iter().map(to_wire).collect();
    Ok(pages::from_rows(rows, |plans| wire::PlanList { plans }))
}

fn to_wire(plan: Plan) -> wire::Plan {
    let settings = plan.settings();
    let plan = wire::Plan {
        name: plan.name,
        currency: Some(plan.currency),
        price: Some(plan.price),
        step_bytes: Some(plan.step_bytes),
        step_price: Some(plan.step_price),
        mx_hosts: Some(plan.mx_hosts),
        inboxes: Some(plan.inboxes),
        domains: plan.domains,
        ..wire::Plan::default()
    };
    with_plan_settings!(plan, settings)
}

/// Streams a month's usage of one domain or of all. Even without usage there is one page, which describes the month.
pub(super) fn usage(
    call: &Call,
    request: &wire::UsageRequest,
) -> Result<ResultStream<wire::UsagePage>, Error> {
    let cluster = call.cluster()?;
    let view = cluster.view();
    let (month, is_over) = usage::month(&view, &request.month)?;
    let only = Some(&request.domain).filter(|name| !name.is_empty());
    let only = only.map(|name| names::parse(&cluster, name)).transpose()?;
    let since_ms = query::usage_since(&view)?.map_or(0, |at| at.0);
    Ok(pages::after(move |after| {
        let UsageRows { rows, after } = match &only {
            Some(domain) => UsageRows {
                rows: query::usage(&view, domain, month)?,
                after: None,
            },
            None => usage::page(&view, month, after, PAGE)?,
        };
        let page = wire::UsagePage {
            month: month.to_string(),
            is_over,
            since_ms,
            days_in_month: month.days(),
            usages: rows.into_iter().map(usage_to_wire).collect(),
        };
        Ok((page, after))
    }))
}

fn plan_days_to_wire(period: PlanDays) -> wire::PlanDays {
    let bill = period.bill;
    wire::PlanDays {
        first_day: period.first_day,
        days: period.days,
        plan: bill.plan,
        extra_steps: bill.extra_steps,
        currency: bill.currency,
        monthly_amount: bill.amount,
    }
}

fn usage_to_wire(usage: Usage) -> wire::Usage {
    let (plan, extra_steps, currency, amount) = usage.bill.map_or_else(Default::default, |bill| {
        (bill.plan, bill.extra_steps, bill.currency, bill.amount)
    });
    wire::Usage {
        domain: usage.domain.to_string(),
        reference: usage.reference,
        days: usage.days.into_iter().map(plan_days_to_wire).collect(),
        plan,
        extra_steps,
        currency,
        amount,
        accepted_messages: usage.accepted.messages,
        accepted_bytes: usage.accepted.bytes,
        delivered_messages: usage.delivered.messages,
        delivered_bytes: usage.delivered.bytes,
        bounced_messages: usage.bounced.messages,
        bounced_bytes: usage.bounced.bytes,
        sent_messages: usage.sent.messages,
        sent_bytes: usage.sent.bytes,
        discarded_messages: usage.discarded.messages,
        discarded_bytes: usage.discarded.bytes,
        peak_bytes: usage.peak_bytes,
        byte_days: usage.byte_days,
        fates: Some(usage.fates),
    }
}
