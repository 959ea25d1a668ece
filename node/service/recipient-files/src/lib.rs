//! Reads a domain's recipients from the files that people have: exports of Microsoft 365, Google Workspace and
//! PowerShell, workbooks, spreadsheets saved as text, cPanel's files, Postfix maps, `/etc/aliases`, LDIF, JSON, and
//! plain lists.
//!
//! One rule serves all of them. An address of the domain is a recipient wherever it stands, because no format writes
//! one by accident. A name without a domain is a recipient only where the file is a list of names (`names`), of
//! aliases (`aliases`) or of accounts (`accounts`), or where its column says so (`columns`). The caller learns
//! which lines had no recipient, and why (`left_out`). A file that is known to lack addresses is refused
//! (`powershell`).
//!
//! `feed` reads the domains and recipients of a whole server. `paging` reads what a URL answers, `directory` the replies of an LDAP server, `graph` those of Microsoft Graph, and
//! `people` which person each address in a file belongs to.
//!
//! The crate is pure: it uses no clock, file or socket.

mod accounts;
mod addresses;
mod aliases;
mod columns;
mod difference;
pub mod directory;
pub mod feed;
pub mod graph;
mod json;
mod ldif;
mod left_out;
mod names;
pub mod paging;
pub mod people;
mod powershell;
mod recipient;
mod records;
mod table;
mod text;
mod wanted;
mod workbook;

use std::collections::BTreeSet;

use holdfast_mail::Domain;

use addresses::Sighting;
pub use difference::Difference;
pub use left_out::{LeftOut, Lines, Why};
use names::{Bare, Named};
use paging::signs::Signs;
pub use recipient::{NotARecipient, recipient};
use records::Record;
pub use table::csv;
pub use text::{clean, is_invisible};
use wanted::Wanted;

/// The catch-all: on a list of recipients, it matches every name.
pub const EVERYONE: &str = "*";

/// Bytes of a file: 100,000 recipients with 300 bytes about each, more than exports have.
pub const FILE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The recipients that a file has for a domain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecipientFile {
    /// Local parts in lower case, or [`EVERYONE`]; at least one.
    pub names: BTreeSet<String>,
    pub left_out: LeftOut,
}

impl RecipientFile {
    /// Fails if a name from `text` did not decode, or the domain of an address there.
    fn check_decoded(&self, text: &str, domain: &Domain) -> Result<(), Unusable> {
        let garbled = (domain.to_unicode()).replace(|letter: char| !letter.is_ascii(), "\u{fffd}");
        let host = Some(garbled.as_str()).filter(|it| text.contains(it));
        text::check_decoded(self.names.iter().map(String::as_str).chain(host), text)
    }
}

/// Why nothing can be taken from a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    #[error(
        "the file is larger than {} MiB; save only the column of addresses",
        FILE_BYTES_MAX / 1024 / 1024
    )]
    TooLarge,
    #[error(
        "the workbook is larger than {} MiB once it is unpacked; save only the column of addresses",
        workbook::UNPACKED_BYTES_MAX / 1024 / 1024
    )]
    TooLargeUnpacked,
    #[error(
        "the workbook has more than {} sheets; save the right one as CSV",
        workbook::SHEETS_MAX
    )]
    TooManySheets,
    #[error("the JSON is cut off, so addresses are missing")]
    JsonCutOff,
    #[error("the JSON has more than {} levels", json::DEPTH_MAX)]
    JsonTooDeep,
    #[error(
        "the file is only one page of a longer list; put all pages into one file, or have the list fetched from its URL"
    )]
    OnePage,
    #[error(
        "PowerShell has cut the list of addresses in line {line} short (\"...\"), so aliases are missing; \
         export them with: {}",
        powershell::EXPORT
    )]
    CutShort { line: usize },
    #[error(
        "PowerShell has written the name of a type instead of the addresses in line {line}, so aliases are \
         missing; export them with: {}",
        powershell::EXPORT
    )]
    TypeForAddresses { line: usize },
    #[error("the file is {0}, not text; open it and save it as CSV")]
    NotText(&'static str),
    #[error("line {line} is not valid UTF-8; save the file as UTF-8, in Excel as \"CSV UTF-8\"")]
    NotUtf8 { line: usize },
    #[error("the file has more than {} lines", records::RECORDS_MAX)]
    TooLong,
    #[error(
        "the list has more than {} people, aliases and members of groups",
        people::ENTRIES_MAX
    )]
    TooManyPeople,
    #[error(
        "the list has no person's name, private address, alias or group of {0}; a table needs a column with each person's mail address, \
         and one with a title such as \"Name\", \"Private email\", \"Aliases\" or \"Members\""
    )]
    NoPeople(String),
    #[error("line {line} begins like JSON, but is cut off or is no JSON")]
    BrokenJson { line: usize },
    #[error("the JSON in line {line} is an error message, so addresses are missing")]
    ErrorAnswer { line: usize },
    #[error("the feed declares no domain: write each domain's name alone in a line")]
    NoDomain,
    #[error("the feed declares more than {} domains", feed::DOMAINS_MAX)]
    TooManyDomains,
    #[error("the file is empty")]
    Empty,
    #[error("the file has no recipient of {domain}{}", left_out_text(.left_out))]
    NoRecipient { domain: String, left_out: LeftOut },
}

fn left_out_text(left_out: &LeftOut) -> String {
    let sentences: Vec<String> = left_out.sentences().collect();
    if sentences.is_empty() {
        String::new()
    } else {
        format!(": {}", sentences.join("; "))
    }
}

