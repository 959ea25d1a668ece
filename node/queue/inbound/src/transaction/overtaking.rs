//! Keeps a passed-through message from overtaking queued mail of the same sender to the same mailbox.

use std::collections::BTreeSet;

use holdfast_ledger::{KvError, KvRead, Metered, query};
use holdfast_mail::{Domain, Envelope, Recipient, mutant};

/// The most rows and envelopes that one check reads. If the queue is longer, the message is queued too.
const ROWS_MAX: usize = 1024;
const ENVELOPES_MAX: usize = 128;

/// Whether the domain's queue may have a message of the same sender for one of the same mailboxes. A message that the
/// primary has deferred, or has not answered, delays no other.
pub(super) fn may_overtake(
    kv: &dyn KvRead,
    domain: &Domain,
    envelope: &Envelope,
) -> Result<bool, KvError> {
    if mutant("passed-mail-overtakes") {
        return Ok(false);
    }
    let mut rows = query::queued(kv, domain, None, ROWS_MAX + 1)?;
    let is_long = rows.len() > ROWS_MAX;
    // A row keeps its position after a broken connection. Its last reply then has no code.
    rows.retain(|row| row.doubts == 0 && !row.last_reply.starts_with(['4', '5']));
    if is_long || rows.len() > ENVELOPES_MAX {
        return Ok(true);
    }
    let sender = envelope.reverse_path.as_str().to_lowercase();
    let mailbox = |to: &Recipient| to.address.local().to_lowercase();
    let mailboxes: BTreeSet<String> = envelope.recipients.iter().map(mailbox).collect();
    let batch = Metered::new(kv);
    for row in rows {
        if batch.is_full() {
            return Ok(true);
        }
        let Some(queued) = query::envelope(&batch, row.message)? else {
            continue;
        };
        let pending = row.pending.iter();
        let mut pending = pending.filter_map(|index| queued.recipients.get(*index as usize));
        if queued.reverse_path.as_str().to_lowercase() == sender
            && pending.any(|to| mailboxes.contains(&mailbox(to)))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
