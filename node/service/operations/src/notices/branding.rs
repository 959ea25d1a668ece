//! The body and the sender of every mail to a customer, with the provider's name, logo, colour and contact.

use askama::Template;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_mail::Domain;
use holdfast_mail::content::quoted_printable::Quoted;

use super::message::encoded;
use crate::provider::brand::{self, Branding};

/// Bytes in one line of base64.
const LINE_BYTES: usize = 57;

pub(crate) struct Paragraph {
    pub text: String,
    /// A link after the text. URLs in the text do not become links, because the text can quote other servers.
    pub link: Option<String>,
}

impl From<String> for Paragraph {
    fn from(text: String) -> Self {
        Self { text, link: None }
    }
}

#[derive(Template)]
#[template(path = "notice.html")]
struct Html<'a> {
    name: &'a str,
    subject: &'a str,
    colour: &'a str,
    has_logo: bool,
    paragraphs: &'a [Paragraph],
    signature: &'a str,
}

fn display_name(name: &str) -> String {
    if name.is_ascii() {
        format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
    } else {
        encoded(name)
    }
}

impl Branding {
    /// The display name for the From field. `otherwise` is for a provider without a name.
    pub(crate) fn sender(&self, otherwise: &str) -> String {
        match self.brand.name.as_str() {
            "" => otherwise.to_owned(),
            name => display_name(name),
        }
    }

    /// The sender's name in mail to a company's users. They know their domain, but perhaps not its provider.
    pub(crate) fn sender_for(&self, domain: &Domain) -> String {
        let domain = domain.to_unicode();
        display_name(&match self.brand.name.as_str() {
            "" => format!("Backup mail for {domain}"),
            name => format!("{name} for {domain}"),
        })
    }

    /// The MIME fields of the header, and the body. Without logo and colour, that is plain text.
    pub(crate) fn body(&self, subject: &str, paragraphs: &[Paragraph]) -> Vec<u8> {
        let signature = brand::signature(&self.brand);
        let lines = paragraphs
            .iter()
            .map(|it| it.text.clone() + it.link.as_deref().unwrap_or_default());
        let lines: Vec<String> = lines
            .chain(signature.iter().map(|it| format!("-- \n{it}")))
            .collect();
        let mut body = text_part("plain", &lines.join("\n\n"));
        let colours = brand::colours(&self.brand);
        let html = Html {
            name: &self.brand.name,
            subject,
            colour: colours.as_ref().map_or("#0b5d6b", |[light, _]| light),
            has_logo: !self.logo.is_empty(),
            paragraphs,
            signature: signature.as_deref().unwrap_or_default(),
        };
        if (html.has_logo || colours.is_some())
            && let Ok(page) = html.render()
        {
            let mut page = text_part("html", &page);
            if html.has_logo {
                page = multipart("related", "; type=\"text/html\"", [page, self.logo_part()]);
            }
            body = multipart("alternative", "", [body, page]);
        }
        [b"MIME-Version: 1.0\r\n", &body[..]].concat()
    }

    fn logo_part(&self) -> Vec<u8> {
        let head = format!(
            "Content-Type: {}\r\nContent-ID: <logo>\r\nContent-Disposition: inline\r\n\
             Content-Transfer-Encoding: base64\r\n\r\n",
            self.brand.logo_type
        );
        let lines = self
            .logo
            .chunks(LINE_BYTES)
            .map(|line| STANDARD.encode(line) + "\r\n");
        (head + &lines.collect::<String>()).into_bytes()
    }
}

fn text_part(kind: &str, text: &str) -> Vec<u8> {
    let head = format!(
        "Content-Type: text/{kind}; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n"
    );
    let mut out = head.into_bytes();
    let mut quoted = Quoted::default();
    for line in text.lines() {
        quoted.text(line.as_bytes(), &mut out);
        quoted.line_end(&mut out);
    }
    out
}

/// The boundary begins with `=_`, which cannot occur in quoted-printable or base64.
fn multipart(kind: &str, parameters: &str, parts: [Vec<u8>; 2]) -> Vec<u8> {
    let mut out =
        format!("Content-Type: multipart/{kind}; boundary=\"=_{kind}\"{parameters}\r\n\r\n")
            .into_bytes();
    for part in parts {
        out.extend(format!("--=_{kind}\r\n").bytes().chain(part));
    }
    out.extend(format!("--=_{kind}--\r\n").bytes());
    out
}

#[cfg(test)]
mod tests {
    use mail_parser::MessageParser;

    use super::*;

    #[test]
    fn a_mail_program_shows_the_providers_name_logo_colour_and_contact() {
        let logo = [&b"\x89PNG"[..], &[7; 300]].concat();
        for name in ["Grün & <Co>", "A \"B\", \\C"] {
            let mut head = Branding::default();
            (head.brand.name, head.brand.colour) = (name.to_owned(), "#7a1f5c".to_owned());
            head.brand.contact = "help@provider.example".to_owned();
            head.set_logo(logo.clone()).unwrap();
            let from = format!("From: {} <a@b.example>\r\n", head.sender("nobody"));
            let mail = [
                from.as_bytes(),
                &head.body("Down", &["<b>down</b>".to_owned().into()]),
            ]
            .concat();
            let read = MessageParser::new().parse(&mail).unwrap();
            assert_eq!(read.from().unwrap().first().unwrap().name(), Some(name));
            assert!(
                read.body_text(0)
                    .unwrap()
                    .trim_end()
                    .ends_with(&format!("{name}, help@provider.example"))
            );
            let html = read.body_html(0).unwrap();
            assert!(
                html.contains("#7a1f5c") && html.contains("cid:logo"),
                "{html}"
            );
            assert!(!html.contains("<b>") && !html.contains("<Co>"), "{html}");
            assert_eq!(read.parts().last().unwrap().decoded(), logo);
        }
    }
}
