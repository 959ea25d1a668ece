//! Counts mail that ends undelivered, and reports mail that expired without a notification.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_context::Cluster;
use holdfast_ledger::{Effect, Fate};
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::task::AbortOnDropHandle;

use super::{Events, Fault, kinds, messages};

/// Numbers of messages by domain.
pub(super) type ByDomain = BTreeMap<String, u64>;

/// Counts, from the ledger's effects, the mail that ends undelivered between two passes. The lists of finished mail are
/// not enough: old mail leaves them while new mail enters.
pub(super) struct UndeliveredCounter {
    ended: Arc<Mutex<ByDomain>>,
    _task: AbortOnDropHandle<()>,
}

impl UndeliveredCounter {
    pub(super) fn begin(cluster: &Cluster) -> Self {
        let ended = Arc::new(Mutex::new(ByDomain::new()));
        let mut effects = cluster.effects(|it| matches!(it, Effect::Ended { .. }));
        let counts = ended.clone();
        let task = spawn(async move {
            loop {
                match effects.recv().await {
                    Ok(Effect::Ended { domain, mail })
                        if mail.recipients.iter().any(|to| to.fate != Fate::Delivered) =>
                    {
                        let mut counts = counts.lock();
                        *counts.entry(domain.to_string()).or_default() += 1;
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                }
            }
        });
        Self {
            ended,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// What has ended since the last call.
    pub(super) fn take(&self) -> ByDomain {
        std::mem::take(&mut self.ended.lock())
    }
}

impl Events {
    /// Reports mail that expired without a notification to its sender. Each further message causes another event.
    pub(super) fn of_missed(&mut self, before: &ByDomain, after: &ByDomain) {
        let gone = before.keys().filter(|name| !after.contains_key(*name));
        for name in after.keys().chain(gone) {
            let [was, is] = [before, after].map(|it| it.get(name).copied().unwrap_or(0));
            let fault = Fault {
                was: was >= is,
                is: is > 0,
                kind: kinds::MAIL_MISSED,
                begins: format!(
                    "{} of {name} expired, and no sender was notified: `holdfast mail list --domain {name} \
                     --missed`, then `mail redeliver` or `mail dismiss`",
                    messages(is)
                ),
                ends: format!(
                    "no mail of {name} that expired without a bounce needs attention any more"
                ),
            };
            if let Some(event) = self.of_fault(fault) {
                event.domain.clone_from(name);
            }
        }
    }
}
