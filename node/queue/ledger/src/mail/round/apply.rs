//! Begins, continues and ends the rounds of messages ([`crate::mail::round`]).
//!
//! A message stays queued during its round, also if it was refused. A refusal needs no round if the probation lets it
//! count, its words are familiar, and the node is *welcome*: the server has lately accepted other mail from that node.
//! Accepted mail alone proves nothing, because a block can begin just after it, or end just before it. No round begins
//! for an answer that all nodes got within a day, or for a message that had one within a day, except before the message
//! expires.

use std::time::Duration;

use holdfast_mail::answer::likeness;
use holdfast_mail::routing::retry;
use holdfast_mail::{Domain, NodeId, Timestamp, mutant};

use super::{
    Failure, GREYLISTING_TIME, RESULT_KEPT, Round, ServerRecord, Standing, TURN_TIME, WELCOME_TIME,
};
use crate::mail::probation::health;
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{self, MessageRows};
use crate::{
    Effect, Kv, KvError, KvRead, Outcome, Probation, Refusal, Reply, State, Tx, Verdict, level,
    query, refuse, row, tables,
};

/// A round that still waits for a node restarts after this time. The server may accept one of the others by then.
const OPEN_MAX: Duration = Duration::from_secs(4 * 3600);

/// What an attempt means for a message.
pub(crate) struct Ruling {
    /// `None`: its refused recipients stay queued for the next node.
    pub(crate) refusals: Option<Standing>,
    /// When the nodes that have failed try again.
    pub(crate) retry_at: Option<Timestamp>,
}

impl Ruling {
    pub(crate) fn now(standing: Standing) -> Self {
        Self {
            refusals: Some(standing),
            retry_at: None,
        }
    }
}

/// Judges the attempts of one Settle.
pub(crate) struct RoundJudge {
    node: NodeId,
    now: Timestamp,
    /// Empty if all attempts have succeeded, or if no other node could try.
    on_duty: Vec<NodeId>,
    /// The destination is an external domain, so customers have submitted this mail. Each message gets a whole round,
    /// and none is kept as refused.
    is_external: bool,
    server: ServerRecord,
    stored: ServerRecord,
}

impl RoundJudge {
    /// `None` below [`level::ROUNDS`].
    pub(crate) fn open(
        kv: &dyn KvRead,
        books: &Books<'_>,
        node: NodeId,
        outcomes: &[Outcome],
    ) -> Result<Option<Self>, KvError> {
        if books.level < level::ROUNDS {
            return Ok(None);
        }
        let has_failures = outcomes
            .iter()
            .any(|outcome| !outcome.verdict.is_delivered());
        let server = ServerRecord::read(kv, books.domain)?;
        Ok(Some(Self {
            node,
            now: books.now,
            on_duty: if has_failures {
                nodes_of_a_round(kv, books)?
            } else {
                Vec::new()
            },
            is_external: has_failures && query::is_external(kv, books.domain)?,
            stored: server.clone(),
            server,
        }))
    }

    /// `outcomes` are those of queued recipients. `would_count`: the probation would not keep a refusal among them.
    pub(crate) fn attempt(
        &mut self,
        books: &Books<'_>,
        rows: &mut MessageRows<'_>,
        outcomes: &[&Outcome],
        would_count: bool,
    ) -> Ruling {
        let mut round = Round::of(&rows.queued);
        // The lifetime may have been prolonged.
        let expires_at = books.policy.expires_at(rows.envelope.received_at);
        round.notes.is_last &= expires_at.is_some_and(|end| end <= self.now);
        let is_delivered = outcomes
            .iter()
            .any(|outcome| outcome.verdict.is_delivered());
        if is_delivered {
            self.delivered(&mut round);
        }
        let is_welcome = is_delivered || would_count && self.server.is_welcome(self.node, self.now);
        let needs_no_round = books.policy.probation == Probation::For(Duration::ZERO)
            && !self.is_external
            || is_welcome && (self.is_external || self.are_familiar(rows, outcomes));
        let spared = outcomes
            .iter()
            .find(|outcome| outcome.verdict == Verdict::Spared);
        let mut ruling = if self.on_duty.is_empty() {
            round.failed.clear();
            Ruling::now(Standing::Counts)
        } else if let Some(spared) = spared {
            let was_kept = outcomes
                .iter()
                .all(|outcome| message_rows::answer(&rows.queued, outcome.recipient).refusals > 0);
            self.spared(&mut round, &spared.reply, was_kept)
        } else {
            self.not_delivered(&mut round, outcomes, needs_no_round)
        };
        let attempts = rows.queued.attempts.saturating_add(1);
        if self.is_external && ruling.refusals == Some(Standing::AwaitsRound) {
            ruling.refusals = None;
            ruling.retry_at = Some(self.now.plus(retry::external_delay(attempts)));
        }
        if round.is_last() {
            let waits_until = round.is_open().then(|| round.since.plus(TURN_TIME));
            rows.queued.kept_until_ms = waits_until.unwrap_or(self.now).0;
        }
        round.store(&mut rows.queued);
        ruling
    }

