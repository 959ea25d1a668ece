//! SetSharedSettings: the settings that a node uses if its configuration file lacks them.

use holdfast_proto::ledger::SharedSettingsRow;

use crate::{KvError, KvRead, Refusal, Reply, Tx, refuse, row, tables};

/// The limit for each value.
pub const VALUE_BYTES_MAX: usize = 1_000;

pub fn stored(kv: &dyn KvRead) -> Result<SharedSettingsRow, KvError> {
    Ok(row::get(kv, tables::SHARED_SETTINGS)?.unwrap_or_default())
}

pub fn postmaster(kv: &dyn KvRead) -> Result<Option<String>, KvError> {
    Ok(stored(kv)?.postmaster.filter(|it| !it.is_empty()))
}

pub fn portal_url(kv: &dyn KvRead) -> Result<Option<String>, KvError> {
    Ok(stored(kv)?.portal_url.filter(|it| !it.is_empty()))
}

pub(crate) fn set(
    tx: &mut Tx<'_>,
    postmaster: Option<&str>,
    portal_url: Option<&str>,
    if_unset: bool,
) -> Result<Reply, KvError> {
    let mut row = stored(tx.kv)?;
    for (old, new) in [
        (&mut row.postmaster, postmaster),
        (&mut row.portal_url, portal_url),
    ] {
        match new {
            Some(new) if new.len() > VALUE_BYTES_MAX => return refuse(Refusal::Malformed),
            Some(new) if old.is_none() || !if_unset => *old = Some(new.to_owned()),
            _ => {}
        }
    }
    row::put(tx.kv, tables::SHARED_SETTINGS, &row);
    Ok(Reply::Done)
}

/// The text of a change in the audit.
pub(crate) fn describe(postmaster: Option<&str>, portal_url: Option<&str>) -> String {
    let named = [("postmaster", postmaster), ("portal URL", portal_url)].into_iter();
    let changes = named.filter_map(|(name, value)| Some(format!("{name} {:?}", value?)));
    format!("cluster settings: {}", Vec::from_iter(changes).join(", "))
}
