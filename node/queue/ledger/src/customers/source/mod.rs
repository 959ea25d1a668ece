//! Where a domain's list of recipients comes from, and whether the list is up to date.
//!
//! With an account's consent, the source also changes the domain's people. The consent outlives the account and a
//! new secret, and ends when the source becomes another directory.

pub(crate) mod apply;
pub(crate) mod queries;

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::query::time;

pub use proto::Source;

/// The audit's name for scheduled fetches. No account has such a name.
pub const FETCHER: &str = "recipient source";

/// Bytes of a source's URL, user and secret, each.
pub const SOURCE_BYTES_MAX: usize = 2_000;

/// Bytes of a source's CA certificates, and of its client certificate with the key.
pub const PEM_BYTES_MAX: usize = 16_000;

pub const NEXT_SERVERS_MAX: usize = 3;

/// The shortest time between two fetches. The next constant is the longest.
pub const FETCH_EVERY_MIN: Duration = Duration::from_secs(60);
pub const FETCH_EVERY_MAX: Duration = Duration::from_secs(24 * 3600);

/// A failed fetch is repeated after this time at the latest. The wait doubles with each further one.
const RETRY_AFTER: Duration = Duration::from_secs(5 * 60);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(4 * 3600);

/// A fetch that is so late counts as failed.
const LATE_AFTER: Duration = Duration::from_secs(30 * 60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceRecord {
    pub domain: Domain,
    pub source: Source,
    /// Changes with the source.
    pub version: u64,
    pub set_at: Timestamp,
    /// The last success.
    pub fetched_at: Option<Timestamp>,
    pub tried_at: Option<Timestamp>,
    /// Scheduled fetches that have begun since the last success.
    pub attempts: u32,
    /// Since when fetches fail, and why the last one did.
    pub failure: Option<(Timestamp, String)>,
    /// The source works, but cannot list all kinds of recipients.
    pub is_partial: bool,
    /// `query::people_feeder` says whether this consent still counts.
    pub people: Option<proto::PeopleFeed>,
}

impl SourceRecord {
    pub(crate) fn from_row(domain: Domain, row: proto::SourceRow) -> Self {
        Self {
            domain,
            source: row.source.unwrap_or_default(),
            version: row.version,
            set_at: Timestamp(row.set_at_ms),
            fetched_at: time(row.fetched_at_ms),
            tried_at: time(row.tried_at_ms),
            attempts: row.attempts,
            people: row.people,
            is_partial: row.is_partial,
            failure: (!row.error.is_empty())
                .then_some((Timestamp(row.failing_since_ms), row.error)),
        }
    }

    pub fn due_at(&self) -> Timestamp {
        let asked = self.people.as_ref().filter(|it| it.is_due);
        let usual = self.recipients_due_at();
        asked.map_or(usual, |it| usual.min(Timestamp(it.since_ms)))
    }

    fn recipients_due_at(&self) -> Timestamp {
        let every = Duration::from_millis(self.source.every_ms);
        match (self.tried_at, &self.failure) {
            (None, _) => self.set_at,
            (Some(at), None) if self.attempts == 0 => at.plus(every),
            (Some(at), _) => {
                let times = 2u32.saturating_pow(self.attempts.saturating_sub(1));
                at.plus((every.min(RETRY_AFTER) * times).min(RETRY_AFTER_MAX))
            }
        }
    }

    /// Since when the list cannot be trusted, and why.
    pub fn fault(&self, now: Timestamp) -> Option<(Timestamp, String)> {
        let due_at = self.recipients_due_at();
        let is_late = now.since(due_at) > LATE_AFTER;
        let late = || is_late.then(|| (due_at, "it was not fetched in time".to_owned()));
        self.failure.clone().or_else(late)
    }

    /// Whether the list is up to date.
    pub fn is_current(&self, now: Timestamp) -> bool {
        self.fetched_at.is_some() && self.fault(now).is_none()
    }
}

/// SetPeopleFeed in the audit.
pub(crate) fn feed_sentence(account: &str, may_remove: u64) -> String {
    match (account, may_remove) {
        ("", _) => "people: no longer taken from the directory".to_owned(),
        (_, 0) => "people: taken from the directory".to_owned(),
        _ => format!("people: taken from the directory, which may remove {may_remove}"),
    }
}

pub(crate) fn is_sound(source: &Source) -> bool {
    let texts = [
        &source.url,
        &source.user,
        &source.secret,
        &source.token_url,
        &source.scope,
    ];
    texts
        .into_iter()
        .chain(&source.next_servers)
        .all(|text| text.len() <= SOURCE_BYTES_MAX)
        && source.next_servers.len() <= NEXT_SERVERS_MAX
        && source.authority.len().max(source.client_certificate.len()) <= PEM_BYTES_MAX
        && matches!(source.key.len(), 0 | 32)
        && (FETCH_EVERY_MIN..=FETCH_EVERY_MAX).contains(&Duration::from_millis(source.every_ms))
}
