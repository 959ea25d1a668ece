//! Parses the replies of an LDAP server (RFC 4511).
//!
//! The reader of the crate `ldap3` is not used. It has no limit for a message's length or depth, so a customer's server
//! could crash the process.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_mail::Domain;

use crate::columns::TITLE_LETTERS_MAX;
use crate::ldif::BINARY_ID;
use crate::people::Entry;
use crate::{EVERYONE, clean, recipient};

pub const MALFORMED: &str = "the server's answer is not LDAP";

/// The control for results in pages (RFC 2696).
pub const PAGED_RESULTS: &[u8] = b"1.2.840.113556.1.4.319";

/// Bytes of a message. An entry with 10,000 addresses fits.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Characters of a server's diagnostic message in an error.
const TEXT_CHARS_MAX: usize = 200;

const SEQUENCE: u8 = 0x30;
const ENTRY: u8 = 0x64;
const REFERENCE: u8 = 0x73;
const CONTROLS: u8 = 0xa0;

/// The tags of BindResponse, SearchResultDone and ExtendedResponse.
const RESULTS: [u8; 3] = [0x61, 0x65, 0x78];

/// The result of reading a batch of LDAP messages.
#[derive(Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Batch {
    pub names: Vec<String>,
    /// Set if the last message ends the request. It is the cookie for the next page, and is empty after the last page.
    pub end: Option<Vec<u8>>,
    /// The first referral to another server that may have recipients.
    pub elsewhere: Option<String>,
}

/// How many more length bytes follow the first two bytes of a message. `None`: the message is no BER sequence.
pub fn rest_of_head(first: [u8; 2]) -> Option<usize> {
    (first[0] == SEQUENCE).then_some(first[1].saturating_sub(0x80).into())
}

/// The length of a message's content, from its tag and length bytes.
pub fn content_length(head: &[u8]) -> Result<usize, &'static str> {
    match head.get(1..).and_then(length) {
        Some((length @ ..=MESSAGE_BYTES_MAX, _)) => Ok(length),
        Some(_) => Err("an entry of the directory is larger than 1 MiB"),
        None => Err(MALFORMED),
    }
}

/// Whether the message is a search entry or a referral, so that more messages follow. Reads only its id and tag.
pub fn goes_on(content: &[u8]) -> bool {
    let id = content.get(1..).and_then(length);
    let kind = id.and_then(|(length, rest)| rest.get(length));
    matches!(kind, Some(&(ENTRY | REFERENCE)))
}

/// Reads whole messages. `what` names the request that they answer, for an error.
pub fn read(messages: &[u8], domain: &Domain, what: &str) -> Result<Batch, String> {
    let mut names = Vec::new();
    let batch = each_entry(messages, what, |entry| {
        names.extend(values(entry)?.iter().filter_map(|it| name(it, domain)));
        Ok(())
    })?;
    names.sort_unstable();
    names.dedup();
    Ok(Batch { names, ..batch })
}

/// Like [`read`], for a search for people. The batch has no names.
pub fn read_people(messages: &[u8], what: &str) -> Result<(Batch, Vec<Entry>), String> {
    let text = |bytes: &[u8]| clean(&String::from_utf8_lossy(bytes));
    let mut entries = Vec::new();
    let batch = each_entry(messages, what, |entry| {
        let dn = parts(entry)?.first().ok_or(MALFORMED)?.1;
        // Active Directory cuts `member` after 1,500 values. The other members name the group in `memberOf`.
        let values = attributes(entry)?.into_iter().flat_map(|(name, values)| {
            let name = &name[..name.len().min(TITLE_LETTERS_MAX)];
            values.into_iter().map(move |value| (name, value))
        });
        let all = std::iter::once((&b"dn"[..], dn)).chain(values);
        entries.extend(Entry::of_attributes(all.map(|(name, value)| {
            let is_binary = name.eq_ignore_ascii_case(BINARY_ID.as_bytes());
            (
                text(name),
                if is_binary {
                    STANDARD.encode(value)
                } else {
                    text(value)
                },
            )
        })));
        Ok(())
    })?;
    Ok((batch, entries))
}

