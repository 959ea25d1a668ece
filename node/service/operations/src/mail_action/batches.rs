//! Collects the commands of an action into batches, each for one log entry.
//!
//! One entry costs one round trip between the nodes, however many domains it names. An action has one entry in flight
//! at a time. So mail is released in the order of its queue, and new mail never waits for more than one batch.

use std::collections::VecDeque;

use holdfast_ledger::{BATCH_BYTES, DISPOSE_MAX, KvError, KvRead, Metered};

use super::ActionResult;
use super::plan::{Piece, Plan};

/// The commands of one batch.
pub(super) const COMMANDS_MAX: usize = 256;

/// The messages of one batch. Applying them takes about a tenth of a second.
pub(super) const MESSAGES_MAX: usize = 8 * DISPOSE_MAX;

/// A batch also ends when so many bytes or pages were read for it. So a search that finds little reports its progress.
const READ_BYTES_MAX: usize = 4 * BATCH_BYTES;
const PAGES_MAX: usize = 16 * COMMANDS_MAX;

pub(super) struct Batches {
    pub(super) plan: Plan,
    /// What the plan has selected and left out so far.
    pub(super) result: ActionResult,
    /// Planned commands that are in no batch yet.
    waiting: VecDeque<Piece>,
    is_planned: bool,
}

impl Batches {
    pub(super) fn new(plan: Plan) -> Self {
        Self {
            plan,
            result: ActionResult::default(),
            waiting: VecDeque::new(),
            is_planned: false,
        }
    }

    /// The next batch, which may be empty. `None`: there are no more.
    pub(super) fn next(&mut self, view: &dyn KvRead) -> Result<Option<Vec<Piece>>, KvError> {
        let view = Metered::new(view);
        let mut batch = Vec::new();
        let (mut messages, mut pages) = (0, 0);
        while batch.len() < COMMANDS_MAX {
            if let Some(piece) = self.waiting.front() {
                messages += piece.messages.len();
                if messages > MESSAGES_MAX {
                    break;
                }
                self.result.bytes += piece.bytes;
                batch.extend(self.waiting.pop_front());
            } else if self.is_planned {
                return Ok((!batch.is_empty()).then_some(batch));
            } else if pages == PAGES_MAX || view.bytes() >= READ_BYTES_MAX {
                break;
            } else {
                pages += 1;
                let page = self.plan.next(&view, &mut self.result)?;
                self.is_planned = page.is_none();
                self.waiting.extend(page.into_iter().flatten());
            }
        }
        Ok(Some(batch))
    }
}
