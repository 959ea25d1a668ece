//! Three nodes that do what the ledger asks for. Each turn takes a second.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_fixtures::ledger::{TestState, domain};
use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{AttemptResult, AttemptStatus, Command, Member, REVIEW_MAX, Reply};
use holdfast_mail::answer::is_by_filter;
use holdfast_mail::{MessageId, NodeId, Timestamp};
use holdfast_transport::primary::real_mail::RealMail;

use super::{HOUR, NAME};

/// The outcomes in one Settle.
const BATCH: usize = 16;

/// The server that the nodes deliver to.
pub(super) trait Receiver {
    /// `node` counts from 0.
    fn answer(
        &mut self,
        node: usize,
        id: MessageId,
        now: Timestamp,
    ) -> (AttemptStatus, &'static str);

    /// The first answers about some messages are recorded.
    fn has_answered(&mut self, _ledger: &TestState) {}
}

pub(super) struct Nodes {
    ids: Vec<NodeId>,
    last_offers: HashMap<MessageId, Timestamp>,
}

impl Nodes {
    pub(super) fn join(ledger: &mut TestState) -> Self {
        for number in [2, 3] {
            let (token_id, secret_hash) = ([number; 16], [number; 32]);
            ledger.enter(Command::Invite {
                token_id,
                secret_hash,
                expires_at: ledger.now.plus(HOUR),
            });
            let member = Member {
                id: NodeId(0),
                name: format!("n{number}"),
                region: format!("region{number}"),
                cluster_address: format!("n{number}.example:7400"),
                smtp_name: format!("n{number}.example"),
                smtp_address: format!("n{number}.example:25"),
            };
            ledger.enter(Command::Redeem {
                token_id,
                secret_hash,
                member,
            });
        }
        let ids = query::on_duty(&ledger.kv).unwrap();
        let last_offers = HashMap::new();
        Self { ids, last_offers }
    }

    pub(super) fn review(&self, ledger: &mut TestState) {
        let domain = domain(NAME);
        let policy = query::policy(&ledger.kv, &domain).unwrap();
        let mut rows = query::refused(&ledger.kv, &domain, usize::MAX).unwrap();
        rows.retain(|row| {
            row.retry_at.min(row.expires_at(&policy, row.message.at())) <= Some(ledger.now)
        });
        let queued = query::queued(&ledger.kv, &domain, None, usize::MAX).unwrap();
        let has_expired =
            |row: &QueueEntry| row.expires_at(&policy, row.message.at()) <= Some(ledger.now);
        rows.extend(queued.into_iter().filter(has_expired));
        for rows in rows.chunks(REVIEW_MAX) {
            let seqs = rows.iter().map(|row| row.seq).collect();
            let real_mail = RealMail::read(&ledger.kv, &domain, ledger.now).unwrap();
            ledger.enter(real_mail.review(seqs).unwrap());
        }
    }

    /// The first node tries all mail that is due. Then each node tries the mail that waits for it.
    pub(super) fn deliver(&mut self, ledger: &mut TestState, receiver: &mut impl Receiver) {
        for (turn, node) in [0, 1, 2, 0].into_iter().enumerate() {
            let mut rows = query::queued(&ledger.kv, &domain(NAME), None, usize::MAX).unwrap();
            rows.retain(|row| {
                row.round.waits_for(self.ids[node]) || turn == 0 && self.is_due(row, ledger.now)
            });
            self.offer(node, &rows, ledger, receiver);
        }
    }

    /// Deferred mail is tried in each step at first, and later at each full hour.
    fn is_due(&self, row: &QueueEntry, now: Timestamp) -> bool {
        let hour = |at: Timestamp| at.0 / 3_600_000;
        let is_old = row.attempts > 6 && !row.was_refused;
        let deferred_at = self.last_offers.get(&row.message).filter(|_| is_old);
        row.retry_at <= Some(now) && deferred_at.is_none_or(|at| hour(*at) < hour(now))
    }

    fn offer(
        &mut self,
        node: usize,
        rows: &[QueueEntry],
        ledger: &mut TestState,
        receiver: &mut impl Receiver,
    ) {
        let domain = domain(NAME);
        if rows.is_empty() {
            return;
        }
        ledger.pass(Duration::from_secs(1));
        let id = self.ids[node];
        let Reply::Lease { epoch, .. } = ledger.enter(Command::AcquireLease {
            domain: domain.clone(),
            node: id,
            ttl_ms: 6_000,
        }) else {
            panic!("the lease is free");
        };
        for rows in rows.chunks(BATCH) {
            let outcomes = rows.iter().map(|row| {
                let (verdict, reply) = receiver.answer(node, row.message, ledger.now);
                self.last_offers.insert(row.message, ledger.now);
                AttemptResult {
                    message: row.message,
                    recipient: 0,
                    verdict,
                    is_by_filter: is_by_filter(reply),
                    is_client_named: false,
                    reply: reply.to_owned(),
                }
            });
            let outcomes = outcomes.collect();
            ledger.enter(Command::Settle {
                domain: domain.clone(),
                node: id,
                epoch,
                outcomes,
            });
            // People can look at any moment, also in the middle of the first round.
            if rows.iter().any(|row| row.attempts < 3) {
                receiver.has_answered(ledger);
            }
        }
        ledger.enter(Command::ReleaseLease {
            domain,
            node: id,
            epoch,
        });
    }
}
