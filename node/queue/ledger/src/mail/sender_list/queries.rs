//! Finds the entries of the sender list that apply to mail. An expired entry is never returned.

use std::net::IpAddr;

use holdfast_mail::{Domain, Network, ReversePath, Timestamp};
use holdfast_proto::ledger as proto;

use super::{ListedSender, SenderEntry};
use crate::{KvError, KvRead, row, tables};

/// The entry that decides about mail from this client and sender to a configured domain.
///
/// A block always wins. Otherwise an allowed client comes before an allowed sender, who must still be authenticated.
pub fn deciding_sender_entry(
    kv: &dyn KvRead,
    domain: &Domain,
    client: IpAddr,
    from: &ReversePath,
    now: Timestamp,
) -> Result<Option<SenderEntry>, KvError> {
    let client = ListedSender::Network(client.to_canonical().into());
    let sender = match from {
        ReversePath::Null => None,
        ReversePath::Mailbox(address) => Some(ListedSender::of_address(address)),
    };
    let senders = Vec::from_iter([client].into_iter().chain(sender));
    let entries = covering_sender_entries(kv, Some(domain), &senders, now)?;
    let is_about_sender = |entry: &SenderEntry| !matches!(entry.sender, ListedSender::Network(_));
    let rank = |entry: &SenderEntry| (entry.is_allowed, is_about_sender(entry));
    Ok(entries.into_iter().min_by_key(rank))
}

/// The entries for this domain and for all domains that include one of these senders.
pub fn covering_sender_entries(
    kv: &dyn KvRead,
    domain: Option<&Domain>,
    senders: &[ListedSender],
    now: Timestamp,
) -> Result<Vec<SenderEntry>, KvError> {
    let mut entries = Vec::new();
    for domain in domain.into_iter().map(Some).chain([None]) {
        let Some(scope) = row::get(kv, &tables::sender_entry(domain, ""))? else {
            continue;
        };
        for wider in senders.iter().flat_map(|it| enclosing(it, &scope)) {
            entries.extend(sender_entry(kv, domain, &wider, now)?);
        }
    }
    Ok(entries)
}

/// The senders that include this one and that the scope may have, the narrowest first.
fn enclosing(sender: &ListedSender, scope: &proto::SenderScopeRow) -> Vec<ListedSender> {
    match sender {
        ListedSender::Address(address) => {
            let domains = address.domain().map(|it| enclosing_domains(it, scope));
            [vec![sender.clone()], domains.unwrap_or_default()].concat()
        }
        ListedSender::Domain(domain) => enclosing_domains(domain, scope),
        ListedSender::Network(network) => {
            let prefixes = match network.address() {
                IpAddr::V4(_) => &scope.ipv4_prefixes,
                IpAddr::V6(_) => &scope.ipv6_prefixes,
            };
            (prefixes.iter().rev())
                .filter_map(|&prefix| u8::try_from(prefix).ok())
                .filter(|&prefix| prefix <= network.prefix())
                .filter_map(|prefix| Network::around(network.address(), prefix))
                .map(ListedSender::Network)
                .collect()
        }
    }
}

/// A sender chooses how many labels its domain has, so names that are longer than every entry are not looked up.
fn enclosing_domains(domain: &Domain, scope: &proto::SenderScopeRow) -> Vec<ListedSender> {
    let name = domain.as_str();
    let starts = name.rmatch_indices('.').map(|(dot, _)| dot + 1).chain([0]);
    let mut domains: Vec<_> = (starts.take(scope.labels_max as usize))
        .filter_map(|start| Domain::from_stored(&name[start..]).ok())
        .map(ListedSender::Domain)
        .collect();
    domains.reverse();
    domains
}

/// The entry for exactly this sender and scope.
pub fn sender_entry(
    kv: &dyn KvRead,
    domain: Option<&Domain>,
    sender: &ListedSender,
    now: Timestamp,
) -> Result<Option<SenderEntry>, KvError> {
    let key = tables::sender_entry(domain, &sender.to_string());
    let Some(value) = kv.get(&key)? else {
        return Ok(None);
    };
    Ok(SenderEntry::from_row(&key, &value)?.filter(|entry| !entry.has_expired(now)))
}

/// The stored entries of a scope, including expired ones that no Sweep has reached yet.
pub fn sender_entry_count(kv: &dyn KvRead, domain: Option<&Domain>) -> Result<u64, KvError> {
    let scope: Option<proto::SenderScopeRow> = row::get(kv, &tables::sender_entry(domain, ""))?;
    Ok(scope.map_or(0, |scope| scope.entries))
}

/// The entries after `after`: first those for all domains, then each domain's.
pub fn sender_entries<'a>(
    kv: &'a dyn KvRead,
    after: Option<&SenderEntry>,
    now: Timestamp,
) -> impl Iterator<Item = Result<SenderEntry, KvError>> + use<'a> {
    let key = |it: &SenderEntry| tables::sender_entry(it.domain.as_ref(), &it.sender.to_string());
    let from = tables::after(after.map_or_else(|| tables::SENDER_LIST.to_vec(), key));
    let rows = row::stream(kv, tables::SENDER_LIST.to_vec(), from, usize::MAX);
    rows.filter_map(move |row| {
        let entry = row.and_then(|(key, value)| SenderEntry::from_row(&key, &value));
        let current = entry.map(|entry| entry.filter(|entry| !entry.has_expired(now)));
        current.transpose()
    })
}
