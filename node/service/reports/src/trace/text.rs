//! The history of a message in words.

use std::collections::BTreeMap;

use holdfast_mail::Timestamp;
use holdfast_mail::readable::count;
use holdfast_report_proto::{MailTraceReply, Traced};

use super::listed::QUEUED;
use crate::plain;

/// Says why a trace may be incomplete. `narrow` is the advice on how to ask for less.
pub fn gaps(reply: &MailTraceReply, narrow: &str) -> Vec<String> {
    let mut notes = Vec::new();
    for silent in &reply.silent {
        notes.push(format!(
            "{} did not answer, so its part of the history is missing: {}",
            silent.node,
            plain(&silent.why)
        ));
    }
    for left in &reply.left {
        let at = Timestamp(left.until_ms).minute();
        notes.push(match left.node.as_str() {
            "" => format!(
                "the cluster was restored at {at}, so the history of its former nodes is missing"
            ),
            node => {
                format!("{node} left the cluster at {at}, so its part of the history is missing")
            }
        });
    }
    let mut expired = BTreeMap::<_, Vec<&str>>::new();
    for gap in &reply.expired {
        let until = Timestamp(gap.until_ms).minute();
        expired.entry(until).or_default().push(&gap.node);
    }
    for (until, nodes) in expired {
        notes.push(format!(
            "the history before {until} is not kept on {}",
            nodes.join(", ")
        ));
    }
    if reply.is_queue_cut {
        let advice = "give a full sender or recipient, or use `holdfast mail list`";
        notes.push(format!(
            "the queue was searched only in part, so more mail may match: {advice}"
        ));
    }
    if reply.abridged > 0 {
        notes.push(format!(
            "only the matching events are shown of the oldest {}: {narrow}",
            count(reply.abridged, "message")
        ));
    }
    if !reply.cut.is_empty() {
        notes.push(format!(
            "{} has more than fits into one answer: {narrow}",
            reply.cut.join(", ")
        ));
    }
    if reply.lost > 0 {
        notes.push(format!(
            "{} could not be recorded since the nodes started, so the history may have gaps",
            count(reply.lost, "event")
        ));
    }
    notes
}

/// Describes the event in one line, without the Message-ID. `size` is `event.bytes`, formatted.
pub fn words(event: &Traced, size: &str) -> String {
    let from = match event.from.as_deref() {
        None => String::new(),
        Some("") => " from <>".to_owned(),
        Some(path) => format!(" from {path}"),
    };
    let recipients = |preposition: &str| match event.to.as_slice() {
        [] => String::new(),
        [only] => format!(" {preposition} {only}"),
        [first, rest @ ..] => format!(" {preposition} {first} and {} more", rest.len()),
    };
    let (to, for_whom) = (recipients("to"), recipients("for"));
    let labelled = |label: &str, value: &str| match value {
        "" => String::new(),
        _ => format!("{label} {value}"),
    };
    let client = labelled(", client", &event.client);
    let server = match event.primary.as_str() {
        "" => labelled(
            if event.to.is_empty() {
                " for"
            } else {
                " at the server of"
            },
            &event.domain,
        ),
        primary => format!(" at {primary}"),
    };
    let text = labelled(":", &event.text);
    match event.kind.as_str() {
        _ if !event.fate.is_empty() => format!("the message{to} was {}", event.text),
        "connected" => format!("connected: {}", event.client),
        "turned_away" => format!("connection rejected: {}{text}", event.client),
        "tls_failed" => format!("TLS handshake failed{client}{text}"),
        QUEUED => format!("still in the queue: received{from}{to}{client}, {size}"),
        "broken_off" => format!("not completed{from}{to}{client}{text}"),
        // The stored kinds are older than today's terms: `refused` is by our port, and `rejected` by the primary.
        "refused" => format!("rejected{from}{to}{client}{text}"),
        "accepted" => format!("accepted{from}{to}{client}, {size}{text}"),
        "passed" => format!("passed through{from}{to}{server}{client}{text}"),
        "cancelled" => {
            "cancelled: the sender was asked to try again, so this copy is never delivered".into()
        }
        "unanswered" => format!(
            "not answered{from}{to}{client}: the sender tries again, and the message may be delivered twice"
        ),
        // The server of any domain: a customer's primary, or one that a customer writes to.
        "away" => format!("no connection to the mail server of {}{text}", event.domain),
        "back" => format!(
            "the mail server of {} answers again at {}",
            event.domain, event.primary
        ),
        "delivered" => format!("delivered{to}{server}{text}"),
        "deferred" => format!("deferred{for_whom}{server}{text}"),
        "in_doubt" => format!("unconfirmed{for_whom}{server}, may have arrived{text}"),
        "rejected" => format!("refused{for_whom}{server}{text}"),
        "kept" => format!("kept{for_whom}{text}"),
        "given_up" => format!("not delivered{to}{text}"),
        "requeued" => format!("queued again{for_whom}{text}"),
        "expired" => format!("expired{for_whom}{text}"),
        "delayed" => format!("delayed{for_whom}{text}"),
        "notified" => format!("DSN about {}{to}{text}", event.other),
        "dropped" => format!("dropped{for_whom}{text}"),
        "completed" => "completed".into(),
        "read" => format!("read by {}{client}{text}", event.by),
        "link_made" => format!(
            "a sign-in link for the inbox{to} was created by {}",
            event.by
        ),
        "link_used" => format!("a sign-in link for the inbox{to} was used{client}"),
        "link_revoked" => format!(
            "a sign-in link for the inbox{to} was revoked by {}",
            event.by
        ),
        // A decision by a person, or an event of a later version.
        what if !event.by.is_empty() => format!("{what}{server}, by {}", event.by),
        what => format!("{what}{from}{to}{client}{server}{text}"),
    }
}
