//! Reads one HTTP response as a page of a list of recipients.

use std::collections::BTreeSet;
use std::mem::discriminant;

use holdfast_mail::Domain;
use serde::{Deserialize, Serialize};

use super::Gap;
use super::signs::{Field, Signs};
use super::tally::Tally;
use crate::csv::SEPARATORS;
use crate::wanted::Wanted;
use crate::{RecipientFile, Unusable, clean, json, read_lines, records, texts};

/// An answer with at least this many names is a list, not an error message.
pub(super) const LONG_LIST: usize = 3;

const TITLES_LETTERS_MAX: usize = 1_000;

/// Where the first page has its records. A later page that has none there is an error, whatever it says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    Json { key: Option<String> },
    Xml,
    Lines { titles: String },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoList {
    #[error(transparent)]
    Unusable(#[from] Unusable),
    #[error("the answer is an error message")]
    Error,
    #[error("the XML is cut off")]
    XmlCutOff,
    #[error("the answer does not continue the list of the first page")]
    OtherForm,
    #[error(
        "the answer may be an error; a list of fewer than {LONG_LIST} names must have only a whole address on each line"
    )]
    MayBeError,
    #[error("the answer has no recipient of {0}")]
    NoRecipient(String),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    pub names: BTreeSet<String>,
    pub(super) form: Option<Form>,
    pub(super) tally: Tally,
    pub(super) signs: Signs,
    /// The answer is plain text or a bare array, so only its headers can speak of further pages.
    pub(super) is_bare: bool,
    /// A name may be from a sentence: `Unauthorized`, or an error with the webmaster's address.
    pub(super) may_be_prose: bool,
    /// Set if a part of this page could not be read.
    pub(super) gap: Option<Gap>,
}

impl Page {
    /// `first`: the form of the first page, if this is a later one.
    pub fn read(
        body: &[u8],
        headers: &[Field],
        domain: &Domain,
        first: Option<&Form>,
    ) -> Result<Self, NoList> {
        let mut page = Self::default();
        let mut found = RecipientFile::default();
        let domain = domain.own_name();
        for header in headers {
            page.signs.note_header(header);
        }
        let texts = match (texts(body), first) {
            // A server that does not count ahead ends with an empty page.
            (Err(Unusable::Empty), Some(Form::Lines { .. })) => Vec::new(),
            (texts, _) => texts?,
        };
        for text in texts {
            let cleaned = clean(&text);
            let form = if let Some(document) = json::Document::read(&text, &cleaned)? {
                page.take_json(&document, &domain, &mut found, first)?
            } else {
                read_lines(&cleaned, &domain, &mut found)?;
                page.take_lines(&cleaned, found.names.len(), first)?
            };
            if first.is_some_and(|it| discriminant(it) != discriminant(&form)) {
                return Err(NoList::OtherForm);
            }
            found.check_decoded(&cleaned, &domain)?;
            page.form = Some(form);
        }
        let lines = found.left_out.about_recipients();
        page.gap = page.gap.or(lines.map(|lines| Gap::LeftOut { lines }));
        page.names = found.names;
        Ok(page)
    }

    fn take_json(
        &mut self,
        document: &json::Document<'_>,
        domain: &Domain,
        found: &mut RecipientFile,
        first: Option<&Form>,
    ) -> Result<Form, NoList> {
        let outline = document.outline(&mut self.signs);
        let has_plain_names = document.recipients(&outline, Wanted::One(domain), found)?;
        let key = match first {
            Some(Form::Json { key: Some(key) }) => Some(key.clone()),
            _ => outline.main_list(),
        };
        let tally = key.as_ref().and_then(|key| outline.tally(key));
        let has_list = tally.is_some();
        self.tally = tally.unwrap_or_default();
        if document.is_error(self.tally.records) {
            return Err(NoList::Error);
        }
        // A later page that is an error must not pass for the empty page after the last one, or for one without names.
        let has_only_messages = self.tally.hashes.is_empty()
            && key.as_ref().is_some_and(|it| outline.has_only_messages(it));
        let is_few_words = self.tally.records > 0
            && (has_only_messages
                || outline.is_bare && !has_plain_names && self.tally.records < LONG_LIST);
        if first.is_some() && (!has_list || is_few_words) {
            return Err(NoList::OtherForm);
        }
        self.is_bare = outline.is_bare;
        self.may_be_prose |= !has_plain_names || !has_list;
        Ok(Form::Json { key })
    }

    /// `names`: how many recipients the text has.
    fn take_lines(
        &mut self,
        text: &str,
        names: usize,
        first: Option<&Form>,
    ) -> Result<Form, NoList> {
        let records = records::parse(text)?;
        let lines = records.iter().filter(|it| !it.is_comment);
        let lines = lines.map(|it| it.text.trim());
        let is_plain =
            (lines.clone()).all(|it| it.contains('@') && !it.contains(char::is_whitespace));
        self.may_be_prose |= !is_plain;
        // A list may begin with `<ann@shop.example>`.
        if text.trim_start().starts_with('<') && text.contains("</") {
            text.trim_end().ends_with('>').ok_or(NoList::XmlCutOff)?;
            (first.is_none() || text.contains('@')).ok_or(NoList::OtherForm)?;
            return Ok(Form::Xml);
        }
        // PHP appends this to what a script has printed so far, and leaves the status at 200.
        if lines.clone().any(|it| it.starts_with("Fatal error")) {
            return Err(NoList::Error);
        }
        let own_titles = lines.clone().take(1).flat_map(str::chars);
        let own_titles = String::from_iter(own_titles.take(TITLES_LETTERS_MAX));
        let has_titles = !own_titles.contains('@') && own_titles.contains(SEPARATORS);
        for line in lines.clone().skip(usize::from(has_titles)) {
            self.tally.add_text(line);
        }
        if let Some(Form::Lines { titles }) = first {
            let has_rows =
                self.tally.records > 0 && lines.clone().all(|it| is_row_below(titles, it));
            (is_plain || own_titles == *titles || names >= LONG_LIST || has_rows)
                .ok_or(NoList::OtherForm)?;
        }
        self.gap = json::is_within(text).then_some(Gap::InvalidJson);
        self.is_bare = true;
        Ok(Form::Lines { titles: own_titles })
    }
}

/// Whether the line has an address and as many cells as the titles, and is no sentence.
fn is_row_below(titles: &str, line: &str) -> bool {
    let cells = |line: &str| line.split(SEPARATORS).count();
    line.contains('@')
        && cells(line) > 1
        && cells(line) == cells(titles)
        && !line.contains(", ")
        && !line.contains("; ")
}
