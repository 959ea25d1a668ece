//! Domains that a billing system orders (`ledger/src/customers/order/mod.rs`).

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, Order, PolicyChange, REFERENCE_BYTES_MAX, Refusal, Terms, query};

use super::proof;
use crate::domains::change::Change;
use crate::domains::names::{checked_primary, parse};
use crate::domains::recipient_source::change::NewSource;
use crate::domains::recipients::Mode;
use crate::{Error, Fix, Person};

/// Orders a domain. Repeating an order changes nothing.
pub fn place<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    wanted: Change,
    reference: String,
    source: Option<NewSource>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        check_reference(&reference)?;
        let domain = parse(cluster, &wanted.name)?;
        let source = source.map(NewSource::checked).transpose()?;
        let (primary, by_mx) = checked_primary(cluster, &domain, &wanted.primary).await?;
        let mut terms = Terms {
            primary,
            by_mx,
            policy: (source.as_ref()).map_or_else(PolicyChange::default, |_| Mode::Listed.change()),
            plan: wanted.plan.unwrap_or_default(),
            extra_steps: wanted.extra_steps.unwrap_or(0),
        };
        terms.change_policy(&wanted.policy);
        let rival = query::order(&cluster.view(), &domain)?.filter(|it| it.reference != reference);
        let Some(rival) = rival else {
            let command = Command::PlaceOrder {
                domain,
                reference,
                code: proof::new_code(),
                terms,
                source,
            };
            return person.execute(cluster, command).await;
        };
        // Any customer can order any name. So the one who controls its DNS can take it from an unproven order.
        let code = proof::claim(cluster, &domain, &reference);
        let record = proof::record_of(&domain, &code);
        if proof::look_up(cluster, &record).await.is_err() {
            let fix = format!(
                "if the name is this customer's, add this line to its zone, and order it again: {record}"
            );
            return Err(Error::from(Refusal::DomainExists).with(Fix::Advice(fix)));
        }
        let waits = proof::awaits_former_mail(&cluster.view(), &domain)?;
        for command in [
            Command::EndOrder {
                domain: domain.clone(),
                code: rival.code,
            },
            Command::PlaceOrder {
                domain: domain.clone(),
                reference,
                code: code.clone(),
                terms,
                source,
            },
        ] {
            person.propose(cluster, command).await?;
        }
        if waits {
            return Ok(());
        }
        person
            .execute(cluster, Command::ProveOrder { domain, code })
            .await
    })
}

fn check_reference(reference: &str) -> Result<(), Error> {
    if !(1..=REFERENCE_BYTES_MAX).contains(&reference.len()) || reference.contains(char::is_control)
    {
        return Err(Error::wrong(format!(
            "a reference is one line of 1 to {REFERENCE_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// Hands a domain to a billing system. `old` is empty for one that an operator has added.
pub async fn set_reference(
    cluster: &Cluster,
    person: &Person,
    name: &str,
    old: String,
    new: String,
) -> Result<(), Error> {
    check_reference(&new)?;
    let domain = parse(cluster, name)?;
    let command = Command::SetReference { domain, old, new };
    person.execute(cluster, command).await
}

/// Does to an order what [`set`](crate::domains::change::set) does to a domain.
pub(crate) async fn change(
    cluster: &Cluster,
    person: &Person,
    mut order: Order,
    change: Change,
) -> Result<Order, Error> {
    if !change.must_exist {
        let name = order.name;
        let reference = order.reference;
        let why = format!(
            "a billing system has ordered {name} as {reference:?}, and the order is not proven"
        );
        return Err(Error::exists(why).unchanged().with(Fix::CancelOrder(name)));
    }
    let terms = &mut order.terms;
    if !change.primary.is_empty() {
        (terms.primary, terms.by_mx) =
            checked_primary(cluster, &order.name, &change.primary).await?;
    }
    if let Some(plan) = change.plan.filter(|plan| *plan != terms.plan) {
        (terms.plan, terms.extra_steps) = (plan, 0);
    }
    terms.extra_steps = change.extra_steps.unwrap_or(terms.extra_steps);
    terms.change_policy(&change.policy);
    if change.follow_plan {
        terms.follow_plan(query::plan(&cluster.view(), &terms.plan)?.as_ref());
    }
    if !change.dry_run {
        let command = Command::ChangeOrder {
            domain: order.name.clone(),
            code: order.code.clone(),
            terms: terms.clone(),
        };
        person.execute(cluster, command).await?;
    }
    Ok(order)
}

/// Turns an order into a domain, if the DNS has the proof or `is_trusted`. Without an order, does nothing.
pub async fn prove(
    cluster: &Cluster,
    person: &Person,
    name: &str,
    is_trusted: bool,
) -> Result<(), Error> {
    let Some(order) = query::order(&cluster.view(), &parse(cluster, name)?)? else {
        return Ok(());
    };
    if !is_trusted && let Err(why) = proof::check(cluster, &order).await {
        let fix = format!("add this line to the zone: {}", proof::record(&order));
        return Err(Error::from(Refusal::NotProven)
            .reworded(why)
            .with(Fix::Advice(fix)));
    }
    proof::accept(cluster, person, &order).await
}
