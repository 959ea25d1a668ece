//! Parses and prints the two text fields of the page in `people.rs`: private addresses, and aliases with groups.
//!
//! ```text
//! anna: anna.berg@home.example        a private address
//!
//! anna.berg: anna                     an alias, under which Anna may write
//! sales: anna, ben (may answer)       a shared address, under which both may write
//! info@other.example: anna, ben       in another domain of the customer; they only read it
//! *: reception                        all names that are not listed
//! ```

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::customers::inbox::{ALIASES_MAX, CATCH_ALL, Inbox};
use holdfast_mail::address::to_unicode;
use holdfast_mail::{Address, Domain};
use holdfast_message::shown;

use super::mailboxes::{local_part, mailbox};
use crate::page::Problem;

const MAY_ANSWER: &str = "(may answer)";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct People {
    /// Each mailbox's private address, which works while the primary is down.
    pub(super) private: BTreeMap<String, String>,
    pub(super) aliases: BTreeMap<String, Receivers>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Receivers {
    pub(super) mailboxes: BTreeSet<String>,
    /// The mailboxes may send from the address although they share it.
    may_answer: bool,
}

/// The domain of the inboxes, and the account's other ones.
pub(super) struct Domains<'a> {
    pub(super) own: &'a Domain,
    pub(super) others: &'a [Domain],
}

/// An inbox's aliases, and those of them that it is allowed to send from.
pub(super) type Names = (BTreeSet<String>, BTreeSet<String>);

impl People {
    pub(super) fn of(inboxes: &[Inbox]) -> Self {
        let mut people = Self::default();
        for inbox in inboxes {
            people.private.extend(
                inbox
                    .private
                    .iter()
                    .map(|it| (inbox.name.clone(), it.address.clone())),
            );
            for alias in &inbox.aliases {
                let receivers = people.aliases.entry(alias.clone()).or_default();
                receivers.mailboxes.insert(inbox.name.clone());
                receivers.may_answer |= inbox.writes_as.contains(alias);
            }
        }
        let mailboxes = people.mailboxes(inboxes);
        for (alias, receivers) in &mut people.aliases {
            receivers.may_answer &= receivers.share(alias, &mailboxes);
        }
        people
    }

    /// The names that people have an inbox for.
    fn mailboxes(&self, inboxes: &[Inbox]) -> BTreeSet<String> {
        let with_keys = inboxes
            .iter()
            .filter(|it| !it.keys.is_empty())
            .map(|it| &it.name);
        let receivers = self.aliases.values().flat_map(|it| &it.mailboxes);
        with_keys
            .chain(receivers)
            .chain(self.private.keys())
            .cloned()
            .collect()
    }

    pub(super) fn private_text(&self) -> String {
        self.private
            .iter()
            .map(|(name, address)| format!("{name}: {}\n", to_unicode(address)))
            .collect()
    }

    pub(super) fn aliases_text(&self) -> String {
        let line = |(alias, receivers): (&String, &Receivers)| {
            let mailboxes =
                Vec::from_iter(receivers.mailboxes.iter().map(String::as_str)).join(", ");
            let alias = to_unicode(alias);
            let mark = if receivers.may_answer { MAY_ANSWER } else { "" };
            format!("{alias}: {mailboxes} {mark}").trim_end().to_owned() + "\n"
        };
        // Groups come first: they need a review, and would be overlooked among hundreds of aliases.
        let (groups, others): (Vec<_>, Vec<_>) = self
            .aliases
            .iter()
            .partition(|(_, it)| it.mailboxes.len() > 1);
        groups.into_iter().chain(others).map(line).collect()
    }

    pub(super) fn read(
        domains: &Domains<'_>,
        private: &str,
        aliases: &str,
    ) -> Result<Self, Problem> {
        let mut people = Self::default();
        // Skip the header row of a pasted table.
        for (number, line) in
            lines(private).filter(|(number, line)| *number > 1 || line.contains('@'))
        {
            let (name, address) = domains
                .private(line)
                .map_err(|it| in_line("private addresses", number, it))?;
            people.private.insert(name, address);
        }
        for (number, line) in lines(aliases) {
            let (alias, new) = domains
                .alias(line)
                .map_err(|it| in_line("aliases and groups", number, it))?;
            let receivers = people.aliases.entry(alias).or_default();
            receivers.mailboxes.extend(new.mailboxes);
            receivers.may_answer |= new.may_answer;
        }
        Ok(people)
    }

    /// The aliases of each inbox that has any.
    pub(super) fn by_inbox(&self, inboxes: &[Inbox]) -> Result<BTreeMap<String, Names>, Problem> {
        let mailboxes = self.mailboxes(inboxes);
        let mut all = BTreeMap::<String, Names>::new();
        for (alias, receivers) in &self.aliases {
            let may_write = !alias.starts_with(CATCH_ALL)
                && (receivers.may_answer || !receivers.share(alias, &mailboxes));
            for name in receivers.mailboxes.iter().filter(|it| *it != alias) {
                let (aliases, writes_as) = all.entry(name.clone()).or_default();
                aliases.insert(alias.clone());
                writes_as.extend(may_write.then(|| alias.clone()));
                if aliases.len() > ALIASES_MAX {
                    return Err(Problem::Wrong(format!(
                        "{name} has more than {ALIASES_MAX} aliases and groups"
                    )));
                }
            }
        }
        Ok(all)
    }
}

