//! Writes a notice as a mail message.

use holdfast_ledger::customers::notice::{Event, EventKind, Target};
use holdfast_mail::{Domain, Timestamp};

use super::branding::Paragraph;
use super::text::Text;
use super::{event_id, event_type};
use crate::provider::brand::Branding;

pub struct NoticeMail<'a> {
    /// Never empty.
    pub events: &'a [Event],
    pub text: &'a Text,
    pub owner: Option<&'a Domain>,
    pub target: &'a Target,
    /// The name of the node that sends it.
    pub node: &'a str,
    /// For the Message-ID: a name that is the same on all nodes.
    pub cluster: &'a str,
    pub portal: Option<&'a str>,
    pub head: &'a Branding,
}

impl NoticeMail<'_> {
    pub fn write(&self) -> Vec<u8> {
        let event = &self.events[0];
        let target = self.target;
        let text = self.text.clone();
        let consent = self.portal.map(|portal| {
            let domain = self
                .owner
                .map(Domain::own_name)
                .map(|it| it.to_string())
                .unwrap_or_default();
            format!(
                "{portal}/notices?domain={domain}&target={:08x}&code={}",
                target.id, target.secret
            )
        });
        let linked = |words: &str, link: Option<String>| {
            link.map(|link| Paragraph {
                text: words.to_owned(),
                link: Some(link),
            })
        };
        let mut paragraphs: Vec<Paragraph> =
            text.paragraphs.into_iter().map(Paragraph::from).collect();
        if event.kind() == EventKind::Confirm {
            paragraphs.push(format!("Your code: {}", target.secret).into());
            paragraphs.extend(linked("To confirm: ", consent));
        } else {
            paragraphs.extend(linked("", text.link));
            paragraphs.extend(linked("To stop these notices: ", consent));
        }
        let id = event_id(event);
        let header = [
            format!(
                "From: {} <no-reply@{}>",
                self.head.sender("Backup mail service"),
                self.node
            ),
            format!("To: <{}>", target.address),
            format!("Subject: {}", encoded(&text.subject)),
            format!("Date: {}", Timestamp(event.at_ms).rfc5322()),
            format!(
                "Message-ID: <{id}.{:08x}.{}@{}>",
                target.id,
                self.events.len(),
                self.cluster
            ),
            format!("X-Holdfast-Event: {} {id}", event_type(event)),
            "Auto-Submitted: auto-generated".to_owned(),
        ];
        [
            (header.join("\r\n") + "\r\n").into_bytes(),
            self.head.body(&text.subject, &paragraphs),
        ]
        .concat()
    }
}

/// Encodes the value of an unstructured header field (RFC 2047), unless it is ASCII.
pub(crate) fn encoded(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    holdfast_message::encode_words(text).join(" ")
}

#[cfg(test)]
mod tests {
    use mail_parser::MessageParser;

    use super::*;

    #[test]
    fn a_mail_program_reads_what_was_meant_whatever_the_server_said() {
        let event = Event {
            id: vec![1; 16].into(),
            kind: EventKind::ServerDown.into(),
            domain: "xn--grn-ioa.example".to_owned(),
            reason: "421 go away\r\n.\r\nBcc: x@y.example".to_owned(),
            ..Event::default()
        };
        let target = Target {
            id: 7,
            address: "ann@b.example".to_owned(),
            secret: "CODE".to_owned(),
            ..Target::default()
        };
        let events = [event];
        let notice = NoticeMail {
            events: &events,
            text: &Text::from_events(&events, Some("https://portal.example")),
            owner: None,
            target: &target,
            node: "mx1.example",
            cluster: "mx1.example",
            portal: Some("https://portal.example"),
            head: &Branding::default(),
        };
        let written = notice.write();
        assert!(written.is_ascii());
        let read = MessageParser::new().parse(&written).unwrap();
        assert_eq!(
            read.subject(),
            Some("The mail server of grün.example is down")
        );
        let body = read.body_text(0).unwrap();
        for part in [
            "Reason: 421 go away  .  Bcc: x@y.example\r\n",
            "https://portal.example/d/xn--grn-ioa.example\r\n",
            "/notices?domain=&target=00000007&code=CODE",
        ] {
            assert!(body.contains(part), "{body}");
        }
    }
}
