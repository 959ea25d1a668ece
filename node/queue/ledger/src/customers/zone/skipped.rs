//! NoteSkippedDomain: senders may come to the nodes for a domain that a feed has not added.

use holdfast_mail::Domain;
use holdfast_proto::ledger::SkippedDomainsRow;

use crate::customers::notice::{Event, EventKind, announce};
use crate::mail::queue::message_rows::shortened;
use crate::{KvError, KvRead, Reply, Tx, row, tables};

/// The keys that are remembered. Further domains get no notice, because it would be repeated with each run of the feed.
const SKIPPED_MAX: usize = 10_000;

/// Whether a skipped domain with this key would get a notice.
pub fn is_new_skip(kv: &dyn KvRead, key: u64) -> Result<bool, KvError> {
    Ok(place_for(&read(kv)?, key).is_some())
}

pub(crate) fn note(
    tx: &mut Tx<'_>,
    domain: &Domain,
    key: u64,
    reason: &str,
) -> Result<Reply, KvError> {
    let mut noted = read(tx.kv)?;
    if let Some(place) = place_for(&noted, key) {
        noted.keys.insert(place, key);
        row::put(tx.kv, tables::SKIPPED_DOMAINS, &noted);
        let event = Event {
            kind: EventKind::DomainSkipped.into(),
            since_ms: tx.now.0,
            reason: shortened(reason),
            ..Event::default()
        };
        announce::event(tx, domain, event)?;
    }
    Ok(Reply::Done)
}

fn place_for(noted: &SkippedDomainsRow, key: u64) -> Option<usize> {
    let place = noted.keys.binary_search(&key).err();
    place.filter(|_| noted.keys.len() < SKIPPED_MAX)
}

fn read(kv: &dyn KvRead) -> Result<SkippedDomainsRow, KvError> {
    Ok(row::get(kv, tables::SKIPPED_DOMAINS)?.unwrap_or_default())
}