    /// Whether each refusal has words that all nodes got, or for which its recipient was kept before.
    fn are_familiar(&self, rows: &MessageRows<'_>, outcomes: &[&Outcome]) -> bool {
        let mut refusals = outcomes
            .iter()
            .filter(|outcome| matches!(outcome.verdict, Verdict::Refused | Verdict::RefusedAsSpam));
        refusals.all(|refusal| {
            let words = likeness(&refusal.reply);
            let before = message_rows::answer(&rows.queued, refusal.recipient);
            self.is_common(words)
                || before.refusals > 0 && likeness(&before.reply) == words
                || mutant("welcome-confirms-refusals")
        })
    }

    fn delivered(&mut self, round: &mut Round) {
        if round.is_open() && !round.failed.contains(&self.node) {
            self.server.prefer(self.node, self.now);
            if round.failure() == Failure::Refused {
                self.server.end_welcome_of(&round.failed);
            }
        }
        self.server.accepted(self.node, self.now);
        self.server.remove_common(round.likeness());
        round.failed.clear();
    }

    /// The most severe outcome of any recipient decides for the whole message.
    fn not_delivered(
        &mut self,
        round: &mut Round,
        outcomes: &[&Outcome],
        needs_no_round: bool,
    ) -> Ruling {
        let find = |verdict| outcomes.iter().find(|outcome| outcome.verdict == verdict);
        let refusal = find(Verdict::Refused).or_else(|| find(Verdict::RefusedAsSpam));
        if refusal.is_some_and(|refusal| !self.is_common(likeness(&refusal.reply))) {
            self.server.refused(self.node, self.now);
        }
        let refusal = refusal.filter(|_| !needs_no_round);
        round.notes.is_in_doubt = find(Verdict::InDoubt).is_some();
        let others = [
            Verdict::Blocked,
            Verdict::Stalled,
            Verdict::InDoubt,
            Verdict::Deferred,
        ];
        let Some(outcome) = refusal.or_else(|| others.into_iter().find_map(find)) else {
            if round.is_open() {
                self.server.prefer(self.node, self.now);
            }
            round.failed.clear();
            round.notes.tried_by = 0;
            return Ruling::now(Standing::Counts);
        };
        if round.notes.tried_by != self.node.0 {
            round.notes.tried_by = self.node.0;
            round.notes.tried_since_ms = self.now.0;
        }
        let answer = likeness(&outcome.reply);
        if answer != round.likeness() {
            round.notes.answers_differ = true;
            round.notes.ended_ms = 0;
        }
        round.notes.likeness = answer;
        let failure = match outcome.verdict {
            Verdict::Refused | Verdict::RefusedAsSpam => {
                return self.failed(round, Failure::Refused);
            }
            Verdict::Blocked => Failure::Blocked,
            Verdict::Deferred if !self.is_stuck(round) => {
                round.notes.is_mixed |= round.failure() != Failure::Temporary;
                return Ruling::now(Standing::Counts);
            }
            Verdict::Stalled => {
                self.server.stalled(self.node, self.now);
                Failure::Temporary
            }
            _ => Failure::Temporary,
        };
        self.failed(round, failure);
        Ruling::now(Standing::Counts)
    }

    /// Whether a deferral is a failure of the node: greylisting would be over, and no other mail gets through either.
    fn is_stuck(&self, round: &Round) -> bool {
        round.is_last()
            || round.greylisted_until(self.node, self.now) <= self.now
                && !self
                    .server
                    .has_accepted(self.node, GREYLISTING_TIME, self.now)
    }

