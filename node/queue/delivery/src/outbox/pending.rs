//! Finds the pending notifications that can be written now, and those whose sender must be checked again.
//!
//! Each search reads a part of the table from a cursor, so rows that are not due cannot starve the others.

use std::collections::{BTreeMap, HashMap, HashSet};

use holdfast_ledger::query::{self, PendingDsn};
use holdfast_ledger::{KvError, KvRead, MERGED_MAX};
use holdfast_mail::dsn::Kind;
use holdfast_mail::{Address, Domain, MessageId, Proof, ReversePath, Timestamp};

const PAGE: usize = 256;

/// Rows that one search reads.
const ROWS_MAX: usize = 16 * PAGE;

/// A search ends with this many notifications, so that sending need not wait until all are written.
const WRITTEN_MAX: usize = 64;

/// Merged notifications that one pass over the table collects. Others wait for the next pass.
const GROUPS_MAX: usize = 256;

/// Merged notifications that one pass keeps back for a sender check. Further ones go out in parts.
const AWAITING_CHECK_MAX: usize = 10_000;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Notification {
    pub(super) kind: Kind,
    /// Messages of one sender. Never empty.
    pub(super) about: Vec<MessageId>,
}

/// By the sender's domain: the messages that wait for a check, and since when.
pub(super) type Unchecked = BTreeMap<Domain, BTreeMap<MessageId, Timestamp>>;

#[derive(Debug, Default)]
pub(super) struct DueNotifications {
    pub(super) ready: Vec<Notification>,
    pub(super) unchecked: Unchecked,
}

/// The rows of one merged notification have the same address, kind and end of the hour.
type Group = (Address, Kind, Timestamp);

#[derive(Debug, Default)]
pub(super) struct Finder {
    /// The last row that this pass has read.
    after: Option<(MessageId, Kind)>,
    groups: HashMap<Group, Vec<MessageId>>,
    /// Groups with a message that waits for a check. They wait too, so that they stay one notification.
    awaiting_check: HashSet<Group>,
    /// Whether this pass has found a row that is due, and whether the pass before it has.
    has_found: bool,
    had_found: bool,
}

impl Finder {
    /// Whether the table has rows that are due, also in the parts that the last search did not read.
    pub(super) fn has_work(&self) -> bool {
        self.has_found || self.had_found
    }

    pub(super) fn search(
        &mut self,
        view: &dyn KvRead,
        now: Timestamp,
    ) -> Result<DueNotifications, KvError> {
        let mut found = DueNotifications::default();
        for _ in 0..ROWS_MAX / PAGE {
            let page = query::pending_dsns(view, self.after, PAGE)?;
            for pending in &page {
                if found.ready.len() >= WRITTEN_MAX {
                    return Ok(found);
                }
                self.after = Some((pending.about, pending.kind));
                if pending.not_before <= now {
                    self.has_found = true;
                    self.classify(view, pending, &mut found)?;
                }
            }
            if page.len() < PAGE {
                self.end_pass(&mut found);
                break;
            }
        }
        Ok(found)
    }

    fn classify(
        &mut self,
        view: &dyn KvRead,
        pending: &PendingDsn,
        found: &mut DueNotifications,
    ) -> Result<(), KvError> {
        let Some(envelope) = query::envelope(view, pending.about)? else {
            return Ok(());
        };
        let is_unchecked = envelope.proof() == Proof::DnsFailed;
        let ReversePath::Mailbox(sender) = envelope.reverse_path else {
            return Ok(());
        };
        let kind = pending.kind;
        let group = (sender, kind, pending.not_before);
        if let Some(domain) = group.0.domain().filter(|_| is_unchecked) {
            let messages = found.unchecked.entry(domain.clone()).or_default();
            // A message may have notifications of two kinds.
            let since = messages.entry(pending.about).or_insert(pending.not_before);
            *since = pending.not_before.min(*since);
            if pending.is_merged && self.awaiting_check.len() < AWAITING_CHECK_MAX {
                self.groups.remove(&group);
                self.awaiting_check.insert(group);
            }
        } else if !pending.is_merged {
            let about = vec![pending.about];
            found.ready.push(Notification { kind, about });
        } else if self.collects(&group) {
            let mut about = self.groups.remove(&group).unwrap_or_default();
            about.push(pending.about);
            if about.len() == MERGED_MAX {
                found.ready.push(Notification { kind, about });
            } else {
                self.groups.insert(group, about);
            }
        }
        Ok(())
    }

    fn collects(&self, group: &Group) -> bool {
        let has_room = self.groups.len() < GROUPS_MAX || self.groups.contains_key(group);
        has_room && !self.awaiting_check.contains(group)
    }

    fn end_pass(&mut self, found: &mut DueNotifications) {
        let notification = |((_, kind, _), about)| Notification { kind, about };
        let mut merged: Vec<Notification> = self.groups.drain().map(notification).collect();
        merged.sort_by_key(|it| (it.about.first().copied(), it.kind));
        found.ready.append(&mut merged);
        *self = Self {
            had_found: self.has_found,
            ..Self::default()
        };
    }
}

#[cfg(test)]
mod tests;
