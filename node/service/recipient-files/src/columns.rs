//! Decides which columns contain bare local parts. The rules are the same for a table and for a list in JSON.

use std::collections::BTreeSet;

use holdfast_mail::Domain;

use crate::EVERYONE;
use crate::addresses::{self, Sighting};
use crate::left_out::Why;
use crate::names::{self, Named};
use crate::paging::signs::is_empty;
use crate::wanted::Wanted;

/// Column titles are cut to this length. No known title is longer.
pub(crate) const TITLE_LETTERS_MAX: usize = 60;

/// Titles, as letters and digits in lower case.
const LOCAL_PARTS: &str = "localpart localparts";
const DOMAINS: &str = "domain domainname domainpart maildomain emaildomain";
const MAILBOXES: &str = "account address alias aliases email emailaddress login loginname mail mailaddress mailbox mailname
                         recipient user username";
const KERIO: &str = "name mailaddress";
/// The titles of the source column in a table of forwardings.
const SOURCES: &str = "source from name";
/// These titles identify an export of Exchange, in which `Alias` is a nickname and no address.
const EXCHANGE: &str = "primarysmtpaddress emailaddresses proxyaddresses";

/// Substrings of the titles of columns whose addresses are not the mailbox's own.
const TARGETS: &str = "forward goto target destination redirect";
const NOT_OWN: &str =
    "recovery private personal alternat backup external contact manager owner notif";

pub(crate) struct Cell {
    /// As [`title`] returns it.
    pub(crate) title: String,
    pub(crate) text: String,
}

/// The first pass over a table. It collects the titles, and notes which columns contain addresses.
#[derive(Default)]
pub(crate) struct Survey {
    titles: BTreeSet<String>,
    with_addresses: BTreeSet<String>,
    /// The columns in which a cell starts with `@`.
    with_bare_domains: BTreeSet<String>,
}

impl Survey {
    pub(crate) fn add(&mut self, row: &[Cell], wanted: Wanted<'_>) {
        for Cell { title, text } in row {
            if !self.titles.contains(title) {
                self.titles.insert(title.clone());
            }
            if text.starts_with('@') && !self.with_bare_domains.contains(title) {
                self.with_bare_domains.insert(title.clone());
            }
            // A password with an `@` is no address.
            if text.contains('@')
                && !self.with_addresses.contains(title)
                && !is_of_domain(title)
                && !wanted.find(text).is_empty()
            {
                self.with_addresses.insert(title.clone());
            }
        }
    }

    pub(crate) fn columns(self) -> Columns {
        let those = |is_wanted: &dyn Fn(&str) -> bool| {
            BTreeSet::from_iter(self.titles.iter().filter(|it| is_wanted(it)).cloned())
        };
        let among = |wanted: &str| those(&|title| is_among(title, wanted));
        let local = among(LOCAL_PARTS);
        let kerio = among(KERIO);
        let mailboxes = among(MAILBOXES);
        let domains = among(DOMAINS);
        let is_exchange = !among(EXCHANGE).is_empty();
        let aliases = those(&|title| is_of_aliases(title) && !(is_exchange && title == "alias"));
        let own_addresses =
            those(&|title| self.with_addresses.contains(title) && is_of_own_address(title));
        let has_targets = self.titles.iter().any(|title| is_target(title));
        let names = match (!domains.is_empty(), !self.with_addresses.is_empty()) {
            _ if !local.is_empty() => local,
            _ if kerio.len() == 2 && self.titles.contains("fullname") => kerio,
            (true, _) if mailboxes.is_subset(&aliases) && own_addresses.is_empty() => among("name"),
            (true, _) | (false, false) => mailboxes.clone(),
            // Beside addresses, a column `User` says nothing about mail.
            (false, true) => BTreeSet::new(),
        };
        let unclear = if !names.is_empty() || !own_addresses.is_empty() {
            BTreeSet::new()
        } else if has_targets && mailboxes.is_empty() {
            among(SOURCES)
        } else {
            mailboxes
        };
        Columns {
            catch_alls: those(&is_catch_all),
            with_everyone: those(&|title| {
                self.with_bare_domains.contains(title)
                    && is_of_own_address(title)
                    && may_have_everyone(title)
            }),
            names,
            aliases,
            unclear,
            domains,
            own_addresses,
            has_targets,
        }
    }
}

