//! Selects mail by its state and its envelope.

use holdfast_ledger::{Ended, State};
use holdfast_mail::address::{has_part, is_same_address};
use holdfast_mail::{Address, Timestamp};

use super::{MailRow, Stage};

/// An empty text, `None` and zero are no condition.
#[derive(Clone, Debug, Default)]
pub struct MailFilter {
    /// Empty: the open states. Finished mail is listed only on request.
    pub states: Vec<State>,
    /// Part of the reverse-path, case-insensitive.
    pub from: String,
    /// Part of a recipient's address, case-insensitive.
    pub to: String,
    /// A complete address in `from` or `to` matches only that address. Each action sets this.
    pub is_exact: bool,
    pub received_before: Option<Timestamp>,
    pub received_after: Option<Timestamp>,
    /// A size in bytes.
    pub larger_than: u64,
    /// A size in bytes.
    pub smaller_than: Option<u64>,
    /// Part of the primary's last reply, case-insensitive.
    pub reply: String,
    /// For finished mail: it got its fate at this time or later.
    pub ended_after: Option<Timestamp>,
    /// For finished mail: it got its fate before this time.
    pub ended_before: Option<Timestamp>,
    /// For finished mail: it expired without a notification, and is not dismissed.
    pub only_missed: bool,
}

/// All states, in the order of their lists.
pub fn all_states() -> impl Iterator<Item = State> {
    State::OPEN.into_iter().chain(State::FINISHED)
}

/// An unknown word is an error: with a default, a person could delete mail from the wrong list.
pub fn parse_state(word: &str) -> Result<State, String> {
    let named = all_states().find(|state| state.word().eq_ignore_ascii_case(word));
    named.ok_or_else(|| {
        let words = Vec::from_iter(all_states().map(State::word)).join(", ");
        format!("`state` must be one of {words}, not {word:?}")
    })
}

impl MailFilter {
    pub fn in_states(states: impl IntoIterator<Item = State>) -> Self {
        Self {
            states: states.into_iter().collect(),
            ..Self::default()
        }
    }

    pub fn has_finished_states(&self) -> bool {
        self.states.iter().any(|state| state.is_finished())
    }

    pub(super) fn has_open_states(&self) -> bool {
        self.selected_states().iter().any(|it| !it.is_finished())
    }

    pub(super) fn selected_states(&self) -> &[State] {
        match &self.states[..] {
            [] => &State::OPEN,
            states => states,
        }
    }

    pub(super) fn has_envelope_condition(&self) -> bool {
        !self.from.is_empty()
            || !self.to.is_empty()
            || self.received_before.or(self.received_after).is_some()
            || self.larger_than > 0
            || self.smaller_than.is_some()
    }

    pub(crate) fn fits(&self, row: &MailRow) -> bool {
        let fits_stage = match &row.stage {
            Stage::Open(entry) => has(&entry.last_reply, &self.reply),
            Stage::Notification(report) => has(&report.last_reply, &self.reply),
            Stage::Finished { .. } => row.fates().any(|to| self.fits_fate(to)),
        };
        fits_stage
            && self.selected_states().contains(&row.state)
            && self.fits_envelope(&row.sender, row.received_at, row.bytes, row.addresses())
    }

    fn fits_fate(&self, to: &Ended) -> bool {
        self.ended_after.is_none_or(|after| to.at >= after)
            && self.ended_before.is_none_or(|before| to.at < before)
            && (!self.only_missed || to.is_missed())
            && has(&to.reply, &self.reply)
    }

    pub(super) fn fits_envelope<'a>(
        &self,
        from: &str,
        at: Timestamp,
        bytes: u64,
        mut recipients: impl Iterator<Item = &'a str>,
    ) -> bool {
        self.matches(from, &self.from)
            && recipients.any(|address| self.names_recipient(address))
            && self.received_before.is_none_or(|before| at < before)
            && self.received_after.is_none_or(|after| at >= after)
            && bytes >= self.larger_than
            && self.smaller_than.is_none_or(|most| bytes < most)
    }

    pub(crate) fn names_recipient(&self, address: &str) -> bool {
        self.matches(address, &self.to)
    }

    fn matches(&self, address: &str, pattern: &str) -> bool {
        if !has(address, pattern) {
            return false;
        }
        let complete = self
            .is_exact
            .then(|| Address::parse(pattern, true).ok())
            .flatten();
        match complete.as_ref().and_then(Address::domain) {
            None => true,
            Some(domain) if domain.as_str().contains('.') => is_same_address(address, pattern),
            // `root@localhost` is complete, and `ann@example` is a beginning. Neither means a longer name.
            Some(_) => address.to_lowercase().starts_with(&pattern.to_lowercase()),
        }
    }
}

fn has(text: &str, part: &str) -> bool {
    part.is_empty() || has_part(text, part)
}
