//! The jobs that read recipients and people. An error is a sentence for the customer.

use std::collections::BTreeSet;

use holdfast_mail::Domain;
use holdfast_recipient_files::paging::{Field, Form, Page};
use holdfast_recipient_files::{Unusable, directory, graph, people};
use serde::{Deserialize, Serialize};

use crate::JobResult;
use crate::pool::{LISTS, Pool};
use crate::work::Work;

/// Makes a type a decoder job that parses a list: implements [`Work`] for it. The type needs a field `domain` and a
/// method `read`. The arguments are the type, the name of the job, and what `read` returns on success.
macro_rules! reads {
    ($job:ident, $name:literal, $found:ty) => {
        impl Work for $job {
            type Answer = Result<$found, String>;
            const NAME: &'static str = $name;

            fn pool() -> &'static Pool {
                &LISTS
            }

            fn work(self, input: &[u8]) -> JobResult<Self::Answer> {
                let domain = Domain::from_stored(&self.domain).map_err(|why| why.to_string());
                JobResult {
                    answer: domain.and_then(|domain| self.read(input, &domain)),
                    output: Vec::new(),
                }
            }
        }
    };
}

/// A file that a person has chosen, or text that was pasted.
#[derive(Serialize, Deserialize)]
pub struct Uploaded {
    pub domain: String,
    /// A file with more names is an error, so that the node never receives millions of them.
    pub names_max: usize,
    /// The input was typed or pasted, so an error must not call it a file.
    pub is_typed: bool,
}

#[derive(Serialize, Deserialize)]
pub struct RecipientList {
    pub names: BTreeSet<String>,
    /// Sentences about the lines without a recipient.
    pub left_out: Vec<String>,
}

reads!(Uploaded, "uploaded", RecipientList);

impl Uploaded {
    fn read(&self, file: &[u8], domain: &Domain) -> Result<RecipientList, String> {
        let found = holdfast_recipient_files::read(file, domain).map_err(|why| self.word(&why))?;
        Ok(RecipientList {
            left_out: found.left_out.sentences().collect(),
            names: limit_names(found.names, self.names_max)?,
        })
    }

    fn word(&self, why: &Unusable) -> String {
        match why {
            Unusable::NoRecipient { domain, left_out } if self.is_typed => {
                let first = format!("the text that you entered has no name or address of {domain}");
                let all = [first].into_iter().chain(left_out.sentences());
                Vec::from_iter(all).join("; ")
            }
            other => other.to_string(),
        }
    }
}

/// All people of a file or a source.
#[derive(Serialize, Deserialize)]
pub struct People {
    pub domain: String,
    /// The customer's other domains.
    pub others: Vec<String>,
    pub names_max: usize,
    pub input: PeopleInput,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum PeopleInput {
    File,
    /// An [`Export`] as JSON, which a browser has sent back.
    Proposed,
    /// The concatenated answers of [`PageOfPeople`] or [`DirectoryOfPeople`].
    Entries,
}

#[derive(Serialize, Deserialize)]
pub struct Export {
    pub people: people::People,
    /// All addresses of the domain in a file, also those that are no person's.
    pub recipients: BTreeSet<String>,
}

reads!(People, "people", Export);

impl People {
    fn read(&self, input: &[u8], domain: &Domain) -> Result<Export, String> {
        let mut export = self.export(input, domain).map_err(|why| why.to_string())?;
        export.people.check_size().map_err(|why| why.to_string())?;
        export.recipients = limit_names(export.recipients, self.names_max)?;
        Ok(export)
    }

