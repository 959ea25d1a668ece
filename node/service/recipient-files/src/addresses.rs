//! Finds addresses in a text, whatever stands around them.

use holdfast_mail::address::LOCAL_PART_BYTES_MAX;
use holdfast_mail::{Address, Domain};

use crate::left_out::Why;
use crate::{EVERYONE, names};

/// The prefixes of addresses that are not for mail, as in `SIP:ann@…`.
const NOT_FOR_MAIL: [&str; 11] = [
    "sip", "sips", "im", "xmpp", "spo", "eum", "ums", "x400", "x500", "skype", "ftp",
];

/// An address that was found, classified for the domain whose recipients are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sighting {
    /// An address of the domain: its local part in lower case, or [`EVERYONE`].
    Ours(String),
    Others,
    /// An address of the domain that cannot be used as a recipient.
    Odd(Why),
}

/// All addresses in the text, in its order.
pub(crate) fn find(text: &str, domain: &Domain) -> Vec<Sighting> {
    let text = without_backslashes(text);
    let marks = text.match_indices('@');
    marks
        .filter_map(|(at, _)| around(&text[..at], &text[at + 1..], domain))
        .collect()
}

/// Undoes the escapes of SQL, PHP and Perl.
fn without_backslashes(text: &str) -> String {
    text.replace("\\'", "'").replace("\\@", "@")
}

/// All addresses in the text, each classified for its own domain.
pub(crate) fn with_domains(text: &str) -> Vec<(Domain, Sighting)> {
    of_any_domain(&without_backslashes(text)).collect()
}

/// The addresses for mail in the text, of any domain, in lower case.
pub(crate) fn all(text: &str) -> impl Iterator<Item = Address> {
    of_any_domain(text).filter_map(|(host, sighting)| match sighting {
        Sighting::Ours(local) => Address::parse(&format!("{local}@{host}"), true).ok(),
        Sighting::Others | Sighting::Odd(_) => None,
    })
}

fn of_any_domain(text: &str) -> impl Iterator<Item = (Domain, Sighting)> {
    text.match_indices('@').filter_map(|(at, _)| {
        let (before, after) = (&text[..at], &text[at + 1..]);
        let host = &after[..after.find(|c| !is_host_char(c)).unwrap_or(after.len())];
        let host = dotted_domain(host.trim_end_matches(['.', '-', '_']))?;
        let sighting = around(before, after, &host)?;
        Some((host, sighting))
    })
}

/// A domain name with at least two labels.
pub(crate) fn dotted_domain(text: &str) -> Option<Domain> {
    Domain::parse(text)
        .ok()
        .filter(|it| it.as_str().contains('.'))
}

/// The address whose `@` stands between the two texts.
fn around(before: &str, after: &str, domain: &Domain) -> Option<Sighting> {
    let (host, rest) = after.split_at(after.find(|c| !is_host_char(c)).unwrap_or(after.len()));
    let outside = before.trim_end_matches(is_local_char);
    let local = &before[outside.len()..];
    let whole = host.trim_end_matches(['.', '-', '_']);
    if !is_domain(whole, domain) {
        let is_cut = host.ends_with("..") || rest.starts_with(['…', char::REPLACEMENT_CHARACTER]);
        return match (is_cut && is_prefix(whole, domain), local.is_empty()) {
            (true, _) => Some(Sighting::Odd(Why::CutOff)),
            (false, false) if whole.contains('.') => Some(Sighting::Others),
            _ => None,
        };
    }
    if local.is_empty() {
        return match quoted(outside) {
            Some(local) => Some(valid(&local, domain)),
            None if starts_line(outside) || follows_catch_all_key(outside) => {
                Some(Sighting::Ours(EVERYONE.to_owned()))
            }
            None => Some(Sighting::Odd(Why::BareDomain)),
        };
    }
    if let Some(scheme) = outside.strip_suffix(':') {
        let word = scheme.len()
            - scheme
                .trim_end_matches(|c: char| c.is_ascii_alphanumeric())
                .len();
        let word = scheme[scheme.len() - word..].to_ascii_lowercase();
        if NOT_FOR_MAIL.contains(&word.as_str()) {
            return Some(Sighting::Odd(Why::NotForMail));
        }
    }
    match unescaped(outside, local) {
        Some(local) => mailbox(local, rest.starts_with('*'), domain),
        None => Some(Sighting::Odd(Why::Escaped)),
    }
}

