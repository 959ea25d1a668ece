//! One notification about many messages, for a sender who has reached the limit of single notifications.
//!
//! A report of RFC 3464 is about exactly one message, so this one is plain text. It names every message, and returns
//! nothing of their content but the subject.

use super::explanation::{closing, part, prose, wrapped};
use super::{Kind, Reported, Why, Written, common_fields, is_smtp_reply};
use crate::{Address, BodyType, MessageId, Timestamp};

/// Bytes of the list, divided equally among the messages. Recipients that do not fit are only counted.
pub const LIST_BYTES_MAX: usize = 512 << 10;

/// Bytes that are quoted of a subject, a Message-ID or an answer.
const QUOTE_BYTES_MAX: usize = 250;

const INDENTED: &str = "\r\n        ";

#[derive(Clone, Copy, Debug)]
pub struct Merged<'a> {
    pub kind: Kind,
    pub id: MessageId,
    pub at: Timestamp,
    /// The name of the reporting mail system.
    pub reporting: &'a str,
    /// The reverse-path of all the messages.
    pub to: &'a Address,
    pub messages: &'a [Original<'a>],
}

#[derive(Clone, Debug)]
pub struct Original<'a> {
    pub received_at: Timestamp,
    /// The subject with its encoded words (RFC 2047) decoded.
    pub subject: Option<&'a str>,
    /// Without angle brackets.
    pub message_id: Option<&'a str>,
    /// Never empty.
    pub recipients: Vec<Reported<'a>>,
}

/// Writes the notification. Lines end with CRLF.
pub fn write(merged: &Merged<'_>) -> Written {
    let count = merged.messages.len();
    let (happened, end) = match merged.kind {
        Kind::Failed => (
            "were not delivered",
            "There will be no further attempt for the recipients named above.",
        ),
        Kind::Delayed => (
            "are not delivered yet",
            "They are kept safely and tried again and again. Do not send them again.",
        ),
        Kind::Relayed => (
            "were relayed to the recipients' mail servers",
            "You asked for this notice. These servers do not report when a message reaches its mailbox, so no \
             other notice follows.",
        ),
    };
    let subject = format!("{count} of your messages {happened}");
    let mut text = String::new();
    let opening = format!(
        "{count} messages from your address {happened}. One notice lists them all, because there are so many. If \
         you did not send them, somebody else has used your address, and you need not do anything."
    );
    prose(&opening, &mut text);
    for (number, message) in (1..).zip(merged.messages) {
        text.push_str(&entry(number, message, LIST_BYTES_MAX / count));
    }
    closing(end, merged.reporting, &mut text);
    let mut head = common_fields(merged.reporting, merged.to, &subject, merged.id, merged.at);
    part(text, &mut head);
    let global = !merged.to.as_str().is_ascii();
    Written {
        head: head.into_bytes(),
        tail: Vec::new(),
        body_type: if global {
            BodyType::EightBitMime
        } else {
            BodyType::SevenBit
        },
        smtputf8: global,
    }
}

/// One message, with as many recipients as fit into `share` bytes, and at least one.
fn entry(number: usize, message: &Original<'_>, share: usize) -> String {
    let received = message.received_at.rfc5322();
    let mut out = format!("{number}. Received {received}\r\n");
    if let Some(subject) = message.subject {
        out.push_str(&line(&format!("Subject: {}", quoted(subject))));
    }
    if let Some(id) = message.message_id {
        out.push_str(&line(&format!("Message-ID: <{}>", quoted(id))));
    }
    let mut named = 0;
    // Recipients with the same reason share its line.
    for alike in message
        .recipients
        .chunk_by(|a, b| (a.why, a.reply) == (b.why, b.reply))
    {
        let reason = alike.first().map(reason).unwrap_or_default();
        let before = named;
        for reported in alike {
            let to = line(&format!("To: {}", reported.recipient.address.to_unicode()));
            if named > 0 && out.len() + to.len() + reason.len() > share {
                break;
            }
            out.push_str(&to);
            named += 1;
        }
        if named > before {
            out.push_str(&reason);
        }
    }
    if named < message.recipients.len() {
        let more = message.recipients.len() - named;
        out.push_str(&line(&format!("Further recipients: {more}")));
    }
    out + "\r\n"
}

fn reason(reported: &Reported<'_>) -> String {
    let why = match reported.why {
        Why::Refused if is_smtp_reply(reported.reply) => "The recipient's mail server refused it.",
        Why::Refused => "It cannot be sent to the recipient's mail server.",
        Why::Expired => "It expired before the recipient's mail server took it.",
        Why::Returned => "The people who run the recipient's mail returned it.",
        Why::Delayed => "The recipient's mail server has not taken it yet.",
        Why::Relayed => "The recipient's mail server has taken it.",
    };
    let mut out = line(why);
    if let Some(until) = reported
        .will_retry_until
        .filter(|_| reported.why == Why::Delayed)
    {
        out.push_str(&line(&format!("It is tried until {}.", until.rfc5322())));
    }
    if !reported.reply.is_empty() {
        out.push_str(&line(&format!("Last answer: {}", quoted(reported.reply))));
    }
    out
}

fn line(text: &str) -> String {
    format!("    {}\r\n", wrapped(text, INDENTED))
}

/// Cuts a text that a sender or another server has written.
fn quoted(text: &str) -> String {
    let (beginning, rest) = text.split_at(text.floor_char_boundary(QUOTE_BYTES_MAX));
    let more = if rest.is_empty() { "" } else { "..." };
    format!("{beginning}{more}")
}
