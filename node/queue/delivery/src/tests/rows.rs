//! Rows of a queue, for tests without a cluster. A recipient's index is the number of its mailbox.

use std::cell::Cell;
use std::collections::BTreeMap;

use holdfast_ledger::Seq;
use holdfast_ledger::query::QueueEntry;
use holdfast_mail::MessageId;
use tokio::time::Instant;

use crate::queue::dispatch::{Rows, Unreadable};
use crate::queue::mailboxes::RecipientKeys;
use crate::queue::{Job, Page, QueuedMessage};

/// Message `seq` for the mailboxes in `to`.
pub(crate) fn row(seq: u64, to: &[u32]) -> QueueEntry {
    QueueEntry {
        seq: Seq(seq),
        message: MessageId(u128::from(seq)),
        pending: to.to_vec(),
        attempts: 0,
        last_reply: String::new(),
        retry_at: None,
        round: holdfast_ledger::mail::round::Round::default(),
        is_refused: false,
        doubts: 0,
        delay_notified: false,
        on_hold: false,
        discard_at: None,
        kept_until: None,
        was_refused: false,
        was_client_named: false,
        is_redelivered: false,
        first_answered_at: None,
        first_codes: String::new(),
    }
}

pub(crate) fn queued(sender: u32, entry: &QueueEntry) -> QueuedMessage {
    let rcpt = |to: &u32| RecipientKeys::test(sender, *to);
    QueuedMessage {
        rcpts: entry.pending.iter().map(rcpt).collect(),
        entry: entry.clone(),
        not_before: None,
    }
}

/// The first attempt at a message with this many recipients.
pub(crate) fn job(recipients: u32) -> Job {
    let to: Vec<u32> = (0..recipients).collect();
    let QueuedMessage { entry, rcpts, .. } = queued(0, &row(1, &to));
    Job {
        entry,
        rcpts,
        attempts: 0,
        was_offered: false,
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The sender and the row of each queued message.
    pub(super) rows: BTreeMap<Seq, (u32, QueueEntry)>,
    /// How many rows were read.
    pub(super) reads: Cell<usize>,
    accepted: u64,
}

impl Ledger {
    pub(super) fn accept(&mut self, sender: u32, to: &[u32]) -> Seq {
        self.accepted += 1;
        let entry = row(self.accepted, to);
        self.rows.insert(entry.seq, (sender, entry));
        Seq(self.accepted)
    }

    /// Records an attempt that has ended these recipients.
    pub(super) fn record(&mut self, seq: Seq, ended: &[u32]) {
        if let Some((_, entry)) = self.rows.get_mut(&seq) {
            entry.attempts += 1;
            entry.pending.retain(|to| !ended.contains(to));
            if entry.pending.is_empty() {
                self.rows.remove(&seq);
            }
        }
    }
}

impl Rows for Ledger {
    fn read_row(&self, seq: Seq, _: Instant) -> Result<Option<QueuedMessage>, Unreadable> {
        self.reads.update(|reads| reads + 1);
        let row = self.rows.get(&seq);
        Ok(row.map(|(sender, entry)| queued(*sender, entry)))
    }

    fn read_page(
        &self,
        after: Option<Seq>,
        limit: usize,
        is_new: &dyn Fn(&QueueEntry) -> bool,
        _: Instant,
    ) -> Result<Page, Unreadable> {
        let behind = self
            .rows
            .range(after.map_or(Seq(0), |seq| Seq(seq.0 + 1))..);
        let rows: Vec<_> = behind.take(limit).map(|(_, row)| row).collect();
        self.reads.update(|reads| reads + rows.len());
        let new = rows.iter().filter(|(_, entry)| is_new(entry));
        Ok(Page {
            seqs: rows.iter().map(|(_, entry)| entry.seq).collect(),
            new: new.map(|(sender, entry)| queued(*sender, entry)).collect(),
        })
    }
}
