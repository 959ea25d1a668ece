//! The first MIME part of a notification: what happened, and what to do, in plain words.

use super::returned::quoted_printable;
use super::{Kind, Report, Reported, Why, enhanced_status, is_smtp_reply, words};
use crate::readable::span_in_words;

/// Recipients that are named one by one. The second part has all of them.
const NAMED_MAX: usize = 50;

/// Bytes of a line of prose.
const PROSE_BYTES_MAX: usize = 72;

pub(super) fn write(report: &Report<'_>, out: &mut String) {
    let mut text = String::new();
    for reported in report.recipients.iter().take(NAMED_MAX) {
        explain_recipient(report, reported, &mut text);
    }
    if report.recipients.len() > NAMED_MAX {
        let more = format!(
            "and for {} more recipients; see below.",
            report.recipients.len() - NAMED_MAX
        );
        prose(&more, &mut text);
    }
    let end = match report.kind {
        Kind::Failed => "There will be no further attempt for the recipients named above.",
        Kind::Delayed if report.recipients.iter().any(|it| it.reply.starts_with('5')) => {
            "Please check the address. If it is right, you need not do anything."
        }
        Kind::Delayed => "You need not do anything. Do not send the message again.",
        Kind::Relayed => {
            "You asked for this notice. The servers named above do not report when a message reaches its \
             mailbox, so no other notice follows."
        }
    };
    if report.original.account.is_some() {
        prose(
            &format!(
                "{end} You sent it through {}, which wrote this notice.",
                report.reporting
            ),
            &mut text,
        );
    } else {
        closing(end, report.reporting, &mut text);
    }
    part(text, out);
}

/// Appends the last paragraph, which names the server that has written the notification.
pub(super) fn closing(end: &str, reporting: &str, out: &mut String) {
    let end = format!(
        "{end} The backup mail server {reporting} sent this notice. It keeps mail while the recipient's own \
         mail server is down."
    );
    prose(&end, out);
}

/// Writes `text` as a 7-bit MIME part with its header fields.
pub(super) fn part(text: String, out: &mut String) {
    let (charset, encoding, text) = if text.is_ascii() {
        ("us-ascii", "7bit", text)
    } else {
        (
            "utf-8",
            "quoted-printable",
            quoted_printable(text.as_bytes()),
        )
    };
    out.push_str(&format!(
        "Content-Type: text/plain; charset={charset}\r\n\
         Content-Description: For people\r\n\
         Content-Transfer-Encoding: {encoding}\r\n\r\n{text}"
    ));
}

fn explain_recipient(report: &Report<'_>, reported: &Reported<'_>, out: &mut String) {
    let address = reported.recipient.address.to_unicode();
    let server = reported.remote.unwrap_or("the recipient's mail server");
    let age = span_in_words(report.at.since(report.original.received_at));
    let domain = reported
        .recipient
        .address
        .domain()
        .map_or("that domain".into(), |d| d.to_unicode());
    out.push_str(match report.kind {
        Kind::Failed => "Your message could not be delivered to\r\n\r\n",
        Kind::Delayed => "Your message has not been delivered yet to\r\n\r\n",
        Kind::Relayed => "Your message was relayed to the mail server of\r\n\r\n",
    });
    out.push_str(&format!("    {address}\r\n\r\n"));
    let has_answered = is_smtp_reply(reported.reply);
    let why = match reported.why {
        Why::Refused if has_answered || reported.reply.is_empty() => {
            format!("because {server} refused it.")
        }
        Why::Refused => format!("because it cannot be sent to {server}."),
        Why::Relayed => format!("{server} has taken it."),
        Why::Expired => format!(
            "because the mail server of {domain} did not take it for {age}, which is as long as \
             mail for {domain} is kept."
        ),
        Why::Returned => format!("because the people who run the mail of {domain} returned it."),
        Why::Delayed => format!(
            "because the mail server of {domain} has not taken it for {age}. It is kept safely \
             and tried again and again{}.",
            reported
                .will_retry_until
                .map_or(String::new(), |until| format!(
                    ", until {}",
                    until.rfc5322()
                ))
        ),
    };
    prose(&why, out);
    if !reported.reply.is_empty() {
        prose(
            &match reported.why {
                Why::Refused | Why::Relayed if has_answered => "It said:".to_owned(),
                Why::Refused => "The reason is:".to_owned(),
                _ if has_answered => format!("The last answer of {server} was:"),
                _ => "The last attempt ended with:".to_owned(),
            },
            out,
        );
        let reply = wrapped(reported.reply, "\r\n    ");
        out.push_str(&format!("    {reply}\r\n\r\n"));
    }
    if report.kind == Kind::Failed {
        prose(advice(reported), out);
    }
}

fn advice(reported: &Reported<'_>) -> &'static str {
    match (
        reported.why,
        enhanced_status(reported.reply).map(|s| (s.class, s.subject, s.detail)),
    ) {
        (Why::Expired, _) => {
            "What you can do: reach the recipient in another way, and send the message again \
             once their mail works."
        }
        (Why::Returned, _) => "What you can do: ask the recipient in another way where to send it.",
        (_, Some((5, 1, _))) => {
            "What you can do: check the address for a typing error, or ask the recipient for the \
             right one, and send the message again."
        }
        (_, Some((5, 2, 2))) => {
            "What you can do: the recipient's mailbox is full; tell them in another way, and send \
             the message again later."
        }
        (_, Some((5, 2 | 3, 3 | 4))) => {
            "What you can do: the message is too large for this recipient; send it without \
             attachments, or in parts."
        }
        (_, Some((5, 6, 7))) => {
            "What you can do: send the message from an address in plain letters (a to z), to such an \
             address, or reach the recipient in another way."
        }
        (_, Some((5, 6, 9))) => {
            "What you can do: write the subject and all names in plain letters (a to z), and send the \
             message again."
        }
        (_, Some((5, 7, _))) => {
            "What you can do: the recipient's mail server has a rule against this message; show \
             its answer to the recipient, or to your mail provider."
        }
        _ => {
            "What you can do: check the address; if it is right, show this answer to the \
             recipient, in another way, or to your mail provider."
        }
    }
}

/// Appends `text` as a wrapped paragraph.
pub(super) fn prose(text: &str, out: &mut String) {
    out.push_str(&wrapped(text, "\r\n"));
    out.push_str("\r\n\r\n");
}

pub(super) fn wrapped(text: &str, line_break: &str) -> String {
    let mut out = String::new();
    let mut column = 0;
    for word in words(text) {
        if column > 0 && column + 1 + word.len() > PROSE_BYTES_MAX {
            out.push_str(line_break);
            column = 0;
        }
        if column > 0 {
            out.push(' ');
            column += 1;
        }
        out.push_str(word);
        column += word.len();
    }
    out
}
