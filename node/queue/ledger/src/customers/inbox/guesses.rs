//! A link that is mailed to an unconfirmed address may reach a stranger. It asks for the work address, which is easy to
//! guess. So it allows only a few guesses.
//!
//! A wrong guess names no inbox, so an index leads from the key to its person (`rows.rs`).

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::rows;
use crate::row::unreadable;
use crate::{Kv, KvError, KvRead, Refusal, Reply, query, refuse, row, tables};

pub const GUESSES_MAX: u32 = 3;

/// An unused key with a limit on guesses.
pub struct GuessedKey {
    pub domain: Domain,
    pub name: String,
    pub guesses: u32,
}

pub(super) fn has_limit(key: &proto::InboxKey) -> bool {
    key.guesses.is_some() && key.used_at_ms == 0
}

pub fn guessed_key(kv: &dyn KvRead, hash: &[u8; 32]) -> Result<Option<GuessedKey>, KvError> {
    let index = tables::link_mail(hash);
    let Some(proto::LinkMailRow { domain, name }) = row::get(kv, &index)? else {
        return Ok(None);
    };
    let domain = Domain::from_stored(&domain).map_err(|error| unreadable(&index, error))?;
    let guesses = query::inbox(kv, &domain, &name)?.and_then(|inbox| inbox.key(hash)?.guesses);
    Ok(guesses.map(|guesses| GuessedKey {
        domain,
        name,
        guesses,
    }))
}

pub(crate) fn count(kv: &mut dyn Kv, hash: &[u8; 32]) -> Result<Reply, KvError> {
    let Some(key) = guessed_key(kv, hash)?.filter(|it| it.guesses < GUESSES_MAX) else {
        return refuse(Refusal::InboxKeyEnded);
    };
    rows::change(kv, &key.domain, &key.name, |row| {
        for stored in row.keys.iter_mut().filter(|it| it.hash[..] == hash[..]) {
            stored.guesses = Some(key.guesses + 1);
        }
    })?;
    Ok(Reply::Done)
}
