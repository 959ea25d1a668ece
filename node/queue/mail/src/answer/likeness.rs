//! A fingerprint of an SMTP reply. It shows whether two replies are the same refusal, without interpreting them.

use crate::Status;

/// Only the first words are hashed: a long answer is stored truncated, at a point that depends on its addresses.
const WORDS_MAX: usize = 32;

const IN_A_DATE: &str =
    "mon tue wed thu fri sat sun jan feb mar apr may jun jul aug sep oct nov dec am pm";

/// A hash of a recorded answer's codes and words. Addresses, host names, identifiers and times do not count. Never
/// zero.
///
/// The ledger computes and stores these values, so any change of them needs a feature level. For the same reason, this
/// function uses no table of phrases and no table of Unicode.
pub fn likeness(reply: &str) -> u32 {
    let (code, text) = reply.split_once(' ').unwrap_or((reply, ""));
    let tokens = text.split_ascii_whitespace();
    // qmail ends its answer with the status: `(#5.7.1)`.
    let mut bare = tokens
        .clone()
        .map(|token| token.trim_matches(['(', '#', ')']));
    let status = bare.find(|token| Status::leading(token).is_some());
    let is_in_a_date = |word: &str| {
        IN_A_DATE
            .split(' ')
            .any(|name| name.eq_ignore_ascii_case(word))
    };
    let words = tokens
        .filter(|token| !varies(token))
        .flat_map(|token| token.split(is_punctuation))
        .filter(|word| !word.is_empty() && !is_in_a_date(word));
    let parts = [code]
        .into_iter()
        .chain(status)
        .chain(words.take(WORDS_MAX));
    let bytes = parts.flat_map(|part| part.bytes().chain(*b" "));
    let bytes = bytes.map(|byte| byte.to_ascii_lowercase());
    // FNV-1a.
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    bytes.fold(0x811c_9dc5, step).max(1)
}

fn is_punctuation(c: char) -> bool {
    c.is_ascii_punctuation()
}

/// Whether the token may be a number, an address, a name or an identifier.
fn varies(token: &str) -> bool {
    let is_mark = |c: char| c.is_ascii_digit() || "<>[]=@".contains(c);
    let letters = token.trim_matches(is_punctuation).as_bytes();
    let is_hexadecimal = letters.len() >= 6 && letters.iter().all(u8::is_ascii_hexdigit);
    let is_hump = |pair: &&[u8]| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
    let is_base64 = letters.windows(2).filter(is_hump).count() >= 3;
    token.contains(is_mark) || letters.contains(&b'.') || is_hexadecimal || is_base64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_refusal_is_like_itself_for_other_mail_and_other_nodes_and_unlike_all_others() {
        let pairs = [
            [
                "554 5.7.1 <a@x.test>: Access denied",
                "554 5.7.1 <bob@y.test>: Access denied",
            ],
            [
                "550 5.7.1 <a@x.test>: Access denied",
                "550 5.7.1 access denied.",
            ],
            ["550 5.7.2 Access denied", "550 5.7.2 Access 5.7.2 denied"],
            ["550 5.7.1 Spam, 7.1 points", "550 5.7.1 Spam, 22 points"],
            ["553 no (#5.7.1)", "553 no, a@x.test (#5.7.1)"],
            ["553 no (#5.1.1)", "553 no, b@x.test (#5.1.1)"],
            [
                "554 <unknown[192.0.2.1]>: go away, one.x.test",
                "554 <mx.x.test[2001:db8::2]>: go away, two.x.test.",
            ],
            [
                "554 Reject 4F2A11C0 at Mon, 31 May 2027 23:59:01",
                "554 Reject ABCDEFAB at Tue, 1 Jun 2027 00:00:07",
            ],
            ["550 not taken (q3ZxT0aLw)", "550 not taken (qRzXtPaLw)"],
            [
                "550 5.4.1 Access denied. AS(201806281) [AM4PEPF01.eurprd04.prod.outlook.com 2027-01-01T10:00:00.1Z 08DC1F]",
                "550 5.4.1 Access denied. AS(201806281) [DB5PEPF7B.eurprd02.prod.outlook.com 2027-01-02T11:30:09.7Z 08DD77]",
            ],
            [
                "550 5.7.1 [192.0.2.1 12] Blocked. d9443c01a-1f2si99.41 - gsmtp",
                "550 5.7.1 [2001:db8::1 19] Blocked. x7si12ejb.3 - gsmtp",
            ],
            ["550", "550 "],
        ];
        let mut seen = BTreeSet::new();
        for [one, other] in pairs {
            assert_eq!(likeness(one), likeness(other), "{one}");
            assert!(seen.insert(likeness(one)), "{one}");
        }
    }

    #[test]
    fn it_does_not_matter_where_a_long_answer_is_cut() {
        let long = format!("550 {}", "never again ".repeat(50));
        assert_eq!(likeness(&long[..512]), likeness(&long[..470]));
    }

    #[test]
    fn stored_values_keep_their_meaning() {
        assert_eq!(likeness("550 <a@x.test>: Nö, id 4F2A"), 0x63b2_3f59);
        assert_eq!(likeness("554 5.7.1 Access denied"), 0x9a22_5fb3);
    }
}
