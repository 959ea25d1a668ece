//! Filters judge mail that arrives: DNS blocklists by the client's address, and rspamd by the content.
//!
//! They are asked only about mail for domains that want it (`--filter`), never about mail that customers submit.
//! Nor are they asked about a client or an authenticated sender that the sender list allows.
//!
//! | | the primary is up | the primary is down |
//! |---|---|---|
//! | spam | 451: the sender goes to the primary, which judges | marked, or rejected, as the domain's policy says |
//! | to be marked or greylisted, says rspamd | the same | marked |
//!
//! With `--while-up pass`, no filter is asked while the primary is up: it judges in the sender's own session.
//!
//! A sender that keeps retrying probably cannot reach the primary (`deferred/mod.rs`). Its mail is marked.
//!
//! A filter that does not answer within a few seconds is ignored (`availability.rs`), and the mail is accepted.

mod availability;
mod blocklist;
pub(crate) mod content_copy;
mod rspamd;
pub mod session;

use blocklist::AskedList;
use rspamd::Rspamd;

#[derive(Default)]
pub struct Filters {
    blocklists: Vec<AskedList>,
    rspamd: Option<Rspamd>,
}

impl Filters {
    pub fn new(settings: &holdfast_config::Filters) -> Self {
        Self {
            blocklists: settings.blocklists().map(AskedList::new).collect(),
            rspamd: settings
                .rspamd
                .as_deref()
                .map(|address| Rspamd::new(address, settings)),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.blocklists.is_empty() && self.rspamd.is_none()
    }
}
