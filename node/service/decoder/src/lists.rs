//! The jobs that read recipients. An error is a sentence for the customer.

use std::collections::BTreeSet;

use holdfast_mail::Domain;
use holdfast_recipient_files::paging::{Field, Form, Page};
use holdfast_recipient_files::{directory, people};
use serde::{Deserialize, Serialize};

use crate::Done;
use crate::pool::{LISTS, Team};
use crate::work::Work;

/// Makes a job of a function that reads the input for a domain.
macro_rules! reads {
    ($job:ident, $name:literal, $found:ty) => {
        impl Work for $job {
            type Answer = Result<$found, String>;
            const NAME: &'static str = $name;

            fn team() -> &'static Team {
                &LISTS
            }

            fn work(self, input: &[u8]) -> Done<Self::Answer> {
                let domain = Domain::from_stored(&self.domain).map_err(|why| why.to_string());
                Done {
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
    /// More names are an error, so that the node does not get millions.
    pub names_max: usize,
}

#[derive(Serialize, Deserialize)]
pub struct Found {
    pub names: BTreeSet<String>,
    /// Sentences about the lines without a recipient.
    pub left_out: Vec<String>,
}

reads!(Uploaded, "uploaded", Found);

impl Uploaded {
    fn read(&self, file: &[u8], domain: &Domain) -> Result<Found, String> {
        let found = holdfast_recipient_files::read(file, domain).map_err(|why| why.to_string())?;
        Ok(Found {
            left_out: found.left_out.sentences().collect(),
            names: within(found.names, self.names_max)?,
        })
    }
}

/// An export of a directory, for the inboxes.
#[derive(Serialize, Deserialize)]
pub struct People {
    pub domain: String,
    /// The customer's other domains.
    pub others: Vec<String>,
}

/// The fields of [`people::People`].
pub type Proposal = (
    Vec<(String, String)>,
    Vec<(String, Vec<String>)>,
    Vec<String>,
);

reads!(People, "people", Proposal);

impl People {
    fn read(&self, file: &[u8], domain: &Domain) -> Result<Proposal, String> {
        let others = Vec::from_iter(
            self.others
                .iter()
                .filter_map(|it| Domain::from_stored(it).ok()),
        );
        let found = people::read(file, domain, &others).map_err(|why| why.to_string())?;
        let shared = found
            .aliases
            .into_iter()
            .map(|(alias, holders)| (alias, Vec::from_iter(holders)));
        Ok((
            Vec::from_iter(found.private),
            shared.collect(),
            Vec::from_iter(found.incomplete),
        ))
    }
}

/// What a URL has answered.
#[derive(Serialize, Deserialize)]
pub struct Fetched {
    pub domain: String,
    pub names_max: usize,
    pub headers: Vec<Field>,
    /// That of the first page, if this is a later one.
    pub first: Option<Form>,
}

reads!(Fetched, "fetched", Page);

impl Fetched {
    fn read(&self, body: &[u8], domain: &Domain) -> Result<Page, String> {
        let mut page = Page::read(body, &self.headers, domain, self.first.as_ref())
            .map_err(|why| why.to_string())?;
        page.names = within(page.names, self.names_max)?;
        Ok(page)
    }
}

fn within(names: BTreeSet<String>, most: usize) -> Result<BTreeSet<String>, String> {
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
    /// The request that they answer, in words.
    pub what: String,
}

/// What some messages of a directory say.
#[derive(Debug, Serialize, Deserialize)]
pub struct Part {
    pub names: BTreeSet<String>,
    /// The URL of a reference to another server.
    pub elsewhere: Option<String>,
    /// The answer has ended, with this cookie for the next page. It is empty after the last one.
    pub end: Option<Vec<u8>>,
}

reads!(Directory, "directory", Part);

impl Directory {
    fn read(&self, messages: &[u8], domain: &Domain) -> Result<Part, String> {
        let said = directory::read(messages, domain, &self.what)?;
        Ok(Part {
            names: said.names.into_iter().collect(),
            elsewhere: said.elsewhere,
            end: said.end,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_with_too_many_names_stays_in_the_worker() {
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