/// The text of a file: UTF-8, or what its byte order mark says. Other bytes become U+FFFD. [`clean`] normalizes it.
///
/// # Errors
/// The file is no text, too large, or empty.
pub fn decoded(file: &[u8]) -> Result<String, Unusable> {
    if file.len() > FILE_BYTES_MAX {
        return Err(Unusable::TooLarge);
    }
    if let Some(kind) = text::other_format(file) {
        return Err(Unusable::NotText(kind));
    }
    let (text, ..) = encoding_rs::UTF_8.decode(file);
    // UTF-16 without its mark is valid UTF-8, with a NUL beside each letter.
    let is_between_nuls = |bytes: &[u8]| matches!(bytes, [0, 1..=255, 0]);
    if let Some(at) = text.as_bytes().windows(3).position(is_between_nuls) {
        let line = records::lines(&text[..at]).count();
        return Err(Unusable::NotUtf8 { line });
    }
    let is_blank = |letter: char| letter.is_whitespace() || letter.is_control();
    if text.chars().all(is_blank) {
        Err(Unusable::Empty)
    } else {
        Ok(text.into_owned())
    }
}

/// The text of a file, or those of its sheets that are not empty, as CSV.
///
/// # Errors
/// The file is neither, too large, or empty.
pub fn texts(file: &[u8]) -> Result<Vec<String>, Unusable> {
    if workbook::is_one(file) {
        workbook::sheets(file)
    } else {
        Ok(vec![decoded(file)?])
    }
}

/// Reads the recipients of `domain`.
///
/// # Errors
/// The file is neither text nor a workbook, too large, lacks addresses, or has none: a list is never replaced by
/// nothing.
pub fn read(file: &[u8], domain: &Domain) -> Result<RecipientFile, Unusable> {
    let domain = domain.own_name();
    let mut found = RecipientFile::default();
    for text in texts(file)? {
        let cleaned = clean(&text);
        match json::Document::read(&text, &cleaned)? {
            Some(document) => read_json(&document, Wanted::One(&domain), &mut found)?,
            None => read_lines(&cleaned, &domain, &mut found)?,
        }
        found.check_decoded(&cleaned, &domain)?;
    }
    found.left_out.sort();
    if found.names.is_empty() {
        Err(Unusable::NoRecipient {
            domain: domain.to_unicode().into_owned(),
            left_out: found.left_out,
        })
    } else {
        Ok(found)
    }
}

fn read_json(
    document: &json::Document<'_>,
    wanted: Wanted<'_>,
    found: &mut RecipientFile,
) -> Result<(), Unusable> {
    if document.lacks_pages() {
        return Err(Unusable::OnePage);
    }
    let outline = document.outline(&mut Signs::default());
    document.recipients(&outline, wanted, found).map(drop)
}

/// Reads a text in any format but JSON.
fn read_lines(text: &str, domain: &Domain, found: &mut RecipientFile) -> Result<(), Unusable> {
    let wanted = Wanted::One(domain);
    if let Some(entries) = ldif::entries(text) {
        recipients(&entries?, Bare::new(), wanted, found);
        return Ok(());
    }
    let mut records = without_accounts(text, wanted, found)?;
    table::hide_passwords(&mut records);
    let bare = aliases::read(&records, domain)
        .or_else(|| table::read(&records, wanted))
        .unwrap_or_else(|| names::read(&records, domain));
    recipients(&records, bare, wanted, found);
    Ok(())
}

/// Adds the accounts in a text to `found`, and returns its other records.
fn without_accounts<'a>(
    text: &'a str,
    wanted: Wanted<'_>,
    found: &mut RecipientFile,
) -> Result<Vec<Record<'a>>, Unusable> {
    let mut records = records::parse(text)?;
    powershell::check(&records)?;
    let (accounts, bare) = accounts::take(&mut records, wanted);
    recipients(&accounts, bare, wanted, found);
    Ok(records)
}

/// Adds the addresses in `records` to `found`, and the names without a domain that `bare` has for these records.
fn recipients(records: &[Record<'_>], bare: Bare, wanted: Wanted<'_>, found: &mut RecipientFile) {
    let RecipientFile { names, left_out } = found;
    let mut bare = bare.into_iter().peekable();
    for (at, record) in records.iter().enumerate() {
        // Skip the names of earlier records that were left out as a whole.
        while bare.next_if(|(of, _)| *of < at).is_some() {}
        let found = wanted.find(&record.text);
        let has_ours = found.iter().any(|found| matches!(found, Sighting::Ours(_)));
        if has_ours && (record.is_comment || addresses::is_refused(&record.text)) {
            let why = if record.is_comment {
                Why::Comment
            } else {
                Why::Refused
            };
            left_out.add(why, record);
            continue;
        }
        if record.is_comment {
            continue;
        }
        let mut is_reported = false;
        let mut is_taken = has_ours;
        let mut has_others = false;
        let mut has_catch_all = false;
        while let Some((_, named)) = bare.next_if(|(of, _)| *of == at) {
            match named {
                Named::Name(name) => {
                    has_catch_all |= name.split('@').next() == Some(EVERYONE);
                    names.insert(name);
                    is_taken = true;
                }
                Named::Not(why) => {
                    left_out.add(why, record);
                    is_reported = true;
                }
                Named::Nothing => is_reported = true,
            }
        }
        for sighting in found {
            match sighting {
                Sighting::Ours(name) => drop(names.insert(name)),
                Sighting::Others => has_others = true,
                Sighting::Odd(Why::NotForMail) if is_taken => {}
                Sighting::Odd(Why::BareDomain) if has_catch_all => {}
                Sighting::Odd(why) => {
                    left_out.add(why, record);
                    is_reported = true;
                }
            }
        }
        if !is_taken && !is_reported {
            let why = if has_others {
                Why::OtherDomain
            } else {
                Why::NoAddress
            };
            left_out.add(why, record);
        }
    }
}
