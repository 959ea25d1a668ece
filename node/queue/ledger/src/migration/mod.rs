//! Converts what earlier releases have stored. No other module knows an older shape.
//!
//! A state below [`level::PREVIOUS`] cannot replay its log, because the rules that wrote the log are gone. One node
//! converts it with [`convert`], and the others copy the result (`cluster/src/conversion/`).
//!
//! A state at the previous level can have rows in older shapes. The live code reads those through this module, until
//! `rewrite.rs` has rewritten them after the upgrade is finalized.
//!
//! | file | |
//! |---|---|
//! | `mail/`, `customers/` | the older shapes of rows, and the commands that only old logs have |
//! | `rewrite.rs` | rewrites rows in bounded steps |
//! | `tail.rs` | applies the end of an old log, which has acknowledged mail |
//! | `waiting.rs` | keeps the wait for a conversion from counting towards lifetimes |

pub(crate) mod customers;
pub mod mail;
pub(crate) mod rewrite;
mod tail;
#[cfg(test)]
mod tests;
pub(crate) mod waiting;

use holdfast_mail::{MessageId, mutant};

use crate::members::duty;
use crate::{Kv, KvError, Logged, Refusal, Tx, level, query};
pub(crate) use rewrite::Rewrite;
pub use rewrite::is_rewriting;
use tail::LogTail;
pub use tail::{HELD_REPLY, founding_level};

/// What a conversion has done differently from the release that wrote the data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConversionReport {
    /// Messages of the log's tail that today's rules refuse. They are on hold.
    pub on_hold: Vec<(MessageId, Refusal)>,
    /// People's changes in the log's tail that today's rules refuse, in the words of the audit.
    pub not_applied: Vec<(String, Refusal)>,
}

/// Whether data of this level must be converted before it is used.
pub fn needs_conversion(level: u32) -> bool {
    level < level::PREVIOUS
}

/// Converts an old state to the newest level. `applied` is the index of the last entry that the state has, and `tail`
/// has the index and the bytes of each later batch. They need not be committed.
///
/// # Errors
/// A row or an entry cannot be read. The caller must then discard all changes.
pub fn convert<B: AsRef<[u8]>>(
    kv: &mut dyn Kv,
    applied: u64,
    tail: impl IntoIterator<Item = Result<(u64, B), KvError>>,
) -> Result<ConversionReport, KvError> {
    // No command is at the last position of an entry, so this one is free for the conversion's own changes.
    let own_position = |index, at| Logged {
        index,
        position: u16::MAX.into(),
        at,
    };
    let effects = &mut Vec::new();
    let when = own_position(applied, query::now(kv)?);
    raise(&mut Tx::new(kv, when, effects))?;
    let mut log = LogTail::default();
    let mut last = applied;
    for entry in tail {
        let (index, bytes) = entry?;
        if !mutant("conversion-drops-the-tail") {
            log.apply(kv, index, bytes.as_ref())?;
        }
        last = index;
    }
    let report = log.finish(kv)?;
    let when = own_position(last, query::now(kv)?);
    keeping_all_mail(&mut Tx::new(kv, when, effects), mail::merge_names)?;
    waiting::begin(kv)?;
    Ok(report)
}

/// Brings the rows to the newest level. A state without a cluster has no rows yet.
fn raise(tx: &mut Tx<'_>) -> Result<(), KvError> {
    let Some(from_level) = query::recorded_level(tx.kv)? else {
        return Ok(());
    };
    keeping_all_mail(tx, |tx| {
        customers::lift(tx, from_level)?;
        duty::set_level(tx.kv, level::NEWEST);
        rewrite::begin(tx.kv);
        while rewrite::step(tx)? {}
        Ok(())
    })
}

/// Makes a change, and fails if the state has other messages afterwards.
fn keeping_all_mail(
    tx: &mut Tx<'_>,
    change: impl FnOnce(&mut Tx<'_>) -> Result<(), KvError>,
) -> Result<(), KvError> {
    let count = |kv: &dyn Kv| {
        let bodies = query::all_bodies(kv).try_fold(0_u64, |sum, body| body.map(|_| sum + 1));
        Ok::<_, KvError>((bodies?, query::total(kv)?.messages))
    };
    let before = count(tx.kv)?;
    change(tx)?;
    let after = count(tx.kv)?;
    if after != before {
        return Err(KvError(format!(
            "the conversion would change the numbers of stored and queued messages from {before:?} to {after:?}"
        )));
    }
    Ok(())
}
