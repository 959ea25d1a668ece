//! Selects mail by its state, its envelope and its description. Lists and actions select alike.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_ledger::query::{self, EnvelopeHead};
use holdfast_ledger::{Ended, KvError, KvRead, State};
use holdfast_mail::address::has_part;
use holdfast_mail::typed::AddressPattern;
use holdfast_mail::{Domain, Network, Timestamp};

use super::words::Text;
use super::{MailDescription, MailRow, Stage};

/// An empty text, `None` and zero are no condition.
#[derive(Clone, Debug, Default)]
pub struct MailFilter {
    /// Empty: the open states. Finished mail is listed only on request.
    pub states: Vec<State>,
    /// The reverse-path.
    pub from: AddressPattern,
    /// A recipient of the envelope.
    pub to: AddressPattern,
    pub description: MailDescription,
    /// The operator who searches may see subjects. [`super::Search::for_operator`] reads this.
    pub with_subject: bool,
    /// The client's address is in this network. Finished mail has an address only while its content is kept.
    pub client: Option<Network>,
    /// The mail is for one of these domains.
    pub domains: Option<Arc<BTreeSet<Domain>>>,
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

/// Whether the address matches. A domain includes its subdomains, except those that the cluster has as domains.
pub fn address_fits(
    view: &dyn KvRead,
    pattern: &AddressPattern,
    address: &str,
) -> Result<bool, KvError> {
    pattern.matches_unless(address, |name| Ok(query::domain(view, name)?.is_some()))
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
            || !self.description.is_empty()
            || self.client.is_some()
            || self.received_before.or(self.received_after).is_some()
            || self.larger_than > 0
            || self.smaller_than.is_some()
    }

    pub(super) fn has_domain(&self, domain: &Domain) -> bool {
        self.domains.as_ref().is_none_or(|it| it.contains(domain))
    }

    pub(super) fn fits(&self, view: &dyn KvRead, row: &MailRow) -> Result<bool, KvError> {
        let fits_stage = match &row.stage {
            Stage::Open(entry) => has(&entry.last_reply, &self.reply),
            Stage::Notification(report) => has(&report.last_reply, &self.reply),
            Stage::Finished { .. } => row.fates().any(|to| self.fits_fate(to)),
        };
        Ok(fits_stage
            && self.selected_states().contains(&row.state)
            && self.has_domain(&row.domain)
            && self.fits_time_and_size(row.received_at, row.bytes)
            && address_fits(view, &self.from, &row.sender)?
            && self.has_recipient(view, row)?
            && (self.description.fits(row.id, || row.text())
                || self.description.may_fit_whole_header(row))
            && self.has_client(view, row)?)
    }

    /// If this returns false, no row of the message fits.
    pub(super) fn may_fit(&self, head: &EnvelopeHead) -> bool {
        let recipients = || head.recipients.iter().map(String::as_str);
        let text =
            || Text::new(head.summary.as_deref(), recipients()).with_sender(&head.reverse_path);
        self.fits_time_and_size(head.received_at, head.len)
            && self.from.matches(&head.reverse_path)
            && recipients().any(|address| self.names_recipient(address))
            && self.client.is_none_or(|it| is_in(it, &head.client))
            && self.description.fits(head.id, text)
    }

    fn fits_fate(&self, to: &Ended) -> bool {
        self.ended_after.is_none_or(|after| to.at >= after)
            && self.ended_before.is_none_or(|before| to.at < before)
            && (!self.only_missed || to.is_missed())
            && has(&to.reply, &self.reply)
    }

    fn fits_time_and_size(&self, at: Timestamp, bytes: u64) -> bool {
        self.received_before.is_none_or(|before| at < before)
            && self.received_after.is_none_or(|after| at >= after)
            && bytes >= self.larger_than
            && self.smaller_than.is_none_or(|most| bytes < most)
    }

    fn has_recipient(&self, view: &dyn KvRead, row: &MailRow) -> Result<bool, KvError> {
        for address in row.addresses() {
            if address_fits(view, &self.to, address)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn has_client(&self, view: &dyn KvRead, row: &MailRow) -> Result<bool, KvError> {
        let Some(network) = self.client else {
            return Ok(true);
        };
        Ok(query::envelope(view, row.id)?.is_some_and(|it| is_in(network, &it.client)))
    }

    pub(crate) fn names_recipient(&self, address: &str) -> bool {
        self.to.matches(address)
    }
}

/// Mail that a node has written has no client.
fn is_in(network: Network, client: &str) -> bool {
    client.parse().is_ok_and(|it| network.contains(it))
}

fn has(text: &str, part: &str) -> bool {
    part.is_empty() || has_part(text, part)
}
