//! The TXT record that publishes a key for DKIM (RFC 6376 section 3.6).

use crate::Domain;
use crate::checkup::TxtRecord;

/// What the DNS has at the name of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishedKey {
    Key,
    Nothing,
    /// The record has another key, or is invalid.
    Other,
    /// There are several TXT records, and a verifier can pick any of them (section 3.6.2.2).
    Several,
}

/// The record to publish. `public_key` is an RSA key in Base64.
pub fn record(domain: &Domain, selector: &str, public_key: &str) -> TxtRecord {
    TxtRecord {
        name: format!("{selector}._domainkey.{}", domain.own_name()),
        text: format!("v=DKIM1; k=rsa; p={public_key}"),
    }
}

/// Checks whether `texts`, the TXT records of the selector, publish this key.
pub fn find(texts: &[String], public_key: &str) -> PublishedKey {
    match texts {
        [] => PublishedKey::Nothing,
        [text] if publishes(text, public_key) => PublishedKey::Key,
        [_] => PublishedKey::Other,
        _ => PublishedKey::Several,
    }
}

fn publishes(text: &str, public_key: &str) -> bool {
    let text: String = text.split_ascii_whitespace().collect();
    let mut keys = 0;
    let is_valid = (text.split_terminator(';').enumerate()).all(|(at, tag)| {
        let Some((name, value)) = tag.split_once('=') else {
            return false;
        };
        let has = |wanted: &str| value.split(':').any(|item| item == wanted);
        keys += usize::from(name == "p");
        match name {
            "v" => at == 0 && value == "DKIM1",
            "k" => value == "rsa",
            "p" => value == public_key,
            "h" => has("sha256"),
            "s" => has("*") || has("email"),
            // Mail with a key that is being tested counts as not signed.
            "t" => !has("y"),
            _ => name.starts_with(|letter: char| letter.is_ascii_alphabetic()),
        }
    });
    is_valid && keys == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_with_which_signatures_hold_is_the_key() {
        let ours = record(&Domain::parse("example.org").unwrap(), "s", "QUJD+w==");
        assert_eq!(ours.name, "s._domainkey.example.org");
        for (texts, found) in [
            (&[&ours.text[..]][..], PublishedKey::Key),
            (
                &["p = QUJD +w==; h=sha1:sha256; t=s; n=note;"],
                PublishedKey::Key,
            ),
            (&[], PublishedKey::Nothing),
            (&[&ours.text[..], "v=spf1 -all"], PublishedKey::Several),
            (&["v=DKIM1; k=rsa; p=QUJD"], PublishedKey::Other),
            (&["v=DKIM1; p=qujd+w=="], PublishedKey::Other),
            (&["v=DKIM1; p="], PublishedKey::Other),
            (&["v=DKIM1"], PublishedKey::Other),
            (&["v=DKIM1; t=y; p=QUJD+w=="], PublishedKey::Other),
            (&["v=DKIM1; k=ed25519; p=QUJD+w=="], PublishedKey::Other),
            (&["\"v=DKIM1; p=QUJD+w=="], PublishedKey::Other),
            (&["v=DKIM1; p=QUJD\" \"+w=="], PublishedKey::Other),
        ] {
            let texts: Vec<String> = texts.iter().map(ToString::to_string).collect();
            assert_eq!(find(&texts, "QUJD+w=="), found, "{texts:?}");
        }
    }
}
