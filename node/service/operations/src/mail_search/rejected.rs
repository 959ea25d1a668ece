//! Finds mail for a domain that the nodes have rejected. It is in no list, only in the nodes' histories.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_context::Cluster;
use holdfast_context::history::{NodeHistory, recipients_in};
use holdfast_ledger::query::DomainRecord;
use holdfast_mail::Timestamp;
use holdfast_mail::printable::plain;
use holdfast_system::spawn;
use tokio::sync::Mutex;
use tokio::task::JoinError;

const FOUND_MAX: usize = 20;

/// A search of long histories must not hold up the page with the other results.
const TIME_MAX: Duration = Duration::from_secs(5);

/// A node runs one such search at a time. So customers cannot pile up work before an operator's trace.
#[derive(Default)]
struct Turn(Arc<Mutex<()>>);

pub struct Rejection {
    pub at: Timestamp,
    /// Empty: the null sender.
    pub from: String,
    /// Only those in the domain.
    pub to: Vec<String>,
    /// The sender was asked to try again.
    pub is_temporary: bool,
    /// `None`: it may be about another customer's recipient.
    pub reply: Option<String>,
}

/// The default stands for a search that was not made.
#[derive(Default)]
pub struct Rejections {
    /// The newest first. Of a sender's repeated attempts, only the last one.
    pub found: Vec<Rejection>,
    pub has_more: bool,
    /// All nodes have answered.
    pub is_complete: bool,
}

/// Each word must be a part of the sender's address, or of a recipient's in this domain.
pub fn search<'a>(
    cluster: &'a Cluster,
    record: &'a DomainRecord,
    words: Vec<String>,
) -> BoxFuture<'a, Rejections> {
    Box::pin(async move {
        let asked = TraceRequest {
            rejected_for: record.name.to_string(),
            words,
            // Older entries belong to a former owner of the domain.
            since_ms: record.created_at.0,
            ..TraceRequest::default()
        };
        let Ok(Ok(nodes)) = tokio::time::timeout(TIME_MAX, in_turn(cluster, asked.clone())).await
        else {
            return Rejections::default();
        };
        let is_complete = nodes.iter().all(|node| node.reply.is_ok());
        let replies = nodes.into_iter().filter_map(|node| node.reply.ok());
        let mut events = Vec::from_iter(replies.flat_map(|reply| reply.found));
        events.sort_by_key(|it| std::cmp::Reverse(it.at_ms));
        let mut seen = BTreeSet::new();
        let all = events
            .iter()
            .map(|it| Rejection::new(it, &asked.rejected_for));
        let mut distinct =
            all.filter(|it| seen.insert((it.from.clone(), it.to.clone(), it.is_temporary)));
        Rejections {
            found: distinct.by_ref().take(FOUND_MAX).collect(),
            has_more: distinct.next().is_some(),
            is_complete,
        }
    })
}

/// The nodes go on reading when the caller stops waiting, so the turn lasts until they have answered.
async fn in_turn(cluster: &Cluster, asked: TraceRequest) -> Result<Vec<NodeHistory>, JoinError> {
    let turn = cluster.cache::<Turn>().0.clone().lock_owned().await;
    let cluster = cluster.clone();
    let searching = spawn(async move {
        let _turn = turn;
        cluster.trace_everywhere(&asked, &[]).await
    });
    searching.await
}

impl Rejection {
    fn new(event: &TraceEvent, domain: &str) -> Self {
        let to = Vec::from_iter(recipients_in(event, domain).map(|it| plain(it)));
        Self {
            at: Timestamp(event.at_ms),
            from: plain(event.from.as_deref().unwrap_or_default()),
            is_temporary: event.text.starts_with('4'),
            reply: (to.len() == event.to.len()).then(|| plain(&event.text)),
            to,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_context::history::{REJECTED, is_asked_for, trace_event};

    use super::*;

    #[test]
    fn a_customer_finds_neither_anothers_recipients_nor_blind_copies() {
        let rejected = TraceEvent {
            from: Some("bob@far.test".to_owned()),
            to: vec!["Joe@A.test".to_owned(), "kim@not-a.test".to_owned()],
            text: "554 5.7.1 no".to_owned(),
            ..trace_event(REJECTED)
        };
        let finds = |event: &TraceEvent, words: &str| {
            let asked = TraceRequest {
                rejected_for: "a.test".to_owned(),
                words: words.split(' ').map(str::to_owned).collect(),
                ..TraceRequest::default()
            };
            is_asked_for(&asked, event)
        };
        assert!(finds(&rejected, "bob joe") && !finds(&rejected, "bob kim"));
        let shown = Rejection::new(&rejected, "a.test");
        assert_eq!(
            (shown.to, shown.reply),
            (vec!["Joe@A.test".to_owned()], None)
        );
        let changes: [fn(&mut TraceEvent); 3] = [
            |it| it.sent_by = "a.test".to_owned(),
            |it| it.kind = "accepted".to_owned(),
            |it| drop(it.to.remove(0)),
        ];
        for change in changes {
            let mut event = rejected.clone();
            change(&mut event);
            assert!(!finds(&event, "bob"), "{event:?}");
        }
    }
}
