//! The requests of LDAP that a search needs (RFC 4511).

use bytes::BytesMut;
use holdfast_recipient_files::directory::PAGED_RESULTS;
use ldap3::asn1::{
    ASNTag as _, Boolean, Enumerated, Integer, PL, StructureTag, TagClass, Types, write,
};
use url::Url;

use crate::domains::recipient_source::FetchKind;

const START_TLS: &[u8] = b"1.3.6.1.4.1.1466.20037";

/// Entries in a page. OpenLDAP allows 500 by default.
const PAGE: i64 = 500;

/// The most terms in a filter. The parser of filters is recursive.
const FILTER_TERMS_MAX: usize = 64;

/// Where Active Directory, Zimbra, Univention, iRedMail and the schemas of common mail servers have addresses.
const ATTRIBUTES: [&str; 11] = [
    "mail",
    "proxyAddresses",
    "mailAlternateAddress",
    "mailLocalAddress",
    "mailAlias",
    "mailAcceptingGeneralId",
    "mailEquivalentAddress",
    "mailPrimaryAddress",
    "mailAlternativeAddress",
    "shadowAddress",
    "zimbraMailAlias",
];

/// What a search for people asks for besides: ids, names, private addresses, groups, and the marks of a disabled account.
const OF_PEOPLE: &str = "entryUUID objectGUID nsUniqueId displayName cn zimbraMailDeliveryAddress \
    otherMailbox mozillaSecondEmail zimbraPrefPasswordRecoveryAddress \
    objectClass uid member uniqueMember memberUid memberOf rfc822MailMember mgrpRFC822MailMember \
    userAccountControl nsAccountLock pwdAccountLockedTime loginDisabled accountStatus zimbraAccountStatus suspended \
    accountExpires shadowExpire krbPrincipalExpiration loginExpirationTime pwdEndTime";

pub(super) struct Search {
    pub(super) wanted: FetchKind,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) is_ldaps: bool,
    operation: StructureTag,
}

impl Search {
    pub(super) fn from_url(url: &str, wanted: FetchKind) -> Result<Self, String> {
        let wrong = || {
            "the source is not a URL such as ldaps://dc1.example.org/dc=example,dc=org".to_owned()
        };
        let url = Url::parse(url).map_err(|_| wrong())?;
        let (is_ldaps, usual_port) = match url.scheme() {
            "ldaps" => (true, 636),
            "ldap" => (false, 389),
            _ => return Err(wrong()),
        };
        let host = url
            .host_str()
            .filter(|host| !host.is_empty())
            .ok_or_else(wrong)?;
        let asked = ldap3::get_url_params(&url).map_err(|error| error.to_string())?;
        if url.authority().contains('@') || !asked.extensions.is_empty() {
            return Err(
                "the URL must have no login and no extension; give the login beside it".to_owned(),
            );
        }
        let filter =
            (asked.filter.matches('(').count() <= FILTER_TERMS_MAX).then_some(&*asked.filter);
        let filter = filter.and_then(|filter| ldap3::parse_filter(filter).ok());
        let filter = filter.ok_or(format!(
            "the URL has no valid filter of at most {FILTER_TERMS_MAX} terms"
        ))?;
        let attributes = if asked.attrs == ["*"] {
            &ATTRIBUTES[..]
        } else {
            &asked.attrs
        };
        let further = OF_PEOPLE
            .split(' ')
            .filter(|name| wanted == FetchKind::People && !attributes.contains(name));
        let operation = vec![
            bytes(asked.base.as_bytes()),
            enumerated(asked.scope as i64),
            // derefAliases: never. sizeLimit and timeLimit: none. typesOnly: false.
            enumerated(0),
            integer(0),
            integer(0),
            Boolean {
                inner: false,
                ..Boolean::default()
            }
            .into_structure(),
            filter.into_structure(),
            sequence(
                attributes
                    .iter()
                    .copied()
                    .chain(further)
                    .map(|name| bytes(name.as_bytes()))
                    .collect(),
            ),
        ];
        Ok(Self {
            wanted,
            host: host.trim_matches(['[', ']']).to_owned(),
            port: url.port().unwrap_or(usual_port),
            is_ldaps,
            operation: tag(TagClass::Application, 3, PL::C(operation)),
        })
    }

    /// Asks for the page after the one with this cookie. A server that has no pages sends all entries.
    pub(super) fn page(&self, id: i64, cookie: &[u8]) -> Vec<u8> {
        let value = encoded(sequence(vec![integer(PAGE), bytes(cookie)]));
        let control = sequence(vec![bytes(PAGED_RESULTS), bytes(&value)]);
        let controls = tag(TagClass::Context, 0, PL::C(vec![control]));
        encoded(sequence(vec![
            integer(id),
            self.operation.clone(),
            controls,
        ]))
    }
}

pub(super) fn start_tls(id: i64) -> Vec<u8> {
    message(
        id,
        23,
        vec![tag(TagClass::Context, 0, PL::P(START_TLS.to_vec()))],
    )
}

/// Without a name, the session is anonymous.
pub(super) fn bind(id: i64, name: &str, password: &str) -> Vec<u8> {
    let password = tag(TagClass::Context, 0, PL::P(password.into()));
    message(id, 0, vec![integer(3), bytes(name.as_bytes()), password])
}

fn message(id: i64, operation: u64, fields: Vec<StructureTag>) -> Vec<u8> {
    encoded(sequence(vec![
        integer(id),
        tag(TagClass::Application, operation, PL::C(fields)),
    ]))
}

fn tag(class: TagClass, id: u64, payload: PL) -> StructureTag {
    StructureTag { class, id, payload }
}

fn sequence(parts: Vec<StructureTag>) -> StructureTag {
    tag(TagClass::Universal, Types::Sequence as u64, PL::C(parts))
}

fn bytes(value: &[u8]) -> StructureTag {
    tag(
        TagClass::Universal,
        Types::OctetString as u64,
        PL::P(value.to_vec()),
    )
}

fn integer(inner: i64) -> StructureTag {
    Integer {
        inner,
        ..Integer::default()
    }
    .into_structure()
}

fn enumerated(inner: i64) -> StructureTag {
    Enumerated {
        inner,
        ..Enumerated::default()
    }
    .into_structure()
}

fn encoded(tag: StructureTag) -> Vec<u8> {
    let mut out = BytesMut::new();
    let written = write::encode_into(&mut out, tag);
    debug_assert!(written.is_ok(), "writing to memory cannot fail");
    out.into()
}