fn each_entry(
    messages: &[u8],
    what: &str,
    mut take: impl FnMut(&[u8]) -> Result<(), &'static str>,
) -> Result<Batch, String> {
    let mut batch = Batch::default();
    for (_, message) in parts(messages)? {
        match Reply::parse(message)? {
            Reply::Entry(entry) => take(entry)?,
            Reply::Reference(url) => {
                batch.elsewhere = batch.elsewhere.or_else(|| relevant_referral(url))
            }
            Reply::Done(result) => batch.end = Some(result.success(what)?.to_vec()),
        }
    }
    Ok(batch)
}

/// The URL of a referral (RFC 4511 section 4.5.3), unless it leads to the DNS zones or the configuration, to which
/// every Active Directory refers.
fn relevant_referral(url: &[u8]) -> Option<String> {
    let url = String::from_iter(String::from_utf8_lossy(url).chars().take(TEXT_CHARS_MAX));
    let base = url
        .splitn(4, '/')
        .nth(3)
        .unwrap_or_default()
        .to_ascii_lowercase();
    let without_people = [
        "dc=domaindnszones,",
        "dc=forestdnszones,",
        "cn=configuration,",
        "cn=schema,cn=configuration,",
    ];
    (!without_people.iter().any(|it| base.starts_with(it))).then_some(url)
}

/// The local part in a value. Active Directory writes the kind of an address before it, as in `SMTP:` and `sip:`.
fn name(value: &[u8], domain: &Domain) -> Option<String> {
    let value = std::str::from_utf8(value).ok()?.trim();
    let address = match value.split_once(':') {
        Some((kind, address)) => kind.eq_ignore_ascii_case("smtp").then_some(address)?,
        None => value,
    };
    match address.strip_prefix('@') {
        Some(name) => (Domain::parse(name).ok()? == domain.own_name()).then(|| EVERYONE.to_owned()),
        None => Some(recipient(address, domain).ok()?.to_lowercase()),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Reply<'a> {
    Entry(&'a [u8]),
    /// The first of the URLs, which all lead to the same entries.
    Reference(&'a [u8]),
    Done(LdapResult<'a>),
}

#[derive(Debug, PartialEq, Eq)]
struct LdapResult<'a> {
    code: u64,
    text: &'a [u8],
    cookie: &'a [u8],
}

impl<'a> LdapResult<'a> {
    /// The cookie for the next page. Empty: there is none.
    fn success(self, what: &str) -> Result<&'a [u8], String> {
        let meaning = match self.code {
            0 => return Ok(self.cookie),
            4 | 11 => "it limits the number of entries for this login",
            10 | 32 => "it does not have the base DN",
            34 => "a DN is not valid",
            49 => "the name or the secret is wrong",
            _ => "it does not allow that",
        };
        let text: String = String::from_utf8_lossy(self.text)
            .chars()
            .take(TEXT_CHARS_MAX)
            .collect();
        let detail = format!("LDAP result {} {text}", self.code);
        Err(format!(
            "the directory refuses {what}: {meaning} ({})",
            detail.trim_end()
        ))
    }
}

impl<'a> Reply<'a> {
    fn parse(message: &'a [u8]) -> Result<Self, &'static str> {
        match parts(message)?[..] {
            [_, (ENTRY, entry), ..] => Ok(Self::Entry(entry)),
            [_, (REFERENCE, urls), ..] => {
                Ok(Self::Reference(parts(urls)?.first().ok_or(MALFORMED)?.1))
            }
            [_, (kind, result), ref rest @ ..] if RESULTS.contains(&kind) => {
                let [(_, code), _, (_, text), ..] = parts(result)?[..] else {
                    return Err(MALFORMED);
                };
                let cookie = match rest {
                    [(CONTROLS, controls), ..] => cookie(controls)?,
                    _ => &[],
                };
                let code = number(code).ok_or(MALFORMED)?;
                Ok(Self::Done(LdapResult { code, text, cookie }))
            }
            _ => Err(MALFORMED),
        }
    }
}

/// A name, and its values.
type Attribute<'a> = (&'a [u8], Vec<&'a [u8]>);

fn attributes(entry: &[u8]) -> Result<Vec<Attribute<'_>>, &'static str> {
    let [_, (_, attributes)] = parts(entry)?[..] else {
        return Err(MALFORMED);
    };
    let mut all = Vec::new();
    for (_, attribute) in parts(attributes)? {
        let [(_, name), (_, set)] = parts(attribute)?[..] else {
            return Err(MALFORMED);
        };
        all.push((
            name,
            parts(set)?.into_iter().map(|(_, value)| value).collect(),
        ));
    }
    Ok(all)
}

/// The values of all attributes.
fn values(entry: &[u8]) -> Result<Vec<&[u8]>, &'static str> {
    let mut values = Vec::new();
    for (name, set) in attributes(entry)? {
        // Active Directory cuts an attribute after 1,500 values.
        if String::from_utf8_lossy(name).contains(";range=") && !name.ends_with(b"*") {
            return Err("an entry has more addresses than the directory sends at once");
        }
        values.extend(set);
    }
    Ok(values)
}

fn cookie(controls: &[u8]) -> Result<&[u8], &'static str> {
    for (_, control) in parts(controls)? {
        if let [(_, PAGED_RESULTS), .., (_, value)] = parts(control)?[..] {
            let [(_, paging)] = parts(value)?[..] else {
                return Err(MALFORMED);
            };
            return parts(paging)?
                .get(1)
                .map(|(_, cookie)| *cookie)
                .ok_or(MALFORMED);
        }
    }
    Ok(&[])
}

/// The tag and the content of each element, one level deep.
fn parts(mut bytes: &[u8]) -> Result<Vec<(u8, &[u8])>, &'static str> {
    let mut parts = Vec::new();
    while let Some((tag, rest)) = bytes.split_first() {
        let split = length(rest).and_then(|(length, rest)| rest.split_at_checked(length));
        let (content, rest) = split.ok_or(MALFORMED)?;
        parts.push((*tag, content));
        bytes = rest;
    }
    Ok(parts)
}

