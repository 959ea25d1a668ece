//! Reads and writes rows as prost messages.

use prost::Message;

use crate::{Kv, KvError, KvRead, Row, tables};

pub(crate) fn get<R: Message + Default>(kv: &dyn KvRead, key: &[u8]) -> Result<Option<R>, KvError> {
    match kv.get(key)? {
        Some(value) => decode(key, &value).map(Some),
        None => Ok(None),
    }
}

/// Does [`KvRead::scan`], and converts the key and value of each row with `read`.
pub(crate) fn list<T>(
    kv: &dyn KvRead,
    prefix: &[u8],
    from: &[u8],
    limit: usize,
    read: impl Fn(&[u8], &[u8]) -> Result<T, KvError>,
) -> Result<Vec<T>, KvError> {
    let rows = kv.scan(prefix, from, limit)?;
    rows.iter().map(|(key, value)| read(key, value)).collect()
}

/// Like [`KvRead::scan`], for rows that can be large: only a few are in memory at a time. An error is the last item.
pub(crate) fn stream(
    kv: &(impl KvRead + ?Sized),
    prefix: Vec<u8>,
    mut from: Vec<u8>,
    mut limit: usize,
) -> impl Iterator<Item = Result<Row, KvError>> {
    const ROWS_AT_ONCE: usize = 16;
    let parts = std::iter::from_fn(move || {
        let left = std::mem::take(&mut limit);
        if left == 0 {
            return None;
        }
        Some(match kv.scan(&prefix, &from, left.min(ROWS_AT_ONCE)) {
            Ok(rows) => {
                if let Some((last, _)) = rows.get(ROWS_AT_ONCE - 1) {
                    from = tables::after(last.clone());
                    limit = left - ROWS_AT_ONCE;
                }
                rows.into_iter().map(Ok).collect()
            }
            Err(error) => vec![Err(error)],
        })
    });
    parts.flatten()
}

pub(crate) fn put<R: Message>(kv: &mut dyn Kv, key: &[u8], row: &R) {
    kv.put(key, &row.encode_to_vec());
}

pub(crate) fn delete_all(kv: &mut dyn Kv, prefix: &[u8]) -> Result<(), KvError> {
    for (key, _) in kv.scan(prefix, &[], usize::MAX)? {
        kv.delete(&key);
    }
    Ok(())
}

/// Deletes the first rows of a scan, up to `limit`, while their keys are old. Returns whether there may be more.
pub(crate) fn delete_while(
    kv: &mut dyn Kv,
    prefix: &[u8],
    from: &[u8],
    limit: usize,
    is_old: impl Fn(&[u8]) -> Result<bool, KvError>,
) -> Result<bool, KvError> {
    let rows = kv.scan(prefix, from, limit)?;
    for (key, _) in &rows {
        if !is_old(key)? {
            return Ok(false);
        }
        kv.delete(key);
    }
    Ok(rows.len() == limit)
}

pub(crate) fn exists(kv: &dyn KvRead, key: &[u8]) -> Result<bool, KvError> {
    Ok(kv.get(key)?.is_some())
}

pub(crate) fn decode<R: Message + Default>(key: &[u8], value: &[u8]) -> Result<R, KvError> {
    R::decode(value).map_err(|error| unreadable(key, error))
}

pub(crate) fn unreadable(key: &[u8], why: impl std::fmt::Display) -> KvError {
    KvError(format!("the row at {key:02x?} is damaged: {why}"))
}