/// The local part without an escape that stands before it. `None`: there may be one within it.
fn unescaped<'a>(outside: &str, local: &'a str) -> Option<&'a str> {
    let is_hex = |text: &str, digits| {
        text.get(..digits)
            .is_some_and(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    let has_code = |mark: char, codes: &[&str]| {
        let mut behind = local.match_indices(mark).map(|(at, _)| &local[at + 1..]);
        behind.any(|it| is_hex(it, 2) && codes.iter().any(|code| it.starts_with(code)))
    };
    // Look for percent-encoding and quoted-printable. Only some `=XX` count, because SRS addresses have `=` too.
    if has_code('%', &[""]) || has_code('=', &["27", "C3=", "C4=", "C5="]) {
        return None;
    }
    if let Some(before) = outside.strip_suffix('\\') {
        let is_behind_address = before
            .trim_end_matches("\\r")
            .trim_end_matches(is_host_char)
            .ends_with('@');
        return match local.split_at_checked(1) {
            Some(("n" | "r" | "t", rest)) => is_behind_address.then_some(rest),
            Some(("u" | "U", rest)) if is_hex(rest, 4) => None,
            Some(("x", rest)) if is_hex(rest, 2) => None,
            Some((first, _)) if first.starts_with(|it: char| it.is_ascii_digit()) => None,
            // The backslash is no escape, as in the Windows login `DOMAIN\user`.
            _ => Some(local),
        };
    }
    // Of HTML's entities, only these stand between words.
    let entity = outside.strip_suffix(';').and_then(|before| {
        let name =
            before.trim_end_matches(|letter: char| letter.is_ascii_alphanumeric() || letter == '#');
        name.ends_with('&').then(|| &before[name.len()..])
    });
    entity
        .is_none_or(|it| ["lt", "gt", "quot", "nbsp", "#34", "#60"].contains(&it))
        .then_some(local)
}

/// Strips markup from a local part, and classifies it. `is_bold`: an asterisk follows the address, as in Markdown.
fn mailbox(local: &str, is_bold: bool, domain: &Domain) -> Option<Sighting> {
    // Mailu writes a catch-all with the wildcard of SQL.
    if local == "%" {
        return Some(Sighting::Ours(EVERYONE.to_owned()));
    }
    let mut local =
        local.trim_start_matches(['\'', '=', '/', '?', '&', '#', '!', '$', '%', '^', '~']);
    if let Some((key, value)) = local.rsplit_once('=')
        && names::is_title(key, true)
    {
        local = value;
    }
    if is_bold {
        local = local.trim_start_matches('*');
    }
    match local {
        "" => None,
        EVERYONE => Some(Sighting::Ours(EVERYONE.to_owned())),
        _ if local.contains('*') => Some(Sighting::Odd(Why::Pattern)),
        // SQL writes an apostrophe twice.
        _ => Some(valid(&local.replace("''", "'"), domain)),
    }
}

/// Validates a local part, and converts it to lower case.
pub(crate) fn valid(local: &str, domain: &Domain) -> Sighting {
    let address = Address::parse(&format!("{local}@{domain}"), true);
    if address.is_ok() && local.len() <= LOCAL_PART_BYTES_MAX {
        Sighting::Ours(local.to_lowercase())
    } else {
        Sighting::Odd(Why::Invalid)
    }
}

/// The quoted local part at the end of a text, without its quotes where it needs none.
fn quoted(text: &str) -> Option<String> {
    // In a table, a quote within a cell is written twice.
    let quote = if text.ends_with("\"\"") { "\"\"" } else { "\"" };
    let end = text.strip_suffix(quote)?;
    let letters = end.char_indices().rev().take(LOCAL_PART_BYTES_MAX);
    let (at, _) = letters.into_iter().find(|(_, letter)| *letter == '"')?;
    let inside = &end[at + 1..];
    let outside = text[..at].trim_end_matches('"');
    let is_alone = outside.is_empty()
        || outside.ends_with(|c: char| c.is_whitespace() || ",;:<(|".contains(c));
    let has_name = inside.contains(char::is_alphanumeric);
    if !is_alone || !has_name {
        return None;
    }
    Some(if inside.chars().all(is_local_char) {
        inside.to_owned()
    } else {
        format!("\"{inside}\"")
    })
}

/// Whether the address after `outside` is the first word of its line. There, `@shop.example OK` is a catch-all.
fn starts_line(outside: &str) -> bool {
    let before = outside.trim_end_matches([' ', '\t', '"', '\'', '<']);
    before.is_empty() || before.ends_with('\n')
}

/// Whether the address after `outside` is the value of Zimbra's `zimbraMailCatchAllAddress`, or of a key like it.
fn follows_catch_all_key(outside: &str) -> bool {
    let key = outside.trim_end_matches([' ', '\t', '"', '\'', ':', '=']);
    let end = key.as_bytes().last_chunk::<15>();
    end.is_some_and(|it| it.eq_ignore_ascii_case(b"CatchAllAddress"))
}

fn is_domain(host: &str, domain: &Domain) -> bool {
    if host.is_ascii() {
        host.eq_ignore_ascii_case(domain.as_str())
    } else {
        Domain::parse(host).is_ok_and(|host| host == *domain)
    }
}

fn is_prefix(host: &str, domain: &Domain) -> bool {
    let name = domain.as_str().get(..host.len());
    name.is_some_and(|name| name.eq_ignore_ascii_case(host))
}

/// Whether a line of a map of Postfix or Exim refuses the mail of its address.
pub(crate) fn is_refused(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let (Some(address), Some(action)) = (words.next(), words.next()) else {
        return false;
    };
    let is_code = matches!(
        action,
        "450" | "451" | "452" | "550" | "551" | "552" | "553" | "554"
    );
    let action = action.trim_start_matches('"').to_ascii_lowercase();
    let is_word = [
        "reject",
        "discard",
        "defer",
        "error:",
        ":fail:",
        ":blackhole:",
    ]
    .iter()
    .any(|word| action.starts_with(word));
    address.contains('@')
        && !address.contains([',', ';'])
        && (is_word || is_code && words.next().is_some())
}

/// Whether a local part can have this character. `|`, `{`, `}` and backticks are valid there, but files use them as
/// separators.
fn is_local_char(letter: char) -> bool {
    if letter.is_ascii() {
        letter.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_~.".contains(letter)
    } else {
        is_word_char(letter)
    }
}

fn is_host_char(letter: char) -> bool {
    if letter.is_ascii() {
        letter.is_ascii_alphanumeric() || "-._".contains(letter)
    } else {
        // A byte that did not decode is most often a quote or a space here.
        is_word_char(letter) && letter != char::REPLACEMENT_CHARACTER
    }
}

/// Whether a character beyond ASCII can be part of an address. U+3002 can, because it is a dot in domain names.
fn is_word_char(letter: char) -> bool {
    let is_punctuation = matches!(
        letter,
        '\u{a1}'..='\u{a9}'
            | '\u{ab}'..='\u{b6}'
            | '\u{bb}'..='\u{bf}'
            | '\u{2010}'..='\u{205e}'
            | '\u{3001}'
            | '\u{3003}'
            | '\u{3008}'..='\u{3020}'
    );
    !is_punctuation && !letter.is_whitespace() && !letter.is_control()
}
