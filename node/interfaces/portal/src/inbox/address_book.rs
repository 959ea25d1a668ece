//! The addresses that an inbox knows: colleagues, groups, and authenticated senders of its recent mail.
//!
//! The form's script fetches the book, and suggests from it. Without the script, names get their addresses when the
//! form is sent. Only a colleague's whole name does so unseen, because a sender can choose any name.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use holdfast_ledger::customers::inbox::is_name;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Address, Domain};
use holdfast_message::search::without_accents;
use holdfast_message::{Mailbox, Trust, bare_names, shown, trust};

use super::form::Form;
use super::{Visitor, list};
use crate::page::Problem;
use crate::web::cost::{Cost, Payer, Rate};
use crate::{Portal, costs};

/// A form fetches the book once.
pub(super) const COST: Cost = Cost {
    payer: Payer::Link,
    rate: Rate {
        name: "address books",
        person: 30,
        customer: 3_000,
    },
    ..costs::LIST
};

/// The senders come from so many of the newest messages.
const MESSAGES_MAX: usize = 200;

/// The groups that the book has, beside all people.
const GROUPS_MAX: usize = 2_000;

/// How many addresses are listed for a name that fits several.
const CHOICES_MAX: usize = 5;

/// Further words of a name are ignored when it is compared with parts of names.
const WORDS_MAX: usize = 4;

struct AddressBook {
    colleagues: Arc<[Contact]>,
    senders: Vec<Contact>,
}

pub(crate) struct Contact {
    mailbox: Mailbox,
    /// See [`comparable`].
    name: String,
    /// The normalised words of name and address, each after a space.
    words: String,
}

/// Each entry as it is written into To.
#[derive(serde::Serialize)]
pub(super) struct Suggestions {
    colleagues: Vec<String>,
    senders: Vec<String>,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
) -> Result<Json<Suggestions>, Problem> {
    let book = AddressBook::read(&portal, &visitor).await?;
    let written = |all: &[Contact]| Vec::from_iter(all.iter().map(|it| it.mailbox.to_string()));
    Ok(Json(Suggestions {
        colleagues: written(&book.colleagues),
        senders: written(&book.senders),
    }))
}

/// Adds the addresses to the names in To, Cc and Bcc.
///
/// # Errors
/// The person must look at the form again: a name fits no address or several, or its address is a guess.
pub(super) async fn complete(
    portal: &Portal,
    visitor: &Visitor,
    form: &mut Form,
) -> Result<(), Problem> {
    let lists = [&mut form.to, &mut form.cc, &mut form.bcc];
    if lists.iter().all(|typed| bare_names(typed).is_empty()) {
        return Ok(());
    }
    let book = AddressBook::read(portal, visitor).await?;
    let doubts = Vec::from_iter(
        lists
            .into_iter()
            .filter_map(|typed| book.complete(typed).err()),
    );
    if doubts.is_empty() {
        Ok(())
    } else {
        Err(Problem::Wrong(doubts.join(". ")))
    }
}

impl AddressBook {
    async fn read(portal: &Portal, visitor: &Visitor) -> Result<Self, KvError> {
        let senders = authenticated_senders(portal, visitor).await?;
        let domain = &visitor.domain;
        let read = || colleagues(&portal.cluster.view(), domain);
        Ok(Self::new(portal.colleagues.get(domain, read)?, senders))
    }

    fn new(colleagues: Arc<[Contact]>, proven: Vec<Mailbox>) -> Self {
        let names: HashSet<&str> = colleagues.iter().map(|it| &*it.name).collect();
        let addresses: HashSet<&str> = colleagues.iter().map(|it| &*it.mailbox.address).collect();
        let mut seen = HashSet::new();
        let mut senders = Vec::new();
        for mut sender in proven {
            // Only the sender's domain is authenticated. The name must not pose as a colleague, or as another address.
            if sender.name.contains('@') || names.contains(&*comparable(&sender.name)) {
                sender.name.clear();
            }
            let address = sender.address.to_lowercase();
            if !addresses.contains(&*address) && seen.insert(address) {
                senders.push(Contact::new(sender));
            }
        }
        Self {
            colleagues,
            senders,
        }
    }

