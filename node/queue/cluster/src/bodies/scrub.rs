//! Finds the bodies that are missing or damaged on this disk, long before a delivery needs them.
//!
//! After a start, the node checks that each body is there. Then it reads them slowly, again and again.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_ledger::query;
use holdfast_mail::{BodyRef, MessageId};
use holdfast_storage::View;
use holdfast_system::blocking;
use tokio::time::{Instant, sleep};

use super::inventory::{Depth, NAMED_MAX};
use super::{Bodies, gate, unreadable_state};
use crate::Replica;
use crate::raft::log_storage::entries_from;
use crate::upkeep::state_hash::applied_in;

/// The scrub reads no more than this in a second. A million messages of 20 KiB take an hour and a half.
const BYTES_PER_SECOND: u64 = 4 << 20;
const BODIES_PER_SECOND: u64 = 200;

/// The scrub pauses for this many times the duration of a pass, within these limits.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(10 * 60);
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Bodies in one step of the check, and of the scrub.
const CHECK_PAGE: usize = 1024;
const SCRUB_PAGE: usize = 64;

/// The delay after the state could not be read.
const DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    AtOnce,
    Slowly,
}

/// The result of [`Replica::check_bodies`].
#[derive(Clone, Debug)]
pub struct BodyCheck {
    /// The last entry in the rows that name the bodies.
    pub applied: u64,
    pub good: u64,
    /// A hash of the ids and digests of the good bodies.
    pub hash: [u8; 32],
    /// Bodies that are missing or damaged on this disk, and the first of them. Damaged messages that an operator has
    /// ended do not count.
    pub bad: u64,
    pub first_bad: Vec<MessageId>,
}

impl Replica {
    /// Reads all bodies now, as fast as the disk can. Those that are bad are fetched afterwards.
    pub fn check_bodies(&self) -> BoxFuture<'_, io::Result<BodyCheck>> {
        Box::pin(async move {
            let view = self.view();
            let applied = applied_in(&view)?;
            let mut hasher = blake3::Hasher::new();
            let mut good = 0;
            let mut bad = Vec::new();
            let mut after = None;
            loop {
                let bodies = self.bodies().clone();
                let view = view.clone();
                let step = move || bodies.check_page(&view, after, Depth::Content);
                let checked = blocking(step).await??;
                let Some((last, _)) = checked.last() else {
                    break;
                };
                after = Some(last.id);
                for (body, is_good) in checked {
                    if is_good {
                        hasher.update(&body.id.to_bytes()).update(&body.digest);
                        good += 1;
                    } else {
                        bad.push(body.id);
                    }
                }
            }
            // A node that catches up does not fetch the bodies of messages that have ended elsewhere.
            self.read_barrier().await;
            let view = self.view();
            let is_needed = move |id: &MessageId| {
                query::envelope(&view, *id) != Ok(None)
                    && query::is_damaged_and_finished(&view, *id) != Ok(true)
            };
            let bad: Vec<_> = blocking(move || bad.into_iter().filter(is_needed).collect()).await?;
            Ok(BodyCheck {
                applied,
                good,
                hash: *hasher.finalize().as_bytes(),
                bad: bad.len() as u64,
                first_bad: bad.into_iter().take(NAMED_MAX).collect(),
            })
        })
    }
}

pub(crate) async fn run(replica: Replica) {
    let bodies = replica.bodies();
    while let Err(error) = check_after_start(&replica).await {
        tracing::error!("cannot check which bodies this node has; trying again: {error}");
        sleep(DELAY).await;
    }
    bodies.0.inventory.set_checked();
    let missing = bodies.report().missing;
    if missing > 0 {
        tracing::error!(
            bodies = missing,
            "bodies are missing on this disk; this node fetches them from the others"
        );
    }
    loop {
        let began = Instant::now();
        match check_stored_bodies(bodies, Depth::Content, Pace::Slowly).await {
            Ok(()) => bodies.0.inventory.set_scrubbed(crate::now()),
            Err(error) => tracing::error!("the scrub of the bodies has stopped for now: {error}"),
        }
        sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Checks the bodies that the log needs, and then those that the state needs. An entry that is applied meanwhile has
/// its row when the rows are read.
pub(super) async fn check_after_start(replica: &Replica) -> io::Result<()> {
    let bodies = replica.bodies().clone();
    let first = replica.0.applied.borrow().map_or(0, |id| id.index + 1);
    let check_log = move || {
        for entry in entries_from(&bodies.0.state, first) {
            for (body, index) in gate::needed_by(&entry?) {
                if !bodies.present(body.id)? {
                    bodies.0.inventory.note(body.id, Some(index));
                }
            }
        }
        io::Result::Ok(())
    };
    blocking(check_log).await??;
    check_stored_bodies(replica.bodies(), Depth::Files, Pace::AtOnce).await
}

/// Checks the bodies of all messages, the oldest first. The scrub leaves mail that is much newer than its beginning to
/// the next pass, because mail may come faster than it reads.
async fn check_stored_bodies(bodies: &Bodies, depth: Depth, pace: Pace) -> io::Result<()> {
    let mut after = None;
    let began = bodies.0.peers.clock.ledger_now();
    loop {
        let step = bodies.clone();
        let checked = blocking(move || step.check_page(&step.0.state.view(), after, depth));
        let checked: Vec<BodyRef> = checked.await??.into_iter().map(|(body, _)| body).collect();
        let Some(last) = checked.last() else {
            return Ok(());
        };
        after = Some(last.id);
        if pace == Pace::Slowly {
            sleep(time_for(&checked)).await;
            if last.id.at() > began.plus(PAUSE_MIN) {
                return Ok(());
            }
        }
    }
}

/// How long the scrub must take for these bodies.
fn time_for(bodies: &[BodyRef]) -> Duration {
    let bytes: u64 = bodies.iter().map(|body| body.len).sum();
    let by_size = bytes.saturating_mul(1000) / BYTES_PER_SECOND;
    Duration::from_millis(by_size.max(bodies.len() as u64 * 1000 / BODIES_PER_SECOND))
}

impl Bodies {
    /// Checks the next bodies. Returns them, each with whether it is good.
    fn check_page(
        &self,
        view: &View,
        after: Option<MessageId>,
        depth: Depth,
    ) -> io::Result<Vec<(BodyRef, bool)>> {
        let (limit, bytes_max) = match depth {
            Depth::Files => (CHECK_PAGE, u64::MAX),
            Depth::Content => (SCRUB_PAGE, BYTES_PER_SECOND / 4),
        };
        let page = query::bodies(view, after, limit).map_err(unreadable_state)?;
        let mut checked = Vec::new();
        let mut bytes = 0;
        for body in page {
            let result = self.check(&body, depth);
            if let Err(error) = &result {
                // Its message may have ended since the page was read.
                let envelope = query::envelope(&self.0.state.view(), body.id);
                if envelope.map_err(unreadable_state)?.is_some() {
                    self.replace_copy(body.id, error)?;
                }
            }
            checked.push((body, result.is_ok()));
            bytes = body.len.saturating_add(bytes);
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(checked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scrub_is_paced_by_size_or_by_number_whichever_is_slower() {
        let body = |len| BodyRef {
            id: MessageId(1),
            len,
            digest: [0; 32],
        };
        assert_eq!(time_for(&[body(1); 200]), Duration::from_secs(1));
        assert_eq!(time_for(&[body(40 << 20)]), Duration::from_secs(10));
    }
}
