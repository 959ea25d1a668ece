//! Reads a feed: the domains of a whole mail server, and their recipients.
//!
//! A line with only a domain's name declares that domain. The rest is read like a file of one domain, in one pass for
//! all of them. It can be the output of several programs, one after the other.

mod parts;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::Domain;

use crate::addresses::dotted_domain;
use crate::names::Bare;
use crate::records::Record;
use crate::table::{self, Titles};
use crate::text::check_decoded;
use crate::wanted::Wanted;
use crate::{
    EVERYONE, LeftOut, RecipientFile, Unusable, columns, json, ldif, read_json, recipients, texts,
    without_accounts,
};

/// The most domains of a feed, which is also the most of a cluster.
pub(crate) const DOMAINS_MAX: usize = 100_000;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Feed {
    /// The declared domains, with the local parts of their own addresses.
    lists: BTreeMap<Domain, BTreeSet<String>>,
    /// Alias domains, each with the domain that gets its mail.
    aliases: BTreeMap<Domain, Domain>,
    pub left_out: LeftOut,
}

impl Feed {
    /// # Errors
    /// The file is neither text nor a workbook, too large, known to lack addresses, or declares no domain.
    pub fn read(file: &[u8]) -> Result<Self, Unusable> {
        let mut declared = BTreeSet::new();
        let sheets = texts(file)?.into_iter();
        let sheets = sheets.map(|text| parts::split(&text, &mut declared));
        let sheets = sheets.collect::<Result<Vec<_>, _>>()?;
        if declared.is_empty() {
            return Err(Unusable::NoDomain);
        }
        let wanted = Wanted::Declared(&declared);
        let mut feed = Self::default();
        let mut found = RecipientFile::default();
        for parts in sheets {
            if let Some(document) = json::Document::read(&parts.json, "")? {
                read_json(&document, wanted, &mut found)?;
            }
            let names = |found: &RecipientFile, text| {
                check_decoded(found.names.iter().map(String::as_str), text)
            };
            names(&found, &parts.json)?;
            feed.read_lines(&parts.lines, wanted, &mut found)?;
            names(&found, &parts.lines)?;
        }
        feed.lists = declared
            .into_iter()
            .map(|it| (it, BTreeSet::new()))
            .collect();
        for address in found.names {
            if let Some((local, domain)) = address.rsplit_once('@')
                && let Some(list) = dotted_domain(domain).and_then(|it| feed.lists.get_mut(&it))
            {
                list.insert(local.to_owned());
            }
        }
        feed.left_out = found.left_out;
        feed.left_out.sort();
        Ok(feed)
    }

    fn read_lines(
        &mut self,
        text: &str,
        wanted: Wanted<'_>,
        found: &mut RecipientFile,
    ) -> Result<(), Unusable> {
        if let Some(entries) = ldif::entries(text) {
            recipients(&entries?, Bare::new(), wanted, found);
            return Ok(());
        }
        let mut records = without_accounts(text, wanted, found)?;
        records.retain(|record| {
            let pair = alias_domain(record).filter(|(alias, _)| wanted.has(alias));
            let is_alias = pair.is_some();
            self.aliases.extend(pair);
            !is_alias
        });
        for part in records.chunk_by_mut(|_, next| !is_row_of_titles(next)) {
            table::hide_passwords(part);
            let is_table = part.first().is_some_and(is_row_of_titles);
            let bare = is_table.then(|| table::read(part, wanted)).flatten();
            recipients(part, bare.unwrap_or_default(), wanted, found);
        }
        Ok(())
    }

    pub fn domains(&self) -> impl Iterator<Item = &Domain> {
        self.lists.keys()
    }

    pub fn declares(&self, domain: &Domain) -> bool {
        self.lists.contains_key(domain)
    }

    pub fn has_addresses(&self) -> bool {
        !self.aliases.is_empty() || self.lists.values().any(|it| !it.is_empty())
    }

    /// The domain's local parts in lower case, or [`EVERYONE`]. An alias domain has those of its target too. If the
    /// feed does not have all of these, the alias domain is a catch-all.
    pub fn names(&self, domain: &Domain) -> BTreeSet<&str> {
        let own = |domain| {
            self.lists
                .get(domain)
                .into_iter()
                .flatten()
                .map(String::as_str)
        };
        let mut names = BTreeSet::from_iter(own(domain));
        if let Some(target) = self.aliases.get(domain) {
            names.extend(own(target));
            if own(target).next().is_none() || self.aliases.contains_key(target) {
                names.insert(EVERYONE);
            }
        }
        names
    }
}

/// `@alias.example @main.example`, as in Postfix's virtual(5).
fn alias_domain(record: &Record<'_>) -> Option<(Domain, Domain)> {
    let mut words = record.text.split_whitespace();
    let mut domain = || dotted_domain(words.next()?.strip_prefix('@')?);
    let pair = (domain()?, domain()?);
    words.next().is_none().then_some(pair)
}

/// A row of data can have a title's word too, as `user,example.org` has. But titles have no dot.
fn is_row_of_titles(record: &Record<'_>) -> bool {
    !record.text.contains(['.', '@'])
        && Titles::find(std::slice::from_ref(record), columns::is_known).is_some()
}
