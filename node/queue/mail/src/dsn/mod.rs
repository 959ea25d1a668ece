//! Delivery status notifications (RFC 3464): the bounce, the delay warning, and the "relayed" notification.
//!
//! Pure: the input is an envelope, the result for each recipient and a time; the output is the lines of a message.
//! [`is_due`] decides whether a notification is due, so that no caller can forget `NOTIFY=NEVER` or answer `<>`.
//!
//! The first part is for people: what happened, and what to do. The second is for programs. The third returns the
//! message or its header section. A message that is returned whole may be large, so [`Written`] has only the text
//! before and after it.
//!
//! [`merged`] writes one notification about many messages.

mod explanation;
pub mod merged;
mod returned;
mod xtext;

use crate::{
    Address, BodyType, Envelope, MessageId, Proof, Recipient, Ret, ReversePath, Status, Timestamp,
};

/// Bytes of a header section that are returned. Real header sections are shorter; the rest of a longer one is left
/// out.
pub const HEADER_BYTES_MAX: usize = 64 << 10;

/// Bytes of a message that is returned whole to a sender who asked for it with `RET=FULL`. Of a larger one only
/// the header section is returned, because the transfer costs more than it tells.
pub const FULL_BYTES_MAX: u64 = 1 << 20;

/// Bytes of one line in the second part. Longer fields are folded at a space.
const LINE_BYTES_MAX: usize = 76;

/// Bytes of any line (RFC 5322 section 2.1.1).
const ANY_LINE_BYTES_MAX: usize = 998;

/// Bytes of a word in text. The rest of the line has room for the text before the word.
const WORD_BYTES_MAX: usize = 900;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The cluster stops trying to deliver to these recipients.
    Failed,
    /// Not delivered yet. The cluster keeps trying.
    Delayed,
    /// Passed on to a server that does not report deliveries itself (RFC 3461 section 5.2.2).
    Relayed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// The primary refused the message permanently.
    Refused,
    /// The message waited for as long as the domain's policy allows.
    Expired,
    /// The domain's customer or an operator returned the message.
    Returned,
    Delayed,
    Relayed,
}

/// A recipient, and the result of the delivery to it.
#[derive(Clone, Copy, Debug)]
pub struct Reported<'a> {
    pub recipient: &'a Recipient,
    pub why: Why,
    /// The primary's last answer with its code, or the cluster's own words if there was no answer. May be empty.
    pub reply: &'a str,
    /// The primary's host name.
    pub remote: Option<&'a str>,
    pub last_attempt: Option<Timestamp>,
    pub will_retry_until: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    pub kind: Kind,
    /// The id of the notification, not of the original message.
    pub id: MessageId,
    pub at: Timestamp,
    /// The name of the reporting mail system.
    pub reporting: &'a str,
    /// The recipient of the notification: the reverse-path of the original.
    pub to: &'a Address,
    pub original: &'a Envelope,
    /// Never empty.
    pub recipients: &'a [Reported<'a>],
}

/// What the notification returns of the original.
#[derive(Clone, Copy, Debug)]
pub enum Returned<'a> {
    /// The header section, up to [`HEADER_BYTES_MAX`].
    Header(&'a [u8]),
    /// The whole message, between `head` and `tail`.
    Whole { is_ascii: bool },
}

/// A notification without the message that it returns whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub head: Vec<u8>,
    pub tail: Vec<u8>,
    pub body_type: BodyType,
    pub smtputf8: bool,
}

/// Whether the sender gets a notification of `kind` for this recipient. Without NOTIFY, a failure is reported and a
/// delay may be; with `NEVER`, neither is (RFC 3461 section 4.1). A success is reported only on request.
pub fn is_due(reverse_path: &ReversePath, recipient: &Recipient, kind: Kind) -> bool {
    has_address(reverse_path)
        && match (recipient.notify, kind) {
            (None, Kind::Failed | Kind::Delayed) => true,
            (None, Kind::Relayed) => false,
            (Some(notify), Kind::Failed) => notify.failure,
            (Some(notify), Kind::Delayed) => notify.delay,
            (Some(notify), Kind::Relayed) => notify.success,
        }
}

/// Whether a notification can be sent to the reverse-path. `<postmaster>` without a domain has a meaning only on the
/// host where it was written.
pub fn has_address(reverse_path: &ReversePath) -> bool {
    matches!(reverse_path, ReversePath::Mailbox(sender) if sender.domain().is_some())
}

