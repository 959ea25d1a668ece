//! Reads forms with files (`multipart/form-data`, RFC 7578).

use memchr::memmem::{self, Finder};

const LINE_END: &[u8] = b"\r\n";

#[derive(Debug, PartialEq, Eq)]
pub struct Form<Content> {
    pub fields: Vec<(String, String)>,
    /// Each with the name of its field.
    pub files: Vec<(String, File<Content>)>,
}

/// An uploaded file. Its name and content are empty if no file was chosen.
#[derive(Debug, PartialEq, Eq)]
pub struct File<Content> {
    pub name: String,
    /// The media type that the browser has sent.
    pub media_type: String,
    pub content: Content,
}

/// `None`: the body is no form of this kind, is incomplete, or has more than `fields_max` fields.
/// `keep` gets the content of each file, and need not copy it.
pub fn read<'a, Content>(
    content_type: &str,
    body: &'a [u8],
    fields_max: usize,
    keep: impl Fn(&'a [u8]) -> Content,
) -> Option<Form<Content>> {
    let delimiter = format!("\r\n--{}", boundary(content_type)?);
    let delimiter = delimiter.as_bytes();
    let finder = Finder::new(delimiter);
    // The form begins with the first delimiter. Text before it is ignored (RFC 2046 section 5.1.1).
    let mut at = match body.strip_prefix(&delimiter[LINE_END.len()..]) {
        Some(rest) => body.len() - rest.len(),
        None => finder.find(body)? + delimiter.len(),
    };
    let mut form = Form {
        fields: Vec::new(),
        files: Vec::new(),
    };
    for _ in 0..=fields_max {
        let rest = &body[at..];
        if rest.starts_with(b"--") {
            return Some(form);
        }
        let begin = at + (rest.len() - rest.strip_prefix(LINE_END)?.len());
        let end = begin + finder.find(&body[begin..])?;
        let head = memmem::find(&body[begin..end], b"\r\n\r\n")?;
        let value = begin + head + 4..end;
        let head = String::from_utf8_lossy(&body[begin..begin + head]);
        let (field, file_name) = names(&head)?;
        if let Some(name) = file_name {
            let media_type = value_of(&head, "content-type")
                .unwrap_or_default()
                .trim()
                .to_owned();
            let content = keep(&body[value]);
            form.files.push((
                field,
                File {
                    name,
                    media_type,
                    content,
                },
            ));
        } else {
            let value = String::from_utf8_lossy(&body[value]).into_owned();
            form.fields.push((field, value));
        }
        at = end + delimiter.len();
    }
    None
}

fn boundary(content_type: &str) -> Option<&str> {
    let (kind, parameters) = content_type.split_once(';')?;
    if !kind.trim().eq_ignore_ascii_case("multipart/form-data") {
        return None;
    }
    let given = parameters.split(';').find_map(|parameter| {
        let (name, value) = parameter.trim().split_once('=')?;
        name.eq_ignore_ascii_case("boundary").then_some(value)
    })?;
    let given = given.trim_matches('"');
    (!given.is_empty()).then_some(given)
}

/// The name of the field, and that of its file if it has one. Browsers write a quote in a name as `%22`.
fn names(head: &str) -> Option<(String, Option<String>)> {
    let (_, rest) = value_of(head, "content-disposition")?.split_once("; name=\"")?;
    let (name, rest) = rest.split_once('"')?;
    let file = rest
        .split_once("; filename")
        .map(|(_, rest)| rest.split('"').nth(1).unwrap_or_default());
    Some((name.to_owned(), file.map(|it| it.replace("%22", "\""))))
}

fn value_of<'a>(head: &'a str, field: &str) -> Option<&'a str> {
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    fields.find_map(|(name, value)| name.eq_ignore_ascii_case(field).then_some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TYPE: &str = "multipart/form-data; boundary=----WebKitFormBoundaryx";

    fn form(text: &str) -> Option<Form<Vec<u8>>> {
        read(TYPE, text.replace('\n', "\r\n").as_bytes(), 2, Vec::from)
    }

    #[test]
    fn a_file_stays_unchanged_and_fields_are_text() {
        let sent = "------WebKitFormBoundaryx\n\
             Content-Disposition: form-data; name=\"key\"\n\nabc\n\
             ------WebKitFormBoundaryx\n\
             Content-Disposition: form-data; name=\"file\"; filename=\"a.txt\"\n\
             Content-Type: text/plain\n\njoe\nann\n\n\
             ------WebKitFormBoundaryx--\n";
        let expected = Form {
            fields: vec![("key".to_owned(), "abc".to_owned())],
            files: vec![(
                "file".to_owned(),
                File {
                    name: "a.txt".to_owned(),
                    media_type: "text/plain".to_owned(),
                    content: b"joe\r\nann\r\n".to_vec(),
                },
            )],
        };
        assert_eq!(form(sent), Some(expected));
        let quoted = "multipart/form-data; charset=utf-8; boundary=\"----WebKitFormBoundaryx\"";
        let body = sent.replace('\n', "\r\n").into_bytes();
        assert!(read(quoted, &body, 2, Vec::from).is_some());
        assert!(
            read(quoted, &body, 1, Vec::from).is_none(),
            "too many fields"
        );
    }

    #[test]
    fn an_incomplete_form_is_not_accepted() {
        for sent in [
            "",
            "------WebKitFormBoundaryx\n",
            "------WebKitFormBoundaryx\nContent-Disposition: form-data; name=\"key\"\n\nabc\n",
            "------WebKitFormBoundaryx\nContent-Type: text/plain\n\nabc\n------WebKitFormBoundaryx--\n",
            "------WebKitFormBoundaryx\nno head\n------WebKitFormBoundaryx--\n",
        ] {
            assert_eq!(form(sent), None, "{sent:?}");
        }
        for kind in [
            "text/plain",
            "multipart/form-data",
            "multipart/form-data; boundary=",
        ] {
            assert_eq!(
                read(kind, b"------WebKitFormBoundaryx--\r\n", 2, Vec::from),
                None,
                "{kind}"
            );
        }
        let fields = Vec::new();
        let files = Vec::new();
        assert_eq!(
            form("------WebKitFormBoundaryx--\n"),
            Some(Form { fields, files })
        );
    }
}