    /// Completes the names up to the first doubtful one. The error says what the person must check.
    fn complete(&self, list: &mut String) -> Result<(), String> {
        let typed = std::mem::take(list);
        let mut names = bare_names(&typed).into_iter().peekable();
        let mut copied = 0;
        let mut result = Ok(());
        while result.is_ok()
            && let Some(mut range) = names.next()
        {
            // Many directories write `Berg, Ben`, which looks like two recipients.
            let start = range.start;
            if let Some(next) = names.next_if(|next| self.has_inverted(&typed[start..next.end])) {
                range.end = next.end;
            }
            let (mailbox, certainty) = self.look_up(&typed[range.clone()]);
            if let Some(mailbox) = mailbox {
                list.push_str(&typed[copied..start]);
                list.push_str(&mailbox.to_string());
                copied = range.end;
            }
            result = certainty;
        }
        list.push_str(&typed[copied..]);
        result
    }

    fn has_inverted(&self, typed: &str) -> bool {
        let found = self.colleagues_named(typed);
        typed.contains(',') && found.iter().any(|it| it.name.contains(','))
    }

    /// The one mailbox that fits, and whether the message can go there without a question.
    fn look_up(&self, typed: &str) -> (Option<&Mailbox>, Result<(), String>) {
        if let [colleague] = self.colleagues_named(typed)[..] {
            return (Some(colleague), Ok(()));
        }
        let quoted = format!("\u{201c}{:.100}\u{201d}", shown(typed));
        let similar = self.similar(typed);
        let (guess, doubt) = match similar[..] {
            [] => (
                None,
                "is not a known name. Enter the full address".to_owned(),
            ),
            [one] => (
                Some(one),
                format!("is now {one}. If that is right, press Send again"),
            ),
            _ => {
                let choices = Vec::from_iter(similar.iter().map(ToString::to_string)).join(" or ");
                (
                    None,
                    format!("matches several people. Enter an address, such as {choices}"),
                )
            }
        };
        (guess, Err(format!("{quoted} {doubt}")))
    }

    fn colleagues_named(&self, typed: &str) -> Vec<&Mailbox> {
        let name = comparable(typed);
        let fits = |it: &&Contact| !name.is_empty() && it.name == name;
        self.colleagues
            .iter()
            .filter(fits)
            .map(|it| &it.mailbox)
            .collect()
    }

    /// The first contacts in which each typed word begins a word.
    fn similar(&self, typed: &str) -> Vec<&Mailbox> {
        let typed = words(typed);
        let wanted = typed.split_whitespace().take(WORDS_MAX);
        let wanted = Vec::from_iter(wanted.map(|word| format!(" {word}")));
        let fits = |contact: &&Contact| {
            !wanted.is_empty()
                && wanted
                    .iter()
                    .all(|word| contact.words.contains(word.as_str()))
        };
        let all = self.colleagues.iter().chain(&self.senders);
        let found = all.filter(fits).take(CHOICES_MAX);
        found.map(|it| &it.mailbox).collect()
    }
}

impl Contact {
    fn new(mailbox: Mailbox) -> Self {
        Self {
            name: comparable(&mailbox.name),
            words: words(&mailbox.to_string()),
            mailbox,
        }
    }
}

/// A name without case, accents and punctuation, and with the given name first.
fn comparable(name: &str) -> String {
    match name.split_once(',') {
        Some((surname, given)) => words(&format!("{given} {surname}")),
        None => words(name),
    }
}

fn words(text: &str) -> String {
    let text = text.to_lowercase();
    let text = without_accents(&text);
    text.split(|c: char| c.is_whitespace() || c.is_ascii_punctuation())
        .filter(|word| !word.is_empty())
        .flat_map(|word| [" ", word])
        .collect()
}

