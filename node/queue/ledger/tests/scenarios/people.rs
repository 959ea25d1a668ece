//! The command and the questions about a domain's people.

use holdfast_ledger::customers::inbox::{AddressOrigins, Entry, Inbox, LinkState};
use holdfast_ledger::{Command, query};

use crate::Stage;
use crate::words::domain;

pub(crate) fn command(stage: &mut Stage, verb: &str, words: &[&str]) -> Option<Command> {
    let ("person", [import, "for", home, "version", version, people @ ..]) = (verb, words) else {
        return None;
    };
    let entries = people.split(|word| *word == "and").map(entry);
    Some(Command::StagePeople {
        domain: domain(home),
        import: stage.name(import, stage.clock),
        version: version.parse().ok()?,
        entries: entries.collect::<Option<_>>()?,
    })
}

fn entry(words: &[&str]) -> Option<Entry> {
    let (name, facts) = words.split_first()?;
    let mut entry = Entry {
        name: (*name).to_owned(),
        ..Entry::default()
    };
    let mut facts = facts.iter().map(|it| (*it).to_owned());
    while let Some(fact) = facts.next() {
        match fact.as_str() {
            "removed" => entry.is_removed = true,
            "disabled" => entry.is_disabled = true,
            "fed" => entry.is_from_source = true,
            "confirmed" => entry.confirms_private = true,
            "successor" => entry.is_successor = true,
            "was" => entry.renamed_from = facts.next()?,
            "called" => entry.display_name = facts.next()?,
            "private" => entry.private = facts.next()?,
            "alias" => entry.aliases.push(facts.next()?),
            "writes-as" => entry.writes_as.push(facts.next()?),
            "group" => {
                let group = facts.next()?;
                entry.aliases.push(group.clone());
                entry.groups.push(group);
            }
            _ => return None,
        }
    }
    Some(entry)
}

impl Stage {
    pub(crate) fn people_answers(&self, words: &[&str]) -> Option<Vec<String>> {
        let kv = &self.kv;
        Some(match words {
            ["people", home] => {
                let page = query::people_page(kv, &domain(home), self.clock, |_, _| true, 0, 99);
                page.unwrap().rows.iter().map(line).collect()
            }
            ["renamed", home, former, letter] => {
                let mut hash = [0; 32];
                hash[..letter.len()].copy_from_slice(letter.as_bytes());
                let found = query::renamed_inbox(kv, &domain(home), former, &hash).unwrap();
                Vec::from_iter(found.map(|inbox| inbox.name))
            }
            ["private-addresses", home] => {
                let origins = AddressOrigins::read(kv, &domain(home)).unwrap();
                let counts = origins.counts(kv, &domain(home)).unwrap();
                vec![format!(
                    "{} usable, {} waiting",
                    counts.confirmed + counts.inherited + counts.unconfirmed,
                    counts.waiting
                )]
            }
            ["consents", home] => {
                let inboxes = query::inboxes(kv, &domain(home)).unwrap().into_iter();
                Vec::from_iter(
                    inboxes.filter_map(|it| Some(format!("{}: {:?}", it.name, it.consent()?))),
                )
            }
            ["makers", home] => {
                let mut lines = Vec::new();
                for inbox in query::inboxes(kv, &domain(home)).unwrap() {
                    for key in &inbox.keys {
                        let maker = query::key_maker(kv, &domain(home), key, self.clock).unwrap();
                        let letter = char::from(key.hash[0]);
                        lines.extend(
                            maker.map(|it| format!("{} has {letter} of {}", inbox.name, it.name)),
                        );
                    }
                }
                lines
            }
            ["person", address] => {
                let (local, at) = address.split_once('@')?;
                let found = query::inbox_by_address(kv, &domain(at), local).unwrap();
                Vec::from_iter(found.map(|(home, inbox)| format!("{}@{home}", inbox.name)))
            }
            ["alias-has", home, name, addresses @ ..] => {
                let inbox = query::inbox(kv, &domain(home), name).unwrap()?;
                let has = |address: &String| {
                    let (local, at) = address.split_once('@').unwrap();
                    inbox.elsewhere().iter().any(|(other, names)| {
                        other.as_str() == at && query::is_in_inbox(kv, other, names, local).unwrap()
                    })
                };
                let addresses = addresses.iter().map(|it| (*it).to_owned());
                addresses.filter(has).collect()
            }
            _ => return None,
        })
    }
}

fn line((inbox, state): &(Inbox, LinkState)) -> String {
    let entry = inbox.entry();
    let bounce = inbox.bounce().unwrap_or_default().to_owned();
    let mut facts = vec![entry.name, entry.display_name, entry.private, bounce];
    facts.retain(|it| !it.is_empty());
    format!("{}: {state:?}", facts.join(", "))
}
