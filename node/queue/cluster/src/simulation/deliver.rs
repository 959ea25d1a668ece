//! The simplest possible delivery, for tests of the layers below it.

use std::time::Duration;

use holdfast_ledger::{AttemptResult, AttemptStatus, Command, Reply, query};
use holdfast_mail::{BodyRef, Domain, MessageId};
use holdfast_system::spawn;
use tokio::time::{Instant, sleep};

use super::Shared;
use super::senders::{DOMAIN, propose};
use crate::Replica;

pub(super) fn in_a_loop(replica: Replica, history: Shared) {
    spawn(deliver(replica, history));
}

/// Delivers while this node has the lease.
async fn deliver(replica: Replica, history: Shared) {
    let domain = Domain::parse(DOMAIN).unwrap();
    let me = replica.me().id;
    loop {
        sleep(Duration::from_millis(500)).await;
        let acquire = Command::AcquireLease {
            domain: domain.clone(),
            node: me,
            ttl_ms: 10_000,
        };
        let until = Instant::now() + Duration::from_secs(6);
        let Ok(Reply::Lease { epoch, .. }) = propose(&replica, acquire).await else {
            continue;
        };
        // After this, the state shows everything that was recorded under older leases.
        seen(until, || {
            let lease = query::lease(&replica.view(), &domain).unwrap();
            lease.is_some_and(|lease| lease.epoch >= epoch)
        })
        .await;
        while Instant::now() < until {
            let entry = query::queued(&replica.view(), &domain, None, 16).unwrap_or_default();
            let mut outcomes = Vec::new();
            for entry in entry {
                let envelope = query::envelope(&replica.view(), entry.message);
                let Ok(Some(envelope)) = envelope else {
                    continue;
                };
                let Some(content) = content(&replica, &envelope.body).await else {
                    continue;
                };
                if Instant::now() >= until {
                    break;
                }
                let id = entry.message;
                history.lock().took(id, &content);
                outcomes.push(AttemptResult {
                    message: id,
                    recipient: 0,
                    verdict: AttemptStatus::Delivered,
                    reply: "250 2.0.0 taken".into(),
                    is_by_filter: false,
                    is_client_named: false,
                });
            }
            if outcomes.is_empty() {
                sleep(Duration::from_millis(100)).await;
                continue;
            }
            let ids: Vec<MessageId> = outcomes.iter().map(|outcome| outcome.message).collect();
            let settle = Command::Settle {
                domain: domain.clone(),
                node: me,
                epoch,
                outcomes,
            };
            match propose(&replica, settle).await {
                Ok(Reply::Done) => {}
                _ => break,
            }
            seen(until, || {
                let entry = query::queued(&replica.view(), &domain, None, 16).unwrap();
                !entry.iter().any(|entry| ids.contains(&entry.message))
            })
            .await;
        }
        let release = Command::ReleaseLease {
            domain: domain.clone(),
            node: me,
            epoch,
        };
        let _late = propose(&replica, release).await;
    }
}

/// Waits until this node has applied the change.
async fn seen(until: Instant, applied: impl Fn() -> bool) {
    while Instant::now() < until && !applied() {
        sleep(Duration::from_millis(5)).await;
    }
}

async fn content(replica: &Replica, body: &BodyRef) -> Option<Vec<u8>> {
    let mut reader = replica.bodies().read(body).await.ok()?;
    let mut content = Vec::new();
    while let Some(chunk) = reader.next().await.ok()? {
        content.extend_from_slice(&chunk);
    }
    Some(content)
}
