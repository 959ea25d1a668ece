//! The cluster's own certificate authority.
//!
//! It signs two kinds of certificate. The only name in a node's certificate has the cluster and the node id. The
//! name in an operator's certificate has the cluster and the operator. Neither is accepted in place of the other.
//! The key is replicated, so that any member can sign.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use holdfast_mail::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer, PrivatePkcs8KeyDer};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The end of every certificate name. `.internal` is reserved for private use.
const SUFFIX: &str = ".holdfast.internal";

const NODE_PREFIX: &str = "node-";
const PERSON_PREFIX: &str = "person-";

const DAY: Duration = Duration::from_secs(86_400);

/// The certificate of the CA is valid for 20 years, longer than the machines of a cluster are used. A rotation
/// replaces it earlier.
const CA_LIFE: Duration = DAY.saturating_mul(365 * 20);

/// A node's certificate is valid for a year. It is renewed when a third is left, so a node that was off for four
/// months can still connect.
const NODE_LIFE: Duration = DAY.saturating_mul(365);

/// Certificates begin in the past, because clocks differ, and a node whose certificate is not valid yet cannot
/// connect.
const BACKDATED: Duration = DAY;

/// An override for the validity of nodes' certificates, seconds. 0 means the normal one. Only sandboxes and tests set
/// it.
static SANDBOX_LIFE_S: AtomicU64 = AtomicU64::new(0);

/// Sets the validity of the node certificates that this process signs. Only for sandboxes.
pub fn shorten_certificate_life(seconds: u64) {
    SANDBOX_LIFE_S.store(seconds, Ordering::Relaxed);
}

/// How long a node certificate that this process signs is valid.
fn node_life() -> Duration {
    match SANDBOX_LIFE_S.load(Ordering::Relaxed) {
        0 => NODE_LIFE,
        seconds => Duration::from_secs(seconds),
    }
}

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("cannot make or read a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("cannot read a certificate: {0}")]
    Unreadable(String),
}

/// An authority: DER certificate and PKCS #8 key.
pub struct Authority {
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
}

impl Authority {
    pub fn create(cluster_id: [u8; 16]) -> Result<Self, AuthorityError> {
        let key = new_key()?;
        let certificate = Self::params(cluster_id, &key).self_signed(&key)?;
        Ok(Self {
            certificate: certificate.der().to_vec(),
            key: key.serialize_der(),
        })
    }

    /// Creates a new authority that replaces `old`, and a cross-certificate for it, signed by `old`. Nodes that
    /// trust only `old` accept that certificate.
    pub fn create_after(
        old: &Self,
        cluster_id: [u8; 16],
    ) -> Result<(Self, Vec<u8>), AuthorityError> {
        let new = Self::create(cluster_id)?;
        let cross = Self::params(cluster_id, &new.key_pair()?)
            .signed_by(&new.key_pair()?, &old.issuer()?)?;
        Ok((new, cross.der().to_vec()))
    }

    /// The name ends with a part of the key's hash, so that a certificate's issuer name shows which authority
    /// signed it.
    fn params(cluster_id: [u8; 16], key: &KeyPair) -> CertificateParams {
        let mut params = CertificateParams::default();
        let hash: [u8; 32] = Sha256::digest(key.public_key_raw()).into();
        let (cluster, hash) = (HEXLOWER.encode(&cluster_id), HEXLOWER.encode(&hash[..4]));
        params.distinguished_name.push(
            DnType::CommonName,
            format!("holdfast cluster {cluster} {hash}"),
        );
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![
            KeyUsagePurpose::KeyCertSign,
            KeyUsagePurpose::DigitalSignature,
        ];
        validity(&mut params, CA_LIFE);
        params
    }

