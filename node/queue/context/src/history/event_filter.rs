//! Decides which events a search of the history has asked for.

use std::collections::BTreeSet;

use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_mail::MessageId;
use holdfast_mail::address::has_part;
use holdfast_mail::typed::AddressPattern;
use prost::Message;

use super::{REJECTED, is_reading, recipients_in};

pub(super) struct EventFilter<'a> {
    asked: &'a TraceRequest,
    messages: BTreeSet<MessageId>,
    from: AddressPattern,
    to: AddressPattern,
}

/// Some fields of a `TraceEvent`. Decoding them skips the others.
#[derive(Message)]
struct EventKeys {
    #[prost(bytes = "vec", tag = "3")]
    message: Vec<u8>,
    #[prost(string, tag = "9")]
    domain: String,
    #[prost(bytes = "vec", tag = "11")]
    other: Vec<u8>,
}

pub fn is_asked_for(asked: &TraceRequest, trace_event: &TraceEvent) -> bool {
    EventFilter::new(asked).matches(trace_event)
}

impl<'a> EventFilter<'a> {
    pub(super) fn new(asked: &'a TraceRequest) -> Self {
        let ids = asked.messages.iter();
        Self {
            asked,
            messages: ids.filter_map(|id| MessageId::from_bytes(id)).collect(),
            from: AddressPattern::new(&asked.from),
            to: AddressPattern::new(&asked.to),
        }
    }

    /// The search can begin at this time. A message has no event before the time in its id.
    pub(super) fn begins_ms(&self) -> u64 {
        let oldest = self.messages.first().map_or(0, |id| id.at().0);
        oldest.max(self.asked.since_ms)
    }

    /// If this returns false for an encoded event, that event does not match. It is much quicker than decoding it.
    pub(super) fn may_match(&self, frame: &[u8]) -> bool {
        if !self.messages.is_empty() {
            EventKeys::decode(frame)
                .is_ok_and(|it| self.names(&it.message) || self.names(&it.other))
        } else if !self.asked.domains.is_empty() {
            EventKeys::decode(frame)
                .is_ok_and(|it| it.message.is_empty() && self.asked.domains.contains(&it.domain))
        } else {
            true
        }
    }

    pub(super) fn matches(&self, event: &TraceEvent) -> bool {
        let asked = self.asked;
        let within =
            event.at_ms >= asked.since_ms && (asked.until_ms == 0 || event.at_ms < asked.until_ms);
        if !asked.readings_of.is_empty() {
            return within && is_reading(event) && event.domain == asked.readings_of;
        }
        if !asked.rejected_for.is_empty() {
            return within && is_rejection_with(event, &asked.rejected_for, &asked.words);
        }
        if !asked.domains.is_empty() {
            let is_about_primary = event.message.is_empty() && !is_reading(event);
            return within && is_about_primary && asked.domains.contains(&event.domain);
        }
        within
            && (asked.messages.is_empty() || self.names(&event.message) || self.names(&event.other))
            && (self.from.is_empty() || event.from.iter().any(|from| self.from.matches(from)))
            && (self.to.is_empty() || event.to.iter().any(|to| self.to.matches(to)))
            && (asked.client.is_empty() || event.client == asked.client)
            && (asked.header_id.is_empty() || event.header_id == asked.header_id)
    }

    fn names(&self, id: &[u8]) -> bool {
        MessageId::from_bytes(id).is_some_and(|id| self.messages.contains(&id))
    }
}

/// Recipients in other domains match no word. The domain's own sent mail is left out: it can have blind copies.
fn is_rejection_with(trace_event: &TraceEvent, domain: &str, words: &[String]) -> bool {
    let recipients = recipients_in(trace_event, domain);
    let has = |word: &String| {
        (trace_event.from.iter().chain(recipients.clone())).any(|it| has_part(it, word))
    };
    trace_event.kind == REJECTED
        && trace_event.sent_by != domain
        && recipients.clone().next().is_some()
        && words.iter().all(has)
}
