//! Moves the bodies that an earlier release has stored into segment files, while the node works
//! (`storage/src/bodies/old/`). Bodies that cannot be read are fetched from the other nodes.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_mail::MessageId;
use holdfast_storage::{BodyMove, MoveObstacle, MoveProgress};
use holdfast_system::blocking;
use tokio::time::{Instant, sleep};

use super::deletion::is_unneeded;
use super::{Bodies, scrub, unreadable_state};
use crate::Replica;
use crate::stores::DAMAGED_BODIES;

/// The pause after a pass that has left bodies. It doubles up to its limit while the move is stuck.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn run(replica: Replica, data_dir: PathBuf) {
    let bodies = replica.bodies();
    if let Some(body_move) = bodies.store().begin_move() {
        tracing::info!(
            bytes = bodies.store().old_bytes(),
            "moving the bodies of an earlier release into segment files"
        );
        move_all(&replica, body_move).await;
    }
    // A damaged store may have the last copy of a message. It stays until this node has all its bodies again.
    let aside = data_dir.join(DAMAGED_BODIES);
    while bodies.store().old_bytes().is_some() || aside.exists() {
        sleep(PAUSE_MIN).await;
        if bodies.0.inventory.is_complete() {
            let aside = aside.clone();
            if let Err(error) = bodies.blocking(move |it| it.remove_unread(&aside)).await {
                bodies.note_stuck_move(format!("their files cannot be deleted: {error}"));
                sleep(PAUSE_MAX).await;
            }
        }
    }
}

async fn move_all(replica: &Replica, mut body_move: BodyMove) {
    let bodies = replica.bodies();
    let mut pause = PAUSE_MIN;
    loop {
        let began = Instant::now();
        // The other half is for mail that arrives meanwhile, and for the ledger.
        let room = replica.0.disk.free() / 2;
        let step_bodies = bodies.clone();
        let step = blocking(move || {
            let progress = body_move.step(room).and_then(|step| {
                (step.unreadable.iter())
                    .try_for_each(|(id, why)| step_bodies.replace_old(*id, why))?;
                Ok(step.progress)
            });
            (progress, body_move)
        });
        let (progress, rest) = match step.await {
            Ok(stepped) => stepped,
            Err(error) => {
                bodies.note_stuck_move(format!("it has stopped until the next start: {error}"));
                // A return would let the caller remove the old store, which still has bodies.
                return std::future::pending().await;
            }
        };
        body_move = rest;
        let why = match progress {
            // The move takes at most half of the disk's time.
            Ok(MoveProgress::More) => {
                sleep(began.elapsed()).await;
                continue;
            }
            Ok(MoveProgress::Incomplete) => {
                bodies.0.stuck_move.lock().take();
                pause = PAUSE_MIN;
                sleep(pause).await;
                continue;
            }
            Ok(MoveProgress::Done) => {
                bodies.note_missed_releases();
                return tracing::info!("all bodies are in segment files");
            }
            Ok(MoveProgress::Stuck(MoveObstacle::NoRoom)) => {
                "too little disk space is free".to_owned()
            }
            Ok(MoveProgress::Stuck(MoveObstacle::Unreadable)) => {
                "some messages cannot be read, and no other node has sent a copy".to_owned()
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData && has_peers(replica) => {
                return fetch_the_rest(replica, &error).await;
            }
            Err(error) => error.to_string(),
        };
        bodies.note_stuck_move(why);
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

fn has_peers(replica: &Replica) -> bool {
    replica.0.members.borrow().len() > 1
}

async fn fetch_the_rest(replica: &Replica, damage: &io::Error) {
    tracing::error!(
        "the body store of an earlier release is damaged: {damage}. This node fetches the remaining bodies from the \
         other nodes. Check the disk"
    );
    replica.bodies().store().close_old();
    replica.bodies().0.stuck_move.lock().take();
    while let Err(error) = scrub::check_after_start(replica).await {
        tracing::error!("cannot check which bodies this node has; trying again: {error}");
        sleep(PAUSE_MAX).await;
    }
}

impl Bodies {
    /// Why the last pass of the move has moved nothing. `None`: the move goes on, or has ended.
    pub fn stuck_move(&self) -> Option<String> {
        self.store().old_bytes()?;
        self.0.stuck_move.lock().clone()
    }

    fn note_stuck_move(&self, why: String) {
        let bytes = self.store().old_bytes();
        tracing::warn!(bytes, "cannot move the bodies of an earlier release: {why}");
        *self.0.stuck_move.lock() = Some(why);
    }

    fn replace_old(&self, id: MessageId, why: &io::Error) -> io::Result<()> {
        if is_unneeded(&self.0.state.view(), id).map_err(unreadable_state)? {
            return self.0.store.delete(&[id]);
        }
        self.replace_copy(id, why)
    }

    fn remove_unread(&self, aside: &Path) -> io::Result<()> {
        self.0.store.remove_old_files()?;
        if aside.exists() {
            std::fs::remove_dir_all(aside)?;
        }
        tracing::info!("the old body store is deleted: this node has all its bodies again");
        Ok(())
    }
}