/// Whether the sender asked for the whole message, and it can be returned whole. A sender who is not authenticated gets
/// only the header section: otherwise an attacker could have the cluster send any content to a stranger.
pub fn returns_whole(kind: Kind, original: &Envelope) -> bool {
    kind == Kind::Failed
        && original.ret == Some(Ret::Full)
        && original.proof() == Proof::Authenticated
        && original.body.len <= FULL_BYTES_MAX
        // A header section that is not ASCII can be encoded on its own, a whole message cannot. Nothing guarantees
        // that the servers of an ASCII return address support SMTPUTF8.
        && (!original.smtputf8 || !original.reverse_path.as_str().is_ascii())
}

/// Writes a notification. Lines end with CRLF.
pub fn write(report: &Report<'_>, returned: Returned<'_>) -> Written {
    // UTF-8 is sent as it is only to an address that needs SMTPUTF8 itself.
    let global = !report.to.as_str().is_ascii();
    let boundary = format!("=_{}", report.id);
    let mut head = String::new();
    header(report, &boundary, &mut head);
    head.push_str("This is a delivery status notification in MIME format.\r\n");
    head.push_str(&format!("\r\n--{boundary}\r\n"));
    explanation::write(report, &mut head);
    head.push_str(&format!("\r\n--{boundary}\r\n"));
    fields(report, global, &mut head);
    head.push_str(&format!("\r\n--{boundary}\r\n"));
    let mut head = head.into_bytes();
    let eight_bit = returned::write(report.original, returned, global, &mut head);
    Written {
        head,
        tail: format!("\r\n--{boundary}--\r\n").into_bytes(),
        body_type: if global || eight_bit {
            BodyType::EightBitMime
        } else {
            BodyType::SevenBit
        },
        smtputf8: global,
    }
}

fn header(report: &Report<'_>, boundary: &str, out: &mut String) {
    let subject = match report.kind {
        Kind::Failed => "Your message was not delivered",
        Kind::Delayed => "Your message is not delivered yet; it is still being tried",
        Kind::Relayed => "Your message was relayed to the recipient's mail server",
    };
    let Report { id, at, to, .. } = *report;
    out.push_str(&common_fields(report.reporting, to, subject, id, at));
    out.push_str(&format!(
        "Content-Type: multipart/report; report-type=delivery-status;\r\n\
         \tboundary=\"{boundary}\"\r\n\
         \r\n"
    ));
}

fn common_fields(host: &str, to: &Address, subject: &str, id: MessageId, at: Timestamp) -> String {
    format!(
        "From: Mail Delivery System <postmaster@{host}>\r\n\
         To: <{to}>\r\n\
         Subject: {subject}\r\n\
         Date: {}\r\n\
         Message-ID: <{id}@{host}>\r\n\
         Auto-Submitted: auto-replied\r\n\
         MIME-Version: 1.0\r\n",
        at.rfc5322(),
    )
}

/// The second part, for programs.
fn fields(report: &Report<'_>, global: bool, out: &mut String) {
    let (subtype, encoding) = if global {
        ("global-delivery-status", "8bit")
    } else {
        ("delivery-status", "7bit")
    };
    out.push_str(&format!(
        "Content-Type: message/{subtype}\r\n\
         Content-Description: For programs\r\n\
         Content-Transfer-Encoding: {encoding}\r\n\r\n"
    ));
    let original = report.original;
    if let Some(id) = original.envid.as_deref().and_then(xtext::decode) {
        exact(out, "Original-Envelope-Id", &id, global);
    }
    field(
        out,
        "Reporting-MTA",
        &format!("dns; {}", report.reporting),
        global,
    );
    if !original.helo.is_empty() {
        let from = format!("dns; {} ({})", original.helo, original.client);
        field(out, "Received-From-MTA", &from, global);
    }
    field(out, "Arrival-Date", &original.received_at.rfc5322(), global);
    for reported in report.recipients {
        out.push_str("\r\n");
        recipient(reported, report.kind, global, out);
    }
}

