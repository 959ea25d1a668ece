//! A domain has one name, no matter how it is written.

use holdfast_mail::address::{DOMAIN_BYTES_MAX, PATH_BYTES_MAX, has_part};
use holdfast_mail::{Address, Domain};

fn name(text: &str) -> String {
    let domain = Domain::parse(text).unwrap_or_else(|error| panic!("{text:?}: {error}"));
    domain.to_string()
}

#[test]
fn every_way_to_write_a_domain_is_one_name() {
    for (ways, one) in [
        (
            &[
                "grün.test",
                "GRÜN.Test",
                "gru\u{308}n.test",
                "grün.test.",
                "grün。test",
                "ｇｒün．test｡",
                "gr\u{ad}ün.test",
                "XN--GRN-IOA.test",
            ][..],
            "xn--grn-ioa.test",
        ),
        // The result is not `strasse`, because registries sell both names.
        (&["straße.test", "STRAẞE.test"], "xn--strae-oqa.test"),
        (
            &["bücher.xn--grn-ioa.test", "xn--bcher-kva.grün.test"],
            "xn--bcher-kva.xn--grn-ioa.test",
        ),
        (&["ＥＸＡＭＰＬＥ．org"], "example.org"),
        (&["ΒΌΛΟΣ.test", "βόλοσ.test"], "xn--nxasmq6b.test"),
        (&["_dmarc.Grün.test"], "_dmarc.xn--grn-ioa.test"),
        (&["r3---sn.grün.test"], "r3---sn.xn--grn-ioa.test"),
        (&["例え.テスト"], "xn--r8jz45g.xn--zckzah"),
        (&["דוגמה.test"], "xn--6dbbec0c.test"),
    ] {
        for text in ways {
            assert_eq!(name(text), one, "{text}");
        }
    }
}

#[test]
fn a_name_that_the_dns_cannot_have_stays_a_name_as_it_is_written() {
    let letters = (0..20).filter_map(|number| char::from_u32(0x4e00 + number * 1000));
    let too_long_in_ascii: String = letters.collect();
    for text in [
        // A combining mark at the beginning, invalid punycode, letters of both directions.
        "\u{308}a.test",
        "xn--a.grün.test",
        "aא.test",
        "xn--a.test",
        "a_b.example",
        "r3---sn.example",
        too_long_in_ascii.as_str(),
    ] {
        assert_eq!(name(text), text);
        assert_eq!(Domain::parse(text).unwrap().to_unicode(), text);
    }
    assert_eq!(name("\u{308}ÄB.test"), "\u{308}äb.test");
}

#[test]
fn people_read_u_labels_and_can_write_them_back() {
    for (text, unicode) in [
        ("GRÜN.test", "grün.test"),
        ("xn--strae-oqa.test", "straße.test"),
        ("example.org", "example.org"),
        ("[192.0.2.1]", "[192.0.2.1]"),
        ("a.xn--grn-ioa.test", "a.grün.test"),
    ] {
        let domain = Domain::parse(text).unwrap();
        assert_eq!(domain.to_unicode(), unicode);
        assert_eq!(Domain::parse(unicode), Ok(domain));
    }
}

#[test]
fn an_address_needs_smtputf8_for_its_local_part_alone() {
    for (text, kept) in [
        ("Joe@GRÜN.test", "Joe@xn--grn-ioa.test"),
        ("\"a@ü\"@grün.test", "\"a@ü\"@xn--grn-ioa.test"),
        ("jürgen@Example.org", "jürgen@Example.org"),
    ] {
        let address = Address::parse(text, true).unwrap();
        assert_eq!(address.as_str(), kept);
        assert_eq!(Address::parse(kept, true), Ok(address));
    }
}

#[test]
fn an_address_is_found_by_any_part_in_any_labels() {
    for (text, part, is_found) in [
        ("joe@xn--grn-ioa.test", "Grün", true),
        ("joe@xn--grn-ioa.test", "joe@GRÜN.test", true),
        ("joe@xn--grn-ioa.test", "xn--grn", true),
        ("joe@grün.test", "@xn--grn-ioa.test", true),
        ("Joe@example.org", "joe@ex", true),
        ("joe@xn--grn-ioa.test", "grun", false),
        ("", "xn--", false),
    ] {
        assert_eq!(has_part(text, part), is_found, "{part} in {text}");
    }
}

#[test]
fn what_is_stored_is_read_as_it_was_written() {
    let domain = Domain::from_stored("GRÜN.test.").unwrap();
    assert_eq!(domain.as_str(), "grün.test");
    let address = Address::from_stored("joe@GRÜN.test").unwrap();
    assert_eq!(address.as_str(), "joe@GRÜN.test");
    assert_eq!(address.domain(), Some(&domain));
    let renamed = address.in_domain(&Domain::parse("grün.test").unwrap());
    assert_eq!(Address::parse("joe@grün.test", true), Ok(renamed));
}

/// A normalised name is valid, and does not change if it is normalised again.
#[test]
fn names_made_of_anything_have_one_form() {
    const PIECES: &[&str] = &[
        "a",
        "Z",
        "0",
        "-",
        "_",
        ".",
        "。",
        "．",
        "ü",
        "Ü",
        "\u{308}",
        "ß",
        "ẞ",
        "İ",
        "ı",
        "ς",
        "Σ",
        "א",
        "ｘ",
        "ﬁ",
        "Ⅎ",
        "Ӏ",
        "Ⴀ",
        "\u{200d}",
        "\u{ad}",
        "\u{fe0f}",
        "☃",
        "😀",
        "℀",
        "ａ",
        "一",
        "xn--",
        "xn--grn-ioa",
        "XN--",
        "ب",
        "٣",
        "[",
        "]",
        "/",
        "％",
        "＠",
    ];
    let mut state = 0x1234_5678_9abc_def0_u64;
    let mut draw = |below: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        usize::try_from(state % below as u64).unwrap()
    };
    let mut converted = 0;
    for _ in 0..200_000 {
        let len = 1 + draw(8);
        let text: String = (0..len).map(|_| PIECES[draw(PIECES.len())]).collect();
        let parsed = Domain::parse(&text);
        if let Ok(stored) = Domain::from_stored(&text) {
            let one = parsed.clone().expect(&text);
            // The lower case of a final Σ is another letter in a text than in a name.
            if !text.contains('Σ') {
                assert_eq!(Domain::parse(stored.as_str()), Ok(one), "{text:?}");
            }
        }
        let Ok(domain) = parsed else { continue };
        let kept = domain.as_str();
        assert!(kept.len() <= DOMAIN_BYTES_MAX);
        assert_eq!(Domain::parse(kept).as_ref(), Ok(&domain), "{text:?}");
        assert_eq!(Domain::from_stored(kept).as_ref(), Ok(&domain), "{text:?}");
        let shown = domain.to_unicode();
        assert_eq!(Domain::parse(&shown).as_ref(), Ok(&domain), "{text:?}");
        converted += u32::from(!text.is_ascii() && kept.is_ascii());
        if let Ok(address) = Address::parse(&format!("joe@{text}"), true) {
            assert_eq!(address.domain(), Some(&domain), "{text:?}");
            assert!(address.as_str().len() + 2 <= PATH_BYTES_MAX);
        }
    }
    assert!(converted > 1_000, "{converted}");
}
