//! Reads the parts of a key that a scan has returned.

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, MessageId, NodeId, Timestamp};

use super::*;
use crate::{KvError, Month, Seq};

pub(crate) fn name_of(key: &[u8]) -> Result<&str, KvError> {
    key.split_first()
        .and_then(|(_, name)| std::str::from_utf8(name).ok())
        .ok_or_else(|| unreadable(key))
}

/// The message of a row in a table with one row for each message.
pub(crate) fn id_of(key: &[u8]) -> Result<MessageId, KvError> {
    key.split_first()
        .and_then(|(_, id)| MessageId::from_bytes(id))
        .ok_or_else(|| unreadable(key))
}

pub(crate) fn removed_of(key: &[u8]) -> Result<NodeId, KvError> {
    key.last_chunk()
        .map(|bytes| NodeId(u64::from_be_bytes(*bytes)))
        .ok_or_else(|| unreadable(key))
}

/// The domain of a row, in a table with one row for each domain.
pub(crate) fn domain_of(key: &[u8]) -> Result<Domain, KvError> {
    key.get(1..)
        .and_then(stored_domain)
        .ok_or_else(|| unreadable(key))
}

/// The position in the queue, for a row of a message.
pub(crate) fn seq_of(key: &[u8]) -> Result<Seq, KvError> {
    key.last_chunk()
        .map(|bytes| Seq(u64::from_be_bytes(*bytes)))
        .ok_or_else(|| unreadable(key))
}

/// The month and the domain of a usage row.
pub(crate) fn usage_of(key: &[u8]) -> Result<(Month, Domain), KvError> {
    let (month, rest) = key
        .get(1..)
        .and_then(|rest| rest.split_first_chunk())
        .ok_or_else(|| unreadable(key))?;
    let domain = stored_domain(rest).ok_or_else(|| unreadable(key))?;
    Ok((Month(u64::from_be_bytes(*month)), domain))
}

/// The owner and the target of a queued notice.
pub(crate) fn notice_of(key: &[u8]) -> Result<(Option<Domain>, u32), KvError> {
    let parts = key.split_last_chunk::<8>();
    let parts = parts.and_then(|(rest, _)| rest.split_last_chunk());
    let (owner, target) = parts.ok_or_else(|| unreadable(key))?;
    let owner = match owner {
        [_, DOMAIN_END] => None,
        owner => Some(domain_of(owner)?),
    };
    Ok((owner, u32::from_be_bytes(*target)))
}

pub(crate) fn waiting_outside_of(sender: &Domain, key: &[u8]) -> Result<(Seq, Domain), KvError> {
    let parts = || {
        let (seq, rest) = key
            .get(of_domain(WAITING_OUTSIDE, sender).len()..)?
            .split_first_chunk()?;

        Some((Seq(u64::from_be_bytes(*seq)), stored_domain(rest)?))
    };
    parts().ok_or_else(|| unreadable(key))
}

pub(crate) fn import_of(key: &[u8]) -> Result<MessageId, KvError> {
    let id = key.get(STAGED.len()..STAGED.len() + size_of::<MessageId>());
    id.and_then(MessageId::from_bytes)
        .ok_or_else(|| unreadable(key))
}

pub(crate) fn finished_due_of(key: &[u8]) -> Result<(Timestamp, Seq, Domain), KvError> {
    let parts = || {
        let (at, rest) = key.get(2..)?.split_first_chunk()?;
        let (seq, rest) = rest.split_first_chunk()?;

        let at = u64::from_be_bytes(*at);
        let seq = u64::from_be_bytes(*seq);
        Some((Timestamp(at), Seq(seq), stored_domain(rest)?))
    };
    parts().ok_or_else(|| unreadable(key))
}

/// The domain and the name of a cached answer or a leaver. The domain's own row has no name.
pub(crate) fn domain_and_name(key: &[u8]) -> Result<(Domain, &str), KvError> {
    let end = key.iter().position(|byte| *byte == DOMAIN_END);
    let (domain, name) = key.split_at(end.ok_or_else(|| unreadable(key))? + 1);
    let name = std::str::from_utf8(name).map_err(|_| unreadable(key))?;
    Ok((domain_of(domain)?, name))
}

/// The owner and the sender of a row of the sender list. A scope's own row has no sender.
pub(crate) fn owner_and_name(key: &[u8]) -> Result<(Option<Domain>, &str), KvError> {
    match key {
        [_, DOMAIN_END, name @ ..] => {
            let name = std::str::from_utf8(name).map_err(|_| unreadable(key))?;
            Ok((None, name))
        }
        _ => domain_and_name(key).map(|(domain, name)| (Some(domain), name)),
    }
}

/// The key that a row had before its domain was retired.
pub(crate) fn set_aside_key_of(key: &[u8]) -> Result<&[u8], KvError> {
    let end = key.iter().position(|byte| *byte == DOMAIN_END);
    end.and_then(|end| key.get(end + 1..))
        .ok_or_else(|| unreadable(key))
}

/// The message and the kind of a pending notification.
pub(crate) fn pending_dsn_about(key: &[u8]) -> Result<(MessageId, Kind), KvError> {
    let (kind, rest) = key.split_last().ok_or_else(|| unreadable(key))?;
    let kind = match *kind {
        FAILED => Kind::Failed,
        DELAYED => Kind::Delayed,
        RELAYED => Kind::Relayed,
        _ => return Err(unreadable(key)),
    };
    Ok((id_of(rest)?, kind))
}

fn stored_domain(end_of_key: &[u8]) -> Option<Domain> {
    let name = end_of_key.strip_suffix(&[DOMAIN_END])?;
    Domain::from_stored(std::str::from_utf8(name).ok()?).ok()
}

fn unreadable(key: &[u8]) -> KvError {
    KvError(format!("the key {key:02x?} is not one that was written"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_one_domain_never_match_another_whose_name_begins_the_same() {
        let short = Domain::parse("example.org").unwrap();
        let long = Domain::parse("example.org.uk").unwrap();
        let row = queued(&long, Seq(7));
        assert!(!row.starts_with(&of_domain(QUEUED, &short)));
        assert!(row.starts_with(&of_domain(QUEUED, &long)));
        assert_eq!(seq_of(&row), Ok(Seq(7)));
        assert_eq!(domain_of(&counts(&long)), Ok(long));
    }

    #[test]
    fn an_unknown_key_is_an_error_and_no_panic() {
        for key in [&b""[..], b"\x21", b"\x21example.org", b"\x21\xff\0"] {
            assert!(domain_of(key).is_err(), "{key:?}");
        }
        assert!(seq_of(b"short").is_err());
        assert!(id_of(b"").is_err() && id_of(b"\x33short").is_err());
    }
}
