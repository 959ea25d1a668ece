//! Checks the `reference` of a request, which is the billing system's id of an order. A request for one customer must
//! not affect another customer with the same domain or account name.
//!
//! That would happen when a billing system continues after an order was refused, or repeats a request late.

use holdfast_ledger::customers::account::Account;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::Portal;
use crate::api::failure::Failure;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Owner {
    /// The request is only for the order with this reference. If the name is another customer's, the answer is 409.
    pub(super) reference: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NamedOwner {
    /// That of the domain's order, or of its last one. Empty for a domain that an operator has added.
    pub(super) reference: String,
}

/// In a body. Many billing systems have numbers for their orders.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a reference is a string or a whole number")]
#[schemars(inline)]
pub(super) enum Reference {
    Text(String),
    Number(u64),
}

impl From<Reference> for String {
    fn from(reference: Reference) -> Self {
        match reference {
            Reference::Text(text) => text,
            Reference::Number(number) => number.to_string(),
        }
    }
}

impl Owner {
    pub(super) fn check(&self, portal: &Portal, name: &str) -> Result<(), Failure> {
        let (Some(wanted), Ok(name)) = (&self.reference, Domain::parse(name)) else {
            return Ok(());
        };
        match reference(&portal.cluster.view(), &name)? {
            Some(reference) if reference != *wanted => Err(other_owner(&reference)),
            _ => Ok(()),
        }
    }

    /// Fails unless one of the account's domains belongs to the order. An account without domains still belongs to its
    /// former orders.
    ///
    /// The names of an account and of its domains are public, so they prove nothing.
    pub(super) fn check_account(&self, portal: &Portal, account: &Account) -> Result<(), Failure> {
        let Some(reference) = &self.reference else {
            return Ok(());
        };
        let (own, others) = self.split(portal, account)?;
        let has_no_order =
            own.is_empty() && others.is_empty() && account.former_references.is_empty();
        let is_own = if has_no_order {
            // The empty reference stands for what an operator has added.
            reference.is_empty()
        } else {
            !own.is_empty() || (others.is_empty() && self.was_in(account))
        };
        let why = if has_no_order {
            "the account has no order. If it is this customer's, send the request without a reference"
        } else {
            "the account has another reference. Send that of one of its orders as `reference`, \
             or as `account_reference` when you add a new order's domains with PATCH"
        };
        is_own
            .then_some(())
            .ok_or_else(|| Failure::conflict("other_owner", why))
    }

    /// Whether the account once had a domain of this order.
    pub(super) fn was_in(&self, account: &Account) -> bool {
        (self.reference.as_ref()).is_some_and(|it| account.former_references.contains(it))
    }

    /// Splits the account's domains into those of this order and the others. Without a reference, all are the order's.
    pub(super) fn split(
        &self,
        portal: &Portal,
        account: &Account,
    ) -> Result<(Vec<Domain>, Vec<Domain>), KvError> {
        let view = portal.cluster.view();
        let mut own = Vec::new();
        let mut others = Vec::new();
        for name in account.domains.iter().chain(&account.ordered) {
            let is_own = self.reference.is_none() || reference(&view, name)? == self.reference;
            if is_own { &mut own } else { &mut others }.push(name.clone());
        }
        Ok((own, others))
    }
}

impl NamedOwner {
    /// Compares with the present owner or else with the last one, because a removed domain can still be erased.
    pub(super) fn check(&self, view: &dyn KvRead, name: &Domain) -> Result<(), Failure> {
        let name = &names::stored(view, name)?;
        let last = match (reference(view, name)?, query::former_owner(view, name)?) {
            (Some(present), _) => Some(present),
            (None, Some(former)) => Some(former.reference),
            (None, None) => query::traces(view, name)?
                .filter(|it| it.was_protected)
                .map(|_| String::new()),
        };
        match last {
            Some(last) if last != self.reference => Err(other_owner(&last)),
            _ => Ok(()),
        }
    }
}

/// The reference of the domain or unproven order with this name.
fn reference(view: &dyn KvRead, name: &Domain) -> Result<Option<String>, KvError> {
    query::reference(view, &names::stored(view, name)?)
}

/// The refusal for a domain that has this reference, and not that of the request.
fn other_owner(reference: &str) -> Failure {
    let why = match reference {
        "" => {
            "an operator has added the domain, so its reference is empty. If it is this customer's, PATCH the \
             domain with `reference` in the body only"
        }
        _ => "the domain has another reference",
    };
    Failure::conflict("other_owner", why)
}
