//! Which senders got the `250` for their messages. `ledger/src/apply/repeated_message.rs` recognises a repetition.
//!
//! A sender without the answer sends its message again, to any node, and then gets the answer to the first one. For
//! that, the ledger knows the messages whose senders got no answer (`Command::Answered`). A node that died tells the
//! ledger after its next start. So each node notes a message in a file before it proposes it, and again before it writes
//! the answer. The file is not synced, because it must survive the process, but not the machine. After a restart of the
//! machine it is not used.
//!
//! A message that is not in the file counts as answered: a disk may have been full, or have lost the end of the file.
//! Otherwise a new message with the same content would be taken for a repetition, and not be delivered.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_ledger::{Command, query};
use holdfast_mail::MessageId;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;

/// The largest size of the file, octets: about 60,000 messages. Then the file becomes the old one, which is deleted.
const FILE_OCTETS_MAX: u64 = 4 << 20;

/// A line has one of these signs, and the id of a message.
const PROPOSED: &str = "+";
const ANSWERED: &str = "-";

/// Changes when the machine starts.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// How long the ledger may take to record an answer.
const TELL_TIME_MAX: Duration = Duration::from_secs(20);

/// The pause between two tries to tell the ledger.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);

/// The answers of this node.
#[derive(Clone)]
pub(super) struct Answers(Arc<Mutex<Log>>);

impl Answers {
    /// Opens the file in the node's data directory.
    pub(super) fn open(dir: &Path) -> Self {
        let boot = fs::read_to_string(BOOT_ID).unwrap_or_default();
        Self(Arc::new(Mutex::new(Log::open(dir, boot.trim()))))
    }

    /// Notes that the message is proposed next, and that its sender waits for the answer.
    pub(super) async fn owe(&self, message: MessageId) {
        self.with_log(move |log| log.add(PROPOSED, message)).await;
    }

    /// Notes that the sender of the message gets its answer next.
    pub(super) async fn note(&self, message: MessageId) {
        self.with_log(move |log| log.add(ANSWERED, message)).await;
    }

    /// Tells the ledger which senders got no answer before this node was started.
    pub(super) async fn tell_unanswered(self, cluster: Cluster) {
        let started = now();
        // The last message may be in the log, but not in this node's state yet. A new entry comes after it.
        while cluster
            .propose(Command::Note, Instant::now() + TELL_TIME_MAX)
            .await
            .is_err()
        {
            sleep(CATCH_UP_PAUSE).await;
        }
        cluster.see_what_is_committed().await;
        let taken = query::taken_by(&cluster.view(), cluster.me().id).unwrap_or_default();
        let unanswered = self
            .with_log(|log| log.unanswered())
            .await
            .unwrap_or_default();
        for (fingerprint, message) in taken {
            if message.at() < started && unanswered.contains(&message) {
                tracing::info!(msg = %message, "the sender got no answer, and may send the message again");
                // Not again after the next start, because another node may have answered by then.
                self.note(message).await;
                tell(&cluster, fingerprint, message, false).await;
            }
        }
    }

    async fn with_log<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Log) -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let log = self.0.clone();
        let work = move || work(&mut log.lock().unwrap_or_else(PoisonError::into_inner));
        let done = tokio::task::spawn_blocking(work).await.ok()?;
        done.inspect_err(|error| {
            tracing::warn!("answers to senders cannot be noted, so mail may arrive twice: {error}");
        })
        .ok()
    }
}

/// Tells the ledger whether the sender heard that the message was accepted. Returns whether the ledger knows it now.
pub(super) async fn tell(
    cluster: &Cluster,
    fingerprint: [u8; 16],
    message: MessageId,
    heard: bool,
) -> bool {
    let answered = Command::Answered {
        fingerprint,
        message,
        heard,
    };
    let told = cluster.propose(answered, Instant::now() + TELL_TIME_MAX);
    let told = told.await.inspect_err(|why| {
        tracing::debug!(msg = %message, "the ledger does not know whether the sender got its answer: {why}");
    });
    told.is_ok()
}

/// Tells the ledger that the sender did not hear that the message was accepted, however long there is no quorum. If
/// this node stops before, [`Answers::tell_unanswered`] does it after the next start.
pub(super) async fn tell_until_known(cluster: Cluster, fingerprint: [u8; 16], message: MessageId) {
    while !tell(&cluster, fingerprint, message, false).await {
        sleep(CATCH_UP_PAUSE).await;
    }
}

