//! A domain or an order, as operators and billing systems see it; and lists of them.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::query::{self, Counts, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Order, PolicyChange, Refusal, SourceRecord};
use holdfast_mail::checkup::TxtRecord;
use holdfast_mail::{Domain, Timestamp};

use super::by_primary::PrimarySelector;
use super::contract::proof;
use super::explain::{self, BY_MX, primary_text};
use super::names;
use super::recipient_source::change::SourceView;
use super::state::{Colour, DomainState, Kind, PROTECTED, Service, States};
use crate::Error;

const PAGE: usize = 256;

pub struct Summary {
    pub name: Domain,
    /// The billing system's reference. Empty: an operator has added the domain.
    pub reference: String,
    /// `host:port`, or `mx`.
    pub primary: String,
    /// Empty: the domain has no plan.
    pub plan: String,
    pub extra_steps: u32,
    /// All settings that are in force.
    pub policy: PolicyChange,
    /// The settings that were set for the domain itself, not by its plan.
    pub own: PolicyChange,
    pub source: Option<SourceView>,
    pub suspended: Option<Timestamp>,
    pub cancelled: Option<Timestamp>,
    pub created_at: Timestamp,
    pub state: DomainState,
    pub open: Counts,
    pub stage: Stage,
}

pub enum Stage {
    /// The order becomes a domain when its DNS has this record.
    Ordered(TxtRecord),
    Proven(DomainRecord),
}

impl Summary {
    pub fn load<'a>(cluster: &'a Cluster, name: &'a str) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            if let Some(order) = query::order(&cluster.view(), &names::parse(cluster, name)?)? {
                return Ok(Self::of_order(&cluster.view(), &order)?);
            }
            let record = names::current_record(cluster, name).await?;
            let service = cluster.service();
            let now = cluster.ledger_now();
            // This is a long read: after a shortened lifetime, the state is computed from the domain's queued mail.
            let summary = cluster.read_long(move |view| {
                let state = States::new(view, &service, now).for_domain(&record.name)?;
                Self::of_domain(view, &record, state)
            });
            Ok(summary.await?)
        })
    }

    fn of_domain(
        view: &dyn KvRead,
        record: &DomainRecord,
        state: DomainState,
    ) -> Result<Self, KvError> {
        let policy = query::policy(view, &record.name)?;
        let (plan, extra_steps) = query::subscription(view, &record.name)?.unwrap_or_default();
        let fetched = |record: SourceRecord| SourceView {
            fetched_at: record.fetched_at,
            is_partial: record.is_partial,
            error: record.fault(now()).map(|(_, why)| why),
            ..SourceView::from_source(&record.source)
        };
        Ok(Self {
            name: record.name.clone(),
            reference: record.reference.clone(),
            primary: explain::primary_of(view, record)?,
            plan,
            extra_steps,
            policy: policy.complete(),
            own: query::own_policy(view, &record.name)?,
            source: query::source(view, &record.name)?.map(fetched),
            suspended: policy.suspended,
            cancelled: policy.cancelled,
            created_at: record.created_at,
            state,
            open: query::counts(view, &record.name)?,
            stage: Stage::Proven(record.clone()),
        })
    }

    /// Counts no mail for the order. Mail that is queued for its name was sent there by other customers.
    pub fn of_order(view: &dyn KvRead, order: &Order) -> Result<Self, KvError> {
        let terms = &order.terms;
        Ok(Self {
            name: order.name.clone(),
            reference: order.reference.clone(),
            primary: if terms.by_mx {
                BY_MX.to_owned()
            } else {
                primary_text(&terms.primary)
            },
            plan: terms.plan.clone(),
            extra_steps: terms.extra_steps,
            policy: query::ordered_policy(view, terms)?.complete(),
            own: terms.policy,
            source: order.source.as_ref().map(SourceView::from_source),
            suspended: order.suspended,
            cancelled: None,
            created_at: order.ordered_at,
            state: DomainState::of_order(view, order)?,
            open: Counts::default(),
            stage: Stage::Ordered(proof::record(order)),
        })
    }
}

