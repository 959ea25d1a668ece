//! Mail addresses as SMTP writes them (RFC 5321 section 4.1.2), kept as received.
//!
//! Only the host that owns a domain can interpret its local parts. So this file does not unquote them, does not
//! fold their case, and does not interpret `%` and `!`. Only the domain is normalised, because routing compares
//! domains: to lower case and A-labels, as in the DNS. `GRÜN.test`, `grün.test` and `xn--grn-ioa.test` are one
//! [`Domain`].

use std::borrow::Cow;
use std::fmt;

use idna::uts46::{AsciiDenyList, DnsLength, Hyphens, Uts46};

/// RFC 5321 section 4.5.3.1.1, bytes. This limits names that are stored on their own, not addresses: "To the
/// maximum extent possible, implementation techniques that impose no limits on the length of these objects should
/// be used" (section 4.5.3.1), and VERP and SRS write whole addresses into local parts.
pub const LOCAL_PART_BYTES_MAX: usize = 64;
/// RFC 5321 section 4.5.3.1.2, bytes.
pub const DOMAIN_BYTES_MAX: usize = 255;
/// RFC 5321 section 4.5.3.1.3, bytes, both angle brackets included.
pub const PATH_BYTES_MAX: usize = 256;

/// A mailbox: local part and domain. `<postmaster>` without a domain is [`Address`] with
/// `domain() == None` (RFC 5321 section 4.1.1.3).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Address {
    raw: Box<str>,
    /// The byte offset of the `@` between local part and domain.
    at: Option<usize>,
    domain: Option<Domain>,
}

/// The argument of MAIL FROM: a mailbox, or `<>`, to which no bounce is ever sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ReversePath {
    Null,
    Mailbox(Address),
}

/// A domain name or address literal, in lower case and A-labels, without a trailing dot.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Domain(Box<str>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("the address has no domain")]
    NoDomain,
    #[error("the local part is not valid")]
    LocalPart,
    #[error("the domain is not valid")]
    Domain,
    #[error("the address is longer than RFC 5321 allows")]
    TooLong,
    #[error("the address needs SMTPUTF8")]
    NeedsUtf8,
}

impl Address {
    /// Reads a mailbox, without angle brackets or source route. `utf8` tells whether the
    /// transaction asked for SMTPUTF8 (RFC 6531): without it, any byte above 127 is refused.
    /// A domain in U-labels is converted to A-labels, as RFC 6531 section 3.2 allows. Then the next server needs
    /// SMTPUTF8 only for a local part that is not ASCII.
    pub fn parse(text: &str, utf8: bool) -> Result<Self, AddressError> {
        if !utf8 && !text.is_ascii() {
            return Err(AddressError::NeedsUtf8);
        }
        let text = match text.rsplit_once('@') {
            Some((local, domain)) if !domain.is_ascii() => {
                Cow::Owned(format!("{local}@{}", Domain::parse(domain)?))
            }
            _ => Cow::Borrowed(text),
        };
        if text.len() + 2 > PATH_BYTES_MAX {
            return Err(AddressError::TooLong);
        }
        Self::from_stored(&text)
    }

    /// Reads a mailbox from the cluster's log or state, where versions up to feature level 4 kept the domain as it
    /// was written. It converts nothing, because every version must read the same text.
    pub fn from_stored(text: &str) -> Result<Self, AddressError> {
        if text.eq_ignore_ascii_case("postmaster") {
            return Ok(Self {
                raw: text.into(),
                at: None,
                domain: None,
            });
        }
        // A quoted local part may contain an `@`, but a domain never does.
        let at = text.rfind('@').ok_or(AddressError::NoDomain)?;
        let (local, domain) = (&text[..at], &text[at + 1..]);
        if !is_dot_string(local) && !is_quoted_string(local) {
            return Err(AddressError::LocalPart);
        }
        let domain = Domain::from_stored(domain)?;
        Ok(Self {
            raw: text.into(),
            at: Some(at),
            domain: Some(domain),
        })
    }

    pub fn as_str(&self) -> &str {
        &self.raw
    }

    /// The local part as received, quotes and all.
    pub fn local(&self) -> &str {
        &self.raw[..self.at.unwrap_or(self.raw.len())]
    }

    pub fn domain(&self) -> Option<&Domain> {
        self.domain.as_ref()
    }

    /// The address for people to read, with its domain in U-labels.
    pub fn to_unicode(&self) -> Cow<'_, str> {
        to_unicode(&self.raw)
    }

    #[must_use]
    pub fn in_domain(&self, domain: &Domain) -> Self {
        Self {
            raw: format!("{}@{domain}", self.local()).into(),
            at: Some(self.local().len()),
            domain: Some(domain.clone()),
        }
    }

    /// Whether the length and the dots of the local part follow RFC 5321 (sections 4.5.3.1.1 and 4.1.2).
    pub fn is_strict(&self) -> bool {
        let local = self.local();
        // An atom contains no quote, so a local part that begins with one is a quoted string.
        let has_empty_atom = !local.starts_with('"') && local.split('.').any(str::is_empty);
        local.len() <= LOCAL_PART_BYTES_MAX && !has_empty_atom
    }
}

