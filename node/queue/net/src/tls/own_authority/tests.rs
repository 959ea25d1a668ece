use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, NameConstraints,
    PublicKeyData as _,
};
use rustls_pki_types::UnixTime;

use super::*;
use crate::tls::{Tlsa, provider};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn named(common: &str, alternatives: &[&str]) -> CertificateParams {
    let alternatives: Vec<String> = alternatives.iter().map(|it| (*it).to_owned()).collect();
    let mut params = CertificateParams::new(alternatives).unwrap();
    params.distinguished_name.push(DnType::CommonName, common);
    params
}

fn authority(name_constraints: Option<NameConstraints>) -> Authority {
    let mut params = named("Own authority", &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.name_constraints = name_constraints;
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// The TLSA record has all of `named`'s certificate or key. The server sends only its own certificate.
fn checked(
    own: &CertificateParams,
    by: &Authority,
    named: &Authority,
    selector: u8,
) -> Result<(), String> {
    let own = own.signed_by(&KeyPair::generate().unwrap(), by).unwrap();
    let data = match selector {
        0 => named.der().to_vec(),
        _ => named.key().subject_public_key_info(),
    };
    let dane = Dane {
        names: vec!["mx.a.example".to_owned()],
        records: vec![Tlsa {
            usage: TRUST_ANCHOR,
            selector,
            matching: 0,
            data,
        }],
    };
    let chain = Chain {
        end_entity: own.der(),
        intermediates: &[],
        now: UnixTime::now(),
    };
    check(
        &dane,
        &chain,
        provider().signature_verification_algorithms.all,
    )
}

#[test]
fn the_common_name_counts_only_without_a_dns_name() {
    let ca = authority(None);
    for (common, alternatives, is_accepted) in [
        ("MX.a.example", &[][..], true),
        ("*.a.example", &[], true),
        ("mx.a.example", &["192.0.2.1"], true),
        ("other", &["mx.a.example"], true),
        ("mx.a.example", &["other.example"], false),
        ("mx.b.example", &[], false),
        ("*.example", &[], false),
        ("m*.a.example", &[], false),
    ] {
        for selector in [0, 1] {
            match checked(&named(common, alternatives), &ca, &ca, selector) {
                Ok(()) => assert!(is_accepted, "{common}"),
                Err(why) => assert!(
                    !is_accepted && why.ends_with("not valid for mx.a.example"),
                    "{common}: {why}"
                ),
            }
        }
    }
}

#[test]
fn a_common_name_obeys_the_name_constraints_of_the_authority() {
    let subtree = |name: &str| vec![rcgen::GeneralSubtree::DnsName(name.to_owned())];
    for (permitted_subtrees, excluded_subtrees, is_accepted) in [
        (subtree("a.example"), vec![], true),
        (subtree("b.example"), vec![], false),
        (subtree("example"), subtree("mx.a.example"), false),
        (vec![], subtree("x.a.example"), true),
    ] {
        let ca = authority(Some(NameConstraints {
            permitted_subtrees,
            excluded_subtrees,
        }));
        let checked = checked(&named("mx.a.example", &[]), &ca, &ca, 0);
        assert_eq!(checked.is_ok(), is_accepted, "{checked:?}");
    }
}

#[test]
fn the_records_are_blamed_only_for_a_certificate_of_another_authority() {
    let (ca, other) = (authority(None), authority(None));
    let mut own = named("mx.a.example", &[]);
    for selector in [0, 1] {
        assert_eq!(checked(&own, &other, &ca, selector).unwrap_err(), NO_FIT);
    }
    own.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let why = checked(&own, &ca, &ca, 0).unwrap_err();
    assert!(why.contains("expired"), "{why}");
}
