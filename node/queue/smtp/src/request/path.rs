//! Reads the address after `MAIL FROM:` and `RCPT TO:`.
//!
//! Small programs write an address in several ways: without angle brackets, with two pairs of them, with a person's
//! name in front, with spaces. Postfix accepts them all, and so does this parser.

use holdfast_mail::{Address, AddressError};

use super::syntax;
use crate::reply::Reply;

/// Splits `FROM:<…> parameters` or `TO:<…> parameters` into the path without its brackets, and the parameters.
pub(super) fn path_argument<'a>(
    argument: &'a str,
    prefix: &str,
) -> Result<(&'a str, &'a str), Reply> {
    let wrong = || syntax(format!("the form is {prefix}<address>"));
    let start = argument.get(..prefix.len()).ok_or_else(wrong)?;
    if !start.eq_ignore_ascii_case(prefix) {
        return Err(wrong());
    }
    let rest = argument[prefix.len()..].trim_start();
    let (path, parameters) = if rest.starts_with('<') {
        in_brackets(rest).ok_or_else(wrong)?
    } else {
        rest.split_at(end_of_word(rest))
    };
    let is_apart = parameters.is_empty() || parameters.starts_with(' ');
    if rest.is_empty() || !is_apart {
        return Err(wrong());
    }
    Ok((path, parameters))
}

/// The text in the innermost brackets, and the text after the outermost.
fn in_brackets(text: &str) -> Option<(&str, &str)> {
    let mut begin = 0;
    for (position, c) in unquoted(text) {
        match c {
            '<' => begin = position + 1,
            '>' => {
                let behind = text[position..].trim_start_matches('>');
                return Some((text[begin..position].trim(), behind));
            }
            _ => {}
        }
    }
    None
}

fn end_of_word(text: &str) -> usize {
    let blank = unquoted(text).find(|(_, c)| *c == ' ');
    blank.map_or(text.len(), |(position, _)| position)
}

/// The characters outside quoted strings, with their positions.
fn unquoted(text: &str) -> impl Iterator<Item = (usize, char)> {
    let (mut quoted, mut escaped) = (false, false);
    text.char_indices().filter(move |(_, c)| {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            _ => return !quoted,
        }
        false
    })
}

/// The mailbox of a path, without its source route. RFC 5321 section 3.3: "Servers MUST be prepared to encounter a
/// list of source routes in the forward-path, but they SHOULD ignore the routes". So a route never makes this
/// server a relay.
pub(super) fn address(path: &str, utf8: bool) -> Result<Address, AddressError> {
    let route = path.strip_prefix('@').and_then(|path| path.split_once(':'));
    let mailbox = route.map_or(path, |(_, mailbox)| mailbox);
    let parsed = Address::parse(mailbox, utf8);
    let Some((local, domain)) = mailbox.rsplit_once('@') else {
        return parsed;
    };
    match parsed {
        Ok(_) if local.starts_with('"') => {
            let name = unescaped(&local[1..local.len() - 1]);
            least_quoted(&name, domain, utf8)
        }
        Err(AddressError::LocalPart) if is_missing_quotes(local) => {
            least_quoted(local, domain, utf8)
        }
        parsed => parsed,
    }
}

/// `joe smith@`, which some programs send instead of `"joe smith"@`.
fn is_missing_quotes(local: &str) -> bool {
    !local.contains('"') && local.contains(|c: char| " ()<>[]:;,@\\".contains(c))
}

fn unescaped(text: &str) -> String {
    let mut escaped = false;
    text.chars()
        .filter(|c| {
            escaped = *c == '\\' && !escaped;
            !escaped
        })
        .collect()
}

/// RFC 5321 section 4.1.2: "all quoted forms MUST be treated as equivalent, and the sending system SHOULD
/// transmit the form that uses the minimum quoting possible."
fn least_quoted(name: &str, domain: &str, utf8: bool) -> Result<Address, AddressError> {
    let plain = Address::parse(&format!("{name}@{domain}"), utf8);
    if plain.as_ref().is_ok_and(Address::is_strict) {
        return plain;
    }
    let escaped = name.replace('\\', "\\\\").replace('"', "\\\"");
    Address::parse(&format!("\"{escaped}\"@{domain}"), utf8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_found_however_it_is_written() {
        for (argument, path, parameters) in [
            ("FROM:<joe@a.example> SIZE=1", "joe@a.example", " SIZE=1"),
            ("from: joe@a.example SIZE=1", "joe@a.example", " SIZE=1"),
            ("FROM:<<joe@a.example>>", "joe@a.example", ""),
            ("FROM:< joe@a.example >", "joe@a.example", ""),
            (
                "FROM:<Joe <joe@a.example>> SIZE=1",
                "joe@a.example",
                " SIZE=1",
            ),
            ("FROM:<\"a > b\"@a.example>", "\"a > b\"@a.example", ""),
            (
                "FROM:\"a b\"@a.example SIZE=1",
                "\"a b\"@a.example",
                " SIZE=1",
            ),
            ("FROM:<>", "", ""),
            ("FROM:< >", "", ""),
        ] {
            assert_eq!(path_argument(argument, "FROM:"), Ok((path, parameters)));
        }
        for argument in [
            "",
            "FROM:",
            "TO:<joe@a.example>",
            "FROM:<joe@a.example",
            "FROM:<\"joe@a.example>",
            "FROM:<joe@a.example>,<ann@a.example>",
        ] {
            assert!(path_argument(argument, "FROM:").is_err(), "{argument}");
        }
    }

    #[test]
    fn a_local_part_has_the_quotes_that_it_needs_and_no_others() {
        for (path, kept) in [
            ("joe@a.example", "joe@a.example"),
            ("joe smith@a.example", "\"joe smith\"@a.example"),
            ("OFFICE\\joe@a.example", "\"OFFICE\\\\joe\"@a.example"),
            ("joe@b@a.example", "\"joe@b\"@a.example"),
            ("\"joe\"@a.example", "joe@a.example"),
            ("\"j\\oe\"@A.example", "joe@A.example"),
            ("\"joe\\ smith\"@a.example", "\"joe smith\"@a.example"),
            ("\"a\\\"b\\\\\"@a.example", "\"a\\\"b\\\\\"@a.example"),
            ("\"joe.\"@a.example", "\"joe.\"@a.example"),
            ("@b.example,@c.example:joe@a.example", "joe@a.example"),
        ] {
            let address = address(path, false).map(|address| address.to_string());
            assert_eq!(address.as_deref(), Ok(kept));
        }
        for path in ["../joe@a.example", "\"joe\" smith@a.example", "@a.example"] {
            assert_eq!(address(path, false), Err(AddressError::LocalPart), "{path}");
        }
    }
}
