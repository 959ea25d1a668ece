//! Finger. One line asks for the mail of one domain, or for nothing.

use holdfast_mail::{Domain, address::DOMAIN_BYTES_MAX};
use holdfast_smtp::finger::{QUERY_BYTES_MAX, Query, parse};

pub(crate) const WORDS: &[&[u8]] = &[
    b"example.org",
    b"/W",
    b"/w ",
    b" ",
    b"\t",
    b"\r",
    b"\r\n",
    b"\0",
    b"@",
    b"@other.example",
    b".",
    b"-",
    b"xn--",
    b"[192.0.2.1]",
    b"[IPv6:2001:db8::1]",
    b"\xc3\xbc.example",
    b"\xc2\xa0",
    b"\xe2\x80\xa8",
    b"\xff",
    b"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
];

/// The first line of a connection, as far as it is read.
pub fn finger(data: &[u8]) {
    let read = &data[..data.len().min(QUERY_BYTES_MAX)];
    let line = read.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let query = parse(line);
    assert_eq!(query, slowly(line), "{}", line.escape_ascii());
    if let Query::Domain(domain) = query {
        asks_for(domain);
    }
}

fn slowly(line: &[u8]) -> Query {
    let Ok(text) = std::str::from_utf8(line) else {
        return Query::Unknown;
    };
    let mut words: Vec<&str> = text.split([' ', '\t', '\r']).collect();
    words.retain(|word| !word.is_empty());
    if let Some(first) = words.first_mut()
        && first.to_ascii_lowercase().starts_with("/w")
    {
        *first = &first[2..];
    }
    words.retain(|word| !word.is_empty());
    match words[..] {
        [] => Query::Everybody,
        _ if line.contains(&b'@') => Query::Forward,
        [name] => match Domain::parse(name) {
            Ok(domain) if !domain.is_literal() => Query::Domain(domain),
            _ => Query::Unknown,
        },
        _ => Query::Unknown,
    }
}

/// The domain must fit into a one-line answer, and must parse to itself.
fn asks_for(domain: Domain) {
    let name = domain.as_str();
    assert!(name.len() <= DOMAIN_BYTES_MAX, "{name}");
    let ends = |c: char| c.is_control() || c.is_whitespace();
    assert!(!name.contains(ends), "{name:?}");
    for asked in [format!("{name}\r"), format!("/W {name}.\t\r")] {
        assert!(asked.len() < QUERY_BYTES_MAX);
        assert_eq!(parse(asked.as_bytes()), Query::Domain(domain.clone()));
    }
}
