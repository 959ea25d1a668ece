//! Below level 9, a feed of people and automatic links lapsed with the account that had chosen them.
//!
//! Today the domain inherits such choices. So those that have lapsed must end, or they would work again.

use holdfast_mail::Timestamp;
use holdfast_proto::ledger::OutageMailsRow;

use crate::customers::{outage_mail, source};
use crate::{Kv, KvError, query, row, tables};

pub(super) fn end_feeds(kv: &mut dyn Kv) -> Result<(), KvError> {
    for record in query::sources(kv, None, usize::MAX)? {
        let domain = &record.domain;
        if let Some(feed) = record.people
            && query::reader_since(kv, domain, &feed.account, Timestamp(feed.since_ms))?.is_none()
        {
            source::apply::end_feed(kv, domain)?;
        }
    }
    Ok(())
}

pub(super) fn end_automatic_links(kv: &mut dyn Kv) -> Result<(), KvError> {
    for (key, value) in kv.scan(tables::OUTAGE_MAILS, &[], usize::MAX)? {
        let domain = tables::domain_of(&key)?;
        let choice: OutageMailsRow = row::decode(&key, &value)?;
        let chosen_at = Timestamp(choice.chosen_ms);
        if query::reader_since(kv, &domain, &choice.account, chosen_at)?.is_none() {
            outage_mail::apply::turn_off(kv, &domain)?;
        }
    }
    Ok(())
}
