//! Fetches the bodies that this node lacks, for as long as it lacks any.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use holdfast_ledger::query;
use holdfast_mail::{BodyRef, MessageId};
use holdfast_storage::End;
use tokio::time::{Instant, sleep};

use super::bulk::{BULK_BODIES, WantedBodies};
use super::damage::{self, Unreadable};
use super::inventory::{Depth, MissingBody};
use super::{Bodies, Need, unreadable_state};
use crate::Replica;

/// The pause after [`fetch_missing`] is this many times its duration, within these limits.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn run(replica: Replica) {
    loop {
        let began = Instant::now();
        if let Err(error) = fetch_missing(&replica).await {
            tracing::error!("cannot fetch the missing bodies; trying again: {error}");
        }
        if let Err(error) = damage::mark_repaired(&replica).await {
            tracing::error!("cannot look for copies of damaged messages; trying again: {error}");
        }
        sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Asks the peers once for each missing body.
async fn fetch_missing(replica: &Replica) -> io::Result<()> {
    let bodies = replica.bodies();
    // The leader is asked last, because it has the most to do.
    let leader = replica.leader().map(|leader| leader.0);
    let mut peers: Vec<u64> = replica.0.members.borrow().keys().copied().collect();
    let members = peers.len();
    peers.retain(|peer| *peer != bodies.0.me);
    peers.sort_by_key(|peer| Some(*peer) == leader);
    let mut after = None;
    let mut fetched = 0;
    loop {
        let page = bodies.0.inventory.page(after, BULK_BODIES);
        let Some(last) = page.last() else {
            break;
        };
        after = Some(last.id);
        let applied = replica.0.applied.borrow().map(|id| id.index);
        let lacks = page.clone();
        let wanted = bodies.blocking(move |it| it.still_wanted(&lacks, applied));
        let wanted = wanted.await?;
        // The last bytes of the disk are for the Raft log.
        if bodies.is_disk_full() {
            continue;
        }
        let asked = wanted.len();
        let missing_on = fetch_from_peers(bodies, &mut peers, wanted).await;
        fetched += asked - missing_on.len();
        let nowhere = page.into_iter().filter_map(|lack| {
            let by = missing_on.get(&lack.id).filter(|by| bodies.is_quorum(by))?;
            let is_missing_on_all = by.len() >= members;
            Some(Unreadable {
                lack,
                is_missing_on_all,
            })
        });
        damage::decide(replica, nowhere.collect()).await?;
    }
    if fetched > 0 {
        tracing::info!(bodies = fetched, "missing bodies fetched");
    }
    Ok(())
}

/// Fetches from one peer after the other. Returns the bodies that are still missing, each with the nodes that have said
/// that they lack it. A peer that fails is not asked again in this round of repairs.
async fn fetch_from_peers(
    bodies: &Bodies,
    peers: &mut Vec<u64>,
    mut wanted: WantedBodies,
) -> BTreeMap<MessageId, BTreeSet<u64>> {
    let me = BTreeSet::from([bodies.0.me]);
    let mut missing_on: BTreeMap<_, _> = wanted.keys().map(|id| (*id, me.clone())).collect();
    for peer in peers.clone() {
        if wanted.is_empty() {
            break;
        }
        match bodies.fetch_many(peer, &wanted).await {
            Ok(lacks) => {
                // A body that the peer has sent is not lost, even if another stream is still writing it here.
                missing_on.retain(|id, by| {
                    by.insert(peer);
                    lacks.contains(id)
                });
            }
            Err(status) => {
                tracing::debug!(peer, "cannot fetch bodies: {}", status.message());
                peers.retain(|other| *other != peer);
            }
        }
        missing_on.retain(|id, _| bodies.0.inventory.lacks(*id));
        wanted.retain(|id, _| missing_on.contains_key(id));
    }
    missing_on
}

impl Bodies {
    /// Forgets the bodies that are no longer needed, or that can be read here after all. Returns the others.
    fn still_wanted(
        &self,
        lacks: &[MissingBody],
        applied: Option<u64>,
    ) -> io::Result<WantedBodies> {
        let mut wanted = WantedBodies::new();
        for MissingBody { id, in_log } in lacks {
            let need = self.need(*id, in_log.map_or(0, |it| it.index), applied);
            let need = need.map_err(|error| io::Error::other(error.0))?;
            let envelope = query::envelope(&self.0.state.view(), *id).map_err(unreadable_state)?;
            let body = envelope.map(|envelope| envelope.body);
            if need == Need::Over {
                self.0.inventory.forget(*id);
            } else if self.is_good(*id, body) {
                self.on_arrival(*id)();
            } else {
                self.0.inventory.set_damaged(*id, need == Need::Damaged);
                wanted.insert(*id, body);
            }
        }
        Ok(wanted)
    }

    /// Whether the copy on this disk is durable and right. Without an envelope, its own digest counts.
    fn is_good(&self, id: MessageId, expected: Option<BodyRef>) -> bool {
        let store = &self.0.store;
        let (Ok(true), Ok(Some(End { len, digest }))) = (store.present(id), store.end(id)) else {
            return false;
        };
        let body = expected.unwrap_or(BodyRef { id, len, digest });
        self.check(&body, Depth::Content).is_ok()
    }
}
