//! The `Authentication-Results` field (RFC 8601): this cluster's own, and forged ones.

use crate::Domain;
use crate::content::header_fields;

const NAME: &[u8] = b"Authentication-Results";

/// Writes the field from `results`, such as `mx1.example; spf=pass smtp.mailfrom=a.example`. Each result gets a
/// line of its own.
pub fn field(results: &str) -> String {
    format!(
        "Authentication-Results: {}\r\n",
        results.replace("; ", ";\r\n\t")
    )
}

/// Removes the fields that claim to be from one of `ours` from the header section of `content`. A receiver that
/// trusts this cluster would believe them (RFC 8601 section 5).
pub fn remove_forged(content: &mut Vec<u8>, ours: &[Domain]) {
    header_fields::remove(content, |field| is_by(field, ours));
}

/// Whether the field is an `Authentication-Results` field of one of these hosts.
fn is_by(field: &[u8], hosts: &[Domain]) -> bool {
    let Some((name, value)) = header_fields::split(field) else {
        return false;
    };
    name.eq_ignore_ascii_case(NAME) && {
        let authserv_id = first_word(value);
        let authserv_id = authserv_id.trim_end_matches('.');
        hosts
            .iter()
            .any(|host| host.as_str().eq_ignore_ascii_case(authserv_id))
    }
}

/// The first word of a value, without comments and quotes (RFC 5322 section 3.2).
fn first_word(value: &[u8]) -> String {
    let mut word = Vec::new();
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut bytes = value.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if depth > 0 => {
                bytes.next();
            }
            b'\\' if is_quoted => word.extend(bytes.next()),
            b'"' if depth == 0 => is_quoted = !is_quoted,
            _ if is_quoted => word.push(byte),
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            _ if depth > 0 => {}
            b';' => break,
            _ if byte.is_ascii_whitespace() && word.is_empty() => {}
            _ if byte.is_ascii_whitespace() => break,
            _ => word.push(byte),
        }
    }
    String::from_utf8_lossy(&word).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_result_has_a_line_of_its_own() {
        assert_eq!(
            field("mx1.example; spf=pass smtp.mailfrom=a.example; dkim=none"),
            "Authentication-Results: mx1.example;\r\n\tspf=pass smtp.mailfrom=a.example;\r\n\tdkim=none\r\n"
        );
    }

    #[test]
    fn only_fields_in_our_name_are_removed() {
        let ours = ["mx1.example", "mx2.example"].map(|name| Domain::parse(name).unwrap());
        for (field, is_forged) in [
            ("Authentication-Results: mx1.example; spf=pass\r\n", true),
            ("authentication-results:MX2.example.;dkim=pass\r\n", true),
            ("Authentication-Results : mx1.example 1; none\r\n", true),
            (
                "Authentication-Results: (a \\) ; b (c))\r\n\tmx1.example;\r\n\tspf=pass\r\n",
                true,
            ),
            ("Authentication-Results: \"mx1.example\"; none\r\n", true),
            ("Authentication-Results: \"mx1\\.example\"; none\r\n", true),
            ("Authentication-Results: mx1(x).example; none\r\n", true),
            ("Authentication-Results: mx.other.example; none\r\n", false),
            (
                "Authentication-Results: other.example; x=mx1.example\r\n",
                false,
            ),
            ("X-Authentication-Results: mx1.example; spf=pass\r\n", false),
            ("Authentication-Results\r\n", false),
        ] {
            // The field is twice in the header, and once in the body, where it is only text.
            let rest = format!("Subject: a\r\n b\r\n{field}To: b\r\n\r\n{field}");
            let mut content = format!("{field}{rest}").into_bytes();
            remove_forged(&mut content, &ours);
            let expected = if is_forged {
                rest.replacen(field, "", 1)
            } else {
                format!("{field}{rest}")
            };
            assert_eq!(String::from_utf8(content).unwrap(), expected, "{field}");
        }
    }

    #[test]
    fn a_header_section_without_an_end_is_looked_at_too() {
        let ours = [Domain::parse("mx1.example").unwrap()];
        for (content, left) in [
            ("", ""),
            (
                "\r\nAuthentication-Results: mx1.example; none\r\n",
                "\r\nAuthentication-Results: mx1.example; none\r\n",
            ),
            (
                "To: b\r\nAuthentication-Results: mx1.example; none",
                "To: b\r\n",
            ),
            // Only an empty line ends the header section.
            (
                "\x0c\r\nAuthentication-Results: mx1.example; none\r\n",
                "\x0c\r\n",
            ),
        ] {
            let mut content = content.as_bytes().to_vec();
            remove_forged(&mut content, &ours);
            assert_eq!(String::from_utf8(content).unwrap(), left);
        }
    }
}
