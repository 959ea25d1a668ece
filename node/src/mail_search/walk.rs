//! Lists all mail of the cluster, or of one domain, page by page.
//!
//! The domains come in the order of their names, external ones too, and then the notifications. Only a cursor is kept
//! between two pages, so that each page can have its own view.

use holdfast_ledger::query::{self, QueuedDsn};
use holdfast_ledger::{KvError, KvRead, Seq};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, Envelope, MessageId};

use super::{Listed, Wanted, page, places};

/// Notifications, or names of domains, read at once.
const PAGE: usize = 256;

#[derive(Clone, Debug)]
pub enum Found {
    Mail {
        domain: Domain,
        mail: Listed,
    },
    /// A notification to an external domain, or a message whose sender does not have its notification yet.
    Notification {
        domain: Domain,
        report: QueuedDsn,
        envelope: Envelope,
    },
}

#[derive(Clone, Debug)]
pub struct Walk {
    wanted: Wanted,
    only: Option<Domain>,
    cursor: Cursor,
}

#[derive(Clone, Debug)]
enum Cursor {
    /// In this domain, behind this message.
    In(Domain, Option<Seq>),
    /// At the next domain.
    Behind(Option<Domain>),
    Notifications(Option<Seq>),
    /// At the notifications that are not written yet.
    PendingDsn(Option<(MessageId, Kind)>),
    End,
}

impl Walk {
    #[must_use]
    pub fn new(wanted: Wanted, only: Option<Domain>) -> Self {
        let cursor = match &only {
            Some(domain) => Cursor::In(domain.clone(), None),
            None => Cursor::Behind(None),
        };
        Self {
            wanted,
            only,
            cursor,
        }
    }

    /// The next page, with at most `limit` results. It may be empty. `None`: there are no more pages.
    ///
    /// # Errors
    /// The rows cannot be read.
    pub fn next(&mut self, view: &dyn KvRead, limit: usize) -> Result<Option<Vec<Found>>, KvError> {
        match std::mem::replace(&mut self.cursor, Cursor::End) {
            Cursor::In(domain, after) => {
                let found = page(view, &domain, &self.wanted, after, limit)?;
                self.cursor = match (found.next, &self.only) {
                    (Some(seq), _) => Cursor::In(domain.clone(), Some(seq)),
                    (None, Some(_)) => Cursor::Notifications(None),
                    (None, None) => Cursor::Behind(Some(domain.clone())),
                };
                let of = |mail| Found::Mail {
                    domain: domain.clone(),
                    mail,
                };
                Ok(Some(found.mail.into_iter().map(of).collect()))
            }
            Cursor::Behind(domain) => {
                let next = query::domains_with_mail(view, domain.as_ref(), 1)?.pop();
                self.cursor = match next {
                    Some(domain) => Cursor::In(domain, None),
                    None => Cursor::Notifications(None),
                };
                Ok(Some(Vec::new()))
            }
            // Notifications have none of the states of a search.
            Cursor::Notifications(_) if !self.wanted.states.is_empty() => Ok(None),
            Cursor::Notifications(after) => self.notifications(view, after, limit).map(Some),
            Cursor::PendingDsn(after) => self.pending_dsns(view, after, limit).map(Some),
            Cursor::End => Ok(None),
        }
    }

    fn notifications(
        &mut self,
        view: &dyn KvRead,
        after: Option<Seq>,
        limit: usize,
    ) -> Result<Vec<Found>, KvError> {
        let limit = limit.min(PAGE);
        let reports = query::reports(view, after, limit)?;
        self.cursor = match reports.last() {
            Some(last) => Cursor::Notifications(Some(last.seq)),
            None => Cursor::PendingDsn(None),
        };
        let mut found = Vec::new();
        for report in reports {
            let Some(envelope) = query::envelope(view, report.message)? else {
                continue;
            };
            let to = envelope.recipients.first();
            let Some(domain) = to.and_then(|to| to.address.domain()).cloned() else {
                continue;
            };
            let recipients: Vec<String> = to.map(|to| to.address.to_string()).into_iter().collect();
            if self.only.as_ref().is_none_or(|only| *only == domain)
                && self.wanted.fits(&envelope, &recipients, &report.last_reply)
            {
                found.push(Found::Notification {
                    domain,
                    report,
                    envelope,
                });
            }
        }
        Ok(found)
    }

    /// Messages that are kept only until their senders are notified. After an outage that takes ten minutes, because the
    /// primary may have accepted them.
    fn pending_dsns(
        &mut self,
        view: &dyn KvRead,
        after: Option<(MessageId, Kind)>,
        limit: usize,
    ) -> Result<Vec<Found>, KvError> {
        let page = query::pending_dsns(view, after, limit.min(PAGE))?;
        if let Some(last) = page.last() {
            self.cursor = Cursor::PendingDsn(Some((last.about, last.kind)));
        }
        let mut found = Vec::new();
        for pending in page {
            // A message with other open recipients is listed in its queue.
            if pending.kind != Kind::Failed || !places(view, pending.about)?.is_empty() {
                continue;
            }
            let Some((seq, envelope)) = query::message(view, pending.about)? else {
                continue;
            };
            let to = envelope.recipients.first();
            let Some(domain) = to.and_then(|to| to.address.domain()).cloned() else {
                continue;
            };
            let recipients = envelope.recipients.iter();
            let recipients: Vec<String> = recipients.map(|to| to.address.to_string()).collect();
            let report = QueuedDsn {
                seq,
                message: pending.about,
                attempts: 0,
                last_reply: "given back: its sender gets a notification".to_owned(),
                next_at: pending.not_before,
                give_up_at: pending.not_before,
            };
            if self.only.as_ref().is_none_or(|only| *only == domain)
                && self.wanted.fits(&envelope, &recipients, &report.last_reply)
            {
                found.push(Found::Notification {
                    domain,
                    report,
                    envelope,
                });
            }
        }
        Ok(found)
    }
}
