//! The words of scenarios.

use holdfast_ledger::Seq;
use holdfast_mail::{Domain, NodeId, Timestamp};

/// 2027-01-15T08:00:00Z, the start of every scenario.
pub(crate) const START: u64 = 1_800_000_000_000;

pub(crate) fn domain(text: &str) -> Domain {
    Domain::from_stored(text).expect(text)
}

pub(crate) fn node(text: &str) -> NodeId {
    NodeId(text.parse().expect(text))
}

pub(crate) fn epoch(text: &str) -> u64 {
    let (index, position) = text.split_once('.').expect(text);
    Seq::new(index.parse().expect(text), position.parse().expect(text)).0
}

/// The items after the colon, separated by commas.
pub(crate) fn listed(text: &str) -> impl Iterator<Item = &str> {
    let (_, list) = text.split_once(": ").expect(text);
    list.split(", ")
}

pub(crate) fn padded<const N: usize>(word: &str) -> [u8; N] {
    let mut bytes = [0; N];
    bytes[..word.len()].copy_from_slice(word.as_bytes());
    bytes
}

/// A time relative to the scenario's start: `90s`, `-2h`.
pub(crate) fn at(text: &str) -> Timestamp {
    match text.strip_prefix('-') {
        Some(earlier) => Timestamp(START - millis(earlier)),
        None => Timestamp(START + millis(text)),
    }
}

pub(crate) fn millis(text: &str) -> u64 {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "ms" => 1,
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => panic!("no such time: {text}"),
    };
    digits.parse::<u64>().expect(text) * unit
}

pub(crate) fn since(time: Timestamp) -> String {
    let millis = time.0 - START;
    if millis.is_multiple_of(1000) {
        format!("{}s", millis / 1000)
    } else {
        format!("{millis}ms")
    }
}

pub(crate) fn yes_no(yes: bool) -> String {
    if yes { "yes" } else { "no" }.to_owned()
}
