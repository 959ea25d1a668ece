//! Lists all mail of the cluster, or of one domain, page by page.
//!
//! The domains come in the order of their names, external ones too. Open mail is first, then come the notifications
//! or the finished mail. Only a cursor is kept between two pages, so that each page can have its own view.

use holdfast_ledger::query::{self, QueuedDsn};
use holdfast_ledger::{KvError, KvRead, Seq};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, Envelope, MessageId};

use super::{Listed, Wanted, finished, page, places};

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
    /// The domain of a host's mail is its parent.
    Finished {
        domain: Domain,
        mail: finished::Listed,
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
    /// In the finished mail of this domain, behind this message.
    FinishedIn(Domain, Option<Seq>),
    /// At the next domain with finished mail.
    FinishedBehind(Option<Domain>),
    End,
}

impl Walk {
    #[must_use]
    pub fn new(wanted: Wanted, only: Option<Domain>) -> Self {
        let cursor = match &only {
            _ if !wanted.has_open_states() => Cursor::FinishedBehind(None),
            Some(domain) => Cursor::In(domain.clone(), None),
            None => Cursor::Behind(None),
        };
        Self {
            wanted,
            only,
            cursor,
        }
    }

    /// The next page, with at most `limit` messages. It may be empty. `None`: there are no more pages.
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
            Cursor::Notifications(_) if self.wanted.has_finished_states() => {
                self.cursor = Cursor::FinishedBehind(None);
                Ok(Some(Vec::new()))
            }
            // Notifications have none of the states of a search.
            Cursor::Notifications(_) if !self.wanted.states.is_empty() => Ok(None),
            Cursor::Notifications(after) => self.notifications(view, after, limit).map(Some),
            Cursor::PendingDsn(after) => self.pending_dsns(view, after, limit).map(Some),
            Cursor::FinishedIn(domain, after) => {
                self.finished(view, domain, after, limit).map(Some)
            }
            Cursor::FinishedBehind(domain) => {
                let next = match &self.only {
                    Some(only) => Some(finished::owner(view, only)?),
                    None => (query::domains_with_finished_mail(view, domain.as_ref(), 1)?.pop())
                        .map(|(domain, _)| domain),
                };
                self.cursor = next.map_or(Cursor::End, |it| Cursor::FinishedIn(it, None));
                Ok(Some(Vec::new()))
            }
            Cursor::End => Ok(None),
        }
    }

    fn finished(
        &mut self,
        view: &dyn KvRead,
        domain: Domain,
        after: Option<Seq>,
        limit: usize,
    ) -> Result<Vec<Found>, KvError> {
        let counts = query::finished_counts(view, &domain)?;
        let may_have_some = self.wanted.states.iter().any(|it| it.messages(&counts) > 0)
            && (counts.missed > 0 || !self.wanted.only_missed);
        let mut page = if may_have_some {
            finished::page(view, &domain, &self.wanted, after, limit)?
        } else {
            finished::Page::default()
        };
        if let Some(host) = self.only.as_ref().filter(|only| **only != domain) {
            page.mail.retain(|mail| mail.is_for(host));
        }
        let of = |mail| Found::Finished {
            domain: domain.clone(),
            mail,
        };
        let found = page.mail.into_iter().map(of).collect();
        self.cursor = match (page.next, &self.only) {
            (Some(seq), _) => Cursor::FinishedIn(domain, Some(seq)),
            (None, Some(_)) => Cursor::End,
            (None, None) => Cursor::FinishedBehind(Some(domain)),
        };
        Ok(found)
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
            // A message with other open recipients is listed in its queue. From level 6 on, a bounced one is listed with
            // the finished mail.
            if pending.kind != Kind::Failed
                || !places(view, pending.about)?.is_empty()
                || !query::finished_message(view, pending.about)?.is_empty()
            {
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
