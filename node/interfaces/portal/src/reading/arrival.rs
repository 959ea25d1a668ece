//! Whether a message that an inbox has received is in the mailbox on the company's server, for the list and the page.

use holdfast_ledger::{KvError, KvRead, State};
use holdfast_mail::Timestamp;
use holdfast_mail::address::to_unicode;
use holdfast_message::shown;
use holdfast_operations::mail_search::{MailRow, Rights};
use holdfast_operations::whereabouts::{Reader, Says, locate_in_inbox};

use crate::domain_status::copies::Copies;
use crate::inbox::Visitor;

/// The inbox's addresses that a message has in one state.
pub(crate) struct Arrival {
    pub(crate) state: State,
    /// The first of them. Empty: the message has no address of the inbox in another state.
    pub(crate) address: String,
    pub(crate) says: Says,
    /// The message does not simply wait for the server's return, so its row gives the reason.
    pub(crate) is_trouble: bool,
}

impl Arrival {
    /// The arrivals of the row's message in all domains of the inbox, in the order of their states.
    pub(crate) fn read(
        view: &dyn KvRead,
        copies: &Copies,
        visitor: &Visitor,
        row: &MailRow,
        now: Timestamp,
    ) -> Result<Vec<Self>, KvError> {
        let mut own = Vec::new();
        for (domain, inbox) in visitor.domains() {
            let rights = Rights::inbox(domain, inbox);
            own.extend(locate_in_inbox(view, &rights, (domain, row.seq), now)?);
        }
        own.sort_by_key(|to| to.state);
        own.dedup_by_key(|to| to.state);
        let has_several = own.len() > 1;
        let arrivals = copies
            .with_attempts(row.id, own)
            .into_iter()
            .filter_map(|to| {
                let state = to.state?;
                Some(Self {
                    state,
                    address: shown(&to_unicode(if has_several { &to.address } else { "" })),
                    says: to.says(Reader::Employee, now),
                    is_trouble: to.is_deferred()
                        || !matches!(state, State::Queued | State::Delivered),
                })
            });
        Ok(arrivals.collect())
    }

    pub(crate) fn label(&self) -> &'static str {
        label(self.state)
    }
}

/// A state in the words of an inbox.
pub(crate) fn label(state: State) -> &'static str {
    match state {
        State::Queued => "Waiting",
        State::Delivered => "In your mailbox",
        State::Refused => "Refused",
        State::Bounced => "Bounced",
        State::Dropped | State::OnHold | State::Deleted | State::Discarded => "Not delivered",
    }
}
