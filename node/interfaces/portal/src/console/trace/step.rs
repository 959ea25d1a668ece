//! The events of one message, as sentences.

use holdfast_mail::Timestamp;
use holdfast_mail::address::to_unicode;
use holdfast_mail::readable::bytes;
use holdfast_operations::whereabouts;
use holdfast_reports::{Traced, plain, trace};

use crate::console::page::capital;

pub(super) struct Step {
    pub(super) at: Timestamp,
    /// Empty: the event belongs to the whole cluster.
    pub(super) node: String,
    pub(super) colour: &'static str,
    pub(super) text: String,
    pub(super) reply: String,
}

/// The event as a sentence, and the technical text that belongs to it.
fn words(event: &Traced) -> (String, String) {
    if let Some(sentence) = own_sentence(event) {
        return (sentence, plain(&event.text));
    }
    let mut event = event.clone();
    let names = event
        .to
        .iter_mut()
        .chain(&mut event.from)
        .chain([&mut event.domain]);
    names.for_each(|name| *name = to_unicode(name).into_owned());
    let meaning = match event.kind.as_str() {
        _ if !event.fate.is_empty() => None,
        "away" => Some(format!(
            "it {}",
            whereabouts::why_down(holdfast_mail::Unreached::from_text(&event.text))
        )),
        "deferred" | "rejected" => Some(format!(
            "the server {}",
            whereabouts::what_reply_means(&event.text)
        )),
        "accepted" | "delivered" | "passed" | "in_doubt" => Some(String::new()),
        _ => None,
    };
    let reply = meaning.map(|meaning| std::mem::replace(&mut event.text, meaning));
    let sentence = capital(&plain(&trace::words(&event, &bytes(event.bytes))));
    (sentence, plain(&reply.unwrap_or_default()))
}

/// For the events that `mail trace` shows as a keyword.
fn own_sentence(event: &Traced) -> Option<String> {
    let done = match event.kind.as_str() {
        _ if !event.fate.is_empty() => return None,
        "checked" => return Some("The message was checked on arrival".to_owned()),
        "completed" => return Some("No recipient is pending any more".to_owned()),
        _ if event.by.is_empty() => return None,
        "hold" => "Put on hold",
        "release" => "Released",
        "delete" => "Deleted",
        "undelete" => "Restored",
        "requeue" | "redeliver" => "Queued again",
        "bounce" => "Bounced to the sender",
        "discard" => "Discarded",
        "dismiss" => "Its alert was dismissed",
        "purge" => "Permanently removed",
        _ => return None,
    };
    Some(format!("{done} by {}", plain(&event.by)))
}

pub(super) fn step(event: &Traced) -> Step {
    let kind = if event.fate.is_empty() {
        &event.kind
    } else {
        &event.fate
    };
    let (text, reply) = words(event);
    Step {
        at: Timestamp(event.at_ms),
        node: event.node.clone(),
        colour: match kind.as_str() {
            "accepted" | "delivered" | "passed" | "back" | "completed" => "green",
            "queued" | "deferred" | "away" | "kept" | "delayed" | "in_doubt" => "yellow",
            "refused" | "rejected" | "given_up" | "expired" | "bounced" | "dropped" => "red",
            _ => "grey",
        },
        text,
        reply,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_names_domains_as_people_write_them() {
        let event = Traced {
            kind: "kept".to_owned(),
            to: vec!["joe@xn--mller-kva.test".to_owned()],
            ..Traced::default()
        };
        assert_eq!(step(&event).text, "Kept for joe@müller.test");
    }
}
