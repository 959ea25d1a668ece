//! Rewrites rows of older shapes, so that the next release needs no readers for them. It begins when an upgrade is
//! finalized. Each Sweep takes one step, and a row records how far it has come.

use holdfast_proto::ledger as proto;

use super::{customers, mail};
use crate::{Kv, KvError, KvRead, Tx, row, tables};

/// Rows that one step reads, so that it does not delay the commands after it.
pub(super) const ROWS_A_STEP: usize = 256;

/// Gives the rows of one table today's shape.
pub(crate) struct Rewrite {
    pub(crate) prefix: &'static [u8],
    /// Gets the key and the value of each row. It leaves a row of today's shape as it is.
    pub(crate) row: RowRewriter,
}

type RowRewriter = fn(&mut Tx<'_>, &[u8], &[u8]) -> Result<(), KvError>;

pub(crate) fn begin(kv: &mut dyn Kv) {
    row::put(kv, tables::REWRITING, &proto::RewritingRow::default());
}

/// Whether rows are still to be rewritten.
pub fn is_rewriting(kv: &dyn KvRead) -> Result<bool, KvError> {
    row::exists(kv, tables::REWRITING)
}

/// Rewrites the next rows. Returns whether there are more.
pub(crate) fn step(tx: &mut Tx<'_>) -> Result<bool, KvError> {
    let Some(position) = row::get::<proto::RewritingRow>(tx.kv, tables::REWRITING)? else {
        return Ok(false);
    };
    let mut from = position.from.to_vec();
    let mut rows_left = ROWS_A_STEP;
    let mut bytes = 0;
    let rewrites = (0..).zip(mail::REWRITES.iter().chain(customers::REWRITES));
    for (number, rewrite) in rewrites.skip_while(|(number, _)| *number < position.rewrite) {
        // The rows are read one by one, because rewriting a row may change the next ones.
        while let Some((key, value)) = tx.kv.scan(rewrite.prefix, &from, 1)?.pop() {
            if rows_left == 0 || bytes >= crate::BATCH_BYTES {
                let (rewrite, from) = (number, key.into());
                row::put(
                    tx.kv,
                    tables::REWRITING,
                    &proto::RewritingRow { rewrite, from },
                );
                return Ok(true);
            }
            (rewrite.row)(tx, &key, &value)?;
            rows_left -= 1;
            bytes += value.len();
            from = tables::after(key);
        }
        from.clear();
    }
    tx.kv.delete(tables::REWRITING);
    Ok(false)
}
