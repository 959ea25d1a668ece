//! Splits a feed into its domains, its JSON and its other lines. Each part keeps the feed's line numbers.

use std::collections::BTreeSet;

use holdfast_mail::Domain;
use serde::de::IgnoredAny;

use super::DOMAINS_MAX;
use crate::addresses::dotted_domain;
use crate::json::Document;
use crate::{Unusable, clean, is_invisible, records};

pub(super) struct Parts {
    pub(super) json: String,
    pub(super) lines: String,
}

/// Adds the declared domains to `domains`, and returns the rest.
pub(super) fn split(text: &str, domains: &mut BTreeSet<Domain>) -> Result<Parts, Unusable> {
    let Parts { json, lines: all } = take_json(text)?;
    let all = clean(&all);
    // In LDIF, an indented line continues the one above.
    let is_ldif = records::lines(&all).any(|line| line.starts_with("dn:"));
    let mut lines = String::with_capacity(all.len());
    for (number, line) in (1..).zip(records::lines(&all)) {
        match declared(line).filter(|_| !(is_ldif && line.starts_with(' '))) {
            Some(domain) if domain.as_str().contains(char::REPLACEMENT_CHARACTER) => {
                return Err(Unusable::NotUtf8 { line: number });
            }
            Some(domain) => drop(domains.insert(domain)),
            None => lines.push_str(line),
        }
        lines.push('\n');
        if domains.len() > DOMAINS_MAX {
            return Err(Unusable::TooManyDomains);
        }
    }
    Ok(Parts { json, lines })
}

/// JSON begins at the start of a line. An answer has no line end, so anything can follow it directly.
fn take_json(text: &str) -> Result<Parts, Unusable> {
    let (mut json, mut lines) = (String::new(), String::new());
    let mut rest = text;
    while !rest.is_empty() {
        let start = rest.trim_start_matches(|it| it == ' ' || it == '\t' || is_invisible(it));
        let (own, other, part);
        if start.starts_with(['[', '{']) {
            let mut values = serde_json::Deserializer::from_str(start).into_iter::<IgnoredAny>();
            if !matches!(values.next(), Some(Ok(_))) {
                let line = records::lines(&lines).count();
                return Err(Unusable::BrokenJson { line });
            }
            (own, other) = (&mut json, &mut lines);
            (part, rest) = start.split_at(values.byte_offset());
            if Document::read(part, "")?.is_some_and(|it| it.is_error(usize::MAX)) {
                let line = records::lines(other).count();
                return Err(Unusable::ErrorAnswer { line });
            }
        } else {
            (own, other) = (&mut lines, &mut json);
            (part, rest) = rest.split_at(rest.find(['\n', '\r']).map_or(rest.len(), |end| end + 1));
        }
        own.push_str(part);
        other.extend(part.matches(['\n', '\r']));
    }
    Ok(Parts { json, lines })
}

/// The domain, if the line has only its name. A spreadsheet adds quotes and empty cells.
fn declared(line: &str) -> Option<Domain> {
    let content = line.split('#').next()?;
    let name = content.trim_matches(|it: char| it.is_whitespace() || "\",;|".contains(it));
    let name = name.strip_suffix('.').unwrap_or(name);
    let has_letter = |label: &str| label.contains(char::is_alphabetic);
    if name.contains(['@', ' ', '\t']) || !name.rsplit('.').next().is_some_and(has_letter) {
        return None;
    }
    dotted_domain(name)
}