    fn failed(&mut self, round: &mut Round, failure: Failure) -> Ruling {
        let was_welcome = self.server.has_accepted(self.node, WELCOME_TIME, self.now);
        // A more severe failure restarts the round: nodes that were only deferred or cut off might get through.
        let is_more_severe = failure > round.failure();
        if !round.is_open() {
            let had_round =
                !is_more_severe && self.now.since(Timestamp(round.notes.ended_ms)) < RESULT_KEPT;
            if round.is_last() || had_round && !round.is_in_doubt() {
                let counts = was_welcome && !round.notes.answers_differ;
                return Ruling::now(if counts {
                    Standing::Counts
                } else {
                    Standing::AwaitsRound
                });
            }
            // After several rounds in which all nodes failed, a refusal with a new text starts a round only when it is
            // repeated.
            let is_new_refusal =
                failure == Failure::Refused && is_more_severe && !self.is_common(round.likeness());
            if is_new_refusal && !self.server.allows_round(self.now) {
                round.notes.set_failure(failure);
                round.notes.ended_ms = 0;
                return Ruling::now(Standing::AwaitsRound);
            }
        }
        let is_outdated =
            round.failed.contains(&self.node) && self.now.since(round.since) >= OPEN_MAX;
        if !round.is_open() || is_more_severe || is_outdated && !round.is_last() {
            round.begin(failure);
        }
        round.notes.is_mixed |= failure != round.failure();
        round.notes.has_welcome_node |= was_welcome;
        self.end_turn(round)
    }

    /// The node has skipped its attempt. `reply` is the answer that it got for similar messages, or empty if it has
    /// none. `was_kept`: the message was kept as refused before this round.
    fn spared(&mut self, round: &mut Round, reply: &str, was_kept: bool) -> Ruling {
        if !round.is_open() {
            return Ruling {
                refusals: None,
                retry_at: None,
            };
        }
        if round.notes.tried_by == self.node.0 && reply.is_empty() {
            // The server accepts the node's other mail, and still gives this refusal. A short block may have had the
            // same words, so the message must be refused at two separate times.
            round.failed.clear();
            return Ruling::now(if was_kept || mutant("delivery-confirms-refusals") {
                Standing::Counts
            } else {
                Standing::AwaitsRound
            });
        }
        round.notes.is_mixed |= reply.is_empty();
        self.end_turn(round)
    }

    /// Records this node's failure, and decides whether the round ends or waits for the next node.
    fn end_turn(&mut self, round: &mut Round) -> Ruling {
        if !round.failed.contains(&self.node) {
            round.failed.push(self.node);
            round.since = self.now;
        }
        let next = round.next(&self.on_duty, self.now);
        let is_complete = next.untried.is_empty();
        let is_refusal = round.failure() == Failure::Refused;
        let is_common = self.is_common(round.likeness()) && !round.is_in_doubt();
        // The same reply can mean an unknown mailbox for one node, and a block for another.
        let welcome = self.server.last_accepted(self.now);
        let lacks_welcome_node = is_refusal && welcome.is_some() && !round.notes.has_welcome_node;
        let is_known = is_common && !lacks_welcome_node && !round.is_last();
        // Mail that stays queued in any case goes on waiting for a node that is offline.
        let has_timed_out = next.may_end && (is_refusal || round.is_last());
        if !(is_complete || is_known || has_timed_out) {
            return Ruling {
                refusals: None,
                retry_at: is_refusal.then(|| round.since.plus(TURN_TIME)),
            };
        }
        let is_alike = !(round.notes.is_mixed || round.notes.answers_differ || round.is_in_doubt());
        if is_alike && round.failed.len() > 1 && !is_common && !self.is_external {
            self.server
                .add_common(round.likeness(), is_complete, self.now);
        }
        if round.failed.len() > 1 {
            self.server.prefer(welcome.unwrap_or(self.node), self.now);
        }
        let counts = (is_common || !round.notes.is_mixed) && !lacks_welcome_node;
        if is_complete && counts {
            round.notes.ended_ms = self.now.0;
        }
        round.failed.clear();
        Ruling::now(if counts {
            Standing::Counts
        } else {
            Standing::AwaitsRound
        })
    }

    fn is_common(&self, likeness: u32) -> bool {
        self.server.is_common(likeness, self.now)
    }

    pub(crate) fn close(self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        if self.server != self.stored && query::has_record_or_mail(kv, domain)? {
            row::put(kv, &tables::rounds(domain), &self.server.0);
        }
        Ok(())
    }
}

/// The nodes that take part in a round. Empty if only one node can deliver, as with ATRN.
fn nodes_of_a_round(kv: &dyn KvRead, books: &Books<'_>) -> Result<Vec<NodeId>, KvError> {
    let on_duty = query::on_duty(kv)?;
    let session = query::receive_session(kv, books.domain)?;
    let is_atrn =
        session.is_some_and(|session| session.over.is_some() && books.now < session.until);
    let is_alone = on_duty.len() < 2 || is_atrn || mutant("refusal-needs-no-round");
    Ok(if is_alone { Vec::new() } else { on_duty })
}

