//! `mailto:` links (RFC 6068) lead to the inbox's form, because the person's mail program has no server during an outage.

use url::{Url, form_urlencoded};

use super::form::Form;

/// The form for a link, which is given without its scheme. Other header fields than these are ignored.
pub(super) fn form(link: &str) -> Form {
    let mut form = Form::default();
    let Ok(url) = Url::parse(&format!("mailto:{link}")) else {
        return form;
    };
    // The path is a list like that of `to`. A plus is no space in these links.
    let path = url.path().replace('&', "%26");
    let pairs = format!("to={path}&{}", url.query().unwrap_or_default()).replace('+', "%2B");
    for (name, value) in form_urlencoded::parse(pairs.as_bytes()) {
        let (field, separator) = match name.to_ascii_lowercase().as_str() {
            "to" => (&mut form.to, ", "),
            "cc" => (&mut form.cc, ", "),
            "bcc" => (&mut form.bcc, ", "),
            "subject" => (&mut form.subject, " "),
            "body" => (&mut form.text, "\n"),
            _ => continue,
        };
        if !field.is_empty() && !value.is_empty() {
            field.push_str(separator);
        }
        field.push_str(&value);
    }
    form
}

/// Replaces each `mailto:` link in sanitised HTML with the URL that `form_for` gives for it.
pub(crate) fn redirect_links(html: &str, form_for: impl Fn(&str) -> String) -> String {
    let mut pieces = html.split(" href=\"mailto:");
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        // The same characters may be a part of the text. The next tag must then stay as it is.
        let (link, rest) = piece.split_at(piece.find(['"', '<', '>']).unwrap_or(piece.len()));
        let url = form_for(&link.replace("&amp;", "&")).replace('&', "&amp;");
        result.extend([" href=\"", &url, rest]);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::page::with_parameter;

    #[test]
    fn a_link_fills_all_fields_in_any_order() {
        let filled = form(
            "r&d+eu@a.test?CC=kim@a.test&body=1+1%0D%0AGr%C3%BC%C3%9Fe&Subject=Q%26A%20100%25\
             &to=ben@a.test&bcc=law@a.test&from=boss@a.test",
        );
        assert_eq!(filled.to, "r&d+eu@a.test, ben@a.test");
        assert_eq!(filled.cc, "kim@a.test");
        assert_eq!(filled.bcc, "law@a.test");
        assert_eq!(filled.subject, "Q&A 100%");
        assert_eq!(filled.text, "1+1\r\nGr\u{fc}\u{df}e");
        assert_eq!(filled.from, "");
        assert_eq!(form("?to=ben@a.test").to, "ben@a.test");
    }

    #[test]
    fn a_link_becomes_one_parameter_and_changes_no_other_markup() {
        let redirected = |html| redirect_links(html, |it| with_parameter("/w?as=a", "mailto", it));
        assert_eq!(
            redirected(r#"<a href="mailto:a?cc=b&amp;reply=1">a</a>"#),
            r#"<a href="/w?as=a&amp;mailto=a%3Fcc%3Db%26reply%3D1">a</a>"#
        );
        assert_eq!(
            redirected(r#" href="mailto:a<b title="c">"#),
            r#" href="/w?as=a&amp;mailto=a<b title="c">"#
        );
    }
}
