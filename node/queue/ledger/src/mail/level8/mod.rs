//! How feature levels up to 8 judge refusals and rounds.
//!
//! A node needs this to replay an older log, and to agree with nodes of 0.4.0 until the upgrade is finalized. So its
//! behaviour must not change. Level 9 is in `mail/level9/`, and today's rules are in `mail/probation/` and `mail/round/`.

mod refusals;
mod rounds;
mod server;

use holdfast_mail::{Domain, NodeId};

pub(crate) use rounds::{block_at_level_7, is_welcome, note_passed};

use crate::mail::outcome::judge::{AttemptJudge, RefusedRecipient, RetryDecision, RoundAgreement};
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, answer};
use crate::{AttemptResult, Kv, KvError, Tx};
use refusals::RefusalJudge;
use rounds::RoundJudge;

pub(crate) struct AttemptJudges {
    refusals: RefusalJudge,
    rounds: Option<RoundJudge>,
}

impl AttemptJudges {
    pub(crate) fn open(
        kv: &dyn Kv,
        books: &Books<'_>,
        node: NodeId,
        outcomes: &[AttemptResult],
    ) -> Result<Self, KvError> {
        Ok(Self {
            refusals: RefusalJudge::open(kv, books, outcomes)?,
            rounds: RoundJudge::open(kv, books, node, outcomes)?,
        })
    }
}

impl AttemptJudge for AttemptJudges {
    fn attempt(
        &mut self,
        kv: &mut dyn Kv,
        books: &mut Books<'_>,
        rows: &mut MessageRows<'_>,
        outcomes: &[&AttemptResult],
    ) -> Result<RetryDecision, KvError> {
        let before = |outcome: &AttemptResult| answer(&rows.queued, outcome.recipient);
        // If several nodes are refused in one round, only the first refusal enters the history.
        let mut unrecorded = outcomes.to_vec();
        unrecorded
            .retain(|outcome| !(outcome.verdict.is_refused() && before(outcome).awaits_round));
        self.refusals.learn(kv, books, rows, &unrecorded)?;
        let mut open = outcomes.to_vec();
        open.retain(|outcome| rows.queued.recipients.contains(&outcome.recipient));
        let mut refusals = open.iter().filter(|outcome| outcome.verdict.is_refused());
        let would_count =
            refusals.all(|outcome| self.refusals.would_count(books, &before(outcome)));
        Ok(match self.rounds.as_mut().filter(|_| !open.is_empty()) {
            Some(rounds) => rounds.attempt(books, rows, &open, would_count),
            None => RetryDecision::now(RoundAgreement::NeedsNoRound),
        })
    }

    fn refused(
        &mut self,
        _: &mut Tx<'_>,
        books: &mut Books<'_>,
        rows: &mut MessageRows<'_>,
        refusal: RefusedRecipient,
    ) -> Result<(), KvError> {
        self.refusals
            .refused(books, rows, refusal.answer, refusal.agreement);
        Ok(())
    }

    fn close(self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        self.refusals.close(kv, domain)?;
        self.rounds
            .map_or(Ok(()), |rounds| rounds.close(kv, domain))
    }
}
