//! Reads the addresses, domains and Message-IDs that a person types or pastes into a search.

use crate::address::{has_part, is_same_address};
use crate::{Address, Domain};

/// The header fields that people paste with their names.
const FIELD_NAMES: [&str; 8] = [
    "message-id:",
    "return-path:",
    "reply-to:",
    "subject:",
    "sender:",
    "from:",
    "to:",
    "cc:",
];

/// The address or id in `<a@b>`, `Name <a@b>`, `mailto:a@b`, `From: a@b` or `Message-ID: <a@b>`.
///
/// Only an empty text has an empty result, because an empty condition selects everything. So `<>` stays `<>`. A list
/// of several addresses stays as it is too.
pub fn bare(typed: &str) -> &str {
    let value = without_field_name(typed);
    let inside = match value.split_once('<') {
        Some((_, rest)) if rest.contains('<') => value,
        Some((_, rest)) => rest.split_once('>').map_or(value, |(inside, _)| inside),
        None => value,
    };
    match without_mailto(inside.trim()) {
        "" if value.is_empty() => typed,
        "" => value,
        address => address,
    }
}

/// The id in a pasted `Message-ID:` line, without angle brackets. `None`: the text is no such line.
pub fn message_id_line(typed: &str) -> Option<&str> {
    field_value(typed, "message-id:").map(|_| bare(typed))
}

/// The value of a pasted header field such as `Subject: Invoice`, if it has this name. `name` ends with the colon.
pub fn field_value<'a>(typed: &'a str, name: &str) -> Option<&'a str> {
    strip_prefix(typed.trim(), name).map(str::trim_start)
}

fn without_field_name(typed: &str) -> &str {
    let value = FIELD_NAMES.iter().find_map(|it| field_value(typed, it));
    value.unwrap_or(typed.trim())
}

/// The address in a link such as `mailto:a@b?subject=Hi`. Any other text is returned unchanged.
pub fn without_mailto(text: &str) -> &str {
    match strip_prefix(text, "mailto:") {
        Some(link) => link.split_once('?').map_or(link, |(address, _)| address),
        None => text,
    }
}

fn strip_prefix<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// What a person has typed for a sender or a recipient. Case does not matter, nor do A-labels and U-labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressPattern(Shape);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Shape {
    #[default]
    Any,
    /// `<>`
    NullSender,
    /// `ann@example.org` means only this address.
    Complete(String),
    /// `root@localhost` is complete, and `ann@example` is a beginning. Neither means a longer local part.
    Beginning(String),
    /// `@example.org` means this domain and its subdomains.
    AtDomain(Domain),
    /// `example.org` is a domain, but `ann.lee` is a local part.
    DomainOrLocal(Domain),
    /// `sales@`, `@example` or `ann`
    Part(String),
}

impl AddressPattern {
    /// Accepts the forms that [`bare`] reads. An empty text matches every address.
    pub fn new(typed: &str) -> Self {
        let text = bare(typed).to_lowercase();
        let domain = |name: &str| Domain::parse(name).ok().filter(has_dot);
        Self(if text.is_empty() {
            Shape::Any
        } else if text == "<>" {
            Shape::NullSender
        } else if let Some(domain) = text.strip_prefix('@').and_then(domain) {
            Shape::AtDomain(domain)
        } else if let Some(domain) = domain(&text) {
            Shape::DomainOrLocal(domain)
        } else {
            let address = Address::parse(&text, true).ok();
            match address.as_ref().and_then(|it| Some((it, it.domain()?))) {
                Some((address, domain)) if has_dot(domain) => {
                    Shape::Complete(address.in_domain(domain).to_string())
                }
                Some(_) => Shape::Beginning(text),
                None => Shape::Part(text),
            }
        })
    }

    /// Whether nothing was typed.
    pub fn is_empty(&self) -> bool {
        self.0 == Shape::Any
    }

    /// Whether the pattern is, or ends with, a whole domain name.
    pub fn names_a_domain(&self) -> bool {
        matches!(
            self.0,
            Shape::Complete(_) | Shape::AtDomain(_) | Shape::DomainOrLocal(_)
        )
    }

    /// A domain includes all its subdomains here. An empty `address` is the null sender.
    pub fn matches(&self, address: &str) -> bool {
        let (local, host) = address.rsplit_once('@').unwrap_or((address, ""));
        match &self.0 {
            Shape::Any => true,
            Shape::NullSender => address.is_empty(),
            Shape::Complete(complete) => {
                is_same_address(address.strip_suffix('.').unwrap_or(address), complete)
            }
            Shape::Beginning(start) => address.to_lowercase().starts_with(start),
            Shape::AtDomain(domain) => is_within(host, domain),
            Shape::DomainOrLocal(name) => {
                is_within(host, name) || local.eq_ignore_ascii_case(name.as_str())
            }
            Shape::Part(part) => has_part(address, part),
        }
    }

    /// Like [`Self::matches`], but a domain does not include a subdomain that is a domain of its own, nor the names
    /// below that. `is_own_domain` is asked only about subdomains of the typed domain.
    pub fn matches_unless<E>(
        &self,
        address: &str,
        mut is_own_domain: impl FnMut(&Domain) -> Result<bool, E>,
    ) -> Result<bool, E> {
        if !self.matches(address) {
            return Ok(false);
        }
        let (Shape::AtDomain(typed) | Shape::DomainOrLocal(typed)) = &self.0 else {
            return Ok(true);
        };
        let host = address.rsplit_once('@').map(|(_, host)| host);
        let mut name = host.and_then(|it| Domain::parse(it).ok());
        while let Some(below) = name.filter(|it| it != typed && is_within(it.as_str(), typed)) {
            if is_own_domain(&below)? {
                return Ok(false);
            }
            let parent = below.as_str().split_once('.');
            name = parent.and_then(|(_, parent)| Domain::parse(parent).ok());
        }
        Ok(true)
    }
}

impl From<&str> for AddressPattern {
    fn from(typed: &str) -> Self {
        Self::new(typed)
    }
}

fn has_dot(domain: &Domain) -> bool {
    domain.as_str().contains('.')
}

/// Whether `host` is the domain or one of its subdomains.
fn is_within(host: &str, domain: &Domain) -> bool {
    let ends_with_domain = |host: &str| {
        let start = host.len().checked_sub(domain.as_str().len());
        let parts = start.and_then(|at| host.split_at_checked(at));
        parts.is_some_and(|(labels, end)| {
            end.eq_ignore_ascii_case(domain.as_str())
                && (labels.is_empty() || labels.ends_with('.'))
        })
    };
    if host.is_ascii() {
        ends_with_domain(host.strip_suffix('.').unwrap_or(host))
    } else {
        Domain::parse(host).is_ok_and(|host| ends_with_domain(host.as_str()))
    }
}