fn recipient(reported: &Reported<'_>, kind: Kind, global: bool, out: &mut String) {
    if let Some(orcpt) = reported
        .recipient
        .orcpt
        .as_deref()
        .and_then(|o| xtext::orcpt(o, global))
    {
        exact(out, "Original-Recipient", &orcpt, global);
    }
    let address = xtext::address(reported.recipient.address.as_str(), global);
    exact(out, "Final-Recipient", &address, global);
    let action = match kind {
        Kind::Failed => "failed",
        Kind::Delayed => "delayed",
        Kind::Relayed => "relayed",
    };
    field(out, "Action", action, global);
    field(out, "Status", &status(reported, kind).to_string(), global);
    // Only if the server answered (RFC 3464 section 2.3.5).
    if let Some(remote) = reported.remote.filter(|_| is_smtp_reply(reported.reply)) {
        field(out, "Remote-MTA", &format!("dns; {remote}"), global);
    }
    if !reported.reply.is_empty() {
        let diagnostic = if is_smtp_reply(reported.reply) {
            format!("smtp; {}", reported.reply)
        } else {
            format!("X-Holdfast; {}", reported.reply)
        };
        field(out, "Diagnostic-Code", &diagnostic, global);
    }
    if let Some(at) = reported.last_attempt {
        field(out, "Last-Attempt-Date", &at.rfc5322(), global);
    }
    if let Some(until) = reported.will_retry_until.filter(|_| kind == Kind::Delayed) {
        field(out, "Will-Retry-Until", &until.rfc5322(), global);
    }
}

/// The enhanced status code at the beginning of the reply, from the primary or the cluster.
fn enhanced_status(reply: &str) -> Option<Status> {
    Status::leading(if is_smtp_reply(reply) {
        reply.get(4..).unwrap_or_default()
    } else {
        reply
    })
}

/// The enhanced status code: from the primary's answer if it has one, otherwise the cluster's own.
fn status(reported: &Reported<'_>, kind: Kind) -> Status {
    let reply = reported.reply;
    let of_class = |class| enhanced_status(reply).filter(|status| status.class == class);
    let is_deferral = kind == Kind::Delayed && reply.starts_with('4') && is_smtp_reply(reply);
    match reported.why {
        // RFC 3463 section 3.5: "X.4.7 Delivery time expired".
        Why::Expired => of_class(5).unwrap_or(Status::new(4, 4, 7)),
        Why::Refused | Why::Returned => of_class(5).unwrap_or(Status::new(5, 0, 0)),
        Why::Relayed => of_class(2).unwrap_or(Status::new(2, 0, 0)),
        Why::Delayed if is_deferral => of_class(4).unwrap_or(Status::new(4, 0, 0)),
        // A refusal that does not count yet.
        Why::Delayed if reply.starts_with('5') => Status::new(4, 0, 0),
        // "X.4.1 No answer from host".
        Why::Delayed => of_class(4).unwrap_or(Status::new(4, 4, 1)),
    }
}

fn is_smtp_reply(reply: &str) -> bool {
    let bytes = reply.as_bytes();
    bytes.len() >= 3
        && matches!(bytes[0], b'2'..=b'5')
        && bytes[1..3].iter().all(u8::is_ascii_digit)
        && bytes.get(3).is_none_or(|byte| matches!(byte, b' ' | b'-'))
}

/// Writes a folded field of free text, without control characters. Unless `global`, non-ASCII becomes `?`.
fn field(out: &mut String, name: &str, value: &str, global: bool) {
    let sendable: String = value
        .chars()
        .map(|c| if c.is_ascii() || global { c } else { '?' })
        .collect();
    let mut line = format!("{name}:");
    for word in words(&sendable) {
        if line.len() + 1 + word.len() > LINE_BYTES_MAX && line.len() > name.len() + 1 {
            out.push_str(&line);
            out.push_str("\r\n");
            line.clear();
        }
        line.push(' ');
        line.push_str(word);
    }
    out.push_str(&line);
    out.push_str("\r\n");
}

/// Writes an address or an id verbatim. Folding or truncation would name something else, so a value
/// that fits in no line is left out. Every accepted address fits.
fn exact(out: &mut String, name: &str, value: &str, global: bool) {
    let sendable = |c: char| !c.is_control() && (c.is_ascii() || global);
    let line = format!("{name}: {value}");
    if line.len() <= ANY_LINE_BYTES_MAX && value.chars().all(sendable) {
        out.push_str(&line);
        out.push_str("\r\n");
    }
}

/// The words of a text from outside, which may contain any character.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ' ' || c.is_control())
        .flat_map(|mut rest| {
            std::iter::from_fn(move || {
                let (word, behind) = rest.split_at(rest.floor_char_boundary(WORD_BYTES_MAX));
                rest = behind;
                Some(word).filter(|word| !word.is_empty())
            })
        })
}
