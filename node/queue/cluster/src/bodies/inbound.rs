//! The streams that bring new bodies from the peers, and how this node learns that none of them brings a body.
//!
//! An entry has a connection of its own, so it can overtake its body. But a peer puts a body into its lane before it
//! proposes the message. So this node asks for a *marker*, which the peer puts into the same lane. A body that has not
//! begun when the marker arrives was skipped or withdrawn, or belongs to another peer.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{Stream, StreamExt, stream};
use holdfast_cluster_proto as wire;
use holdfast_mail::mutant;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use wire::BodyLane;

use super::Bodies;
use super::arrivals::ARRIVAL_STALL;
use super::receiver::Receiver;
use crate::OrderedWatch;

/// Complete bodies of one stream that may wait for their flush. Then the stream waits.
const UNFLUSHED_MAX: usize = 1024;

/// How long a marker may take among small bodies: a round trip between continents, and two lost packets.
const MARKER_TIME_MAX: Duration = Duration::from_secs(1);

/// A peer, and one of its lanes.
type Source = (u64, BodyLane);

/// The newest stream from each source.
#[derive(Default)]
pub(super) struct Inbound(Mutex<BTreeMap<Source, OrderedWatch<Markers>>>);

#[derive(Clone, Copy, Default)]
struct Markers {
    asked: u64,
    arrived: u64,
    /// No entry waits for this stream until all its markers have arrived. So a lost peer costs only one time-out.
    is_suspect: bool,
}

impl Inbound {
    /// The peer may be lost, although its connections are open.
    pub(super) fn suspect(&self, peer: u64) {
        let streams = self.0.lock();
        for (_, markers) in streams.iter().filter(|((from, _), _)| *from == peer) {
            markers.change(|markers| {
                markers.asked += 1;
                markers.is_suspect = true;
            });
        }
    }
}

/// Keeps a stream in [`Inbound`].
struct Registration {
    bodies: Bodies,
    source: Source,
    markers: OrderedWatch<Markers>,
}

impl Registration {
    fn new(bodies: Bodies, source: Source) -> Self {
        let markers = OrderedWatch::new(Markers::default());
        bodies.0.inbound.0.lock().insert(source, markers.clone());
        Self {
            bodies,
            source,
            markers,
        }
    }

    fn marker_arrived(&self, marker: u64) {
        self.markers.change(|markers| {
            markers.arrived = marker;
            markers.is_suspect &= marker < markers.asked;
        });
    }

    /// The requests for markers. A later marker stands for the earlier ones too.
    fn requests(&self) -> impl Stream<Item = wire::BodyStored> + use<> {
        stream::unfold((self.markers.clone(), 0), |(markers, sent)| async move {
            let marker = markers.wait_for(|it| it.asked > sent).await.asked;
            let request = wire::BodyStored {
                marker,
                ..wire::BodyStored::default()
            };
            Some((request, (markers, marker)))
        })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // The stream brings nothing more.
        self.marker_arrived(u64::MAX);
        let mut streams = self.bodies.0.inbound.0.lock();
        if streams
            .get(&self.source)
            .is_some_and(|it| it.is_clone_of(&self.markers))
        {
            streams.remove(&self.source);
        }
    }
}

