//! The sources of recipient lists.

use holdfast_mail::Domain;

use crate::query::page_start;
use crate::{KvError, KvRead, SourceRecord, row, tables};

pub fn source(kv: &dyn KvRead, domain: &Domain) -> Result<Option<SourceRecord>, KvError> {
    let row = row::get(kv, &tables::source(domain))?;
    Ok(row.map(|row| SourceRecord::from_row(domain.clone(), row)))
}

/// Sources by domain.
pub fn sources(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<SourceRecord>, KvError> {
    let from = page_start(tables::SOURCES, after);
    row::list(kv, tables::SOURCES, &from, limit, |key, value| {
        Ok(SourceRecord::from_row(
            tables::domain_of(key)?,
            row::decode(key, value)?,
        ))
    })
}