/// The titles of a table's columns, grouped by what the columns contain.
pub(crate) struct Columns {
    names: BTreeSet<String>,
    aliases: BTreeSet<String>,
    /// Names that may be mailboxes, or only logins. They are not taken, but the caller learns of them.
    unclear: BTreeSet<String>,
    catch_alls: BTreeSet<String>,
    /// Columns of addresses in which a catch-all stands as `@shop.example`.
    with_everyone: BTreeSet<String>,
    domains: BTreeSet<String>,
    /// The address of the row's mailbox itself.
    own_addresses: BTreeSet<String>,
    has_targets: bool,
}

impl Columns {
    /// Also takes a name where other rows have their address. A spreadsheet may have `Total` there, but JSON does not.
    pub(crate) fn with_names_among_addresses(mut self) -> Self {
        let titles = self
            .own_addresses
            .iter()
            .filter(|it| is_of_mailbox(it) || *it == "source");
        self.names.extend(titles.cloned());
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        [
            &self.names,
            &self.aliases,
            &self.unclear,
            &self.catch_alls,
            &self.with_everyone,
        ]
        .iter()
        .all(|it| it.is_empty())
    }

    /// The names without a domain in a row, each with the text that it was read from.
    pub(crate) fn read<'r>(&self, row: &'r [Cell], wanted: Wanted<'_>) -> Vec<(&'r str, Named)> {
        let domain = match wanted {
            Wanted::One(domain) => return self.read_for(row, domain),
            Wanted::Declared(_) => self.domain_of(row).filter(|it| wanted.has(it)),
        };
        let Some(domain) = domain else {
            return Vec::new();
        };
        let said = self.read_for(row, &domain).into_iter();
        let said = said.map(|(text, named)| match named {
            Named::Name(local) => (text, Named::Name(wanted.name(local, &domain))),
            other => (text, other),
        });
        said.collect()
    }

    /// The domain in the row's column of domains, or else that of its own address.
    fn domain_of(&self, row: &[Cell]) -> Option<Domain> {
        let mut hosts = row.iter().filter(|it| self.domains.contains(&it.title));
        let mut own = row
            .iter()
            .filter(|it| self.own_addresses.contains(&it.title));
        hosts
            .find_map(|it| addresses::dotted_domain(it.text.trim_start_matches('@')))
            .or_else(|| {
                own.find_map(|it| match it.text.strip_prefix('@') {
                    Some(host) => addresses::dotted_domain(host),
                    None => Some(addresses::with_domains(&it.text).into_iter().next()?.0),
                })
            })
    }

    fn read_for<'r>(&self, row: &'r [Cell], domain: &Domain) -> Vec<(&'r str, Named)> {
        let sightings = |is_wanted: &dyn Fn(&Cell) -> bool| {
            let cells = row.iter().filter(|cell| {
                cell.text.contains('@') && !self.domains.contains(&cell.title) && is_wanted(cell)
            });
            Vec::from_iter(cells.flat_map(|it| addresses::find(&it.text, domain)))
        };
        let has_ours = |seen: &[Sighting]| seen.iter().any(|it| matches!(it, Sighting::Ours(_)));
        let all = sightings(&|_| true);
        let own = sightings(&|it| self.own_addresses.contains(&it.title));
        let home = self.home(row, domain);
        let takes_aliases = has_ours(&own)
            || home == Home::Ours
            || home == Home::Unnamed
                && (own.is_empty() || !self.names.is_subset(&self.own_addresses));
        let is_unclear = self.has_targets || !has_ours(&all);
        let mut said = Vec::new();
        for Cell { title, text } in row {
            let names = |separators: &'static [char]| {
                let names = text.split(separators).map(str::trim);
                names.filter_map(|name| Some((name, named(name, domain)?)))
            };
            let as_unclear = || {
                let valid = names(&[',', ';']).filter(|(_, named)| matches!(named, Named::Name(_)));
                valid.map(|(name, _)| (name, Named::Not(Why::MayBeMailbox)))
            };
            if self.catch_alls.contains(title) {
                let is_off =
                    is_empty(text) || is_among(&word(text), "off disabled reject bounce fail n");
                said.extend(
                    (takes_aliases && !is_off)
                        .then(|| (text.as_str(), Named::Name(EVERYONE.to_owned()))),
                );
            } else if self.aliases.contains(title) {
                // Beside an address, words are the name of a person.
                let separators: &[char] = if text.contains('<') {
                    &[',', ';']
                } else {
                    &[',', ';', '|', ' ', '\n']
                };
                said.extend(
                    names(separators).filter(|(name, _)| takes_aliases && !names::is_nothing(name)),
                );
            } else if self.names.contains(title) {
                match home {
                    Home::Ours | Home::Unnamed => said.extend(names(&[',', ';'])),
                    Home::Unknown if own.is_empty() => said.extend(as_unclear()),
                    Home::Other if all.is_empty() => {
                        said.push((text.as_str(), Named::Not(Why::OtherDomain)))
                    }
                    Home::Unknown | Home::Other | Home::Empty => {}
                }
            } else if self.with_everyone.contains(title) && text.starts_with('@') {
                said.extend(names(&[]));
            } else if self.unclear.contains(title) && is_unclear && home != Home::Other {
                said.extend(as_unclear());
            }
        }
        said
    }

    fn home(&self, row: &[Cell], domain: &Domain) -> Home {
        let hosts = row.iter().filter(|it| self.domains.contains(&it.title));
        let homes = hosts.map(
            |host| match Domain::parse(host.text.trim_start_matches('@')) {
                Ok(host) if host == *domain => Home::Ours,
                Ok(host) if host.as_str().contains('.') => Home::Other,
                _ if host.text.is_empty() => Home::Empty,
                _ => Home::Unknown,
            },
        );
        homes.min().unwrap_or(Home::Unnamed)
    }
}