impl ReversePath {
    /// The mailbox without brackets; empty for `<>`.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Null => "",
            Self::Mailbox(address) => address.as_str(),
        }
    }
}

impl Domain {
    /// Reads a domain name, or an address literal in brackets. Labels have letters, digits and hyphens, and also
    /// underscores, because real hosts use them. U-labels are allowed.
    ///
    /// U-labels become A-labels as in browsers: UTS #46, non-transitional. A name that is not valid there cannot be
    /// in the DNS, and is kept as it is written.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        // The conversion needs quadratic time. A letter has four bytes at most, and at least one in an A-label.
        if text.len() > 4 * DOMAIN_BYTES_MAX {
            return Err(AddressError::TooLong);
        }
        let to_a_labels = |text: &str| {
            let text = text.strip_suffix('.').unwrap_or(text);
            let any_hyphens = Hyphens::Allow;
            let any_length = DnsLength::Ignore;
            let ascii = Uts46::new()
                .to_ascii(text.as_bytes(), AsciiDenyList::URL, any_hyphens, any_length)
                .ok()?;
            Self::from_stored(&ascii).ok()
        };
        let known = if text.is_ascii() {
            None
        } else {
            // UTS #46 accepts only the lower case of a few letters.
            to_a_labels(text).or_else(|| to_a_labels(&text.to_lowercase()))
        };
        known.map_or_else(|| Self::from_stored(text), Ok)
    }

    /// Reads a name from the cluster's log or state, where versions up to feature level 4 kept it as it was
    /// written, in lower case. It converts nothing, because every version must read the same text.
    pub fn from_stored(text: &str) -> Result<Self, AddressError> {
        // Lower case first, then the length check: some letters get longer, and the stored name must parse again.
        let folded = text.strip_suffix('.').unwrap_or(text).to_lowercase();
        let text = folded.as_str();
        if text.len() > DOMAIN_BYTES_MAX {
            return Err(AddressError::TooLong);
        }
        let literal = text
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        let valid = match literal {
            Some(inside) => match inside.strip_prefix("ipv6:") {
                Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
                None => inside.parse::<std::net::Ipv4Addr>().is_ok(),
            },
            None => !text.is_empty() && text.split('.').all(is_label),
        };
        if !valid {
            return Err(AddressError::Domain);
        }
        Ok(Self(folded.into()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_literal(&self) -> bool {
        self.0.starts_with('[')
    }

    /// This domain in A-labels. An old version can have stored it in U-labels ([`Self::from_stored`]).
    #[must_use]
    pub fn own_name(&self) -> Self {
        Self::parse(&self.0).unwrap_or_else(|_| self.clone())
    }

    /// The name in U-labels, for pages and terminals. [`Self::parse`] reads it back.
    pub fn to_unicode(&self) -> Cow<'_, str> {
        to_unicode(&self.0)
    }
}

/// Converts the domain of a domain name or address to U-labels. Returns any other text unchanged.
pub fn to_unicode(text: &str) -> Cow<'_, str> {
    let (before, name) = text.split_at(text.rfind('@').map_or(0, |at| at + 1));
    // The conversion needs quadratic time, and a longer text is no domain.
    if name.len() > DOMAIN_BYTES_MAX || !name.contains("xn--") {
        return Cow::Borrowed(text);
    }
    let (written, valid) =
        Uts46::new().to_unicode(name.as_bytes(), AsciiDenyList::URL, Hyphens::Allow);
    // The result must read back as the same name. An invalid name may have letters that would be converted.
    if valid.is_ok() && Domain::parse(&written).is_ok_and(|domain| domain.as_str() == name) {
        Cow::Owned(format!("{before}{written}"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Whether `text` contains `part`, in any case, with domains in A-labels or U-labels.
pub fn has_part(text: &str, part: &str) -> bool {
    let (text, part) = (text.to_lowercase(), part.to_lowercase());
    text.contains(&part) || to_unicode(&text).contains(&*to_unicode(&part))
}

/// Whether two addresses are equal, in any case, with domains in A-labels or U-labels.
pub fn is_same_address(a: &str, b: &str) -> bool {
    to_unicode(&a.to_lowercase()) == to_unicode(&b.to_lowercase())
}

fn is_label(label: &str) -> bool {
    !label.is_empty()
        && label.len() <= 63
        && !label.starts_with('-')
        && !label.ends_with('-')
        && label
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_' || is_u_char(c))
}

/// RFC 6531 section 3.3 allows any non-ASCII character. C1 controls and separators are refused here, because a
/// later program could read them as the end of a line.
pub fn is_u_char(c: char) -> bool {
    !c.is_ascii() && !c.is_control() && !c.is_whitespace()
}

/// Atoms between dots. RFC 5321 section 4.1.2 does not allow empty atoms, but large providers issued such addresses
/// (`joe.@`, `a..b@`) for years, so they are accepted.
fn is_dot_string(local: &str) -> bool {
    let is_atext =
        |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c) || is_u_char(c);
    // A primary that uses the local part as a file name would leave its directory at `..`.
    let has_parent_directory = local.split('/').any(|part| part == "..");
    local.chars().all(|c| c == '.' || is_atext(c))
        && local.chars().any(|c| c != '.')
        && !has_parent_directory
}

fn is_quoted_string(local: &str) -> bool {
    let Some(inside) = local
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
    else {
        return false;
    };
    let mut chars = inside.chars();
    while let Some(c) = chars.next() {
        let quoted = if c == '\\' { chars.next() } else { Some(c) };
        match (c, quoted) {
            ('\\', Some(' '..='~')) => {}
            ('"', _) | (_, None) => return false,
            (_, Some(' '..='~')) => {}
            (_, Some(other)) if is_u_char(other) => {}
            _ => return false,
        }
    }
    true
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.raw)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}>", self.raw)
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// With brackets, as in MAIL FROM.
impl fmt::Display for ReversePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}>", self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_that_is_far_too_long_for_a_name_is_not_converted() {
        // The conversion removes soft hyphens.
        let padded = |count| format!("a{}.example", "\u{ad}".repeat(count));
        assert_eq!(Domain::parse(&padded(400)).unwrap().as_str(), "a.example");
        assert_eq!(Domain::parse(&padded(600)), Err(AddressError::TooLong));
    }

    #[test]
    fn valid_addresses_are_kept_as_received_with_the_domain_in_lower_case() {
        for (text, domain) in [
            ("joe@Example.ORG", "example.org"),
            ("a.b+c%d!e@x.y", "x.y"),
            ("\"a @ b\\\"\"@x.y", "x.y"),
            ("joe@[192.0.2.1]", "[192.0.2.1]"),
            ("joe@[IPv6:2001:db8::1]", "[ipv6:2001:db8::1]"),
            ("joe@example.org.", "example.org"),
        ] {
            let address = Address::parse(text, false).unwrap();
            assert_eq!(address.as_str(), text);
            assert_eq!(address.domain().map(Domain::as_str), Some(domain), "{text}");
        }
        assert_eq!(Address::parse("Postmaster", false).unwrap().domain(), None);
        assert!(Address::parse("jürgen@straße.example", true).is_ok());
    }

    #[test]
    fn a_domain_that_was_accepted_is_accepted_again_as_kept() {
        let grows = format!("{}.example", "\u{130}".repeat(31));
        for text in ["ÄÖ.Example", grows.as_str(), "[IPv6:::1]"] {
            if let Ok(domain) = Domain::parse(text) {
                assert_eq!(Domain::parse(domain.as_str()), Ok(domain), "{text}");
            }
        }
        assert_eq!(Domain::parse(&grows), Err(AddressError::Domain));
    }

    #[test]
    fn what_senders_write_is_an_address_even_where_rfc_5321_has_a_narrower_form() {
        let of = |local: &str| format!("{local}@x.y");
        let longest = PATH_BYTES_MAX - "<@x.y>".len();
        for (local, is_strict) in [
            ("joe".to_owned(), true),
            ("a".repeat(64), true),
            ("\"a..b.\"".to_owned(), true),
            ("a".repeat(65), false),
            ("a".repeat(longest), false),
            (format!("\"{}\"", "a".repeat(63)), false),
            ("joe.".to_owned(), false),
            (".joe".to_owned(), false),
            ("a..b".to_owned(), false),
            ("SRS0=a/b=TT=far.example=joe.".to_owned(), false),
        ] {
            let text = of(&local);
            let address = Address::parse(&text, false).unwrap();
            assert_eq!((address.as_str(), address.local()), (&*text, &*local));
            assert_eq!(address.is_strict(), is_strict, "{text}");
        }
        assert!(Address::parse("postmaster", false).unwrap().is_strict());
        let too_long = of(&"a".repeat(longest + 1));
        assert_eq!(Address::parse(&too_long, false), Err(AddressError::TooLong));
    }

    #[test]
    fn what_is_no_address_is_refused_with_its_reason() {
        use AddressError as E;
        for (text, why) in [
            ("joe", E::NoDomain),
            ("@x.y", E::LocalPart),
            (".@x.y", E::LocalPart),
            ("...@x.y", E::LocalPart),
            ("../b@x.y", E::LocalPart),
            ("a/../b@x.y", E::LocalPart),
            ("a b@x.y", E::LocalPart),
            ("\"a\"b\"@x.y", E::LocalPart),
            ("\"@x.y", E::LocalPart),
            ("\"a\\\"@x.y", E::LocalPart),
            ("a\r@x.y", E::LocalPart),
            ("a@", E::Domain),
            ("a@-x.y", E::Domain),
            ("a@x..y", E::Domain),
            ("a@[300.1.1.1]", E::Domain),
            ("a@[ipv6:zz]", E::Domain),
            ("j\u{fc}rgen@x.y", E::NeedsUtf8),
        ] {
            assert_eq!(Address::parse(text, false), Err(why), "{text:?}");
        }
    }
}
