//! Checks the names and addresses in a form or a file.

use std::collections::BTreeSet;

use holdfast_ledger::customers::inbox::{
    CATCH_ALL, DISPLAY_NAME_BYTES_MAX, NAME_BYTES_MAX, is_name,
};
use holdfast_mail::printable::controls;
use holdfast_mail::{Address, Domain};
use holdfast_message::shown;
use holdfast_recipient_files::is_invisible;

use crate::Error;

/// Between the entries of a typed list.
pub(super) const SEPARATORS: [char; 4] = [',', ';', '\n', '\r'];

/// The local parts in what a person has typed, each once.
pub fn typed_mailboxes(domain: &Domain, text: &str, most: usize) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    let mut seen = BTreeSet::new();
    for entry in text.split(['\n', '\r', ',', ';', '\t']) {
        // In `Kim Lee <kim@example.org>`, only the address counts. `Kim Lee` alone is an error, not two mailboxes.
        let words = match entry.trim() {
            "" => Vec::new(),
            name if !name.contains('@') => vec![name],
            _ => entry
                .split([' ', '<', '>'])
                .filter(|it| it.contains('@'))
                .collect(),
        };
        for word in words {
            let name = mailbox(domain, word)?;
            names.extend(seen.insert(name.clone()).then_some(name));
            if names.len() > most {
                return Err(Error::wrong(format!("name at most {most} mailboxes here")));
            }
        }
    }
    Ok(names)
}

/// `text` is a local part, or an address in the domain.
pub fn mailbox(domain: &Domain, text: &str) -> Result<String, Error> {
    local_part(domain, text).ok_or_else(|| {
        Error::wrong(format!(
            "{:.80} is not a mailbox of {}",
            shown(text),
            domain.to_unicode()
        ))
    })
}

pub fn local_part(domain: &Domain, text: &str) -> Option<String> {
    let text = text.trim().to_lowercase();
    let name = match Address::parse(&text, true)
        .ok()
        .filter(|it| it.domain().is_some())
    {
        Some(address) if address.domain()?.own_name() == domain.own_name() => {
            address.local().to_owned()
        }
        Some(_) => return None,
        None => text,
    };
    (name.len() <= NAME_BYTES_MAX && is_name(&name)).then_some(name)
}

/// One line of visible text, cut to the length that the ledger stores.
pub(super) fn display_name(text: &str) -> String {
    let mut name = text.trim().replace(is_invisible, "").replace(controls, " ");
    name.truncate(name.floor_char_boundary(DISPLAY_NAME_BYTES_MAX));
    Vec::from_iter(name.split_whitespace()).join(" ")
}

/// Parses each name in a typed list. In `Kim Lee <kim@example.org>`, only the address counts.
pub(super) fn list(
    text: &str,
    most: usize,
    parse: impl Fn(&str) -> Result<String, Error>,
) -> Result<BTreeSet<String>, Error> {
    let entries = text.split(SEPARATORS).map(without_name);
    let words = entries.flat_map(str::split_whitespace);
    if words.clone().nth(most).is_some() {
        return Err(Error::wrong(format!(
            "name at most {most} addresses in one field"
        )));
    }
    words.map(parse).collect()
}

fn without_name(text: &str) -> &str {
    let inside = text
        .trim()
        .strip_suffix('>')
        .and_then(|it| it.split_once('<'));
    inside.map_or(text, |(_, address)| address).trim()
}

pub(super) struct Domains {
    pub(super) own: Domain,
    /// All domains of the account.
    pub(super) all: Vec<Domain>,
    /// The domains in which people may get aliases.
    pub(super) readable: Vec<Domain>,
}

impl Domains {
    fn find(&self, name: &Domain) -> Option<&Domain> {
        std::iter::once(&self.own)
            .chain(&self.all)
            .find(|it| it.own_name() == name.own_name())
    }

    /// A private address as it is stored. It may be empty.
    pub(super) fn private(&self, text: &str) -> Result<String, Error> {
        let text = without_name(text);
        if text.is_empty() {
            return Ok(String::new());
        }
        let address = Address::parse(text, true).ok();
        let domain = address.as_ref().and_then(Address::domain);
        let domain = domain.filter(|it| it.as_str().contains('.') && !it.is_literal());
        match address.as_ref().zip(domain) {
            None => Err(Error::wrong(format!(
                "{:.80} is not an address",
                shown(text)
            ))),
            Some((_, domain)) if self.find(domain).is_some() => Err(Error::wrong(format!(
                "{text} is in your own domain, so it gets no mail in an outage"
            ))),
            Some((address, _)) => Ok(address.to_string()),
        }
    }

    /// An alias or a group as it is stored.
    pub(super) fn alias(&self, text: &str) -> Result<String, Error> {
        let text = text.trim();
        let wrong = || {
            Error::wrong(format!(
                "{:.80} is not an address in one of your domains",
                shown(text)
            ))
        };
        let (name, domain) = match text.split_once('@') {
            None => (text, &self.own),
            Some((name, host)) => {
                let host = Domain::parse(host).or_else(|_| Domain::from_stored(host));
                (
                    name,
                    host.ok().and_then(|it| self.find(&it)).ok_or_else(wrong)?,
                )
            }
        };
        let name = match name {
            CATCH_ALL => name.to_owned(),
            _ => local_part(&self.own, name).ok_or_else(wrong)?,
        };
        Ok(if *domain == self.own {
            name
        } else {
            format!("{name}@{domain}")
        })
    }

    /// The domain of a stored alias, if people may get aliases there.
    pub(super) fn of_alias(&self, alias: &str) -> Option<&Domain> {
        let host = alias
            .split_once('@')
            .map_or(self.own.as_str(), |(_, host)| host);
        self.readable.iter().find(|it| it.as_str() == host)
    }
}
