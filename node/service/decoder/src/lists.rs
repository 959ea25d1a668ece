//! The jobs that read recipients. An error is a sentence for the customer.

use std::collections::BTreeSet;

use holdfast_mail::Domain;
use holdfast_recipient_files::paging::{Field, Form, Page};
use holdfast_recipient_files::{directory, people};
use serde::{Deserialize, Serialize};

use crate::Done;
use crate::pool::{LISTS, Pool};
use crate::work::Work;

/// Implements [`Work`] for a type that has a field `domain` and a method `read`.
macro_rules! reads {
    ($job:ident, $name:literal, $found:ty) => {
        impl Work for $job {
            type Answer = Result<$found, String>;
            const NAME: &'static str = $name;

            fn pool() -> &'static Pool {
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
    /// A file with more names is an error, so that the node never receives millions of them.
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
            names: limit_names(found.names, self.names_max)?,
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

reads!(People, "people", people::People);

impl People {
    fn read(&self, file: &[u8], domain: &Domain) -> Result<people::People, String> {
        let others = Vec::from_iter(
            self.others
                .iter()
                .filter_map(|it| Domain::from_stored(it).ok()),
        );
        people::read(file, domain, &others).map_err(|why| why.to_string())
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
