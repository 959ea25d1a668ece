//! Reads an SPF record (RFC 7208 section 12). One mistake makes the whole record invalid.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::Verdict;
use super::domain_spec::{DomainSpec, is_macro_string};
use crate::Network;

#[derive(Debug, Default)]
pub(super) struct Record {
    /// The first mechanism that matches gives its verdict.
    pub(super) directives: Vec<(Verdict, Mechanism)>,
    pub(super) redirect: Option<DomainSpec>,
}

/// Without a name, a mechanism is about the record's own domain.
#[derive(Debug)]
pub(super) enum Mechanism {
    All,
    Include(DomainSpec),
    A(Option<DomainSpec>, Prefixes),
    Mx(Option<DomainSpec>, Prefixes),
    Ptr(Option<DomainSpec>),
    Ip(Network),
    Exists(DomainSpec),
}

/// The CIDR prefix lengths of an `a` or `mx` mechanism.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prefixes {
    pub(super) v4: u8,
    pub(super) v6: u8,
}

/// What follows the version, if the text is an SPF record.
pub(super) fn terms(text: &str) -> Option<&str> {
    let (version, terms) = text.split_once(' ').unwrap_or((text, ""));
    version.eq_ignore_ascii_case("v=spf1").then_some(terms)
}

impl Record {
    pub(super) fn parse(terms: &str) -> Option<Self> {
        let mut record = Self::default();
        let mut explanation = None;
        for term in terms.split(' ').filter(|term| !term.is_empty()) {
            let Some((name, value)) = modifier(term) else {
                record.directives.push(directive(term)?);
                continue;
            };
            let once = match name.to_ascii_lowercase().as_str() {
                "redirect" => &mut record.redirect,
                "exp" => &mut explanation,
                _ if is_macro_string(value) => continue,
                _ => return None,
            };
            if once.replace(DomainSpec::parse(value)?).is_some() {
                return None;
            }
        }
        Some(record)
    }
}

fn modifier(term: &str) -> Option<(&str, &str)> {
    let is_of_a_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    term.split_once('=').filter(|(name, _)| {
        name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(is_of_a_name)
    })
}

fn directive(term: &str) -> Option<(Verdict, Mechanism)> {
    let (verdict, term) = match term.split_at_checked(1)? {
        ("+", rest) => (Verdict::Pass, rest),
        ("-", rest) => (Verdict::Fail, rest),
        ("~", rest) => (Verdict::SoftFail, rest),
        ("?", rest) => (Verdict::Neutral, rest),
        _ => (Verdict::Pass, term),
    };
    let (name, rest) = term.split_at(term.find([':', '/']).unwrap_or(term.len()));
    let mechanism = match name.to_ascii_lowercase().as_str() {
        "all" if rest.is_empty() => Mechanism::All,
        "include" => Mechanism::Include(target(rest)??),
        "exists" => Mechanism::Exists(target(rest)??),
        "ptr" => Mechanism::Ptr(target(rest)?),
        "a" => host(rest).map(|(name, prefixes)| Mechanism::A(name, prefixes))?,
        "mx" => host(rest).map(|(name, prefixes)| Mechanism::Mx(name, prefixes))?,
        "ip4" => {
            let (address, prefix) = prefix(rest.strip_prefix(':')?, "/", 32)?;
            let address: Ipv4Addr = address.parse().ok()?;
            Mechanism::Ip(Network::around(address.into(), prefix)?)
        }
        "ip6" => {
            let (address, prefix) = prefix(rest.strip_prefix(':')?, "/", 128)?;
            let address: Ipv6Addr = address.parse().ok()?;
            Mechanism::Ip(Network::around(address.into(), prefix)?)
        }
        _ => return None,
    };
    Some((verdict, mechanism))
}

/// Reads an optional `:name`. The outer `None` is a syntax error.
fn target(text: &str) -> Option<Option<DomainSpec>> {
    match text {
        "" => Some(None),
        _ => DomainSpec::parse(text.strip_prefix(':')?).map(Some),
    }
}

/// `:a.example/24//64`, where each part may be missing.
fn host(text: &str) -> Option<(Option<DomainSpec>, Prefixes)> {
    let (text, v6) = prefix(text, "//", 128)?;
    let (text, v4) = prefix(text, "/", 32)?;
    Some((target(text)?, Prefixes { v4, v6 }))
}

/// Splits the CIDR length off the end of `text`. The default is `longest`.
fn prefix<'a>(text: &'a str, mark: &str, longest: u8) -> Option<(&'a str, u8)> {
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    match text.rsplit_once(mark) {
        Some((before, digits)) if is_number(digits) => {
            let is_padded = digits.len() > 1 && digits.starts_with('0');
            let length = digits
                .parse()
                .ok()
                .filter(|it| *it <= longest && !is_padded)?;
            Some((before, length))
        }
        _ => Some((text, longest)),
    }
}
