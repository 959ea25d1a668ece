//! Domains that are stored under another name than the normalised one.
//!
//! Versions up to feature level 4 stored a domain under the name that an operator typed. Such a domain is found
//! under every form of its name, until [`Command::MergeDomain`] renames it.

use holdfast_mail::address::PATH_BYTES_MAX;
use holdfast_mail::{Domain, Envelope, ReversePath};

use crate::mail::domain::host;
use crate::{Command, KvError, KvRead, row, tables};

/// The name under which the domain is stored.
pub fn stored(kv: &dyn KvRead, domain: &Domain) -> Result<Domain, KvError> {
    let unicode = domain.to_unicode();
    if unicode == domain.as_str() {
        return Ok(domain.clone());
    }
    let names = [Some(domain.clone()), Domain::from_stored(&unicode).ok()];
    for name in names.iter().flatten() {
        if host::accepting_domain(kv, name)?.is_some() {
            return Ok(name.clone());
        }
    }
    // The domain has no record. It may have queued mail.
    for name in names.iter().flatten() {
        if row::exists(kv, &tables::counts(name))? {
            return Ok(name.clone());
        }
    }
    Ok(domain.clone())
}

/// Changes the addresses in the command's envelope to the stored names of their domains, so that every version accepts
/// the mail. An import of recipients gets its domain's present name, which a merge may have changed.
pub fn addressed(kv: &dyn KvRead, mut command: Command) -> Result<Command, KvError> {
    rename_in(kv, &mut command)?;
    Ok(command)
}

fn rename_in(kv: &dyn KvRead, command: &mut Command) -> Result<(), KvError> {
    match command {
        Command::Accept { envelope } => as_stored(kv, envelope, false)?,
        Command::Submit { envelope, .. } => as_stored(kv, envelope, true)?,
        Command::Receive { command, .. } => rename_in(kv, command)?,
        Command::StageRecipients { domain, .. } | Command::ImportRecipients { domain, .. } => {
            *domain = stored(kv, &domain.own_name())?;
        }
        _ => {}
    }
    Ok(())
}

/// Changes the sender's address only if it must be in one of an account's domains.
fn as_stored(kv: &dyn KvRead, envelope: &mut Envelope, of_account: bool) -> Result<(), KvError> {
    let mut addresses: Vec<_> = envelope
        .recipients
        .iter_mut()
        .map(|recipient| &mut recipient.address)
        .collect();
    if let ReversePath::Mailbox(sender) = &mut envelope.reverse_path
        && of_account
    {
        addresses.push(sender);
    }
    for address in addresses {
        let Some(domain) = address.domain() else {
            continue;
        };
        let stored = stored(kv, domain)?;
        if stored == *domain {
            continue;
        }
        let renamed = address.in_domain(&stored);
        // U-labels can be longer than A-labels. A node of the first release cannot read a longer address, and refuses
        // the entry and all entries after it. Under the other name, the ledger refuses only this message, for now.
        if renamed.as_str().len() + 2 <= PATH_BYTES_MAX {
            *address = renamed;
            envelope.smtputf8 = true;
        }
    }
    Ok(())
}

/// The stored names that must change, each with the normalised name. A host comes after its parent domain.
pub fn to_merge(kv: &dyn KvRead) -> Result<Vec<(Domain, Domain)>, KvError> {
    let mut found: Vec<(Domain, Domain)> = Vec::new();
    for table in [tables::DOMAINS, tables::COUNTS] {
        for (key, _) in kv.scan(table, &[], usize::MAX)? {
            if key.is_ascii() {
                continue;
            }
            let stored = tables::domain_of(&key)?;
            let own = stored.own_name();
            if own != stored && !found.iter().any(|(name, _)| *name == stored) {
                found.push((stored, own));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use holdfast_mail::{Address, BodyRef, MessageId, Recipient};

    use super::*;
    use crate::{Kv, MemoryKv, Route};

    /// `grün.test` as the first release stored it, with mail for its hosts.
    fn kept_in_u_labels() -> MemoryKv {
        let domain = Domain::from_stored("grün.test").unwrap();
        let route = Route {
            direct: true,
            ..Route::default()
        };
        let route = holdfast_proto::ledger::RouteRow {
            route: Some(route.to_proto()),
        };
        let mut kv = MemoryKv::new();
        kv.put(&tables::domain(&domain), &[]);
        row::put(&mut kv, &tables::route(&domain), &route);
        kv
    }

    /// The recipient as it enters the log.
    fn logged(kv: &MemoryKv, address: &str) -> String {
        let body = BodyRef {
            id: MessageId(7),
            len: 1,
            digest: [0; 32],
        };
        let to = Address::parse(address, true).unwrap();
        let envelope = Envelope::new(body, vec![Recipient::new(to)]);
        match addressed(kv, Command::Accept { envelope }) {
            Ok(Command::Accept { envelope }) => envelope.recipients[0].address.to_string(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn no_address_in_the_log_is_longer_than_the_first_release_reads() {
        let kv = kept_in_u_labels();
        assert_eq!(logged(&kv, "joe@pc.grün.test"), "joe@pc.grün.test");
        let label = "é".repeat(30);
        let long = format!("{}@{label}.{label}.{label}.grün.test", "j".repeat(64));
        let own = logged(&kv, &long);
        assert!(own.is_ascii() && own.len() + 2 <= PATH_BYTES_MAX, "{own}");
    }
}
