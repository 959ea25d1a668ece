//! What operators read about the copies of the bodies: how many there are, and which messages have none.

use std::collections::BTreeSet;

use holdfast_cluster::{NodeReport, membership};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::MessageId;
use holdfast_mail::readable::count;
use holdfast_report_proto as report;

/// The status names at most this many damaged, and this many unreadable, messages.
const SHOWN: usize = 20;

/// Damaged messages are counted up to this number.
pub const DAMAGED_COUNTED: usize = 1000;

#[derive(Clone, Debug, Default)]
pub(super) struct Copies {
    /// The fewest good copies of a message that is not damaged. `None`: there is no mail.
    pub(super) fewest: Option<u32>,
    /// No node that answers can read these, and they are not marked as damaged.
    pub(super) unreadable: Vec<String>,
    pub(super) damaged: Vec<report::Damaged>,
    pub(super) damaged_count: u64,
}

impl Copies {
    pub(super) fn count(view: &dyn KvRead, reports: &[NodeReport]) -> Result<Self, KvError> {
        let unreadable = super::answers(reports).flat_map(|status| &status.unreadable);
        let unreadable: BTreeSet<_> = unreadable
            .filter_map(|id| MessageId::from_bytes(id))
            .collect();
        let all = query::damaged(view, None, DAMAGED_COUNTED)?;
        let mut damaged = Vec::new();
        for (id, since) in all.iter().take(SHOWN) {
            damaged.extend(query::envelope(view, *id)?.map(|envelope| report::Damaged {
                id: id.to_string(),
                since_ms: since.0,
                from: envelope.reverse_path.as_str().to_owned(),
                domains: envelope.domains().iter().map(ToString::to_string).collect(),
            }));
        }
        // A node that is behind may still report a message that the ledger has marked as damaged.
        let unmarked = unreadable
            .iter()
            .filter(|id| all.iter().all(|it| it.0 != **id));
        Ok(Self {
            fewest: membership::copies_min(view, reports)?,
            unreadable: unmarked.take(SHOWN).map(ToString::to_string).collect(),
            damaged,
            damaged_count: all.len() as u64,
        })
    }

    /// The fewest good copies of any message.
    pub(super) fn min(&self) -> Option<u32> {
        let has_none = self.damaged_count > 0 || !self.unreadable.is_empty();
        has_none.then_some(0).or(self.fewest)
    }

    /// What a person must look at, if anything.
    pub(super) fn attention(&self) -> Option<String> {
        if let Some(first) = self.unreadable.first() {
            let others = if self.unreadable.len() > 1 {
                " and others"
            } else {
                ""
            };
            return Some(format!(
                "no node that answers can read message {first}{others}."
            ));
        }
        let number = Some(self.damaged_count).filter(|it| *it > 0)?;
        let is_all = self.damaged_count < DAMAGED_COUNTED as u64;
        Some(format!(
            "no node that answers has a good copy of {}{}; other mail is not affected.",
            count(number, "damaged message"),
            if is_all { "" } else { " or more" }
        ))
    }
}
