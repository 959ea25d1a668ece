//! The provider's brand and logo.

use crate::{Brand, KvError, KvRead, row, tables};

pub fn brand(kv: &dyn KvRead) -> Result<Brand, KvError> {
    Ok(row::get(kv, tables::BRAND)?.unwrap_or_default())
}

/// Empty: there is none.
pub fn logo(kv: &dyn KvRead) -> Result<Vec<u8>, KvError> {
    Ok(kv.get(tables::LOGO)?.unwrap_or_default())
}
