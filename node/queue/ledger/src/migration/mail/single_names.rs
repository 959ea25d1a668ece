//! Up to level 7, each listed or lost name had a row of its own, which has the name only in its key.

use holdfast_proto::ledger::RecipientRow;
use prost::Message;

use crate::{KvError, row, tables};

/// The name of such a row. `None`: the row is a page of names.
pub(crate) fn name(key: &[u8], stored: &RecipientRow) -> Result<Option<String>, KvError> {
    if !stored.names.is_empty() {
        return Ok(None);
    }
    let (_, name) = tables::domain_and_name(key)?;
    Ok(Some(name.to_owned()))
}

/// The row becomes a page with one name. Later changes of the list join such small pages.
pub(super) fn rewritten(key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
    // The key without a name has the domain's count of lost names.
    if tables::domain_of(key).is_ok() {
        return Ok(None);
    }
    let page = name(key, &row::decode(key, value)?)?.map(|name| RecipientRow {
        names: vec![name],
        ..RecipientRow::default()
    });
    Ok(page.map(|page| page.encode_to_vec()))
}