impl Bodies {
    /// Stores the pieces of a peer's stream. Yields an answer for each body, and the requests for markers.
    pub(crate) fn receive<S: Stream<Item = wire::BodyPiece>>(
        &self,
        peer: u64,
        lane: BodyLane,
        pieces: S,
    ) -> impl Stream<Item = wire::BodyStored> + use<S> {
        let registration = Registration::new(self.clone(), (peer, lane));
        let requests = registration.requests();
        let mut receiver = Receiver::of_lane(self.clone(), lane);
        let (ledger, store) = (self.0.state.clone(), self.0.store.clone());
        let pieces = pieces.then(move |piece| {
            let store = store.clone();
            async move {
                store.wait_for_room().await;
                piece
            }
        });
        let answers = pieces.filter_map(move |piece| {
            let body = Bytes::copy_from_slice(&piece.body);
            let marker = piece.marker;
            let taken = receiver.take_streamed(piece).inspect_err(|status| {
                tracing::warn!("a body from a peer was refused: {}", status.message());
            });
            if marker > 0 {
                registration.marker_arrived(marker);
            }
            let ledger = ledger.clone();
            ready(taken.transpose().map(|taken| async move {
                let is_stored = match taken {
                    Ok(stored) => matches!(stored.await, Ok(Ok(()))),
                    Err(_) => false,
                };
                // The row of a small body shares the flush of an entry.
                let durable =
                    is_stored && (lane != BodyLane::Small || ledger.next_flush().await.is_ok());
                wire::BodyStored {
                    body,
                    durable,
                    marker: 0,
                }
            }))
        });
        // The requests end with the answers.
        let answers = answers
            .buffer_unordered(UNFLUSHED_MAX)
            .map(Some)
            .chain(stream::iter([None]));
        stream::select(answers, requests.map(Some)).scan((), |(), reply| ready(reply))
    }

    /// Returns when each complete body that the peers have in these lanes now is under way here, or has arrived.
    pub(super) async fn drain(&self, lane: BodyLane) {
        let streams = self.0.inbound.0.lock().clone();
        let drained = streams.into_iter().map(|((_, kind), markers)| async move {
            if mutant("bodies-are-awaited-by-time") {
                sleep(Duration::from_millis(50)).await;
                self.timed_out("a body without a marker");
            } else if kind == lane {
                self.wait_for_marker(lane, &markers).await;
            }
        });
        join_all(drained).await;
    }

    async fn wait_for_marker(&self, lane: BodyLane, markers: &OrderedWatch<Markers>) {
        if markers.borrow().is_suspect {
            return;
        }
        markers.change(|it| it.asked += 1);
        let asked = markers.borrow().asked;
        let time_max = if lane == BodyLane::Large {
            ARRIVAL_STALL
        } else {
            MARKER_TIME_MAX
        };
        let arrived = markers.wait_for(|it| it.arrived >= asked || it.is_suspect);
        if timeout(time_max, arrived).await.is_err() {
            markers.change(|it| it.is_suspect = it.arrived < asked);
            self.timed_out("a marker");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::channel::mpsc;
    use holdfast_mail::MessageId;

    use super::super::bulk::id_to_wire;
    use super::*;
    use crate::tests::Alone;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_lane_of_a_body_is_asked_and_the_end_of_its_stream_ends_the_wait() {
        let alone = Alone::start().await;
        let bodies = alone.replica.bodies();
        for (lane, marker) in [(BodyLane::Small, Some(1)), (BodyLane::Large, None)] {
            let (peer, pieces) = mpsc::unbounded();
            let mut replies = bodies.receive(2, lane, pieces).boxed();
            let ended = async move {
                let request = replies.next().now_or_never().flatten();
                assert_eq!(request.map(|it| it.marker), marker);
                drop(peer);
                assert_eq!(replies.next().await, None);
            };
            futures::join!(bodies.drain(BodyLane::Small), ended);
            assert_eq!(bodies.take_timeouts(), [""; 0]);
            assert!(bodies.0.inbound.0.lock().is_empty());
        }
        alone.close().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_writer_hears_of_a_body_that_was_skipped() {
        let alone = Alone::start().await;
        let body = id_to_wire(&MessageId(7));
        let last = wire::BodyPiece {
            body: body.clone(),
            end: Some(wire::BodyEnd::default()),
            ..wire::BodyPiece::default()
        };
        let replies = alone
            .replica
            .bodies()
            .receive(2, BodyLane::Large, stream::iter([last]));
        let replies: Vec<_> = replies.map(|it| (it.body, it.durable)).collect().await;
        assert_eq!(replies, [(body, false)]);
        alone.close().await;
    }
}
