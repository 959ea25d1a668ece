//! Searches the histories of all members.

use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{Envelope, TraceEvent, TraceReply, TraceRequest};
use holdfast_mail::{NodeId, Timestamp};

use super::{FileSet, is_reading};
use crate::Cluster;

/// What one member saw, or why it does not answer.
pub struct NodeHistory {
    pub node: String,
    pub reply: Result<TraceReply, String>,
}

pub(super) struct Trace;

impl PeerRequest for Trace {
    type Message = TraceRequest;
    type Reply = TraceReply;
    const METHOD: &'static str = "Trace";
    /// The node may read some hundred megabytes from a busy disk.
    const TIME_MAX: Duration = Duration::from_secs(20);

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

pub fn answer_others(cluster: &Cluster) {
    cluster.answer::<Trace, _>(|cluster, _: NodeId, asked| async move {
        cluster.trace_here(asked).await
    });
}

impl Cluster {
    /// Adds an event to this node's history without waiting. It may be lost.
    pub fn note(&self, trace_event: TraceEvent) {
        self.note_lasting(trace_event, Duration::ZERO);
    }

    /// As [`Self::note`], with the duration for the event's OpenTelemetry span.
    pub fn note_lasting(&self, trace_event: TraceEvent, took: Duration) {
        crate::observe::addresses::log(&trace_event);
        if let Some(traces) = self.traces() {
            let at = match trace_event.at_ms {
                0 => holdfast_cluster::now(),
                at_ms => Timestamp(at_ms),
            };
            traces.send(
                &trace_event,
                SystemTime::UNIX_EPOCH + Duration::from_millis(at.0),
                took,
            );
        }
        if let Some(history) = self.history() {
            if is_reading(&trace_event) {
                history.note_in(FileSet::OfDomain, trace_event);
            } else {
                history.note(trace_event);
            }
        }
    }

    async fn trace_here(&self, asked: TraceRequest) -> Result<TraceReply, String> {
        let history = self.history().cloned();
        let history = history.ok_or("it keeps no history; its log says why")?;
        let clock_lag = self.ledger_now().since(holdfast_cluster::now());
        let searched = holdfast_system::blocking(move || history.search(&asked, clock_lag)).await;
        searched
            .and_then(|found| found)
            .map_err(|error| format!("its history cannot be read: {error}"))
    }

    /// Searches the histories of all members but those with a name in `left_out`.
    pub fn trace_everywhere<'a>(
        &'a self,
        asked: &'a TraceRequest,
        left_out: &'a [String],
    ) -> BoxFuture<'a, Vec<NodeHistory>> {
        Box::pin(async move {
            let mut members = self.members();
            members.retain(|member| !left_out.contains(&member.name));
            let asks = members.into_iter().map(|member| async move {
                let asked = asked.clone();
                let reply = if member.id == self.me().id {
                    self.trace_here(asked).await
                } else {
                    self.ask_unless_silent::<Trace>(member.id, asked).await
                };
                NodeHistory {
                    node: member.name,
                    reply,
                }
            });
            futures::future::join_all(asks).await
        })
    }
}
