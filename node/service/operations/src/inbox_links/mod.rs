//! Links with which people open their inboxes. The ledger stores only hashes, so a link cannot be shown a second time.
//!
//! | file | |
//! |---|---|
//! | `code.rs` | the secret in a link |
//! | `company.rs` | a sign-in at the company's issuer, in place of a link |
//! | `handout.rs` | links that an account or a program hands out, and their end |
//! | `mailing.rs` | links by mail, from an administrator or on a person's request |
//! | `address_requests.rs` | asks users to confirm their private addresses |
//! | `automatic.rs` | mail at the beginning and the end of an outage, without an administrator |
//! | `message.rs` | the words of all these mails, and their submission |

mod address_requests;
mod automatic;
pub mod code;
pub mod company;
pub mod handout;
mod mailing;
mod message;

use std::time::Duration;

use holdfast_cluster_proto::TraceEvent;
use holdfast_context::Cluster;
use holdfast_context::history::trace_event;
use holdfast_ledger::customers::inbox::{KEY_TIME_MAX, KEY_TIME_USUAL, USUAL_END};
use holdfast_mail::{Domain, Timestamp};

use crate::{Error, Person};
pub use address_requests::{Requested, can_be_asked, request_confirmations};
pub use automatic::{choose_automatic, decline, run};
pub use mailing::{Mailed, Whom, mail, mail_on_request};

/// Who asks for a link at the inbox sign-in. Histories store this name, so it stays as it was released.
pub const VISITOR: &str = "somebody at the entrance";

pub struct Link {
    pub address: String,
    pub code: String,
    pub url: String,
}

impl Link {
    /// The link works once the ledger has its [`Self::hash`].
    pub fn new(portal_url: &str, domain: &Domain, name: &str) -> Result<Self, Error> {
        let address = format!("{name}@{}", domain.to_unicode());
        let code = code::new()?;
        let encoded = String::from_iter(url::form_urlencoded::byte_serialize(address.as_bytes()));
        let url = format!("{}?address={encoded}&code={code}", sign_in_url(portal_url));
        Ok(Self { address, code, url })
    }

    pub fn hash(&self) -> [u8; 32] {
        code::hash(&self.code)
    }
}

/// How long new links last.
#[derive(Clone, Copy)]
pub struct LinkLifetime {
    /// The links expire at this time, unless they are prolonged.
    pub until: Timestamp,
    /// The links stay valid beyond `until` while the primary is down or delivery is paused.
    pub is_prolonged: bool,
}

impl LinkLifetime {
    /// A lifetime of exactly `hours`. Zero selects the default, which an outage prolongs.
    pub async fn from_hours(cluster: &Cluster, hours: u64) -> Result<Self, Error> {
        let time = if hours == 0 {
            KEY_TIME_USUAL
        } else {
            Duration::from_secs(hours.saturating_mul(3600))
        };
        let now = cluster.time_for_tokens().await?;
        Ok(Self {
            until: now.plus(time.min(KEY_TIME_MAX)),
            is_prolonged: hours == 0,
        })
    }

    /// The value for a command that adds keys.
    pub fn expires_at(self) -> Timestamp {
        if self.is_prolonged {
            USUAL_END
        } else {
            self.until
        }
    }
}

pub fn sign_in_url(portal_url: &str) -> String {
    format!("{}/inbox/enter", portal_url.trim_end_matches('/'))
}

/// Records in the node's history what a person did with a link to the inbox `name`.
pub fn note_link(cluster: &Cluster, kind: &str, domain: &Domain, name: &str, person: &Person) {
    cluster.note(TraceEvent {
        domain: domain.to_string(),
        to: vec![format!("{name}@{domain}")],
        by: person.who.clone(),
        client: person.from.clone(),
        ..trace_event(kind)
    });
}