/// The domain's people whose accounts are not disabled, and then their groups.
fn colleagues(view: &dyn KvRead, domain: &Domain) -> Result<Arc<[Contact]>, KvError> {
    let own = domain.own_name();
    let mut all = Vec::new();
    let mut groups = BTreeSet::new();
    for person in query::each_inbox(view, domain) {
        let person = person?;
        if person.is_disabled {
            continue;
        }
        all.push(Mailbox {
            name: shown(&person.display_name),
            address: format!("{}@{own}", person.name),
        });
        if groups.len() < GROUPS_MAX {
            let named = person.groups.iter().filter(|group| is_name(group));
            groups.extend(named.map(|group| format!("{group}@{own}")));
        }
    }
    for person in &all {
        groups.remove(&person.address);
    }
    all.extend(groups.into_iter().map(|address| Mailbox {
        name: String::new(),
        address,
    }));
    Ok(all.into_iter().map(Contact::new).collect())
}

/// The newest first. Domains are in A-labels, in which a look-alike stands out.
async fn authenticated_senders(
    portal: &Portal,
    visitor: &Visitor,
) -> Result<Vec<Mailbox>, KvError> {
    let page = list::newest(portal, visitor, None, MESSAGES_MAX).await?;
    let view = portal.cluster.view();
    let mut senders = Vec::new();
    for row in &page.rows {
        let summary = row.summary();
        if let Ok(address) = Address::parse(&summary.from_address, true)
            && !row.sender.is_empty()
            && !visitor.is_named(&address)
            && let Some(envelope) = query::envelope(&view, row.id)?
            && trust(&envelope, summary) == Trust::Authenticated
        {
            senders.push(Mailbox {
                name: shown(&summary.from_name),
                address: address.as_str().to_owned(),
            });
        }
    }
    Ok(senders)
}

#[cfg(test)]
mod tests {
    use holdfast_message::mailboxes;

    use super::*;

    const COLLEAGUES: &str = r#"Ben Berg <bb@a.test>, Ben Roe <br@a.test>, "Köhler, Jo" <jk@a.test>,
        Kim Lee <k1@a.test>, Kim Lee <k2@a.test>, sales@a.test"#;
    const SENDERS: &str = r#"Mia Santos <mia@b.test>, Mia S <MIA@b.test>, "Berg, Ben" <x@evil.test>,
        "boss@a.test" <y@evil.test>"#;

    /// What is typed, what the field has afterwards, and a part of the question. Without a question, the mail is sent.
    const CASES: &str = r#"ben  BERG | Ben Berg <bb@a.test> |
        z@c.test, Ben Roe; Ben Berg, | z@c.test, Ben Roe <br@a.test>; Ben Berg <bb@a.test>, |
        Jo Kohler | "Köhler, Jo" <jk@a.test> |
        Köhler, Jo, Ben Roe | "Köhler, Jo" <jk@a.test>, Ben Roe <br@a.test> |
        Ben Berg <ben@home.test> | Ben Berg <ben@home.test> |
        Roe, Ben | Ben Roe <br@a.test>, Ben | press Send again
        berg | Ben Berg <bb@a.test> | press Send again
        sales | sales@a.test | press Send again
        Mia Santos | Mia Santos <mia@b.test> | press Send again
        Kim Lee | Kim Lee | <k1@a.test> or Kim Lee <k2@a.test>
        boss | boss | not a known name
        ... | ... | not a known name"#;

    #[test]
    fn only_the_whole_name_of_one_colleague_becomes_an_address_without_a_question() {
        let colleagues = mailboxes(COLLEAGUES).unwrap().into_iter().map(Contact::new);
        let book = AddressBook::new(colleagues.collect(), mailboxes(SENDERS).unwrap());
        for case in CASES.lines() {
            let columns = Vec::from_iter(case.split('|').map(str::trim));
            let mut list = columns[0].to_owned();
            let question = book.complete(&mut list).err().unwrap_or_default();
            assert_eq!(list, columns[1]);
            assert_eq!(question.is_empty(), columns[2].is_empty(), "{case}");
            assert!(question.contains(columns[2]), "{case}: {question}");
        }
    }
}
