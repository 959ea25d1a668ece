//! The lines of the log that name a message's sender and recipients, if `log.addresses` is on.
//!
//! They are made from the events of the history, so a feature cannot have one without the other. Clients and servers
//! choose these texts. Each is a field of its own, which the log quotes and escapes, so none can forge a line or a field.

use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_cluster_proto::TraceEvent;
use holdfast_mail::MessageId;

use crate::history::REJECTED;

/// More recipients get further lines. The journal breaks a line after 48 KiB, and a client must not choose how the
/// next one begins.
const RECIPIENTS_PER_LINE_MAX: usize = 20;
const TEXT_CHARS_MAX: usize = 500;

static IS_ON: AtomicBool = AtomicBool::new(false);

pub(super) fn set(is_on: bool) {
    IS_ON.store(is_on, Ordering::Relaxed);
}

pub(crate) fn log(event: &TraceEvent) {
    if IS_ON.load(Ordering::Relaxed) {
        write_lines(event);
    }
}

fn write_lines(event: &TraceEvent) {
    let Some(what) = what_happened(event) else {
        return;
    };
    let id = MessageId::from_bytes(&event.message);
    let from = event.from.as_deref().map(in_brackets);
    let mut parts = event.to.chunks(RECIPIENTS_PER_LINE_MAX);
    // A rejected sender has no recipients yet.
    let first = parts.next().unwrap_or_default();
    for part in [first].into_iter().chain(parts) {
        let to = Vec::from_iter(part.iter().map(|it| in_brackets(it))).join(",");
        tracing::info!(
            target: "mail",
            msg = id.map(tracing::field::display),
            from,
            to = non_empty(&to),
            client = non_empty(&event.client),
            server = non_empty(&event.primary),
            reply = non_empty(shortened(&event.text)),
            "{what}"
        );
    }
}

/// `None`: the event is not about a step of a message, or another event has told the same.
fn what_happened(event: &TraceEvent) -> Option<&str> {
    if event.from.is_none() && event.to.is_empty() {
        return None;
    }
    match (event.kind.as_str(), event.fate.as_str()) {
        // The stored kinds are older than today's terms: our port rejects, and a primary refuses.
        (REJECTED, "") => Some("rejected"),
        ("rejected", "") => Some("refused"),
        (kind @ ("accepted" | "passed" | "delivered" | "deferred" | "in_doubt"), "") => Some(kind),
        (_, "" | "delivered") => None,
        (_, fate) => Some(fate),
    }
}

fn in_brackets(address: &str) -> String {
    format!("<{}>", shortened(address))
}

fn shortened(text: &str) -> &str {
    let end = text.char_indices().nth(TEXT_CHARS_MAX);
    end.map_or(text, |(at, _)| &text[..at])
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn logged(kind: &str, from: &str, to: &[String], text: &str) -> String {
        let event = TraceEvent {
            kind: kind.into(),
            from: Some(from.into()),
            to: to.to_vec(),
            text: text.into(),
            ..TraceEvent::default()
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).without_time();
        let log = log.with_writer(Arc::new(file.reopen().unwrap())).finish();
        tracing::subscriber::with_default(log, || write_lines(&event));
        std::fs::read_to_string(file).unwrap()
    }

    #[test]
    fn an_address_or_a_reply_forges_neither_a_line_nor_a_field() {
        let to = ["\"a\" from=\"<ceo@b>\"@c.example".to_owned()];
        assert_eq!(
            logged(
                REJECTED,
                "x\r\n INFO mail: accepted",
                &to,
                "550 \u{1b}[2J\u{2028}"
            ),
            concat!(
                r#" INFO mail: rejected from="<x\r\n INFO mail: accepted>" "#,
                r#"to="<\"a\" from=\"<ceo@b>\"@c.example>" reply="550 \u{1b}[2J\u{2028}""#,
                "\n"
            )
        );
    }

    #[test]
    fn each_of_many_recipients_is_named_in_a_line_of_bounded_length() {
        let to = Vec::from_iter((0..1000).map(|at| format!("{at}.{}@a.example", "\\".repeat(240))));
        let lines = logged("accepted", "", &to, &"\u{1}".repeat(100_000));
        assert!(lines.lines().all(|it| it.len() < 16 << 10));
        assert!(lines.lines().all(|it| it.contains(r#"accepted from="<>""#)));
        assert_eq!(lines.matches("@a.example>").count(), 1000);
    }

    #[test]
    fn links_to_inboxes_are_not_logged() {
        assert_eq!(logged("link_made", "", &["ann@a.example".into()], ""), "");
    }
}
