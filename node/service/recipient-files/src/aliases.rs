//! `/etc/aliases` and cPanel's `/etc/valiases/DOMAIN`: names of mailboxes, and where their mail goes (aliases(5)).

use std::collections::BTreeSet;

use holdfast_mail::Domain;

use crate::addresses::{self, Sighting};
use crate::left_out::Why;
use crate::names::{Bare, Named, is_title};
use crate::records::Record;

/// Names that identify an aliases file. Other files with lines of `name: value` do not have them.
const KNOWN: [&str; 7] = [
    "postmaster",
    "mailer-daemon",
    "root",
    "abuse",
    "hostmaster",
    "webmaster",
    "nobody",
];

/// Keys that identify another format, such as a vCard or a mail header.
const OTHER_KEYS: [&str; 14] = [
    "subject",
    "date",
    "begin",
    "end",
    "version",
    "fn",
    "n",
    "tel",
    "phone",
    "org",
    "title",
    "company",
    "department",
    "city",
];

struct Line<'a> {
    at: usize,
    /// `None`: the line continues the alias above it, or its name is an address.
    name: Option<String>,
    targets: Vec<&'a str>,
}

/// The names of aliases, by record; `None`: the file is no aliases file.
pub(crate) fn read(records: &[Record<'_>], domain: &Domain) -> Option<Bare> {
    let mut lines: Vec<Line<'_>> = Vec::new();
    for (at, record) in records.iter().enumerate() {
        if !record.is_comment {
            let line = line(at, &record.text, lines.is_empty(), domain)?;
            lines.push(line);
        }
    }
    let names: BTreeSet<String> = lines.iter().filter_map(|line| line.name.clone()).collect();
    let is_known = KNOWN.iter().any(|known| names.contains(*known));
    let is_other = |name: &String| is_title(name, true) || OTHER_KEYS.contains(&name.as_str());
    if names.is_empty() || !is_known && names.iter().any(is_other) {
        return None;
    }
    let is_user = |target: &&str| {
        !target.contains(['@', '/', '|', ':']) && !names.contains(&target.to_lowercase())
    };
    let is_refused =
        |target: &&str| target.starts_with(":fail:") || target.starts_with(":blackhole:");
    let mut bare = Bare::new();
    for Line { at, name, targets } in lines {
        bare.push((
            at,
            match name {
                Some(_) if targets.iter().any(is_refused) => Named::Not(Why::Refused),
                Some(name) => Named::Name(name),
                None => Named::Nothing,
            },
        ));
        if targets.iter().any(is_user) {
            bare.push((at, Named::Not(Why::AliasTarget)));
        }
    }
    Some(bare)
}

fn line<'a>(at: usize, text: &'a str, is_first: bool, domain: &Domain) -> Option<Line<'a>> {
    let is_continuation = text.starts_with([' ', '\t']) && !is_first;
    let (name, targets) = if is_continuation {
        (None, text)
    } else {
        let (name, targets) = text.split_once(':')?;
        let name = name.trim().trim_matches('"');
        match (name.contains('@'), addresses::valid(name, domain)) {
            (true, _) => (None, targets),
            (false, Sighting::Ours(name)) => (Some(name), targets),
            (false, _) => return None,
        }
    };
    // The text of a refusal may have commas.
    let parts = if targets.contains(":fail:") {
        1
    } else {
        usize::MAX
    };
    let targets: Vec<&str> = targets
        .splitn(parts, ',')
        .map(|target| target.trim().trim_matches('"').trim_start_matches('\\'))
        .filter(|target| !target.is_empty())
        .collect();
    let is_whole = !targets.is_empty() && targets.iter().all(|target| is_target(target, domain));
    is_whole.then_some(Line { at, name, targets })
}

/// Whether the text is an alias target: a user, an address, a command, a file or an `:include:`.
fn is_target(text: &str, domain: &Domain) -> bool {
    text.starts_with(['|', '/', ':'])
        || text.contains('@')
        || matches!(addresses::valid(text, domain), Sighting::Ours(_))
}
