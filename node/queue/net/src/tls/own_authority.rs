//! Checks a certificate below an authority that TLSA records name (DANE-TA, RFC 7672 sections 3.1.2 and 3.2).
//!
//! Mail allows more than the web, for which webpki is made: the host may be in the common name, the certificate may be
//! of X.509 version 1, and the DNS may have only the authority's key.

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor};
use webpki::RawPublicKeyEntity;
use x509_parser::asn1_rs::{Any, FromDer as _};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::x509::X509Version;

use super::dane::{Dane, TRUST_ANCHOR};
use super::reasons::short_key;
use super::server_name;
use super::verifier::Chain;
use crate::dns::ascii;

const NO_FIT: &str = "the certificate does not fit the server's TLSA records";

type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

pub(super) fn check(
    dane: &Dane,
    chain: &Chain<'_>,
    algorithms: Algorithms<'_>,
) -> Result<(), String> {
    let roots = roots(dane, chain);
    if roots.is_empty() {
        return Err(NO_FIT.to_owned());
    }
    let own = parsed(chain.end_entity).ok_or("the certificate cannot be read")?;
    if own.version() == X509Version::V1 {
        check_version_1(&own, &roots, chain, algorithms)?;
    } else {
        let verified = ParsedCertificate::try_from(chain.end_entity).and_then(|own| {
            let above = chain.intermediates;
            let now = chain.now;
            verify_server_cert_signed_by_trust_anchor(&own, &roots, above, now, algorithms)
        });
        verified.map_err(|error| reason(&error, dane, chain))?;
    }
    if dane
        .names
        .iter()
        .any(|name| is_for(&own, name, dane, chain))
    {
        return Ok(());
    }
    let names = dane.names.join(" or ");
    Err(format!(
        "the certificate is from the authority in the TLSA records, but is not valid for {names}"
    ))
}

fn roots(dane: &Dane, chain: &Chain<'_>) -> RootCertStore {
    let sent = chain.intermediates.iter().map(|it| &it[..]);
    let named = sent.clone().filter(|it| dane.has(TRUST_ANCHOR, it));
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(named.chain(dane.anchors()).map(CertificateDer::from));
    // A bare key has no name, so it may be that of any issuer whose certificate is not there.
    let all: Vec<_> = sent
        .chain([&chain.end_entity[..]])
        .filter_map(parsed)
        .collect();
    let is_sent = |issuer: &[u8]| all.iter().any(|it| it.subject().as_raw() == issuer);
    let issuers = all.iter().map(|it| it.issuer().as_raw());
    for issuer in issuers.filter(|it| !is_sent(it)).filter_map(content) {
        roots.extend(
            dane.anchor_keys()
                .filter_map(content)
                .map(|key| TrustAnchor {
                    subject: issuer.to_vec().into(),
                    subject_public_key_info: key.to_vec().into(),
                    name_constraints: None,
                }),
        );
    }
    roots
}

/// A certificate of version 1 has no extensions, so its signature and its dates are all that there is to check.
fn check_version_1(
    own: &X509Certificate<'_>,
    roots: &RootCertStore,
    chain: &Chain<'_>,
    algorithms: Algorithms<'_>,
) -> Result<(), String> {
    let has_signed = |root: &TrustAnchor<'_>| {
        let key = webpki::spki_for_anchor(root);
        RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
            let signed = own.tbs_certificate.as_ref();
            let signature = &own.signature_value.data;
            algorithms
                .iter()
                .any(|it| key.verify_signature(*it, signed, signature).is_ok())
        })
    };
    if !roots.roots.iter().any(has_signed) {
        return Err("the certificate is of X.509 version 1. This node accepts such a certificate only if the authority \
                    in the TLSA records has signed it directly, and not with SHA-1 or a short key"
            .to_owned());
    }
    let dates = own.validity();
    let now = chain.now.as_secs().cast_signed();
    if (dates.not_before.timestamp()..=dates.not_after.timestamp()).contains(&now) {
        return Ok(());
    }
    let (from, until) = (dates.not_before, dates.not_after);
    Err(format!(
        "the certificate is valid only from {from} until {until}"
    ))
}

