//! What Settle asks about each attempt: whether other nodes try next, and whether a refusal ends the mail.

use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::mail::probation::refusals::RefusalJudge;
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::MessageRows;
use crate::mail::round::apply::RoundJudge;
use crate::{AttemptResult, AttemptStatus, Kv, KvError, Tx};

/// Whether a refusal is known to be about the mail, and not about the node that got it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundAgreement {
    /// No round holds a refusal up. The probation alone decides.
    NeedsNoRound,
    /// The mail is kept, and tried again.
    AwaitsRound,
}

/// What an attempt means for a message.
pub(crate) struct RetryDecision {
    /// `None`: its refused recipients stay queued for the next node.
    pub(crate) refusals: Option<RoundAgreement>,
    /// When the nodes that have failed try again.
    pub(crate) retry_at: Option<Timestamp>,
    /// This node was blocked, so the refusals that other nodes got remain the last answers.
    pub(crate) keeps_refusals: bool,
}

impl RetryDecision {
    pub(crate) fn now(agreement: RoundAgreement) -> Self {
        Self {
            refusals: Some(agreement),
            retry_at: None,
            keeps_refusals: false,
        }
    }

    pub(crate) fn stays_queued(retry_at: Option<Timestamp>) -> Self {
        Self {
            refusals: None,
            retry_at,
            keeps_refusals: false,
        }
    }
}

/// The refusal of one recipient, after its round.
pub(crate) struct RefusedRecipient {
    pub(crate) answer: proto::Answer,
    pub(crate) verdict: AttemptStatus,
    pub(crate) agreement: RoundAgreement,
}

/// Judges the attempts of one Settle.
pub(crate) struct AttemptJudges {
    refusals: RefusalJudge,
    rounds: RoundJudge,
}

impl AttemptJudges {
    pub(crate) fn open(
        kv: &dyn Kv,
        books: &Books<'_>,
        node: NodeId,
        outcomes: &[AttemptResult],
        is_recorded_down: bool,
    ) -> Result<Self, KvError> {
        Ok(Self {
            refusals: RefusalJudge::open(kv, books, outcomes, is_recorded_down)?,
            rounds: RoundJudge::open(kv, books, node, outcomes)?,
        })
    }

    /// Notes the answers about one message, and decides about its round.
    pub(crate) fn attempt(
        &mut self,
        books: &Books<'_>,
        rows: &mut MessageRows<'_>,
        outcomes: &[&AttemptResult],
    ) -> RetryDecision {
        let mut open = outcomes.to_vec();
        open.retain(|outcome| rows.queued.recipients.contains(&outcome.recipient));
        if open.is_empty() {
            return RetryDecision::now(RoundAgreement::NeedsNoRound);
        }
        self.refusals.learn(rows, &open);
        self.refusals.note_first_refusals(rows, &open);
        let would_end = self.refusals.would_end(rows, &open);
        let restarted = self.refusals.restarted();
        self.rounds
            .attempt(books, rows, &open, would_end, restarted)
    }

    /// Ends a refused recipient, or keeps it for another attempt.
    pub(crate) fn refused(
        &mut self,
        tx: &mut Tx<'_>,
        books: &Books<'_>,
        rows: &mut MessageRows<'_>,
        refusal: RefusedRecipient,
    ) -> Result<(), KvError> {
        self.refusals.refused(tx, books, rows, refusal)
    }

    pub(crate) fn close(self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        self.refusals.close(kv, domain)?;
        self.rounds.close(kv, domain)
    }
}