    fn key_pair(&self) -> Result<KeyPair, AuthorityError> {
        Ok(KeyPair::from_pkcs8_der_and_sign_algo(
            &PrivatePkcs8KeyDer::from(self.key.clone()),
            &PKCS_ECDSA_P256_SHA256,
        )?)
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, AuthorityError> {
        let certificate = CertificateDer::from(self.certificate.clone());
        Ok(Issuer::from_ca_cert_der(&certificate, self.key_pair()?)?)
    }

    /// Signs the key of a request. Names and usages come from `params`, never from the request.
    fn sign(&self, request: &[u8], params: CertificateParams) -> Result<Vec<u8>, AuthorityError> {
        let der = CertificateSigningRequestDer::from(request.to_vec());
        let mut request = CertificateSigningRequestParams::from_der(&der)?;
        request.params = params;
        Ok(request.signed_by(&self.issuer()?)?.der().to_vec())
    }

    pub fn sign_node(
        &self,
        request: &[u8],
        node: NodeId,
        cluster_id: [u8; 16],
    ) -> Result<Vec<u8>, AuthorityError> {
        let mut params = CertificateParams::default();
        let name = node_name(node, cluster_id);
        params
            .distinguished_name
            .push(DnType::CommonName, format!("holdfast node {node}"));
        params.subject_alt_names = vec![SanType::DnsName(name.try_into()?)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        validity(&mut params, node_life());
        // Clocks that are a year fast make all nodes renew. The certificates must still be valid when the clocks are right.
        let founded = parse(&self.certificate)?
            .validity()
            .not_before
            .to_datetime();
        params.not_before = params.not_before.min(founded);
        self.sign(request, params)
    }

    /// Signs a server's request, for tests.
    #[cfg(any(test, feature = "simulation"))]
    pub fn sign_server(&self, request: &[u8], name: &str) -> Result<Vec<u8>, AuthorityError> {
        let mut params = CertificateParams::new(vec![name.to_owned()])?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        validity(&mut params, DAY);
        self.sign(request, params)
    }

    /// Signs the request of an operator for remote use of the admin API. The certificate names no node and is not
    /// valid for servers, so it cannot be used as a node's certificate.
    pub fn sign_person(
        &self,
        request: &[u8],
        person: &str,
        cluster_id: [u8; 16],
        life: Duration,
    ) -> Result<Vec<u8>, AuthorityError> {
        let mut params = CertificateParams::default();
        let name = format!(
            "{PERSON_PREFIX}{person}.{}{SUFFIX}",
            HEXLOWER.encode(&cluster_id)
        );
        params
            .distinguished_name
            .push(DnType::CommonName, format!("holdfast person {person}"));
        params.subject_alt_names = vec![SanType::DnsName(name.try_into()?)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        validity(&mut params, life);
        self.sign(request, params)
    }
}

fn validity(params: &mut CertificateParams, life: Duration) {
    let now = std::time::UNIX_EPOCH + Duration::from_millis(holdfast_system::now().0);
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + life).into();
}

/// A key for TLS. Every client must accept this kind (RFC 8446 section 9.1), but not rcgen's default, P-384.
pub(crate) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// A new key (PKCS #8, DER) and a certificate request for it (PKCS #10, DER).
pub fn request() -> Result<(Vec<u8>, Vec<u8>), AuthorityError> {
    let key = new_key()?;
    let request = CertificateParams::default().serialize_request(&key)?;
    Ok((key.serialize_der(), request.der().to_vec()))
}

/// A new private key for a server's certificate (PKCS #8, PEM).
pub fn server_key() -> Result<String, AuthorityError> {
    Ok(new_key()?.serialize_pem())
}

/// A certificate request (PKCS #10, DER) for a key that [`server_key`] made. The request has host names and no subject
/// (RFC 8555 section 7.4).
pub fn request_for(names: &[String], key: &str) -> Result<Vec<u8>, AuthorityError> {
    let key = KeyPair::from_pkcs8_pem_and_sign_algo(key, &PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(&key)?;
    Ok(request.der().to_vec())
}

/// SHA-256 of the public key (its SubjectPublicKeyInfo) that belongs to a key of [`server_key`].
pub fn key_fingerprint(key: &str) -> Result<[u8; 32], AuthorityError> {
    let key = KeyPair::from_pkcs8_pem_and_sign_algo(key, &PKCS_ECDSA_P256_SHA256)?;
    Ok(Sha256::digest(key.subject_public_key_info()).into())
}

/// The name in a node's certificate.
pub fn node_name(node: NodeId, cluster_id: [u8; 16]) -> String {
    format!(
        "{NODE_PREFIX}{node}.{}{SUFFIX}",
        HEXLOWER.encode(&cluster_id)
    )
}

pub fn sign(
    ca_certificate: &[u8],
    ca_key: &[u8],
    request: &[u8],
    node: NodeId,
    cluster_id: [u8; 16],
) -> Result<Vec<u8>, AuthorityError> {
    let authority = Authority {
        certificate: ca_certificate.to_vec(),
        key: ca_key.to_vec(),
    };
    authority.sign_node(request, node, cluster_id)
}

/// Checks that a request could be signed (PKCS #10, DER).
pub fn check_request(request: &[u8]) -> Result<(), AuthorityError> {
    let der = CertificateSigningRequestDer::from(request.to_vec());
    CertificateSigningRequestParams::from_der(&der)?;
    Ok(())
}

/// SHA-256 of a certificate's public key (its SubjectPublicKeyInfo). A join token contains it.
pub fn fingerprint(certificate: &[u8]) -> Result<[u8; 32], AuthorityError> {
    Ok(Sha256::digest(parse(certificate)?.public_key().raw).into())
}

/// The end of a certificate's validity, in seconds of Unix time.
pub fn expires(certificate: &[u8]) -> Result<i64, AuthorityError> {
    Ok(parse(certificate)?.validity().not_after.timestamp())
}

/// As [`life`], for a node's certificate, which is backdated to the beginning of its authority.
pub fn life_of_node(certificate: &[u8]) -> Result<(i64, i64), AuthorityError> {
    let (begins, ends) = life(certificate)?;
    let signed = ends.saturating_sub_unsigned(node_life().as_secs());
    Ok((begins.max(signed), ends))
}

/// The time in which a certificate is meant to be used, in seconds of Unix time. It is valid a little earlier,
/// because it is backdated.
pub fn life(certificate: &[u8]) -> Result<(i64, i64), AuthorityError> {
    let validity = parse(certificate)?.validity().clone();
    let backdated = i64::try_from(BACKDATED.as_secs()).unwrap_or(0);
    Ok((
        validity.not_before.timestamp().saturating_add(backdated),
        validity.not_after.timestamp(),
    ))
}

/// Whether `authority` issued a certificate, according to the names in both. This proves nothing: the certificate
/// was verified when its holder connected.
pub fn is_issued_by(certificate: &[u8], authority: &[u8]) -> bool {
    match (parse(certificate), parse(authority)) {
        (Ok(issued), Ok(authority)) => issued.issuer().as_raw() == authority.subject().as_raw(),
        _ => false,
    }
}

/// SHA-256 of a whole certificate.
pub fn digest(certificate: &[u8]) -> [u8; 32] {
    Sha256::digest(certificate).into()
}

/// The node and the cluster that a certificate names. `None` if it names no node.
pub fn named_node(certificate: &[u8]) -> Option<(NodeId, [u8; 16])> {
    named(certificate, node_of)
}

/// The node and the cluster of a certificate name.
pub fn node_of(name: &str) -> Option<(NodeId, [u8; 16])> {
    let (node, cluster) = parts(name)?;
    let node = node.strip_prefix(NODE_PREFIX)?;
    Some((NodeId(node.parse().ok()?), cluster))
}

/// The operator and the cluster that a certificate names. `None` if it names no operator.
pub fn named_person(certificate: &[u8]) -> Option<(String, [u8; 16])> {
    named(certificate, |name| {
        let (person, cluster) = parts(name)?;
        let person = person.strip_prefix(PERSON_PREFIX)?;
        Some((person.to_owned(), cluster))
    })
}

fn named<T>(certificate: &[u8], read: impl Fn(&str) -> Option<T>) -> Option<T> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    names.value.general_names.iter().find_map(|name| {
        let GeneralName::DNSName(name) = name else {
            return None;
        };
        read(name)
    })
}

/// The parts of a certificate name: a prefixed node or operator, and the cluster.
fn parts(name: &str) -> Option<(&str, [u8; 16])> {
    let (name, cluster) = name.strip_suffix(SUFFIX)?.split_once('.')?;
    Some((name, unhex(cluster)?))
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, AuthorityError> {
    match X509Certificate::from_der(certificate) {
        Ok((_, parsed)) => Ok(parsed),
        Err(error) => Err(AuthorityError::Unreadable(error.to_string())),
    }
}

fn unhex(text: &str) -> Option<[u8; 16]> {
    HEXLOWER_PERMISSIVE
        .decode(text.as_bytes())
        .ok()?
        .try_into()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signed_certificate_names_its_node_and_cluster() {
        let cluster = [0xab; 16];
        let ca = Authority::create(cluster).unwrap();
        let (_, request) = request().unwrap();
        let certificate = sign(&ca.certificate, &ca.key, &request, NodeId(42), cluster).unwrap();
        assert_eq!(named_node(&certificate), Some((NodeId(42), cluster)));
        assert_eq!(named_node(&ca.certificate), None);
        let (node, authority) = (expires(&certificate), expires(&ca.certificate));
        assert!(
            node.unwrap() < authority.unwrap(),
            "the node's certificate ends first"
        );
        assert!(is_issued_by(&certificate, &ca.certificate));
    }

    #[test]
    fn a_certificate_that_a_fast_clock_has_signed_is_valid_at_the_right_time() {
        let cluster = [0xab; 16];
        let mut ca = Authority::create(cluster).unwrap();
        // By this clock, the cluster was founded long ago.
        let mut params = CertificateParams::default();
        params.not_before = (std::time::SystemTime::now() - 500 * DAY).into();
        ca.certificate = params
            .self_signed(&ca.key_pair().unwrap())
            .unwrap()
            .der()
            .to_vec();
        let (_, request) = request().unwrap();
        let certificate = ca.sign_node(&request, NodeId(4), cluster).unwrap();
        assert_eq!(
            life(&certificate).unwrap().0,
            life(&ca.certificate).unwrap().0
        );
        let (begins, ends) = life_of_node(&certificate).unwrap();
        assert_eq!(ends.abs_diff(begins), NODE_LIFE.as_secs());
    }

    #[test]
    fn a_person_is_no_node_and_a_node_no_person() {
        let cluster = [0xab; 16];
        let ca = Authority::create(cluster).unwrap();
        let (_, request) = request().unwrap();
        let life = Duration::from_secs(60);
        // Even an operator with the name of a node.
        let person = ca.sign_person(&request, "node-4", cluster, life).unwrap();
        assert_eq!(named_person(&person), Some(("node-4".to_owned(), cluster)));
        assert_eq!(named_node(&person), None);
        let node = ca.sign_node(&request, NodeId(4), cluster).unwrap();
        assert_eq!(named_person(&node), None);
    }

    #[test]
    fn a_servers_key_has_one_fingerprint_in_all_its_certificates() {
        let ca = Authority::create([0xab; 16]).unwrap();
        let key = server_key().unwrap();
        for name in ["mx1.example", "mx2.example"] {
            let request = request_for(&[name.to_owned()], &key).unwrap();
            let certificate = ca.sign_server(&request, name).unwrap();
            assert_eq!(
                fingerprint(&certificate).unwrap(),
                key_fingerprint(&key).unwrap()
            );
        }
        assert_ne!(server_key().unwrap(), key);
    }

    #[test]
    fn an_authority_and_its_successor_are_told_apart_by_what_they_issued() {
        let cluster = [0xab; 16];
        let old = Authority::create(cluster).unwrap();
        let (new, cross) = Authority::create_after(&old, cluster).unwrap();
        let (_, request) = request().unwrap();
        let certificate = new.sign_node(&request, NodeId(4), cluster).unwrap();
        assert!(is_issued_by(&certificate, &new.certificate));
        assert!(!is_issued_by(&certificate, &old.certificate));
        assert!(is_issued_by(&cross, &old.certificate));
        assert_eq!(
            fingerprint(&cross).unwrap(),
            fingerprint(&new.certificate).unwrap()
        );
    }
}