/// Parses a BER length, and returns it with the remaining bytes. LDAP allows only the definite form.
fn length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (first, rest) = bytes.split_first()?;
    let Some(digits) = first.checked_sub(0x80) else {
        return Some((usize::from(*first), rest));
    };
    let (digits, rest) = rest.split_at_checked(digits.into())?;
    Some((number(digits)?.try_into().ok()?, rest))
}

fn number(digits: &[u8]) -> Option<u64> {
    let fits = (1..=8).contains(&digits.len());
    fits.then(|| {
        digits
            .iter()
            .fold(0, |sum, digit| sum << 8 | u64::from(*digit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_is_named_unless_every_active_directory_has_it() {
        for (url, has_people) in [
            (
                "ldap://DomainDnsZones.a.example/DC=DomainDnsZones,DC=a,DC=example",
                false,
            ),
            (
                "ldaps://ForestDnsZones.a.example/DC=ForestDnsZones,DC=a,DC=example",
                false,
            ),
            ("ldap://a.example/CN=Configuration,DC=a,DC=example", false),
            ("ldap://north.a.example/DC=north,DC=a,DC=example??sub", true),
            ("ldap://north.a.example", true),
        ] {
            assert_eq!(
                relevant_referral(url.as_bytes()).is_some(),
                has_people,
                "{url}"
            );
        }
    }

    /// With a length of four bytes, as Active Directory writes it.
    fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        [
            &[tag, 0x84][..],
            &(content.len() as u32).to_be_bytes(),
            &content,
        ]
        .concat()
    }

    fn entry(attribute: &str) -> Vec<u8> {
        let values = element(
            0x31,
            &[
                &element(4, &[b"SMTP:ann@a.example"]),
                &element(4, &[b"sip:a"]),
            ],
        );
        let attribute = element(SEQUENCE, &[&element(4, &[attribute.as_bytes()]), &values]);
        let entry = element(
            ENTRY,
            &[&element(4, &[b"cn=ann"]), &element(SEQUENCE, &[&attribute])],
        );
        [element(2, &[&[3]]), entry].concat()
    }

    fn values_of(message: &[u8]) -> Result<Vec<&[u8]>, &'static str> {
        match Reply::parse(message)? {
            Reply::Entry(entry) => values(entry),
            _ => Err("no entry"),
        }
    }

    fn end_of_page() -> Vec<u8> {
        let paging = element(SEQUENCE, &[&element(2, &[&[0]]), &element(4, &[b"next"])]);
        let control = [
            element(4, &[PAGED_RESULTS]),
            element(1, &[&[0]]),
            element(4, &[&paging]),
        ]
        .concat();
        let result = element(
            0x65,
            &[&element(10, &[&[0]]), &element(4, &[]), &element(4, &[])],
        );
        [
            element(2, &[&[3]]),
            result,
            element(CONTROLS, &[&element(SEQUENCE, &[&control])]),
        ]
        .concat()
    }

    #[test]
    fn entries_and_pages_are_read_as_active_directory_sends_them() {
        let values = vec![&b"SMTP:ann@a.example"[..], b"sip:a"];
        assert_eq!(values_of(&entry("proxyAddresses")), Ok(values));
        assert!(values_of(&entry("proxyAddresses;range=0-1499")).is_err());
        let large_group = element(SEQUENCE, &[&entry("member;range=0-1499")]);
        assert_eq!(read_people(&large_group, "the search").unwrap().1.len(), 1);
        let end = end_of_page();
        let Ok(Reply::Done(done)) = Reply::parse(&end) else {
            panic!("no result");
        };
        assert_eq!(done.success("the search"), Ok(&b"next"[..]));
    }

    #[test]
    fn a_changed_reply_is_read_or_refused_and_a_cut_entry_is_refused() {
        for (sample, seed) in [entry("mail"), end_of_page()]
            .iter()
            .flat_map(|it| (0..20_000u32).map(move |n| (it, n)))
        {
            let mut changed = sample.clone();
            let mut random = holdfast_fuzz::Random::new(seed.into());
            for _ in 0..=seed % 4 {
                let at = random.below(sample.len());
                changed[at] = random.below(256) as u8;
            }
            if let Ok(values) = values_of(&changed) {
                assert!(values.concat().len() < changed.len(), "seed {seed}");
            }
        }
        let whole = entry("mail");
        assert!((0..whole.len()).all(|end| Reply::parse(&whole[..end]).is_err()));
    }

    #[test]
    fn only_mail_addresses_of_the_domain_count() {
        let domain = Domain::parse("a.example").unwrap();
        for (value, found) in [
            ("Ann.Lee@A.example", Some("ann.lee")),
            ("SMTP:ann@a.example", Some("ann")),
            ("smtp:sales@a.example", Some("sales")),
            ("sales", Some("sales")),
            ("@a.example", Some("*")),
            ("@b.example", None),
            ("sip:ann@a.example", None),
            ("X500:/o=A/cn=ann", None),
            ("ann@b.example", None),
            ("", None),
        ] {
            assert_eq!(name(value.as_bytes(), &domain).as_deref(), found, "{value}");
        }
    }

    #[test]
    fn a_server_has_few_words_in_an_error() {
        let text = element(4, &[&[b'x'; 100_000]]);
        let result = element(0x61, &[&element(10, &[&[49]]), &element(4, &[]), &text]);
        let message = element(SEQUENCE, &[&element(2, &[&[2]]), &result]);
        let error = read(&message, &Domain::parse("a.example").unwrap(), "the login").unwrap_err();
        assert!(
            error.contains("the secret is wrong") && error.len() < 400,
            "{error}"
        );
        assert!(goes_on(&entry("mail")) && !goes_on(&end_of_page()));
    }
}
