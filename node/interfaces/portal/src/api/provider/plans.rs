//! Plans: the prices and default settings that a provider sells.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::{Command, PlanChange, Refusal, query};
use holdfast_operations::Error;
use holdfast_operations::accounts::operator_token::{PLANS, READ};
use holdfast_operations::domains::settings::SETTINGS;
use holdfast_operations::domains::state::quota::Limit;
use holdfast_operations::provider::plans::{self, PlanRequest};
use holdfast_proto::with_plan_settings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::settings::Settings;
use super::{Operator, Removal, removal};
use crate::Portal;
use crate::api::failure::Failure;
use crate::api::{JsonBody, NoBody};
use crate::web::Problem;

#[derive(Serialize, JsonSchema)]
pub(super) struct Plan {
    name: String,
    /// Its domains and orders.
    domains: u64,
    /// For people: values that are valid, but probably a mistake. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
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
    /// The defaults for its domains. Every plan has `lifetime`, `keep-finished`, `quota`, `quota-messages`, `when-full`,
    /// `probe`, `ping` and `send-recipients`. It may set `delay-notice`, `keep-delivered`, `keep-readable`, `notify-after`,
    /// `server-change`, `connections`, `atrn`, `sender-check` and `filter`.
    settings: Option<Settings>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PlanList {
    plans: Vec<Plan>,
}

impl From<holdfast_ledger::Plan> for Plan {
    fn from(plan: holdfast_ledger::Plan) -> Self {
        let of_quota = Limit::Quota.warning(plan.quota_bytes);
        let of_step = Limit::Step.warning(Some(plan.step_bytes));
        Self {
            warnings: of_quota.into_iter().chain(of_step).collect(),
            terms: PlanTerms {
                settings: Some(Settings::from_policy(&plan.settings())),
                currency: Some(plan.currency),
                price: Some(plan.price),
                step_bytes: Some(plan.step_bytes),
                step_price: Some(plan.step_price),
                mx_hosts: Some(plan.mx_hosts),
                reading: Some(plan.inboxes),
            },
            name: plan.name,
            domains: plan.domains,
        }
    }
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    _: Operator<READ>,
) -> Result<Json<PlanList>, Failure> {
    let plans = query::plans(&portal.cluster.view())?;
    let plans = plans.into_iter().map(Plan::from).collect();
    Ok(Json(PlanList { plans }))
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    _: Operator<READ>,
    Path(name): Path<String>,
) -> Result<Json<Plan>, Failure> {
    read(&portal, &name)
}

fn read(portal: &Portal, name: &str) -> Result<Json<Plan>, Failure> {
    let plan = query::plan(&portal.cluster.view(), name)?;
    Ok(Json(plan.ok_or(Error::from(Refusal::UnknownPlan))?.into()))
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
        .find(|it| !it.in_plans() && it.text(&policy).is_some())
    {
        return Err(Problem::Wrong(format!(
            "`{}` is a setting of domains, not of plans",
            other.flag()
        ))
        .into());
    }
    let change = PlanChange {
        currency: terms.currency,
        price: terms.price,
        step_bytes: terms.step_bytes,
        step_price: terms.step_price,
        mx_hosts: terms.mx_hosts,
        inboxes: terms.reading,
        ..PlanChange::default()
    };
    let wanted = PlanRequest {
        is_new: query::plan(&portal.cluster.view(), &name)?.is_none(),
        name: name.clone(),
        change: with_plan_settings!(change, policy),
        ..PlanRequest::default()
    };
    plans::set(&portal.cluster, &who.person, wanted).await?;
    read(&portal, &name)
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    who: Operator<PLANS>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Removal>, Failure> {
    let command = Command::RemovePlan { name };
    removal(who.person.propose(&portal.cluster, command).await)
}
