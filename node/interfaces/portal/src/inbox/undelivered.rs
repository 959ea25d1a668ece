//! Counts an inbox's received mail that is not in the mailbox on the company's server.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::{KvError, Seq, State, query};
use holdfast_mail::readable::{count, grouped};
use tokio::time::Instant;

use super::{Visitor, list, sent};
use crate::Portal;
use crate::reading::arrival::label;

/// The parameter `show` of the list that has only this mail.
pub(super) const SHOW: &str = "undelivered";

pub(super) const STATES: [State; 4] = [
    State::Queued,
    State::Refused,
    State::Bounced,
    State::Dropped,
];

/// The limits of the count behind the first page. An open list counts again at each refresh.
const OLDER_MAX: usize = 150;
const TIME_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Undelivered {
    messages: BTreeMap<State, u64>,
    /// The oldest mail was not looked at.
    is_partial: bool,
}

impl Undelivered {
    /// Counts a message once, by the first of its states that is not a delivery.
    pub(super) fn add(&mut self, states: impl IntoIterator<Item = State>) {
        if let Some(state) = states.into_iter().find(|it| STATES.contains(it)) {
            *self.messages.entry(state).or_default() += 1;
        }
    }

    /// Adds the mail behind the first page.
    pub(super) async fn add_older(
        &mut self,
        portal: &Portal,
        visitor: &Visitor,
        before: Seq,
    ) -> Result<(), KvError> {
        // Bounced and dropped mail is in one table with all delivered mail, which takes long to pass over.
        let mut has_ended_mail = false;
        for (domain, _) in visitor.domains() {
            let finished = query::finished_counts(&portal.cluster.view(), domain)?;
            has_ended_mail |= finished.bounced + finished.dropped > 0;
        }
        let mut states = STATES.to_vec();
        states.retain(|state| has_ended_mail || !state.is_finished());
        let until = Instant::now() + TIME_MAX;
        let older =
            list::newest_in(portal, visitor, &states, Some(before), OLDER_MAX, until).await?;
        self.is_partial = older.next.is_some();
        for row in &older.rows {
            if !sent::is_only_sent(&portal.cluster.view(), visitor, row)? {
                self.add([row.state]);
            }
        }
        Ok(())
    }

    /// Whether all mail was looked at, and is delivered.
    pub(super) fn is_none(&self) -> bool {
        self.messages.is_empty() && !self.is_partial
    }

    /// Whether some of the mail will not arrive by itself.
    pub(super) fn has_failures(&self) -> bool {
        self.messages.keys().any(|state| *state != State::Queued)
    }

    /// `None`: no such mail was found.
    pub(super) fn sentence(&self) -> Option<String> {
        let all: u64 = self.messages.values().sum();
        let at_least = if self.is_partial { "at least " } else { "" };
        let messages = count(all, "message");
        let part = |(state, messages): (&State, &u64)| {
            format!("{} {}", grouped(*messages), label(*state).to_lowercase())
        };
        let parts = Vec::from_iter(self.messages.iter().map(part)).join(", ");
        (all > 0).then(|| {
            if self.has_failures() {
                format!("Not in your mailbox: {at_least}{messages} ({parts}).")
            } else {
                format!("Not in your mailbox yet: {at_least}{messages}.")
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_counts_once_and_a_partial_count_promises_nothing() {
        let mut found = Undelivered::default();
        found.add([State::Delivered]);
        assert!(found.is_none() && found.sentence().is_none());
        found.is_partial = true;
        assert!(!found.is_none());
        found.add([State::Queued, State::Refused]);
        found.add([State::Delivered, State::Bounced]);
        assert_eq!(
            found.sentence().unwrap(),
            "Not in your mailbox: at least 2 messages (1 waiting, 1 bounced)."
        );
    }
}
