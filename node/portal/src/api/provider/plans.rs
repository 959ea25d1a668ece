//! What customers pay for.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_node::accounts::operator_token::{PLANS, READ};
use holdfast_node::domains::settings::SETTINGS;
use holdfast_node::web::Problem;
use holdfast_proto::admin as wire;
use holdfast_proto::admin::admin_server::Admin as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Request;

use super::settings::Settings;
use super::{Operator, Removal, removal};
use crate::Portal;
use crate::api::{JsonBody, NoBody};
use crate::failure::Failure;

#[derive(Serialize, JsonSchema)]
pub(super) struct Plan {
    name: String,
    /// Its domains and orders.
    domains: u64,
    #[serde(flatten)]
    terms: PlanTerms,
}

/// Prices are for a month, in the smallest coins of the currency.
#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PlanTerms {
    /// ISO 4217.
    currency: Option<String>,
    price: Option<u64>,
    /// What each extra step adds to the quota. 0: there are no steps.
    step_bytes: Option<u64>,
    step_price: Option<u64>,
    /// How many nodes a zone should name. 0: three.
    mx_hosts: Option<u32>,
    /// Whether its customers may turn on reading and answering mail. Unless set, they may.
    reading: Option<bool>,
    /// The defaults for its domains: `hold`, `keep-finished`, `quota`, `quota-messages`, `when-full`, `probe`, `ping`.
    settings: Option<Settings>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PlanList {
    plans: Vec<Plan>,
}

impl From<wire::Plan> for Plan {
    fn from(plan: wire::Plan) -> Self {
        let wire::Plan {
            quota_bytes,
            quota_messages,
            hold_ms,
            full_for_good,
            probe_ms,
            ping,
            keep_finished_ms,
            ..
        } = plan;
        let policy = holdfast_ledger::PolicyChange {
            quota_bytes,
            quota_messages,
            hold_ms,
            full_for_good,
            probe_ms,
            ping,
            keep_finished_ms,
            ..Default::default()
        };
        Self {
            name: plan.name,
            domains: plan.domains,
            terms: PlanTerms {
                currency: plan.currency,
                price: plan.price,
                step_bytes: plan.step_bytes,
                step_price: plan.step_price,
                mx_hosts: plan.mx_hosts,
                reading: plan.reading,
                settings: Some(Settings::of(&policy)),
            },
        }
    }
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    _: Operator<READ>,
) -> Result<Json<PlanList>, Failure> {
    let all = portal
        .admin
        .plans(Request::new(wire::PlanName::default()))
        .await?;
    Ok(Json(PlanList {
        plans: all.into_inner().plans.into_iter().map(Plan::from).collect(),
    }))
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    _: Operator<READ>,
    Path(name): Path<String>,
) -> Result<Json<Plan>, Failure> {
    read(&portal, name).await
}

async fn read(portal: &Portal, name: String) -> Result<Json<Plan>, Failure> {
    let mut found = portal
        .admin
        .plans(Request::new(wire::PlanName { name }))
        .await?
        .into_inner();
    Ok(Json(found.plans.pop().ok_or(Problem::NotFound)?.into()))
}

pub(super) async fn set(
    State(portal): State<Arc<Portal>>,
    who: Operator<PLANS>,
    Path(name): Path<String>,
    JsonBody(terms): JsonBody<PlanTerms>,
) -> Result<Json<Plan>, Failure> {
    let policy = terms.settings.unwrap_or_default().change()?;
    if let Some(other) = SETTINGS
        .iter()
        .find(|it| !it.in_plans && it.text(&policy).is_some())
    {
        return Err(Problem::Wrong(format!(
            "`{}` is a setting of domains, not of plans",
            other.flag()
        ))
        .into());
    }
    let request = wire::PlanSetRequest {
        must_be_new: holdfast_ledger::query::plan(&portal.cluster.view(), &name)?.is_none(),
        expire_now: false,
        plan: Some(wire::Plan {
            name: name.clone(),
            currency: terms.currency,
            price: terms.price,
            step_bytes: terms.step_bytes,
            step_price: terms.step_price,
            mx_hosts: terms.mx_hosts,
            reading: terms.reading,
            quota_bytes: policy.quota_bytes,
            quota_messages: policy.quota_messages,
            hold_ms: policy.hold_ms,
            full_for_good: policy.full_for_good,
            probe_ms: policy.probe_ms,
            ping: policy.ping,
            keep_finished_ms: policy.keep_finished_ms,
            domains: 0,
        }),
    };
    who.call(portal.admin.plan_set(Request::new(request)))
        .await?;
    read(&portal, name).await
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    who: Operator<PLANS>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Removal>, Failure> {
    removal(
        who.call(
            portal
                .admin
                .plan_remove(Request::new(wire::PlanName { name })),
        )
        .await,
    )
}
