//! Nodes tell each other how often a deferred sender has tried.
//!
//! This does not go through the Raft log, because it decides nothing about queued mail. If a report is lost, the count
//! is sent again with the sender's next try.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{self as wire, DeferredAttemptsReply, DeferredAttemptsRequest};
use holdfast_context::Cluster;
use holdfast_mail::Domain;

use super::Sender;

/// The most senders in one report, about 100 bytes each.
pub(crate) const SHARED_MAX: usize = 2_000;

/// The tries of one sender for one domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeferredTry {
    pub(crate) sender: Sender,
    pub(crate) domain: Domain,
    /// How often the sender has tried, at all nodes.
    pub(crate) tries: u32,
    /// The time since the first try. Not a time of day, because the clocks of nodes differ.
    pub(crate) span: Duration,
}

pub(crate) struct ShareDeferred;

impl PeerRequest for ShareDeferred {
    type Message = DeferredAttemptsRequest;
    type Reply = DeferredAttemptsReply;
    // 0.6.0 calls this name.
    const METHOD: &'static str = "Knocks";
    /// A slower node is told the next time.
    const TIME_MAX: Duration = Duration::from_secs(5);

    fn envelope(message: &mut Self::Message) -> &mut Option<wire::Envelope> {
        &mut message.envelope
    }
}

pub(crate) fn listen(cluster: &Cluster, hear: impl Fn(DeferredTry) + Send + Sync + 'static) {
    let hear = Arc::new(hear);
    cluster.answer::<ShareDeferred, _>(move |_, _, shared| {
        let hear = hear.clone();
        async move {
            let shared = shared.attempts.into_iter().take(SHARED_MAX);
            shared.filter_map(from_wire).for_each(|shared| hear(shared));
            Ok(DeferredAttemptsReply {})
        }
    });
}

/// Tells every other member that can be reached.
pub(crate) async fn share(cluster: &Cluster, unreported: &[DeferredTry]) {
    let shared = DeferredAttemptsRequest {
        envelope: None,
        attempts: unreported.iter().take(SHARED_MAX).map(to_wire).collect(),
    };
    let members = cluster.members().into_iter();
    let others = members.filter(|member| member.id != cluster.me().id);
    let requests = others.map(|member| {
        let shared = shared.clone();
        async move {
            if let Err(error) = cluster.ask::<ShareDeferred>(member.id, shared).await {
                tracing::debug!(node = member.name, %error, "a node was not told which senders came back");
            }
        }
    });
    futures::future::join_all(requests).await;
}

fn to_wire(shared: &DeferredTry) -> wire::DeferredAttempt {
    wire::DeferredAttempt {
        network: shared.sender.0.to_vec().into(),
        domain: shared.domain.to_string(),
        tries: shared.tries,
        span_ms: u64::try_from(shared.span.as_millis()).unwrap_or(u64::MAX),
    }
}

fn from_wire(shared: wire::DeferredAttempt) -> Option<DeferredTry> {
    Some(DeferredTry {
        sender: Sender(shared.network[..].try_into().ok()?),
        domain: Domain::from_stored(&shared.domain).ok()?,
        tries: shared.tries,
        span: Duration::from_millis(shared.span_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_told_is_what_is_heard() {
        let shared = DeferredTry {
            sender: Sender([7; 8]),
            domain: Domain::parse("a.example").unwrap(),
            tries: 2,
            span: Duration::from_secs(300),
        };
        assert_eq!(from_wire(to_wire(&shared)), Some(shared.clone()));
        let mut wrong = to_wire(&shared);
        wrong.network = vec![192, 0, 2, 0].into();
        assert_eq!(from_wire(wrong), None);
    }
}
