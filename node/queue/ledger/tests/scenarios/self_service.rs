//! The questions about pauses, changes of a server, and colleagues.

use holdfast_ledger::customers::{colleague, server_change};
use holdfast_ledger::query;

use crate::Stage;
use crate::words::{domain, since, yes_no};

impl Stage {
    pub(crate) fn self_service_answers(&self, words: &[&str]) -> Option<Vec<String>> {
        let kv = &self.kv;
        let mut lines = Vec::new();
        match words {
            ["pause", name] => {
                let policy = query::policy(kv, &domain(name)).unwrap();
                lines.extend(policy.pause().map(|pause| {
                    let [from, until, review] = [
                        pause.since,
                        pause.until,
                        pause.review_at(policy.notify_after),
                    ]
                    .map(since);
                    format!("from {from} until {until}, review at {review}")
                }));
            }
            ["server-change", name] => {
                lines.extend(
                    server_change::waiting(kv, &domain(name))
                        .unwrap()
                        .map(|change| {
                            let at = since(change.due_at);
                            let notified = yes_no(change.is_notified);
                            format!(
                                "to {}:{} at {at}, told: {notified}",
                                change.to.host, change.to.port
                            )
                        }),
                );
            }
            ["colleagues", name] => {
                for it in colleague::colleagues(kv, &domain(name)).unwrap() {
                    lines.push(format!(
                        "{} by {}, reads: {}",
                        it.name,
                        it.invited_by,
                        yes_no(it.may_read)
                    ));
                }
                for it in colleague::invitations(kv, &domain(name), self.clock).unwrap() {
                    lines.push(format!(
                        "{} by {}, invited until {}",
                        it.name,
                        it.by,
                        since(it.expires_at)
                    ));
                }
            }
            _ => return None,
        }
        Some(lines)
    }
}
