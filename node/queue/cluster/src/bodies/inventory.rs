//! Which bodies this node needs and does not have.
//!
//! Each reader that finds a body missing or damaged notes it here: the check after a start, the scrub, a delivery, a
//! peer's request, the gate. `repair.rs` fetches what is noted. The notes are in memory only, because each start checks
//! again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;

use holdfast_mail::{BodyRef, MessageId, Timestamp, mutant};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Bodies;

/// The most ids that a report lists.
pub(crate) const NAMED_MAX: usize = 256;

pub(super) struct Inventory {
    notes: Mutex<Notes>,
    /// Whether the check after the start has ended.
    is_checked: watch::Sender<bool>,
}

#[derive(Default)]
struct Notes {
    missing: BTreeSet<MessageId>,
    /// Missing bodies whose messages the ledger has marked as damaged. They are not in `missing`.
    damaged: BTreeSet<MessageId>,
    /// The missing bodies that are needed by a log entry which may not be applied yet.
    in_log: BTreeMap<MessageId, InLog>,
    /// Missing bodies that no peer had when it was last asked, up to [`NAMED_MAX`].
    unreadable: BTreeSet<MessageId>,
    found_bad: u64,
    scrubbed_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct InLog {
    pub(super) index: u64,
    pub(super) since: Instant,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct MissingBody {
    pub(super) id: MessageId,
    pub(super) in_log: Option<InLog>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BodyReport {
    /// The check after the start has ended. Before that, any body may be missing.
    pub is_checked: bool,
    /// Bodies that this node lacks, apart from those of damaged messages.
    pub missing: u64,
    pub first_missing: Vec<MessageId>,
    /// Missing bodies that no peer had when this node asked them as the leader.
    pub unreadable: Vec<MessageId>,
    /// Copies that could not be read or were wrong, since the start.
    pub found_bad: u64,
    /// When the scrub last ended a pass over all bodies.
    pub scrubbed_at: Option<Timestamp>,
}

/// How much of a body is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    /// The body's row, which has length and digest, and whether its files are long enough.
    Files,
    Content,
}

impl Default for Inventory {
    fn default() -> Self {
        Self {
            notes: Mutex::default(),
            is_checked: watch::Sender::new(false),
        }
    }
}

impl Inventory {
    pub(super) fn lacks(&self, id: MessageId) -> bool {
        let notes = self.notes.lock();
        notes.missing.contains(&id) || notes.damaged.contains(&id)
    }

    pub(super) fn is_complete(&self) -> bool {
        let notes = self.notes.lock();
        *self.is_checked.borrow() && notes.missing.is_empty() && notes.damaged.is_empty()
    }

    /// Notes a body as missing. `index` is the log entry that needs it, or `None` if the state needs it.
    pub(super) fn note(&self, id: MessageId, index: Option<u64>) {
        let mut notes = self.notes.lock();
        if !notes.damaged.contains(&id) {
            notes.missing.insert(id);
        }
        if let Some(index) = index {
            let since = Instant::now();
            let known = notes.in_log.entry(id).or_insert(InLog { index, since });
            known.index = known.index.max(index);
        }
    }

    /// Records whether the message of a body that is still missing is marked as damaged.
    pub(super) fn set_damaged(&self, id: MessageId, is_damaged: bool) {
        let notes = &mut *self.notes.lock();
        let (from, to) = if is_damaged {
            notes.unreadable.remove(&id);
            (&mut notes.missing, &mut notes.damaged)
        } else {
            (&mut notes.damaged, &mut notes.missing)
        };
        to.extend(from.take(&id));
    }

    /// The body is here, or is no longer needed.
    pub(super) fn forget(&self, id: MessageId) {
        let mut notes = self.notes.lock();
        notes.missing.remove(&id);
        notes.damaged.remove(&id);
        notes.in_log.remove(&id);
        notes.unreadable.remove(&id);
    }

    /// No peer has sent the body. Returns whether the body is new in the reports.
    pub(super) fn note_unreadable(&self, id: MessageId) -> bool {
        let mut notes = self.notes.lock();
        notes.missing.contains(&id)
            && notes.unreadable.len() < NAMED_MAX
            && notes.unreadable.insert(id)
    }

    /// The next bodies that this node lacks, the oldest first.
    pub(super) fn page(&self, after: Option<MessageId>, limit: usize) -> Vec<MissingBody> {
        let notes = self.notes.lock();
        let range = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let both = [&notes.missing, &notes.damaged].into_iter();
        let ids: BTreeSet<_> = both.flat_map(|ids| ids.range(range).take(limit)).collect();
        let lack = |id: &MessageId| MissingBody {
            id: *id,
            in_log: notes.in_log.get(id).copied(),
        };
        ids.into_iter().take(limit).map(lack).collect()
    }

    pub(super) fn set_checked(&self) {
        self.is_checked.send_replace(true);
    }

    pub(super) fn set_scrubbed(&self, at: Timestamp) {
        self.notes.lock().scrubbed_at = Some(at);
    }
}

impl Bodies {
    /// Whether this node has found its copy missing or damaged, and has no other one yet.
    pub(crate) fn lacks(&self, id: MessageId) -> bool {
        self.0.inventory.lacks(id)
    }

    pub fn report(&self) -> BodyReport {
        let inventory = &self.0.inventory;
        let is_checked = *inventory.is_checked.borrow();
        let notes = inventory.notes.lock();
        BodyReport {
            is_checked,
            missing: notes.missing.len() as u64,
            first_missing: notes.missing.iter().take(NAMED_MAX).copied().collect(),
            unreadable: notes.unreadable.iter().copied().collect(),
            found_bad: notes.found_bad,
            scrubbed_at: notes.scrubbed_at,
        }
    }

    /// Resolves when the check after the start has ended.
    pub(crate) async fn checked(&self) {
        let mut is_checked = self.0.inventory.is_checked.subscribe();
        let _sender_is_here = is_checked.wait_for(|is_checked| *is_checked).await;
    }

    /// Opens the copy on this disk. `NotFound`: there is none. `InvalidData`: its end does not match its envelope.
    pub(super) fn open(&self, body: &BodyRef) -> io::Result<holdfast_storage::Reader> {
        let reader = self.0.store.reader(body.id)?;
        let end = reader.end();
        if (end.len, end.digest) != (body.len, body.digest) {
            let wrong = "it does not match its envelope";
            return Err(io::Error::new(io::ErrorKind::InvalidData, wrong));
        }
        Ok(reader)
    }

    /// Checks the copy on this disk, with the errors of [`Self::open`].
    pub(super) fn check(&self, body: &BodyRef, depth: Depth) -> io::Result<()> {
        let mut reader = self.open(body)?;
        if depth == Depth::Files {
            return reader.check_files();
        }
        while reader.next()?.is_some() {}
        Ok(())
    }

    /// Notes an unreadable copy as missing, so that it is fetched. A corrupt copy is deleted, so that it does not
    /// count after a restart. After any other error the copy stays: the disk may read it later, and it may be the last
    /// one.
    pub(super) fn replace_copy(&self, id: MessageId, error: &io::Error) -> io::Result<()> {
        let inventory = &self.0.inventory;
        if error.kind() != io::ErrorKind::NotFound && !inventory.lacks(id) {
            tracing::error!(body = %id, "a body on this disk cannot be used: {error}");
            inventory.notes.lock().found_bad += 1;
        }
        if error.kind() == io::ErrorKind::InvalidData {
            self.0.store.discard(id)?;
        }
        if !mutant("lost-bodies-are-not-noted") {
            inventory.note(id, None);
        }
        Ok(())
    }
}