/// Which domain a row belongs to, by its domain columns. If they disagree, the earliest variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Home {
    Ours,
    Other,
    /// The cell is no domain name, but for example a foreign key.
    Unknown,
    Empty,
    /// The row has no domain column.
    Unnamed,
}

/// Classifies a name in a cell. `None`: the cell is empty, or has a whole address, which `addresses.rs` finds.
fn named(name: &str, domain: &Domain) -> Option<Named> {
    if name
        .strip_prefix('@')
        .is_some_and(|host| Domain::parse(host).is_ok_and(|it| it == *domain))
    {
        return Some(Named::Name(EVERYONE.to_owned()));
    }
    if name.is_empty() || name.contains('@') || name == "NULL" {
        return None;
    }
    Some(match addresses::valid(name, domain) {
        Sighting::Ours(name) if name.len() > 1 && name.contains('*') => Named::Not(Why::Pattern),
        Sighting::Ours(name) => Named::Name(name),
        Sighting::Others | Sighting::Odd(_) => Named::Not(Why::Invalid),
    })
}

pub(crate) fn is_known(title: &str) -> bool {
    is_of_mailbox(title) || is_of_aliases(title) || is_of_domain(title)
}

pub(crate) fn is_of_domain(title: &str) -> bool {
    is_among(title, DOMAINS)
}

pub(crate) fn is_of_mailbox(title: &str) -> bool {
    is_among(title, LOCAL_PARTS) || title != "aliases" && is_among(title, MAILBOXES)
}

pub(crate) fn is_of_aliases(title: &str) -> bool {
    let title = title.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let is_plural = title.ends_with("aliases") && !has_part(title, "domain max num total has");
    is_plural
        || is_among(
            title,
            "alias aliasse aliase mailalias emailalias aliasname aliasnames aliaslist aliasaddresses",
        )
}

pub(crate) fn is_catch_all(title: &str) -> bool {
    title.contains("catchall")
        && is_among(
            title,
            "catchall iscatchall hascatchall catchallenabled catchalladdress",
        )
}

/// Whether `@shop.example` under this title is a catch-all, and not only the name of the domain.
pub(crate) fn may_have_everyone(title: &str) -> bool {
    let is_of_names = title.is_empty()
        || is_catch_all(title)
        || is_of_aliases(title)
        || is_of_own_address(title)
        || is_among(title, "addresses emails mailboxes recipients users");
    is_of_names && !has_part(title, "domain suffix")
}

fn is_target(title: &str) -> bool {
    title == "to" || has_part(title, TARGETS)
}

fn is_of_own_address(title: &str) -> bool {
    let is_about_mail =
        is_of_mailbox(title) || is_among(title, SOURCES) || names::is_title(title, true);
    is_about_mail && !is_target(title) && !has_part(title, NOT_OWN) && title != "aliases"
}

pub(crate) fn has_part(title: &str, parts: &str) -> bool {
    parts
        .split_ascii_whitespace()
        .any(|part| title.contains(part))
}

pub(crate) fn is_among(word: &str, words: &str) -> bool {
    words.contains(word) && words.split_ascii_whitespace().any(|it| it == word)
}

/// The letters and digits of a text, in lower case.
pub(crate) fn word(text: &str) -> String {
    let letters = text.chars().filter(|letter| letter.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

/// The [`word`] of a key or a title, short enough to be copied into each cell.
pub(crate) fn title(text: &str) -> String {
    let mut title = word(text);
    title.truncate(title.floor_char_boundary(TITLE_LETTERS_MAX));
    title
}
