//! Turns the events of a trace into messages, each with the whereabouts of its recipients.
//!
//! The ledger is asked first. The history adds what no list has: rejected mail, and mail that was delivered at once.

use std::collections::{BTreeMap, HashMap};

use holdfast_ledger::{Cause, State};
use holdfast_mail::{MessageId, Timestamp};
use holdfast_operations::whereabouts::{Message, Reason, Recipient};
use holdfast_report_proto::Traced;

/// A message, or an attempt to send one.
#[derive(Debug, Default)]
pub struct Case {
    /// `None`: the mail was rejected before it got an id.
    pub id: Option<MessageId>,
    pub at: Timestamp,
    /// `None`: no record has it. Empty: `<>`.
    pub sender: Option<String>,
    /// By address. A rejected sender has one recipient with an empty address.
    pub recipients: BTreeMap<String, Recipient>,
}

/// What the history alone says. The events and the cases are in the order of their time.
pub fn cases(story: &[Traced]) -> Vec<Case> {
    let mut cases = Vec::new();
    let mut positions = HashMap::new();
    for event in story {
        let id = event.id.parse::<MessageId>().ok();
        let position = match id {
            Some(id) => *positions.entry(id).or_insert(cases.len()),
            None if outcome(event).is_some() => cases.len(),
            None => continue,
        };
        if position == cases.len() {
            let at = Timestamp(event.at_ms);
            cases.push(Case {
                id,
                at,
                ..Case::default()
            });
        }
        cases[position].add_event(event);
    }
    cases
}

impl Case {
    /// What the ledger knows replaces what the history says.
    pub fn add_state(&mut self, message: Message) {
        self.at = message.received_at;
        self.sender = Some(message.sender);
        for to in message.recipients {
            let is_listed = to.ended_at.is_some() || to.state.is_some_and(|it| !it.is_finished());
            let known = self.recipients.entry(to.address.clone()).or_default();
            if is_listed || known.state.is_none() {
                *known = to;
            }
        }
    }

    fn add_event(&mut self, event: &Traced) {
        if self.sender.is_none() {
            let of_notification = (event.kind == "notified").then(String::new);
            self.sender = event.from.clone().or(of_notification);
        }
        for address in &event.to {
            let unlisted = || Recipient::of_event(address, None, Reason::Unlisted, None, "");
            let to = self
                .recipients
                .entry(address.clone())
                .or_insert_with(unlisted);
            // A fate does not repeat the reply that has led to it.
            if to.state.is_none() && matches!(event.kind.as_str(), "rejected" | "deferred") {
                to.reply = crate::plain(&event.text);
            }
        }
        let Some((state, reason)) = outcome(event) else {
            return;
        };
        let addresses = match &event.to[..] {
            [] if self.recipients.is_empty() => vec![String::new()],
            [] => self.recipients.keys().cloned().collect(),
            named => named.to_vec(),
        };
        for address in addresses {
            let to = self.recipients.entry(address.clone()).or_default();
            let (reason, reply) = match reason {
                Reason::Failed(cause, _) => {
                    (Reason::of_failure(cause, &to.reply), to.reply.as_str())
                }
                _ if event.fate.is_empty() => (reason, event.text.as_str()),
                _ => (reason, ""),
            };
            *to = Recipient::of_event(&address, state, reason, Some(Timestamp(event.at_ms)), reply);
        }
    }
}

/// How the event ends its recipients. `None`: it does not, like a check of the sender, or a person who reads.
fn outcome(event: &Traced) -> Option<(Option<State>, Reason)> {
    let fate = State::named(&event.fate);
    let causes = [Cause::Refused, Cause::Expired, Cause::ByHand];
    if let Some(cause) = causes.into_iter().find(|it| it.word() == event.cause) {
        return Some((fate, Reason::Failed(cause, None)));
    }
    Some(match event.kind.as_str() {
        _ if fate == Some(State::Discarded) => (fate, Reason::Discarded),
        "delivered" => (Some(State::Delivered), Reason::Delivered),
        "passed" => (Some(State::Delivered), Reason::Passed),
        // Notifications have no fates.
        "given_up" | "expired" | "dropped" => (None, Reason::Undelivered),
        // This stored kind means our own port, and its text is the reply.
        "refused" => (
            None,
            Reason::Rejected {
                is_final: event.text.starts_with('5'),
            },
        ),
        "broken_off" | "cancelled" => (None, Reason::Incomplete),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use holdfast_operations::whereabouts::Reader;

    use super::*;

    #[test]
    fn a_case_has_its_addresses_and_its_outcome_whatever_its_first_and_last_events_are() {
        let event = |kind: &str, to: &[&str], text: &str| Traced {
            id: MessageId(7).to_string(),
            kind: kind.to_owned(),
            to: to.iter().map(|to| (*to).to_owned()).collect(),
            text: text.to_owned(),
            ..Traced::default()
        };
        let story = [
            event("checked", &[], ""),
            Traced {
                from: Some("ann".to_owned()),
                ..event("accepted", &["a", "b", "c"], "")
            },
            Traced {
                id: String::new(),
                ..event("link_made", &["a"], "")
            },
            event("delivered", &["a"], "250 ok"),
            event("rejected", &["b"], "550 5.1.1 no such user"),
            Traced {
                fate: "bounced".to_owned(),
                cause: "refused".to_owned(),
                ..event("given_up", &["b"], "")
            },
            event("read", &[], ""),
            Traced {
                id: String::new(),
                ..event("refused", &[], "451 4.3.0 later")
            },
        ];
        let cases = cases(&story);
        assert_eq!(cases[0].sender.as_deref(), Some("ann"));
        let all = cases.iter().flat_map(|case| case.recipients.values());
        assert_eq!(
            Vec::from_iter(all.map(|to| to.says(Reader::Operator, Timestamp(60_000)).sentence)),
            [
                "Delivered 1 minute ago.",
                "Bounced 1 minute ago, because the receiving server does not know the mailbox.",
                "Not queued, and its outcome is not listed.",
                "Rejected temporarily 1 minute ago, so it is still with the sender.",
            ]
        );
    }
}