/// The file, and the old one.
struct Log {
    path: PathBuf,
    file: Option<File>,
    octets: u64,
}

impl Log {
    /// Continues the file of this start of the machine.
    fn open(dir: &Path, boot: &str) -> Self {
        let path = dir.join(format!("answers.{boot}"));
        if boot.is_empty() || !path.exists() {
            forget(dir);
        }
        let mut log = Self {
            path,
            file: None,
            octets: 0,
        };
        if let Err(error) = log.reopen() {
            tracing::warn!("no file for answers to senders, so mail may arrive twice: {error}");
        }
        log
    }

    fn reopen(&mut self) -> io::Result<()> {
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.path)?;
        self.octets = file.metadata()?.len();
        self.file = Some(file);
        Ok(())
    }

    fn old(&self) -> PathBuf {
        self.path.with_added_extension("old")
    }

    fn add(&mut self, sign: &str, message: MessageId) -> io::Result<()> {
        if self.octets >= FILE_OCTETS_MAX {
            fs::rename(&self.path, self.old())?;
            self.reopen()?;
        }
        let Some(file) = &mut self.file else {
            return Ok(());
        };
        // The line before may be incomplete.
        let line = format!("\n{sign}{:032x}", message.0);
        file.write_all(line.as_bytes())?;
        self.octets += line.len() as u64;
        Ok(())
    }

    /// The messages that were proposed and not answered.
    fn unanswered(&self) -> io::Result<BTreeSet<MessageId>> {
        let mut unanswered = BTreeSet::new();
        for path in [self.old(), self.path.clone()] {
            let lines = match fs::read(&path) {
                Ok(lines) => lines,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            for line in String::from_utf8_lossy(&lines).lines() {
                if let Some(message) = id_after(PROPOSED, line) {
                    unanswered.insert(message);
                } else if let Some(message) = id_after(ANSWERED, line) {
                    unanswered.remove(&message);
                }
            }
        }
        Ok(unanswered)
    }
}

fn id_after(sign: &str, line: &str) -> Option<MessageId> {
    let digits = line.strip_prefix(sign)?.get(..32)?;
    u128::from_str_radix(digits, 16).ok().map(MessageId)
}

/// Deletes the files of earlier starts of the machine.
fn forget(dir: &Path) {
    for file in fs::read_dir(dir).into_iter().flatten().flatten() {
        if file.file_name().as_encoded_bytes().starts_with(b"answers.") {
            let _stays = fs::remove_file(file.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unanswered(log: &Log) -> Vec<u128> {
        log.unanswered().unwrap().iter().map(|id| id.0).collect()
    }

    #[test]
    fn answers_are_known_after_a_restart_of_the_node_and_not_of_the_machine() {
        let dir = tempfile::tempdir().unwrap();
        let open = |boot| Log::open(dir.path(), boot);
        for (sign, id) in [(PROPOSED, 1), (PROPOSED, 2), (ANSWERED, 1)] {
            open("one").add(sign, MessageId(id)).unwrap();
        }
        assert_eq!(unanswered(&open("one")), [2]);
        assert!(unanswered(&open("two")).is_empty());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_that_lost_its_end_is_wrong_only_about_the_message_that_was_open_then() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), "one");
        for id in (1..=5).map(MessageId) {
            log.add(PROPOSED, id).unwrap();
            log.add(ANSWERED, id).unwrap();
        }
        let whole = fs::read(&log.path).unwrap();
        for end in 0..whole.len() {
            for zeros in [&[][..], &[0; 50]] {
                fs::write(&log.path, [&whole[..end], zeros].concat()).unwrap();
                log.add(PROPOSED, MessageId(9)).unwrap();
                let found = unanswered(&log);
                assert!(matches!(found[..], [9] | [1..=5, 9]), "{end}: {found:?}");
            }
        }
    }

    #[test]
    fn the_file_does_not_grow_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), "one");
        log.add(PROPOSED, MessageId(1)).unwrap();
        log.add(PROPOSED, MessageId(2)).unwrap();
        let mut rotate = |sign, id| {
            log.octets = FILE_OCTETS_MAX;
            log.add(sign, MessageId(id)).unwrap();
            unanswered(&log)
        };
        assert_eq!(rotate(ANSWERED, 1), [2]);
        assert_eq!(rotate(PROPOSED, 3), [3], "what the oldest said is gone");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