/// Begins a last round for a message whose lifetime is over, if it needs one. Returns whether the expiry must wait. A
/// primary that is down needs no round, because all nodes have tried it.
pub(crate) fn before_expiry(
    tx: &mut Tx<'_>,
    books: &Books<'_>,
    rows: &mut MessageRows<'_>,
) -> Result<bool, KvError> {
    let now = books.now;
    let is_queued = rows.has(State::Queued);
    let mut round = Round::of(if is_queued {
        &rows.queued
    } else {
        &rows.refused
    });
    let tried_by = NodeId(round.notes.tried_by);
    let had_round = round.is_last() || now.since(Timestamp(round.notes.ended_ms)) < TURN_TIME;
    let can_leave = books.policy.stop.is_none() && !books.policy.signed_in_only;
    if round.notes.tried_by == 0 || had_round || !can_leave || mutant("expiry-needs-no-round") {
        return Ok(false);
    }
    let is_down = query::reach(tx.kv, &books.owner)?.is_some_and(|reach| reach.down.is_some());
    let is_welcome = ServerRecord::read(tx.kv, books.domain)?.is_welcome(tried_by, now);
    let nodes = nodes_of_a_round(tx.kv, books)?.len();
    // Each attempt with an unknown result is made by another node, so by now all nodes have tried.
    let all_were_in_doubt = round.is_in_doubt() && rows.queued.doubts as usize >= nodes;
    if nodes == 0 || is_down || is_welcome && !round.is_open() || all_were_in_doubt {
        return Ok(false);
    }
    let mut refused = rows.take(State::Refused);
    refused
        .answers
        .iter_mut()
        .for_each(|answer| answer.awaits_round = true);
    message_rows::join(&mut rows.queued, refused);
    round.begin(if is_queued {
        round.failure()
    } else {
        Failure::Refused
    });
    round.failed.push(tried_by);
    round.notes.is_last = true;
    if round.is_in_doubt() {
        round.since = now.max(Timestamp(rows.queued.retry_at_ms));
    } else {
        round.since = now;
        rows.queued.retry_at_ms = now.plus(TURN_TIME).0;
    }
    rows.queued.kept_until_ms = round.since.plus(TURN_TIME).0;
    round.store(&mut rows.queued);
    tx.effects.push(Effect::Requeued {
        domain: books.domain.clone(),
    });
    Ok(true)
}

/// NotePassed: the primary has accepted a message that the node has passed through.
pub(crate) fn note_passed(
    tx: &mut Tx<'_>,
    domain: &Domain,
    node: NodeId,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    if !query::has_record_or_mail(tx.kv, domain)? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut server = ServerRecord::read(tx.kv, domain)?;
    server.accepted(node, tx.now);
    row::put(tx.kv, &tables::rounds(domain), &server.0);
    Ok(Reply::Done)
}

/// Restarts the probation for an outage. The common answers stay: a server that bans the nodes for their refused spam
/// looks down, and must not get a new round each time.
pub(crate) fn went_down(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let mut server = ServerRecord::read(tx.kv, domain)?;
    health::restart(tx, domain)?;
    server.end_welcomes();
    if server != ServerRecord::default() {
        row::put(tx.kv, &tables::rounds(domain), &server.0);
    }
    Ok(())
}

/// The rounds of feature level 7: only for answers that are known to be about the node, and again after four hours.
pub(crate) fn block_at_level_7(books: &Books<'_>, rows: &mut MessageRows<'_>, node: NodeId) {
    let now = books.now;
    let mut round = Round::of(&rows.queued);
    let has_failed = round.failed.contains(&node);
    if !round.is_open() || has_failed && now.since(round.since) >= OPEN_MAX {
        round.failed = vec![node];
        round.since = now;
    } else if !has_failed {
        round.failed.push(node);
    }
    round.store(&mut rows.queued);
    // Only a node's first failure prolongs the message's life, so that it ends.
    let turn_ends = now.plus(TURN_TIME);
    let expires_at = books.policy.expires_at(rows.envelope.received_at);
    if !has_failed && expires_at.is_some_and(|at| at < turn_ends) {
        rows.queued.kept_until_ms = rows.queued.kept_until_ms.max(turn_ends.0);
    }
}
