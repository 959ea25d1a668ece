//! What earlier releases have stored about customers and members.
//!
//! Only two shapes need a reader: audit entries without a type (`audit.rs`), and the usage of a name's former owner
//! (`usage.rs`). Other old rows only lack fields, and the defaults of those are right.

pub(crate) mod audit;
mod lapsed;
mod retired;
pub(crate) mod usage;

use super::Rewrite;
use crate::{KvError, KvRead, Tx, customers, row, tables};

pub(super) use retired::apply_retired;

/// The feature level of the first release.
const FIRST_LEVEL: u32 = 4;

/// From this level on, a domain inherits the choices of an account that has gone.
const INHERITED_CHOICES: u32 = 9;

pub(super) const REWRITES: &[Rewrite] = &[
    Rewrite {
        prefix: tables::AUDIT,
        row: audit::add_act,
    },
    Rewrite {
        prefix: tables::SIGN_INS,
        row: audit::add_act,
    },
    Rewrite {
        prefix: tables::USAGE,
        row: usage::close_for_former_owner,
    },
];

/// Does the work that a state of `from_level` needs to be valid at level 10. The caller then stores the level.
pub(super) fn lift(tx: &mut Tx<'_>, from_level: u32) -> Result<(), KvError> {
    if from_level < INHERITED_CHOICES {
        lapsed::end_feeds(tx.kv)?;
        lapsed::end_automatic_links(tx.kv)?;
    }
    // At level 4, the count began only with the first plan.
    customers::usage::apply::begin(tx.kv, tx.now)
}

/// The level of a state that has no row for it. `None`: the cluster has no first entry yet.
pub(crate) fn level_without_row(kv: &dyn KvRead) -> Result<Option<u32>, KvError> {
    Ok(row::exists(kv, tables::CLUSTER)?.then_some(FIRST_LEVEL))
}

#[cfg(test)]
mod tests;