/// The filters and the cursor of a list of domains, which is sorted by name.
#[derive(Default)]
pub struct Listing {
    /// A colour, or the word of a problem. Empty: all.
    pub state: String,
    /// An empty name selects the domains without a plan.
    pub plan: Option<String>,
    /// An empty reference selects the domains that an operator has added.
    pub reference: Option<String>,
    pub primary: Option<PrimarySelector>,
    /// Whether orders are listed too. An export has no orders, because its import would add them without a proof.
    pub has_orders: bool,
    pub after: Option<Domain>,
}

impl Listing {
    /// Refuses a state or a plan that does not exist.
    pub fn check(&self, view: &dyn KvRead) -> Result<(), Error> {
        let words = Kind::WORDS.map(|(word, _)| word);
        let words = [&Colour::ALL.map(Colour::word)[..], &[PROTECTED], &words].concat();
        if !self.state.is_empty() && !words.contains(&self.state.as_str()) {
            let state = &self.state;
            let words = words.join(", ");
            return Err(Error::wrong(format!(
                "{state:?} is not a state; there are {words}"
            )));
        }
        if let Some(plan) = self.plan.as_ref().filter(|plan| !plan.is_empty()) {
            query::plan(view, plan)?.ok_or(Refusal::UnknownPlan)?;
        }
        Ok(())
    }

    /// Reads the next page. It is empty at the end. This can take long, and is much quicker with a
    /// [`holdfast_ledger::ReadAhead`].
    pub fn next(&mut self, view: &dyn KvRead, service: &Service) -> Result<Vec<Summary>, KvError> {
        let mut states = States::new(view, service, now().max(query::now(view)?));
        let mut found = BTreeMap::new();
        let has_plan = |plan: &str| self.plan.as_ref().is_none_or(|wanted| wanted == plan);
        let has_state = |state: &DomainState| self.state.is_empty() || state.matches(&self.state);
        let has_reference = |it: &String| self.reference.as_ref().is_none_or(|wanted| wanted == it);
        while found.is_empty() {
            let after = self.after.as_ref();
            let records = query::domains(view, after, PAGE)?;
            let orders = query::orders(view, after, if self.has_orders { PAGE } else { 0 })?;
            // Merge both pages, and keep only the first `PAGE` names. Up to the last of these, neither table has a gap.
            let names = (records.iter().map(|it| &it.name)).chain(orders.iter().map(|it| &it.name));
            let names: BTreeMap<&str, &Domain> = names.map(|name| (name.as_str(), name)).collect();
            let Some((&last, &name)) = names.iter().take(PAGE).next_back() else {
                break;
            };
            self.after = Some(name.clone());
            for record in records
                .iter()
                .filter(|it| it.name.as_str() <= last && has_reference(&it.reference))
            {
                if let Some(primary) = &self.primary
                    && !primary.selects(view, record)?
                {
                    continue;
                }
                if self.plan.is_some() {
                    let (plan, _) = query::subscription(view, &record.name)?.unwrap_or_default();
                    if !has_plan(&plan) {
                        continue;
                    }
                }
                let state = states.for_domain(&record.name)?;
                if has_state(&state) {
                    let summary = Summary::of_domain(view, record, state)?;
                    found.insert(record.name.to_string(), summary);
                }
            }
            for order in orders
                .iter()
                .filter(|it| it.name.as_str() <= last && has_reference(&it.reference))
            {
                let terms = &order.terms;
                // The zone of an order is not checked.
                let server = (!terms.by_mx).then_some(&terms.primary);
                let has_primary =
                    (self.primary.as_ref()).is_none_or(|it| it.matches(server, terms.by_mx));
                if has_primary
                    && has_plan(&terms.plan)
                    && has_state(&DomainState::of_order(view, order)?)
                {
                    found.insert(order.name.to_string(), Summary::of_order(view, order)?);
                }
            }
        }
        Ok(found.into_values().collect())
    }
}
