//! The `X-Spam-Status` field: what filters say about a message. rspamd and SpamAssassin write the same field, so mail
//! servers and mailboxes have rules for it.

use std::fmt;

use super::header_fields;

const NAME: &str = "X-Spam-Status";

/// Tests that are named, and the longest name: all of them fit one line (RFC 5322 section 2.1.1).
const TESTS_MAX: usize = 10;
const TEST_BYTES_MAX: usize = 80;

/// A larger score would only make the line longer.
const SCORE_MAX: f64 = 9999.0;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct SpamStatus {
    pub is_spam: bool,
    /// `None`: only blocklists were asked.
    pub score: Option<f64>,
    /// What speaks against the message: blocklists and tests, the gravest first.
    pub tests: Vec<String>,
}

/// The value of the field, on one line: `Yes, score=7.20 tests=zen.example,FORGED_SENDER`.
impl fmt::Display for SpamStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_spam { "Yes" } else { "No" })?;
        let score = self.score.map(|score| {
            let score = score.clamp(-SCORE_MAX, SCORE_MAX);
            format!("score={score:.2}")
        });
        let tests = self.tests.iter().map(String::as_str).filter(is_name);
        let tests: Vec<&str> = tests.take(TESTS_MAX).collect();
        let tests = (!tests.is_empty()).then(|| format!("tests={}", tests.join(",")));
        let parts: Vec<String> = score.into_iter().chain(tests).collect();
        if parts.is_empty() {
            Ok(())
        } else {
            write!(f, ", {}", parts.join(" "))
        }
    }
}

/// Whether a test's name, which comes from a filter's configuration, is safe to put into the field.
fn is_name(text: &&str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b',';
    (1..=TEST_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain)
}

/// The field with a value on one line. The tests get a line of their own.
pub fn field(status: &str) -> String {
    format!("{NAME}: {}\r\n", status.replace(" tests=", "\r\n\ttests="))
}

/// Whether adding an `X-Spam-Status` field would break a DKIM signature in this header section.
pub fn breaks_signature(header: &[u8]) -> bool {
    header_fields::times_signed(header, NAME) > header_fields::named(header, NAME).count()
}

/// Removes the sender's `X-Spam-Status` fields from the header section of `content`: a mailbox would believe them.
/// They stay if a signature covers them. This node's own field stands above them.
pub fn remove_forged(content: &mut Vec<u8>) {
    if header_fields::times_signed(content, NAME) > 0 {
        return;
    }
    header_fields::remove(content, |field| {
        header_fields::split(field)
            .is_some_and(|(name, _)| name.eq_ignore_ascii_case(NAME.as_bytes()))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_one_line_and_its_field_is_folded() {
        let tests = |names: &[&str]| -> Vec<String> {
            names.iter().map(|name| (*name).to_owned()).collect()
        };
        for (is_spam, score, names, text) in [
            (false, None, tests(&[]), "No"),
            (false, Some(-0.104), tests(&[]), "No, score=-0.10"),
            (
                true,
                Some(7.2),
                tests(&["A", "B\r\nTo: x", "", "b,c", "C"]),
                "Yes, score=7.20 tests=A,C",
            ),
            (
                true,
                None,
                tests(&["zen.example"]),
                "Yes, tests=zen.example",
            ),
            (true, Some(1e300), tests(&[]), "Yes, score=9999.00"),
        ] {
            let status = SpamStatus {
                is_spam,
                score,
                tests: names,
            };
            assert_eq!(status.to_string(), text);
        }
        assert_eq!(
            field("Yes, score=7.20 tests=A,C"),
            "X-Spam-Status: Yes, score=7.20\r\n\ttests=A,C\r\n"
        );
    }

    #[test]
    fn the_longest_field_fits_its_lines() {
        let status = SpamStatus {
            is_spam: true,
            score: Some(f64::MIN),
            tests: vec!["x".repeat(TEST_BYTES_MAX); 1000],
        };
        let field = field(&status.to_string());
        assert!(field.lines().all(|line| line.len() <= 998), "{field}");
        assert_eq!(field.matches('x').count(), TESTS_MAX * TEST_BYTES_MAX);
    }

    #[test]
    fn a_field_that_is_signed_stays_and_one_that_is_signed_as_missing_is_known() {
        for (names, is_sealed) in [
            ("From:X-Spam-Status", false),
            ("x-spam-status :\r\n\tFrom: x-spam-status", true),
        ] {
            let header = format!("DKIM-Signature: bh=a; h={names};\r\nX-Spam-Status: No\r\n\r\n");
            let mut content = header.clone().into_bytes();
            remove_forged(&mut content);
            assert_eq!(content, header.as_bytes());
            assert_eq!(breaks_signature(&content), is_sealed, "{names}");
        }
    }

    #[test]
    fn what_the_sender_wrote_is_removed_from_the_header_section() {
        let mut content =
            b"x-spam-status : No,\r\n\tscore=0\r\nSubject: a\r\nX-Spam-Status: No\r\n\
            X-Spam-Status-Other: b\r\n\r\nX-Spam-Status: text\r\n"
                .to_vec();
        remove_forged(&mut content);
        assert_eq!(
            String::from_utf8(content).unwrap(),
            "Subject: a\r\nX-Spam-Status-Other: b\r\n\r\nX-Spam-Status: text\r\n"
        );
    }
}
