//! Filters judge mail that arrives: DNS blocklists by the client's address, and rspamd by the content.
//!
//! They are asked only about mail for domains that want it (`--filter`), never about mail that customers submit.
//!
//! | | the primary is up | the primary is down |
//! |---|---|---|
//! | spam | 451: the sender goes to the primary, which judges | marked, or refused, as the domain's policy says |
//! | to be marked or greylisted, says rspamd | the same | marked |
//!
//! With `--while-up pass`, no filter is asked while the primary is up: it judges in the sender's own session.
//!
//! A sender that comes back again and again cannot reach the primary (`deferred/mod.rs`). Its mail is marked.
//!
//! A filter that does not answer has no say. It is asked within a few seconds, and is left alone for a while if it
//! keeps failing (`availability.rs`), so it neither refuses nor holds up mail.

mod availability;
mod blocklist;
pub(crate) mod content_copy;
mod rspamd;
pub mod session;

use blocklist::AskedList;
use rspamd::Rspamd;

/// The filters that this node's file names.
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
