//! A domain that a billing system has ordered, and whose ownership is not yet proven in the DNS.
//!
//! Any person can order any name. So an order has no record, no policy and no route: for all mail, bounces and
//! notices, the name is still an external domain. The proof turns the order into a domain, in one entry.

pub(crate) mod apply;
pub(crate) mod queries;

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::mail::domain::policy;
use crate::query::time;
use crate::{Plan, PolicyChange, Primary, Source, Undecodable, wire};

/// Bytes of an order's reference, and of its code.
pub const REFERENCE_BYTES_MAX: usize = 100;

/// An order that is not proven in this time ends.
pub const ORDER_TIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// The mail of a cancelled domain is tried for so long, and its name is not free before.
pub const CANCELLATION_TIME: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    pub name: Domain,
    /// The billing system's name for the order. It tells a repeated order from another customer's.
    pub reference: String,
    /// The code that the customer publishes in the DNS, to prove ownership of the domain.
    pub code: String,
    pub ordered_at: Timestamp,
    pub terms: Terms,
    pub source: Option<Source>,
    pub suspended: Option<Timestamp>,
    /// The accounts that were given the order. Some may have lost it since.
    pub accounts: Vec<String>,
}

/// What the domain gets when its ownership is proven.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    pub primary: Primary,
    pub by_mx: bool,
    pub policy: PolicyChange,
    /// Empty: none.
    pub plan: String,
    pub extra_steps: u32,
}

impl Order {
    pub(crate) fn from_row(name: Domain, row: proto::OrderRow) -> Result<Self, Undecodable> {
        Ok(Self {
            name,
            reference: row.reference,
            code: row.code,
            ordered_at: Timestamp(row.ordered_at_ms),
            terms: wire::present("terms", row.terms).and_then(Terms::from_proto)?,
            source: row.source,
            suspended: time(row.suspended_ms),
            accounts: row.accounts,
        })
    }

    pub(crate) fn to_row(&self) -> proto::OrderRow {
        proto::OrderRow {
            reference: self.reference.clone(),
            code: self.code.clone(),
            ordered_at_ms: self.ordered_at.0,
            terms: Some(self.terms.to_proto()),
            source: self.source.clone(),
            suspended_ms: self.suspended.map_or(0, |since| since.0),
            accounts: self.accounts.clone(),
        }
    }
}

impl Terms {
    /// Changes the given settings, as `SetPolicy` does.
    pub fn change_policy(&mut self, change: &PolicyChange) {
        self.policy = policy::changed(self.policy, change);
    }

    /// Removes the own settings that a plan also has.
    pub fn follow_plan(&mut self, plan: Option<&Plan>) {
        self.policy = super::plan::follow(self.policy, plan);
    }

    pub(crate) fn to_proto(&self) -> proto::Terms {
        proto::Terms {
            primary: Some(self.primary.to_proto()),
            by_mx: self.by_mx,
            policy: Some(self.policy),
            plan: self.plan.clone(),
            extra_steps: self.extra_steps,
        }
    }

    pub(crate) fn from_proto(terms: proto::Terms) -> Result<Self, Undecodable> {
        Ok(Self {
            primary: wire::present("primary", terms.primary).and_then(Primary::from_proto)?,
            by_mx: terms.by_mx,
            policy: terms.policy.unwrap_or_default(),
            plan: terms.plan,
            extra_steps: terms.extra_steps,
        })
    }
}
