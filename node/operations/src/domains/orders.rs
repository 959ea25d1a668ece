//! Domains that a billing system orders (`ledger/src/order.rs`).

use holdfast_ledger::{Command, Order, PolicyChange, REFERENCE_OCTETS_MAX, Refusal, Terms, query};
use holdfast_member::Cluster;

use super::change::Change;
use super::names::{checked_primary, parse};
use super::proof;
use super::recipients::Mode;
use crate::recipient_source::change::NewSource;
use crate::{Error, Fix, Person};

/// A repeated order changes nothing.
pub async fn place(
    cluster: &Cluster,
    person: &Person,
    wanted: Change,
    reference: String,
    source: Option<NewSource>,
) -> Result<(), Error> {
    if !(1..=REFERENCE_OCTETS_MAX).contains(&reference.len())
        || reference.contains(char::is_control)
    {
        let why = format!("a reference is one line of 1 to {REFERENCE_OCTETS_MAX} bytes");
        return Err(Error::wrong(why));
    }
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
    let code = proof::new_code();
    let command = Command::PlaceOrder {
        domain,
        reference,
        code,
        terms,
        source,
    };
    person.propose(cluster, command).await.map(drop)
}

/// Does to an order what [`set`](super::change::set) does to a domain.
pub(super) async fn change(
    cluster: &Cluster,
    person: &Person,
    mut order: Order,
    change: Change,
) -> Result<Order, Error> {
    if !change.must_exist {
        let (name, reference) = (order.name, order.reference);
        let why = format!(
            "a billing system has ordered {name} as {reference:?}, and the order is not proven; nothing was changed"
        );
        return Err(Error::exists(why).with(Fix::CancelOrder(name)));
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
        terms.follow_plan();
    }
    if !change.dry_run {
        let (domain, code, terms) = (order.name.clone(), order.code.clone(), terms.clone());
        person
            .propose(
                cluster,
                Command::ChangeOrder {
                    domain,
                    code,
                    terms,
                },
            )
            .await?;
    }
    Ok(order)
}

/// Makes a domain of an order, if its DNS has the proof or the person trusts it. A domain stays as it is.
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
        return Err(Error {
            why,
            ..Refusal::NotProven.into()
        }
        .with(Fix::Anywhere(fix)));
    }
    person
        .propose(cluster, proof::command(&order))
        .await
        .map(drop)
}