    fn export(&self, input: &[u8], domain: &Domain) -> Result<Export, Box<dyn std::error::Error>> {
        let others = Vec::from_iter(
            self.others
                .iter()
                .filter_map(|it| Domain::from_stored(it).ok()),
        );
        Ok(match self.input {
            PeopleInput::File => Export {
                recipients: holdfast_recipient_files::read(input, domain)?.names,
                people: people::read(input, domain, &others)?,
            },
            PeopleInput::Proposed => serde_json::from_slice(input)
                .map_err(|_| "the form is damaged; choose the file again")?,
            PeopleInput::Entries => {
                let entries = serde_json::Deserializer::from_slice(input).into_iter();
                let entries: Vec<people::Entry> = entries.collect::<Result<_, _>>()?;
                Export {
                    people: people::join(&entries, domain, &others)?,
                    recipients: BTreeSet::new(),
                }
            }
        })
    }
}

/// The entries of all pages of a source: 10,000 people with 1,600 bytes each.
pub const ENTRIES_BYTES_MAX: usize = 16 << 20;

pub const TOO_MANY_ENTRIES: &str = "the source has too many people and groups";

/// The body of an HTTP response that has one page of people. The answer is for [`PeopleInput::Entries`].
#[derive(Serialize, Deserialize)]
pub struct PageOfPeople {
    pub domain: String,
}

reads!(PageOfPeople, "page of people", String);

impl PageOfPeople {
    fn read(&self, body: &[u8], _: &Domain) -> Result<String, String> {
        let mut entries = match people::entries(body) {
            Err(Unusable::Empty) => Vec::new(),
            entries => entries.map_err(|why| why.to_string())?,
        };
        entries.retain(|it| !it.is_guessed());
        encoded(&entries)
    }
}

/// Like [`Directory`], for a search for people. The text in the answer is for [`PeopleInput::Entries`].
#[derive(Serialize, Deserialize)]
pub struct DirectoryOfPeople {
    pub domain: String,
}

reads!(
    DirectoryOfPeople,
    "directory of people",
    (directory::Batch, String)
);

impl DirectoryOfPeople {
    fn read(&self, messages: &[u8], _: &Domain) -> Result<(directory::Batch, String), String> {
        let (batch, entries) = directory::read_people(messages, "the search")?;
        Ok((batch, encoded(&entries)?))
    }
}

fn encoded(entries: &[people::Entry]) -> Result<String, String> {
    let text: Result<String, _> = entries.iter().map(serde_json::to_string).collect();
    match text.map_err(|why| why.to_string())? {
        text if text.len() > ENTRIES_BYTES_MAX => Err(TOO_MANY_ENTRIES.to_owned()),
        text => Ok(text),
    }
}

/// The body of an HTTP response that has one page of a list.
#[derive(Serialize, Deserialize)]
pub struct Fetched {
    pub domain: String,
    pub names_max: usize,
    pub headers: Vec<Field>,
    /// The form of the first page. `None`: this is the first page.
    pub first: Option<Form>,
}

reads!(Fetched, "fetched", Page);

impl Fetched {
    fn read(&self, body: &[u8], domain: &Domain) -> Result<Page, String> {
        let mut page = Page::read(body, &self.headers, domain, self.first.as_ref())
            .map_err(|why| why.to_string())?;
        page.names = limit_names(page.names, self.names_max)?;
        Ok(page)
    }
}

/// The body of a response of Microsoft Graph. The text in the answer is for [`PeopleInput::Entries`].
#[derive(Serialize, Deserialize)]
pub struct GraphPage {
    pub domain: String,
    pub names_max: usize,
    pub collection: graph::Collection,
}

reads!(GraphPage, "page of Graph", (graph::Page, String));

impl GraphPage {
    fn read(&self, body: &[u8], domain: &Domain) -> Result<(graph::Page, String), String> {
        let (mut page, entries) =
            graph::Page::read(body, &self.collection, domain).map_err(|why| why.to_string())?;
        page.names = limit_names(page.names, self.names_max)?;
        Ok((page, encoded(&entries)?))
    }
}

fn limit_names(names: BTreeSet<String>, most: usize) -> Result<BTreeSet<String>, String> {
    if names.len() > most {
        return Err(format!(
            "it has {} names, and a list of recipients is full with {most}",
            names.len()
        ));
    }
    Ok(names)
}

/// Messages of an LDAP server.
#[derive(Serialize, Deserialize)]
pub struct Directory {
    pub domain: String,
    /// The name of the request that the messages answer, for the text of an error.
    pub what: String,
}

reads!(Directory, "directory", directory::Batch);

impl Directory {
    fn read(&self, messages: &[u8], domain: &Domain) -> Result<directory::Batch, String> {
        directory::read(messages, domain, &self.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_finds_its_members_on_other_pages_and_a_forwarding_is_no_private_address() {
        let domain = || "a.example".to_owned();
        let pages = [
            "dn: cn=sales\nmail: sales@a.example\nmember: cn=ann\n",
            "dn: cn=ann\nmail: ann@a.example\n",
            "ann@a.example agent@b.example\n",
            "",
        ];
        let entries = pages.map(|page| {
            PageOfPeople { domain: domain() }
                .work(page.as_bytes())
                .answer
                .unwrap()
        });
        let job = People {
            domain: domain(),
            others: Vec::new(),
            names_max: 0,
            input: PeopleInput::Entries,
        };
        let people = job.work(entries.concat().as_bytes()).answer.unwrap().people;
        assert!(people.aliases["sales"].contains("ann"));
        assert_eq!(people.persons["ann"].private, None);
    }

    #[test]
    fn a_page_with_too_many_names_stays_in_the_decoder() {
        let names = |file: &str| {
            Fetched {
                domain: "a.example".to_owned(),
                names_max: 3,
                headers: Vec::new(),
                first: None,
            }
            .work(file.as_bytes())
            .answer
        };
        assert_eq!(names("ann@a.example\n").unwrap().names.len(), 1);
        assert!(
            names("a\nb\nc\nd\n")
                .unwrap_err()
                .contains("is full with 3")
        );
    }
}
