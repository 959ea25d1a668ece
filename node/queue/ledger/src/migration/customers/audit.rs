//! Below level 8, an entry of the audit stored only its sentence, and no [`Act`].
//!
//! An erasure decides by these results inside `apply`, so they must never change: replicas would differ.

use holdfast_proto::ledger::AuditRow;

use crate::{AccountAct, Act, Disposal, KvError, Tx, row};

/// What an entry without a stored [`Act`] records.
pub(crate) fn act_of_untyped(entry: &AuditRow) -> Act {
    let sentence = entry.what.as_str();
    if let Some(act) = about_account(sentence) {
        act
    } else if sentence.starts_with("primary set to ") {
        Act::PrimarySet
    } else if sentence.starts_with("domain erased") {
        Act::DomainErased
    } else {
        disposal(sentence).map_or(Act::Other, Act::Disposed)
    }
}

pub(super) fn add_act(tx: &mut Tx<'_>, key: &[u8], value: &[u8]) -> Result<(), KvError> {
    let mut entry: AuditRow = row::decode(key, value)?;
    if entry.act.is_none() {
        entry.act = Some(act_of_untyped(&entry).to_row());
        row::put(tx.kv, key, &entry);
    }
    Ok(())
}

fn about_account(sentence: &str) -> Option<Act> {
    let (name, rest) = sentence.strip_prefix("account ")?.split_once(": ")?;
    let domains = ["added for [", "domains set to ["]
        .iter()
        .find_map(|start| rest.strip_prefix(start)?.strip_suffix(']'));
    let change = match domains {
        Some(list) if list.is_empty() || list.contains(", ") => AccountAct::GotDomains,
        Some(only) => AccountAct::GotOnlyDomain(only.to_owned()),
        None if rest == "signed in" => AccountAct::SignedIn,
        None if rest == "failed to sign in" => AccountAct::SignInFailed,
        None => AccountAct::Other,
    };
    let name = name.to_owned();
    Some(Act::Account { name, change })
}

fn disposal(sentence: &str) -> Option<Disposal> {
    Some(match sentence {
        "requeue" => Disposal::Requeue,
        "discard" => Disposal::Discard,
        "bounce" => Disposal::Bounce,
        "hold" => Disposal::Hold,
        "release" => Disposal::Release,
        "delete" => Disposal::Delete,
        "undelete" => Disposal::Undelete,
        "redeliver" => Disposal::Redeliver,
        "dismiss" => Disposal::Dismiss,
        "purge" => Disposal::Purge,
        _ => return None,
    })
}
