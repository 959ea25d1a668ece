//! One answer of a URL. Nobody looks at it, so whatever may be an error, or only a part, is named.

use std::collections::BTreeSet;

use holdfast_mail::Domain;

use crate::{Found, LeftOut, Next, Why, clean, read_text, records, texts};

/// No error message has so many names.
const LONG_LIST: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// May be empty.
    pub names: BTreeSet<String>,
    pub next: Option<Next>,
    /// About addresses of the domain that could not be read.
    pub left_out: Option<String>,
    /// Of a table.
    pub titles: String,
}

/// `titles` are those of the first page, which a short last page may repeat.
///
/// # Errors
/// The answer is no list, or may be an error message.
pub fn read(file: &[u8], domain: &Domain, titles: &str) -> Result<Page, String> {
    let mut found = Found {
        names: BTreeSet::new(),
        left_out: LeftOut::default(),
    };
    let (mut page, mut is_plain) = (Page::default(), true);
    for text in texts(file).map_err(|why| why.to_string())? {
        let text = clean(&text);
        match read_text(&text, &domain.own_name(), &mut found).map_err(|why| why.to_string())? {
            Some(document) if document.is_error => {
                return Err("the answer is an error message".to_owned());
            }
            Some(document) => {
                is_plain &= document
                    .records
                    .iter()
                    .filter_map(|it| it.shown.as_deref())
                    .all(is_address);
                page.next = document.next;
            }
            None => {
                let mut lines = records::lines(&text)
                    .map(str::trim)
                    .filter(|it| !it.is_empty())
                    .peekable();
                page.titles = lines
                    .peek()
                    .map(|it| it.chars().take(1_000).collect())
                    .unwrap_or_default();
                is_plain &= !titles.is_empty() && page.titles == titles || lines.all(is_address);
            }
        }
    }
    // `Unauthorized`, or an error with the webmaster's address, would be a valid list.
    if found.names.len() < LONG_LIST && !is_plain {
        return Err(format!(
            "the answer may be an error; a list of fewer than {LONG_LIST} names must have only a whole address on each line"
        ));
    }
    let mut sentences = found.left_out.iter().zip(found.left_out.sentences());
    page.left_out = sentences
        .find(|((why, _), _)| matches!(why, Why::Escaped | Why::CutOff))
        .map(|(_, sentence)| sentence);
    drop(sentences);
    page.names = found.names;
    Ok(page)
}

fn is_address(text: &str) -> bool {
    text.contains('@') && !text.contains(char::is_whitespace)
}
