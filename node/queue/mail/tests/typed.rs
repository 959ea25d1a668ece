//! What a person types or pastes finds the address that the person means.

use std::convert::Infallible;

use holdfast_mail::Domain;
use holdfast_mail::typed::{AddressPattern, bare, message_id_line};

#[test]
fn a_pasted_form_is_read_as_its_address() {
    for pasted in [
        "ann@acme.test",
        " <ann@acme.test>\r\n",
        "Ann Lee <ann@acme.test>",
        "\"Lee, Ann\" < ann@acme.test >",
        "From: Ann <ann@acme.test>",
        "TO:ann@acme.test",
        "mailto:ann@acme.test?subject=Hi",
        "Ann <MAILTO:ann@acme.test>",
        "Message-Id:\r\n <ann@acme.test> (a comment)",
    ] {
        assert_eq!(bare(pasted), "ann@acme.test", "{pasted}");
    }
    assert_eq!(message_id_line(" message-id: <1@A.test>"), Some("1@A.test"));
    assert_eq!(message_id_line("<1@a.test>"), None);
}

#[test]
fn a_pattern_matches_what_it_names_and_nothing_that_only_looks_like_it() {
    let addresses = [
        "ann@acme.test",
        "joann@acme.test",
        "ann@pc.acme.test",
        "ann@acme.test.example",
        "ann@notacme.test",
        "Ann.Lee@xn--grn-ioa.test",
        "",
        "bounce-ann=acme.test@lists.example",
    ];
    for (typed, expected) in [
        ("", &[0, 1, 2, 3, 4, 5, 6, 7][..]),
        ("Ann <ANN@acme.test.>", &[0]),
        ("@acme.test", &[0, 1, 2]),
        ("ACME.test", &[0, 1, 2]),
        ("@pc.acme.test", &[2]),
        ("ann@acme", &[0, 3]),
        ("ann@", &[0, 1, 2, 3, 4]),
        ("@acme", &[0, 1, 3]),
        ("ann.lee", &[5]),
        ("@GRÜN.test", &[5]),
        ("ann.lee@grün.test", &[5]),
        ("<>", &[6]),
        ("Return-Path: <>", &[6]),
        ("<ann@acme.test>, <joann@acme.test>", &[]),
        ("From:", &[]),
        ("mailto:", &[]),
        ("< >", &[]),
    ] {
        let pattern = AddressPattern::new(typed);
        let found = (0..addresses.len()).filter(|at| pattern.matches(addresses[*at]));
        assert_eq!(Vec::from_iter(found), expected, "{typed}");
    }
}

#[test]
fn a_domain_does_not_include_a_subdomain_that_is_a_domain_of_its_own() {
    let is_own = |name: &Domain| {
        Ok::<_, Infallible>(["acme.test", "shop.acme.test"].contains(&name.as_str()))
    };
    for (typed, address, is_found) in [
        ("@acme.test", "ann@acme.test", true),
        ("@acme.test", "ann@pc.acme.test", true),
        ("@acme.test", "ann@shop.acme.test", false),
        ("acme.test", "ann@till.SHOP.acme.test", false),
        ("@shop.acme.test", "ann@till.shop.acme.test", true),
        ("ann@", "ann@shop.acme.test", true),
    ] {
        let found = AddressPattern::new(typed).matches_unless(address, is_own);
        assert_eq!(found, Ok(is_found), "{typed} {address}");
    }
}

/// An action with an empty condition would change all mail.
#[test]
fn no_text_becomes_an_empty_condition() {
    const PIECES: [&str; 16] = [
        "<",
        ">",
        " ",
        "\n",
        "@",
        ".",
        "?",
        "\"",
        "a",
        "ü",
        "İ",
        "b.test",
        "mailto:",
        "To:",
        "Message-ID:",
        "\u{ad}",
    ];
    let mut state = 0x1234_5678_9abc_def0_u64;
    let mut draw = |below: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        usize::try_from(state % below as u64).unwrap()
    };
    for _ in 0..50_000 {
        let len = 1 + draw(6);
        let text: String = (0..len).map(|_| PIECES[draw(PIECES.len())]).collect();
        assert!(text.contains(bare(&text)), "{text:?}");
        assert!(!AddressPattern::new(&text).matches("x@y.org") || "@.".contains(bare(&text)));
        assert!(!AddressPattern::new(&text).is_empty(), "{text:?}");
    }
}
