//! The commands about people that only the log of a level 7 cluster has.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::command::Verb;

use crate::customers::inbox::apply::{access_refusal, are_names, has_room};
use crate::customers::inbox::{ALL_ALIASES_MAX, PrivateAddress, entry, rows};
use crate::customers::notice::announce;
use crate::wire::field::Field;
use crate::{Command, Kv, KvError, Refusal, Reply, Tx, query, refuse, row, tables, wire};

/// Applies a command that today's code does not know in this form. `None`: the verb is not one of these.
pub(in crate::migration) fn apply_retired(
    tx: &mut Tx<'_>,
    verb: &Verb,
) -> Result<Option<Reply>, KvError> {
    let reply = match verb {
        Verb::SetInboxNames(old) => in_domain(&old.domain, |it| set_names(tx.kv, it, old)),
        Verb::SetPrivateAddresses(old) => in_domain(&old.domain, |it| set_addresses(tx, it, old)),
        Verb::AddMailedKeys(old) if old.messages.is_empty() => {
            in_domain(&old.domain, |it| add_mailed_keys(tx, it, old))
        }
        _ => return Ok(None),
    };
    reply.map(Some)
}

fn in_domain(
    name: &str,
    apply: impl FnOnce(&Domain) -> Result<Reply, KvError>,
) -> Result<Reply, KvError> {
    wire::domain(name).map_or(refuse(Refusal::Malformed), |domain| apply(&domain))
}

/// The command has a text for each inbox, with its aliases separated by spaces.
fn set_names(
    kv: &mut dyn Kv,
    domain: &Domain,
    old: &proto::SetInboxNames,
) -> Result<Reply, KvError> {
    let words = |list: &String| Vec::from_iter(list.split_whitespace().map(str::to_owned));
    let lists = old.aliases.iter().map(words);
    let lists = Vec::from_iter(lists.zip(old.writes_as.iter().map(words)));
    if !are_names(&old.names)
        || [old.aliases.len(), old.writes_as.len()] != [old.names.len(); 2]
        || !(lists.iter()).all(|(aliases, writes_as)| entry::are_aliases(aliases, writes_as))
    {
        return refuse(Refusal::Malformed);
    }
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if !has_room(kv, domain, &old.names)? {
        return refuse(Refusal::TooManyInboxes);
    }
    let mut all = rows::counts(kv, domain)?.aliases;
    for (name, (aliases, _)) in old.names.iter().zip(&lists) {
        let before = query::inbox(kv, domain, name)?.map_or(0, |it| it.aliases.len());
        all = (all + aliases.len() as u64).saturating_sub(before as u64);
    }
    if all > ALL_ALIASES_MAX {
        return refuse(Refusal::TooManyAliases);
    }
    for (name, lists) in old.names.iter().zip(lists) {
        rows::change(kv, domain, name, |row| (row.aliases, row.writes_as) = lists)?;
    }
    Ok(Reply::Done)
}

fn set_addresses(
    tx: &mut Tx<'_>,
    domain: &Domain,
    old: &proto::SetPrivateAddresses,
) -> Result<Reply, KvError> {
    if !are_names(&old.names)
        || old.names.len() != old.addresses.len()
        || !old.addresses.iter().all(|it| entry::is_private_address(it))
    {
        return refuse(Refusal::Malformed);
    }
    if let Some(refusal) = access_refusal(tx.kv, domain, &old.account, &old.names)? {
        return refuse(refusal);
    }
    for (name, address) in old.names.iter().zip(&old.addresses) {
        let private = (!address.is_empty()).then(|| PrivateAddress {
            address: address.clone(),
            account: old.account.clone(),
            since_ms: tx.now.0,
            confirmation: None,
        });
        rows::change(tx.kv, domain, name, |row| entry::set_private(row, private))?;
    }
    Ok(Reply::Done)
}

/// The command names no mail and no address. The links work, but the list of people shows them as not mailed.
fn add_mailed_keys(
    tx: &mut Tx<'_>,
    domain: &Domain,
    old: &proto::AddMailedKeys,
) -> Result<Reply, KvError> {
    let mut new = old.clone();
    for (number, name) in (0..).zip(&old.names) {
        let private = query::inbox(tx.kv, domain, name)?.and_then(|it| it.private);
        new.addresses.push(private.unwrap_or_default().address);
        new.messages.push(announce::event_id(tx, number).to_wire());
    }
    match Command::from_wire(Verb::AddMailedKeys(new)) {
        Ok(command) => tx.apply(&command),
        Err(_) => refuse(Refusal::Malformed),
    }
}
