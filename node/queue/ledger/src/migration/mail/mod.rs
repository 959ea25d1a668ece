//! The rows and commands of the queue as earlier releases stored them.
//!
//! Each file has one old shape: the functions through which the live code reads it, and its rewriter.

pub(crate) mod acceptance_history;
pub(crate) mod deleted_on_hold;
pub(crate) mod merge;
pub mod names;
pub(crate) mod retired;
pub(crate) mod single_names;
pub(crate) mod untyped_outages;
pub(crate) mod welcome_nodes;

pub(super) use merge::merge_names;

use super::Rewrite;
use crate::{KvError, Tx, tables};

/// A retired domain keeps its rows in another table. The settings are visited before and after that table, so that a
/// domain that is retired or revived in between is not missed.
pub(super) const REWRITES: &[Rewrite] = &[
    Rewrite {
        prefix: tables::ON_HOLD,
        row: deleted_on_hold::rewrite,
    },
    Rewrite {
        prefix: tables::MESSAGES,
        row: welcome_nodes::rewrite_message,
    },
    of_settings(tables::REACH),
    of_settings(tables::HEALTH),
    of_settings(tables::ROUNDS),
    of_settings(tables::OUTAGES),
    of_settings(tables::LISTED),
    of_settings(tables::LOST),
    of_settings(tables::SET_ASIDE),
    of_settings(tables::HEALTH),
    of_settings(tables::ROUNDS),
    of_settings(tables::OUTAGES),
    of_settings(tables::LISTED),
    of_settings(tables::LOST),
];

const fn of_settings(prefix: &'static [u8]) -> Rewrite {
    Rewrite {
        prefix,
        row: rewrite_setting,
    }
}

fn rewrite_setting(tx: &mut Tx<'_>, key: &[u8], value: &[u8]) -> Result<(), KvError> {
    let own_key = if key.starts_with(tables::SET_ASIDE) {
        tables::set_aside_key_of(key)?
    } else {
        key
    };
    let rewritten = match own_key.get(..1).unwrap_or_default() {
        tables::REACH => untyped_outages::rewritten_reach(own_key, value)?,
        tables::OUTAGES => untyped_outages::rewritten_outages(own_key, value)?,
        tables::HEALTH => acceptance_history::rewritten(own_key, value, tx.now)?,
        tables::ROUNDS => welcome_nodes::rewritten_server(own_key, value)?,
        tables::LISTED | tables::LOST => single_names::rewritten(own_key, value)?,
        _ => None,
    };
    if let Some(value) = rewritten {
        tx.kv.put(key, &value);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