impl Receivers {
    /// Whether several people get the mail for `alias`. That includes an alias that is another person's mailbox.
    fn share(&self, alias: &str, mailboxes: &BTreeSet<String>) -> bool {
        self.mailboxes.len() > 1 || mailboxes.contains(alias)
    }
}

fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| it.is_whitespace() || ":,;<>\"".contains(it))
        .filter(|it| !it.is_empty())
}

fn in_line(text: &str, number: usize, problem: Problem) -> Problem {
    match problem {
        Problem::Wrong(why) => Problem::Wrong(format!("in line {number} of the {text}, {why}")),
        other => other,
    }
}

impl Domains<'_> {
    fn other(&self, name: &Domain) -> Option<&Domain> {
        self.others
            .iter()
            .find(|it| it.own_name() == name.own_name())
    }

    /// Parses a mailbox and its private address. A row pasted from a table may also have the person's name.
    fn private(&self, line: &str) -> Result<(String, String), Problem> {
        let (addresses, bare): (Vec<_>, Vec<_>) = words(line).partition(|it| it.contains('@'));
        let (name, private) = match (&addresses[..], &bare[..]) {
            ([name, private], _) | ([private], [name]) => (mailbox(self.own, name)?, *private),
            _ => {
                return Err(Problem::Wrong(
                    "write a mailbox and one address, such as \"anna: anna@home.example\""
                        .to_owned(),
                ));
            }
        };
        let address = Address::parse(private, true).ok();
        let domain = address.as_ref().and_then(Address::domain);
        let domain = domain.filter(|it| it.as_str().contains('.') && !it.is_literal());
        match address.as_ref().zip(domain) {
            None => Err(Problem::Wrong(format!(
                "{:.80} is not an address",
                shown(private)
            ))),
            Some((_, domain))
                if domain.own_name() == self.own.own_name() || self.other(domain).is_some() =>
            {
                Err(Problem::Wrong(format!(
                    "{private} is in your own domain, so it gets no mail in an outage"
                )))
            }
            Some((address, _)) => Ok((name, address.to_string())),
        }
    }

    fn alias(&self, line: &str) -> Result<(String, Receivers), Problem> {
        let line = line.to_lowercase();
        let (line, may_answer) = line
            .strip_suffix(MAY_ANSWER)
            .map_or((&*line, false), |it| (it, true));
        let mut words = words(line);
        let written = words.next().unwrap_or_default();
        let mailboxes = words
            .map(|it| mailbox(self.own, it))
            .collect::<Result<BTreeSet<_>, _>>()?;
        if mailboxes.is_empty() {
            return Err(Problem::Wrong(
                "write an address and who gets its mail, such as \"sales: anna, ben\"".to_owned(),
            ));
        }
        let wrong = || {
            Problem::Wrong(format!(
                "{:.80} is not an address in one of your domains",
                shown(written)
            ))
        };
        let (name, domain) = written
            .split_once('@')
            .unwrap_or((written, self.own.as_str()));
        let name = if name == CATCH_ALL {
            name.to_owned()
        } else {
            local_part(self.own, name).ok_or_else(wrong)?
        };
        if name == CATCH_ALL && may_answer {
            return Err(Problem::Wrong(
                "nobody can answer as a name that is not listed".to_owned(),
            ));
        }
        let alias = match Domain::parse(domain).map_err(|_| wrong())? {
            domain if domain.own_name() == self.own.own_name() => name,
            domain => format!("{name}@{}", self.other(&domain).ok_or_else(wrong)?),
        };
        Ok((
            alias,
            Receivers {
                mailboxes,
                may_answer,
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(private: &str, aliases: &str) -> Result<People, String> {
        let own = Domain::parse("a.example").unwrap();
        let other = Domain::parse("b.example").unwrap();
        People::read(
            &Domains {
                own: &own,
                others: &[other],
            },
            private,
            aliases,
        )
        .map_err(|it| it.text())
    }

    #[test]
    fn people_write_as_their_own_aliases_and_as_shared_ones_only_where_that_is_said() {
        let text = "A.Berg@a.example: anna\nsales: anna; Ben (May answer)\n\nteam: anna, ben\nben: anna\ninfo@b.example: anna\n*: anna";
        let people = read(
            "Name\tMail\tPrivate\nAnna Berg\tanna@a.example\tA@home.example\r\nben, b@home.example",
            text,
        )
        .unwrap();
        assert_eq!(
            people.private_text(),
            "anna: A@home.example\nben: b@home.example\n"
        );
        let names = people.by_inbox(&[]).unwrap();
        let (aliases, writes_as) = &names["anna"];
        assert_eq!(
            Vec::from_iter(aliases),
            ["*", "a.berg", "ben", "info@b.example", "sales", "team"]
        );
        assert_eq!(
            Vec::from_iter(writes_as),
            ["a.berg", "info@b.example", "sales"]
        );
        assert_eq!(
            read(&people.private_text(), &people.aliases_text()).unwrap(),
            people
        );
    }

    #[test]
    fn a_wrong_line_is_named() {
        for (private, aliases, why) in [
            (
                "anna: a@home.example\nben",
                "",
                "in line 2 of the private addresses, write a mailbox",
            ),
            ("anna: anna@b.example", "", "is in your own domain"),
            ("anna: anna@home", "", "is not an address"),
            (
                "",
                "info@c.example: anna",
                "not an address in one of your domains",
            ),
            ("", "sales: eve@c.example", "is not a mailbox of a.example"),
            ("", "\nsales", "in line 2 of the aliases and groups"),
            ("", "*: anna (may answer)", "nobody can answer"),
        ] {
            let error = read(private, aliases).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
