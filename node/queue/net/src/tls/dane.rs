//! DANE for mail (RFC 7672): the DNS says which certificate a server has.

use sha2::{Digest as _, Sha256, Sha512};

/// The two usages that count for mail (section 3.1): DANE-TA and DANE-EE.
pub(super) const TRUST_ANCHOR: u8 = 2;
pub(super) const END_ENTITY: u8 = 3;

/// The validated TLSA records of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dane {
    /// A certificate below a trust anchor must have one of these names. The first name is the TLSA base domain.
    pub names: Vec<String>,
    pub records: Vec<Tlsa>,
}

/// RFC 6698 section 2.1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tlsa {
    pub usage: u8,
    pub selector: u8,
    pub matching: u8,
    pub data: Vec<u8>,
}

impl Dane {
    /// If no record is usable, TLS is required, with any certificate (section 2.2).
    pub fn is_usable(&self) -> bool {
        self.records.iter().any(|tlsa| {
            let has_its_length = matches!(
                (tlsa.matching, tlsa.data.len()),
                (0, 1..) | (1, 32) | (2, 64)
            );
            matches!(tlsa.usage, TRUST_ANCHOR | END_ENTITY) && tlsa.selector <= 1 && has_its_length
        })
    }

    /// Whether a record with this usage matches the certificate.
    pub(super) fn has(&self, usage: u8, certificate: &[u8]) -> bool {
        let mut records = self.records.iter();
        records.any(|it| it.usage == usage && it.matches(certificate))
    }

    /// The trust anchors whose full certificate is in the DNS. A server need not send these (section 3.1.2).
    pub(super) fn anchors(&self) -> impl Iterator<Item = &[u8]> {
        self.whole_anchors(0)
    }

    /// The trust anchors of which the DNS has only the public key.
    pub(super) fn anchor_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.whole_anchors(1)
    }

    fn whole_anchors(&self, selector: u8) -> impl Iterator<Item = &[u8]> {
        let is_whole =
            move |it: &&Tlsa| (it.usage, it.selector, it.matching) == (TRUST_ANCHOR, selector, 0);
        self.records.iter().filter(is_whole).map(|it| &it.data[..])
    }
}

impl Tlsa {
    fn matches(&self, certificate: &[u8]) -> bool {
        let selected = match (
            self.selector,
            x509_parser::parse_x509_certificate(certificate),
        ) {
            (0, _) => certificate,
            (1, Ok((_, parsed))) => parsed.tbs_certificate.subject_pki.raw,
            _ => return false,
        };
        match self.matching {
            0 => selected == self.data,
            1 => Sha256::digest(selected)[..] == self.data,
            2 => Sha512::digest(selected)[..] == self.data,
            _ => false,
        }
    }
}