fn reason(error: &Error, dane: &Dane, chain: &Chain<'_>) -> String {
    let why = match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => return NO_FIT.to_owned(),
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            let short = authorities(dane, chain).find_map(short_key);
            return short.unwrap_or_else(|| NO_FIT.to_owned());
        }
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => "it is signed with an algorithm that this node does not accept, such as SHA-1"
            .to_owned(),
        Error::InvalidCertificate(why) => why.to_string(),
        other => other.to_string(),
    };
    format!("the TLSA records name an authority, but the certificate is not accepted: {why}")
}

/// Whether the certificate is valid for `name`. The common name counts only without a DNS name (section 3.2.3).
fn is_for(own: &X509Certificate<'_>, name: &str, dane: &Dane, chain: &Chain<'_>) -> bool {
    let Ok(alternatives) = own.subject_alternative_name() else {
        return false;
    };
    let mut alternatives = alternatives.iter().flat_map(|it| &it.value.general_names);
    if alternatives.any(|it| matches!(it, GeneralName::DNSName(_) | GeneralName::Invalid(..))) {
        let own = ParsedCertificate::try_from(chain.end_entity);
        let name = server_name(name);
        return matches!((own, name), (Ok(own), Ok(name)) if verify_server_name(&own, &name).is_ok());
    }
    let name = ascii(name).trim_end_matches('.').to_ascii_lowercase();
    let matches = |common: &str| match (common.strip_prefix("*."), name.split_once('.')) {
        (Some(above), Some((_, rest))) => above.contains('.') && above.eq_ignore_ascii_case(rest),
        _ => common.eq_ignore_ascii_case(&name),
    };
    let mut common = own.subject().iter_common_name();
    common.any(|it| it.as_str().is_ok_and(matches))
        && authorities(dane, chain).all(|authority| may_certify(authority, &name))
}

/// Whether the authority's name constraints permit `name`. webpki does not check them for common names.
fn may_certify(authority: &[u8], name: &str) -> bool {
    let Some(authority) = parsed(authority) else {
        return false;
    };
    let constraints = match authority.name_constraints() {
        Ok(Some(constraints)) => constraints.value,
        other => return other.is_ok(),
    };
    // For each of the subtrees that are about DNS names, whether it has the name.
    let found_in = |subtrees: &Option<Vec<GeneralSubtree<'_>>>| -> Vec<bool> {
        let has_name = |subtree: &GeneralSubtree<'_>| match subtree.base {
            GeneralName::DNSName(base) if base.is_empty() || base.starts_with('.') => {
                Some(name.ends_with(&base.to_ascii_lowercase()))
            }
            GeneralName::DNSName(base) => {
                let base = base.to_ascii_lowercase();
                Some(name == base || name.ends_with(&format!(".{base}")))
            }
            _ => None,
        };
        subtrees.iter().flatten().filter_map(has_name).collect()
    };
    let permitted = found_in(&constraints.permitted_subtrees);
    (permitted.is_empty() || permitted.contains(&true))
        && !found_in(&constraints.excluded_subtrees).contains(&true)
}

/// All certificates that may be above the server's own.
fn authorities<'a>(dane: &'a Dane, chain: &Chain<'a>) -> impl Iterator<Item = &'a [u8]> {
    let sent = chain.intermediates.iter().map(|it| &it[..]);
    sent.chain(dane.anchors())
}

fn parsed(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed)
}

/// A value in DER without its tag and length.
fn content(value: &[u8]) -> Option<&[u8]> {
    Any::from_der(value).ok().map(|(_, value)| value.data)
}

#[cfg(test)]
mod tests;
