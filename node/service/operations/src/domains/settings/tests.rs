use holdfast_ledger::{Policy, Probation};

use super::*;

fn setting(name: &str) -> &'static Setting {
    SETTINGS
        .iter()
        .find(|setting| setting.name == name)
        .unwrap()
}

#[test]
fn every_field_of_a_policy_has_a_row_that_reads_what_it_writes() {
    let other = Policy {
        lifetime: None,
        delay: Some(Duration::from_millis(90_061_001)),
        probation: Probation::Endless,
        quota_bytes: Some(1_234_567_891),
        quota_messages: Some(7),
        full_for_good: true,
        verify: true,
        delimiter: None,
        yes: Duration::ZERO,
        signed_in_only: true,
        at_host: true,
        ping: true,
        atrn: true,
        first_mx: true,
        defer_unlisted: true,
        server_change: Some(Duration::from_secs(3600)),
        notify_after: Duration::from_secs(60),
        keep_finished: Duration::ZERO,
        keep_delivered: KEEP_MAX,
        ..Policy::default()
    };
    for policy in [Policy::default(), other] {
        let complete = policy.complete();
        let read = SETTINGS.iter().map(|setting| {
            let text = setting.text(&complete).expect(setting.name);
            setting.parse(&text).expect(setting.name)
        });
        let named = PolicyChange {
            // `pass` is set only where it is true.
            pass: complete.pass.filter(|pass| *pass),
            ..complete
        };
        assert_eq!(together(read), named);
    }
}

#[test]
fn every_word_is_read_and_told() {
    for setting in SETTINGS {
        for word in setting.words() {
            let change = setting.parse(word).unwrap();
            assert_eq!(
                setting.text(&change).as_deref(),
                Some(*word),
                "{}",
                setting.name
            );
            let others = SETTINGS.iter().filter(|other| other.name != setting.name);
            assert_eq!(others.filter_map(|other| other.text(&change)).count(), 0);
        }
    }
}

#[test]
fn values_are_written_as_people_write_them() {
    for (name, text, written) in [
        ("hold", "7 days", "7d"),
        ("hold", "1.5d", "1d12h"),
        ("hold", "quota", "quota"),
        ("delay-notice", "4h", "4h"),
        ("probation", "endless", "endless"),
        ("probation", "none", "none"),
        ("quota", "10GB", "10 GB"),
        ("quota", "1,5 GB", "1.5 GB"),
        // A number without a unit is bytes.
        ("quota", "500", "500 B"),
        ("quota", "1000000001", "1000000001 B"),
        ("quota", "1234 MB", "1234 MB"),
        ("quota", "1.25 GB", "1.25 GB"),
        ("quota", "none", "none"),
        ("quota-messages", "500", "500"),
        ("delimiter", "-", "-"),
        ("keep-no", "0s", "0s"),
        ("while-up", "pass", "pass"),
    ] {
        let change = setting(name).parse(text).unwrap();
        assert_eq!(
            setting(name).text(&change).as_deref(),
            Some(written),
            "{text}"
        );
    }
}

#[test]
fn a_wrong_value_is_answered_with_what_is_right() {
    for (name, text, why) in [
        (
            "hold",
            "soon",
            "not a time span such as 5d, 12h or 30m, nor `quota`",
        ),
        ("hold", "1s", "must be between 60s and 400d, or `quota`"),
        ("hold", "401d", "must be between 60s and 400d, or `quota`"),
        ("hold", "-5d", "not a time span such as 5d"),
        ("hold", "1M", "`M` can mean minutes or months"),
        ("keep-finished", "1 month", "months and years"),
        (
            "keep-finished",
            "366d",
            "must be between 60s and 365d, or `none`",
        ),
        (
            "keep-delivered",
            "366d",
            "must be between 60s and 365d, or `none`",
        ),
        ("quota", "1x", "not a size such as 500MB or 10GB"),
        ("quota", "0", "must be above 0"),
        ("quota", "99999999999TB", "not a size"),
        (
            "quota",
            "1.000",
            "the dot in `1.000` may separate thousands",
        ),
        ("quota", "1.000.000 MB", "the dot in `1.000.000 MB`"),
        ("quota", "1,000 MB", "not a size"),
        ("quota-messages", "0", "not a number above 0"),
        (
            "quota-messages",
            "1.000",
            "not a number above 0 such as 1500",
        ),
        ("delimiter", "ab", "not one character such as + or -"),
        ("while-up", "reject", "not one of `relay`, `defer`, `pass`"),
        ("ping", "maybe", "not one of `yes`, `no`"),
    ] {
        let error = setting(name).parse(text).unwrap_err();
        assert!(error.starts_with(why), "{text}: {error}");
    }
}

#[test]
fn programs_read_seconds_and_null() {
    let policy = Policy::default().complete();
    for (name, value) in [
        ("hold", json!(432_000.0)),
        ("keep-finished", json!(604_800.0)),
        ("keep-delivered", json!(0.0)),
        ("delay-notice", Value::Null),
        ("probation", json!(600.0)),
        ("quota", Value::Null),
        ("delimiter", json!("+")),
        ("ping", json!(false)),
        ("recipients", json!("any")),
        ("filter", json!("off")),
    ] {
        assert_eq!(setting(name).json(&policy), Some(value), "{name}");
    }
    let change = setting("probation").parse("none").unwrap();
    assert_eq!(setting("probation").json(&change), Some(json!(0.0)));
    assert_eq!(setting("hold").json(&change), None);
}
