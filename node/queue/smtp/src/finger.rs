//! Finger (RFC 1288), only as far as it is needed to ask for queued mail: `finger example.org@mx1…`.

use holdfast_mail::Domain;

/// The longest query, bytes: the longest domain, `/W`, and some space for text that is ignored. RFC 1288 sets no
/// limit.
pub const QUERY_BYTES_MAX: usize = 512;

/// Characters that may surround the words of a query. RFC 1288 section 2.2 has only spaces; clients also send the
/// others.
const BLANKS: [char; 3] = [' ', '\t', '\r'];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    Domain(Domain),
    /// `{C}`: a list of all users. RFC 1288 section 3.2.2: "An RUIP that … refuses MUST" say so.
    Everybody,
    /// `{Q2}`: a query for another host. A server that forwards queries can be used to hide their origin.
    Forward,
    /// A name that is not a domain.
    Unknown,
}

/// Parses a query line without its end.
pub fn parse(line: &[u8]) -> Query {
    let Ok(text) = std::str::from_utf8(line) else {
        return Query::Unknown;
    };
    // Section 2.5.4: `/W` asks for a longer answer. There is none.
    let text = text.trim_matches(BLANKS);
    let text = match text.get(..2) {
        Some(switch) if switch.eq_ignore_ascii_case("/w") => text[2..].trim_start_matches(BLANKS),
        _ => text,
    };
    if text.is_empty() {
        return Query::Everybody;
    }
    if text.contains('@') {
        return Query::Forward;
    }
    Domain::parse(text)
        .ok()
        .filter(|domain| !domain.is_literal())
        .map_or(Query::Unknown, Query::Domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_a_domain_or_is_refused() {
        let domain = Query::Domain(Domain::parse("example.org").unwrap());
        for line in [
            "example.org",
            "/W example.org",
            "/w  EXAMPLE.ORG ",
            "example.org\r",
        ] {
            assert_eq!(parse(line.as_bytes()), domain, "{line}");
        }
        let domain = Query::Domain(Domain::parse("xn--grn-ioa.test").unwrap());
        for line in ["xn--grn-ioa.test", "gr\u{fc}n.test\r", "/W GR\u{dc}N.test"] {
            assert_eq!(parse(line.as_bytes()), domain, "{line}");
        }
        for line in ["", "/W", " \r"] {
            assert_eq!(parse(line.as_bytes()), Query::Everybody, "{line}");
        }
        for line in ["example.org@other.example", "@other.example", "a@b@c"] {
            assert_eq!(parse(line.as_bytes()), Query::Forward, "{line}");
        }
        for line in [
            &b"two words"[..],
            b"[192.0.2.1]",
            b"\xff\xfe",
            b"a\0b",
            b"\xc3\xa9/W",
            b"/W\xc2\xa0example.org",
        ] {
            assert_eq!(parse(line), Query::Unknown, "{line:?}");
        }
    }
}
