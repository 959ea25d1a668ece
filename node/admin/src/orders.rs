//! Domains that a billing system orders (`ledger/src/order.rs`).

use std::sync::Arc;

use holdfast_cluster::now;
use holdfast_ledger::{
    Command, KvRead, Order, PolicyChange, REFERENCE_OCTETS_MAX, Refusal, Route, Terms, query,
};
use holdfast_proto::admin as wire;
use tonic::Status;

use super::{Admin, broken, domains, route, setup, source};
use crate::domains::explain::{BY_MX, primary_text};
use crate::domains::proof;
use crate::domains::recipients::Mode;
use crate::domains::state::DomainState;

/// A repeated order changes nothing, and has the domain as it is now.
pub async fn place(
    admin: &Admin,
    request: wire::DomainSetRequest,
    reference: String,
    source: Option<wire::Source>,
) -> Result<wire::Domain, Status> {
    if !(1..=REFERENCE_OCTETS_MAX).contains(&reference.len())
        || reference.contains(char::is_control)
    {
        let why = format!("a reference is one line of 1 to {REFERENCE_OCTETS_MAX} bytes");
        return Err(Status::invalid_argument(why));
    }
    let cluster = admin.cluster()?;
    let domain = domains::parse(&cluster, &request.name)?;
    let source = source.map(source::parse).transpose()?;
    let (primary, by_mx) = domains::checked_primary(&cluster, &domain, &request.primary).await?;
    let mut terms = Terms {
        primary,
        by_mx,
        policy: source
            .as_ref()
            .map_or_else(PolicyChange::default, |_| Mode::Listed.change()),
        plan: request.plan.unwrap_or_default(),
        extra_steps: request.extra_steps.unwrap_or(0),
    };
    terms.change_policy(&request.policy.unwrap_or_default());
    let code = proof::new_code();
    admin
        .propose(Command::PlaceOrder {
            domain,
            reference,
            code,
            terms,
            source,
        })
        .await?;
    domains::get(admin, &request.name).await
}

/// Does to an order what `domain set` does to a domain.
pub(super) async fn change(
    admin: &Admin,
    mut order: Order,
    request: wire::DomainSetRequest,
) -> Result<wire::Domain, Status> {
    if !request.must_exist {
        let Order {
            name, reference, ..
        } = order;
        return Err(Status::already_exists(format!(
            "a billing system has ordered {name} as {reference:?}, and the order is not proven; nothing was changed\n\
             fix: if that is not the domain's owner, cancel the order: holdfast domain remove {name}"
        )));
    }
    let (cluster, terms) = (admin.cluster()?, &mut order.terms);
    if !request.primary.is_empty() {
        (terms.primary, terms.by_mx) =
            domains::checked_primary(&cluster, &order.name, &request.primary).await?;
    }
    if let Some(plan) = request.plan.filter(|plan| *plan != terms.plan) {
        (terms.plan, terms.extra_steps) = (plan, 0);
    }
    terms.extra_steps = request.extra_steps.unwrap_or(terms.extra_steps);
    terms.change_policy(&request.policy.unwrap_or_default());
    if request.follow_plan {
        terms.follow_plan();
    }
    if !request.dry_run {
        let (domain, code, terms) = (order.name.clone(), order.code.clone(), terms.clone());
        admin
            .propose(Command::ChangeOrder {
                domain,
                code,
                terms,
            })
            .await?;
    }
    to_wire(&cluster.view(), &order)
}

pub(super) async fn prove(
    admin: &Admin,
    request: wire::DomainProveRequest,
) -> Result<wire::Domain, Status> {
    let cluster = admin.cluster()?;
    let domain = domains::parse(&cluster, &request.name)?;
    let order = query::order(&cluster.view(), &domain).map_err(broken)?;
    if let Some(order) = order {
        if !request.trust {
            proof::check(&cluster, &order).await.map_err(|why| {
                let mut status = Status::failed_precondition(format!(
                    "{why}\nfix: add this line to the zone: {}",
                    proof::record(&order)
                ));
                status.set_source(Arc::new(Refusal::NotProven));
                status
            })?;
        }
        admin.propose(proof::command(&order)).await?;
    }
    domains::get(admin, &request.name).await
}

/// It has no mail: what is queued for its name is that of other customers.
pub(super) fn to_wire(view: &dyn KvRead, order: &Order) -> Result<wire::Domain, Status> {
    let terms = &order.terms;
    Ok(wire::Domain {
        name: order.name.to_string(),
        primary: if terms.by_mx {
            BY_MX.to_owned()
        } else {
            primary_text(&terms.primary)
        },
        created_at_ms: order.ordered_at.0,
        policy: Some(
            query::ordered_policy(view, terms)
                .map_err(broken)?
                .complete(),
        ),
        own: Some(terms.policy),
        route: Some(route::to_wire(&Route {
            by_mx: terms.by_mx,
            ..Route::default()
        })),
        plan: terms.plan.clone(),
        extra_steps: terms.extra_steps,
        now_ms: now().0,
        says: vec![format!(
            "A billing system has ordered it as {:?}.",
            order.reference
        )],
        state: Some(domains::state_to_wire(
            &order.name,
            &DomainState::of_order(order),
        )),
        reference: order.reference.clone(),
        proof: Some(setup::record(proof::record(order))),
        suspended_since_ms: order.suspended.map_or(0, |since| since.0),
        source: order.source.as_ref().map(source::to_wire),
        ..wire::Domain::default()
    })
}
