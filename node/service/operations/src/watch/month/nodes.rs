//! Three nodes that do what the ledger asks for. Each turn takes a second.

use std::time::Duration;

use holdfast_fixtures::ledger::{TestState, domain};
use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{AttemptResult, AttemptStatus, Command, Member, REVIEW_MAX, Reply, level};
use holdfast_mail::NodeId;

use super::rules::Rules;
use super::world::Server;
use super::{HOUR, NAME};
use crate::domains::state::tests::state_of;

/// The outcomes in one Settle.
const BATCH: usize = 8;

pub(super) struct Nodes {
    ids: Vec<NodeId>,
    level: u32,
}

impl Nodes {
    pub(super) fn join(ledger: &mut TestState, level: u32) -> Self {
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
        Self { ids, level }
    }

    pub(super) fn review(&self, ledger: &mut TestState) {
        let domain = domain(NAME);
        let policy = query::policy(&ledger.kv, &domain).unwrap();
        let mut rows = query::refused(&ledger.kv, &domain, usize::MAX).unwrap();
        rows.retain(|row| {
            row.retry_at.min(row.expires_at(&policy, row.message.at())) <= Some(ledger.now)
        });
        for rows in rows.chunks(REVIEW_MAX) {
            let seqs = rows.iter().map(|row| row.seq).collect();
            ledger.enter(Command::Review {
                domain: domain.clone(),
                seqs,
            });
        }
    }

    /// The first node tries all mail that is due. Then each node tries the mail that waits for it.
    pub(super) fn deliver(&self, ledger: &mut TestState, server: &Server, rules: &mut Rules) {
        if server.is_down {
            return;
        }
        let now = ledger.now;
        self.offer(0, ledger, server, rules, |row| {
            row.retry_at <= Some(now) || row.round.waits_for(self.ids[0])
        });
        for node in [1, 2, 0] {
            self.offer(node, ledger, server, rules, |row| {
                row.round.waits_for(self.ids[node])
            });
        }
    }

    fn offer(
        &self,
        node: usize,
        ledger: &mut TestState,
        server: &Server,
        rules: &mut Rules,
        is_due: impl Fn(&QueueEntry) -> bool,
    ) {
        let domain = domain(NAME);
        let mut rows = query::queued(&ledger.kv, &domain, None, usize::MAX).unwrap();
        rows.retain(is_due);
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
                let (verdict, reply) = server.answer(node, rules.letter(row.message));
                rules.offered(row.message, verdict, ledger.now);
                let is_unknown = verdict == AttemptStatus::RefusedRecipient
                    && self.level < level::TIMED_REFUSALS;
                AttemptResult {
                    message: row.message,
                    recipient: 0,
                    verdict: if is_unknown {
                        AttemptStatus::Refused
                    } else {
                        verdict
                    },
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
            // People can look at any moment, also in the middle of a round.
            rules.seen(ledger, &state_of(ledger, NAME));
        }
        ledger.enter(Command::ReleaseLease {
            domain,
            node: id,
            epoch,
        });
    }
}
