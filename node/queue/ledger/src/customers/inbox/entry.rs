//! An entry in a domain's list of people: all that an upload, a source or a form says about one person.

use holdfast_mail::Address;
use holdfast_proto::ledger as proto;
use prost::Message;

use super::{
    ALIASES_MAX, CATCH_ALL, NEW_KEYS_MAX, PrivateAddress, STEP_BYTES_MAX, is_alias, is_name,
};

pub use proto::PersonEntry as Entry;

pub const DISPLAY_NAME_BYTES_MAX: usize = 128;

const DIRECTORY_ID_BYTES_MAX: usize = 32;

/// Whether the ledger can store this entry.
pub fn is_sound(entry: &Entry) -> bool {
    is_name(&entry.name)
        && entry.display_name.len() <= DISPLAY_NAME_BYTES_MAX
        && !entry.display_name.contains(char::is_control)
        && are_aliases(&entry.aliases, &entry.writes_as)
        && is_part_of(&entry.groups, &entry.aliases)
        && is_private_address(&entry.private)
        && entry.directory_id.len() <= DIRECTORY_ID_BYTES_MAX
        && entry.former_private.len() <= DIRECTORY_ID_BYTES_MAX
        && (entry.renamed_from.is_empty() || is_name(&entry.renamed_from))
        && entry.renamed_row.is_empty()
}

pub(crate) fn are_aliases(aliases: &[String], writes_as: &[String]) -> bool {
    aliases.len() <= ALIASES_MAX
        && aliases.iter().all(|it| is_alias(it))
        && is_part_of(writes_as, aliases)
        && !writes_as.iter().any(|it| it.starts_with(CATCH_ALL))
}

fn is_part_of(part: &[String], all: &[String]) -> bool {
    part.len() <= all.len() && part.iter().all(|it| all.contains(it))
}

/// An empty text means that there is none.
pub(crate) fn is_private_address(text: &str) -> bool {
    text.is_empty() || Address::from_stored(text).is_ok_and(|it| it.domain().is_some())
}

/// Splits the entries into parts that each fit into one StagePeople.
pub fn parts(entries: Vec<Entry>) -> Vec<Vec<Entry>> {
    let mut parts: Vec<Vec<Entry>> = Vec::new();
    let mut bytes = 0;
    for entry in entries {
        bytes += entry.encoded_len();
        match parts.last_mut() {
            Some(part) if part.len() < NEW_KEYS_MAX && bytes <= STEP_BYTES_MAX => {
                part.push(entry);
            }
            _ => {
                bytes = entry.encoded_len();
                parts.push(vec![entry]);
            }
        }
    }
    parts
}

pub(super) fn is_one_part(entries: &[Entry]) -> bool {
    entries.len() <= NEW_KEYS_MAX
        && entries.iter().map(Message::encoded_len).sum::<usize>() <= STEP_BYTES_MAX
}

/// Whether the person who had the entry's mailbox has it no longer.
pub(super) fn ends_row(entry: &Entry) -> bool {
    entry.is_removed || entry.is_successor || !entry.renamed_from.is_empty()
}

/// Gives the row the facts of the entry, in the name of the upload's account.
pub(super) fn write(
    row: &mut proto::InboxRow,
    entry: Entry,
    upload: &proto::PeopleUpload,
) -> Result<(), prost::DecodeError> {
    let had_other_owner = entry.is_successor || (row.is_listed && !entry.renamed_from.is_empty());
    if ends_row(&entry) {
        *row = proto::InboxRow::decode(&entry.renamed_row[..])?;
    }
    if entry.is_removed {
        return Ok(());
    }
    if ends_row(&entry) || *row == proto::InboxRow::default() {
        row.joined_ms = upload.at_ms;
    }
    if had_other_owner {
        row.mail_since_ms = upload.at_ms;
    }
    if entry.is_disabled {
        row.keys.clear();
    }
    // Another change must not revive an address whose account has lost its right.
    let is_kept = |old: &PrivateAddress| old.address == entry.private && !entry.confirms_private;
    if !row.private.as_ref().is_some_and(is_kept) {
        let same = row.private.as_ref();
        let same = same.filter(|old| old.address.eq_ignore_ascii_case(&entry.private));
        let confirmation = match same {
            Some(old) => old.confirmation.clone(),
            None => upload.needs_confirmations.then(Default::default),
        };
        let private = (!entry.private.is_empty()).then(|| PrivateAddress {
            confirmation,
            address: entry.private,
            account: upload.account.clone(),
            since_ms: upload.at_ms,
        });
        set_private(row, private);
    }
    row.is_listed = true;
    row.display_name = entry.display_name;
    row.aliases = entry.aliases;
    row.groups = entry.groups;
    row.writes_as = entry.writes_as;
    row.is_disabled = entry.is_disabled;
    row.is_from_source = entry.is_from_source;
    row.directory_id = entry.directory_id;
    row.former_private = entry.former_private;
    Ok(())
}

/// Ends all keys if the person had another address, because that mailbox may belong to a stranger.
pub(crate) fn set_private(row: &mut proto::InboxRow, private: Option<PrivateAddress>) {
    let new = private.as_ref().map_or("", |it| it.address.as_str());
    if let Some(old) = &row.private
        && !old.address.eq_ignore_ascii_case(new)
    {
        row.keys.clear();
        row.link_mail = None;
    }
    row.private = private;
}
