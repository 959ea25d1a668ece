//! The durability mark: a file that records how much of the database is known to be durable.
//!
//! After bit rot, RocksDB may open a database that has lost acknowledged data, without an error: a write-ahead log
//! without its end, or a manifest that ends in zeros and so has lost the last files that it named. The mark is
//! written after the writes that it covers. So if the database ends before the mark, durable data is missing. Without
//! entries or a vote, the node must not vote.
//!
//! The ledger's mark is made before its database. So if that database has no readable mark, the mark was lost, and with
//! it what it recorded.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_mail::mutant;
use tokio::time::Instant;

use crate::StoreError;
use crate::flusher::Moment;

/// The name of the file, in the directory of its database.
pub(crate) const FILE: &str = "MARK";

/// The shortest time between two writes of the mark while data arrives, because each write needs a sync of its own. The
/// mark is also written when no more data arrives.
const MARK_EVERY: Duration = Duration::from_secs(1);

/// The file has two slots in different sectors. They are written alternately, so a torn write damages only one.
const SLOT_BYTES: u64 = 4096;

/// The slot has four numbers, the digest of the manifest, and the digest of the slot itself.
const NUMBERS: usize = 4;
const DIGEST_BYTES: usize = 32;
const DIGEST_AT: usize = NUMBERS * 8 + DIGEST_BYTES;

pub(crate) struct Mark {
    file: File,
    /// Increases with every write. The valid slot with the larger value counts.
    serial: u64,
    reached: Reached,
}

/// How much of a database is durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reached {
    /// RocksDB's sequence number of the last write. It never decreases.
    pub write: u64,
    pub(crate) manifest: Manifest,
}

/// RocksDB's manifest, which names its other files: the manifest's number, how many of its bytes are durable, and
/// the BLAKE3 digest of these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Manifest {
    number: u64,
    bytes: u64,
    digest: [u8; DIGEST_BYTES],
}

impl Manifest {
    /// The current manifest. `None` if there is none, or if it is being replaced.
    fn current(dir: &Path) -> io::Result<Option<Self>> {
        let Some((number, file)) = current(dir)? else {
            return Ok(None);
        };
        let bytes = file.metadata()?.len();
        let digest = digest(&file, bytes)?;
        file.sync_data()?;
        Ok(Some(Self {
            number,
            bytes,
            digest,
        }))
    }

    /// Whether `dir` still contains all of this manifest. A manifest with a higher number repeats everything that still
    /// matters.
    fn is_intact_in(&self, dir: &Path) -> io::Result<bool> {
        let Some((number, file)) = current(dir)? else {
            return Ok(self.bytes == 0);
        };
        Ok(number > self.number
            || (number == self.number
                && file.metadata()?.len() >= self.bytes
                && digest(&file, self.bytes)? == self.digest))
    }

    fn has_grown_in(&self, dir: &Path) -> io::Result<bool> {
        Ok(match current(dir)? {
            Some((number, file)) => (number, file.metadata()?.len()) != (self.number, self.bytes),
            None => false,
        })
    }
}

/// The manifest that `CURRENT` names.
fn current(dir: &Path) -> io::Result<Option<(u64, File)>> {
    let none_if_missing = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => Ok(None),
        _ => Err(error),
    };
    let name = match std::fs::read_to_string(dir.join("CURRENT")) {
        Ok(name) => name,
        Err(error) => return none_if_missing(error),
    };
    // If `CURRENT` names no manifest, it is damaged, and RocksDB does not open the database either.
    let number = name.trim_end().strip_prefix("MANIFEST-");
    let Some(number) = number.and_then(|number| number.parse().ok()) else {
        return Ok(None);
    };
    match File::open(dir.join(name.trim_end())) {
        Ok(file) => Ok(Some((number, file))),
        Err(error) => none_if_missing(error),
    }
}

fn digest(file: &File, bytes: u64) -> io::Result<[u8; DIGEST_BYTES]> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(file.take(bytes))?;
    Ok(*hasher.finalize().as_bytes())
}

impl Mark {
    /// Opens the mark of an existing database, or creates the mark for a new one. `None`: the mark was lost.
    pub(crate) fn open(path: &Path, database_exists: bool) -> io::Result<Option<Self>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(!database_exists)
            .truncate(false)
            .open(path);
        let file = match file {
            Err(error) if database_exists && error.kind() == io::ErrorKind::NotFound => {
                return Ok(None);
            }
            other => other?,
        };
        let slots = [read_slot(&file, 0), read_slot(&file, 1)];
        match slots.into_iter().flatten().max() {
            Some((serial, reached)) => Ok(Some(Self {
                file,
                serial,
                reached,
            })),
            None if database_exists => Ok(None),
            None => {
                let mut mark = Self {
                    file,
                    serial: 0,
                    reached: Reached::default(),
                };
                mark.set(Reached::default())?;
                if let Some(dir) = path.parent() {
                    File::open(dir)?.sync_all()?;
                }
                Ok(Some(mark))
            }
        }
    }

    pub(crate) fn reached(&self) -> Reached {
        self.reached
    }

    /// Fails if the manifest in `dir` has lost durable data. Call this before RocksDB opens the database: it writes a
    /// new manifest then, and deletes the files that the old one does not name.
    pub(crate) fn check_manifest(&self, dir: &Path) -> Result<(), StoreError> {
        let path = dir.to_owned();
        match self.reached.manifest.is_intact_in(dir) {
            Ok(is_whole) if is_whole || mutant("truncate-on-corruption") => Ok(()),
            Ok(_) => Err(StoreError::Damaged {
                path,
                why: "its manifest has lost durable data".into(),
            }),
            Err(error) => Err(StoreError::Io { path, error }),
        }
    }

    /// Returns the function that runs after each flush. It moves the mark to `durable`, the sequence number of the last
    /// durable write, and returns whether it wrote the mark.
    pub(crate) fn follow(
        mut self,
        dir: &Path,
        durable: Arc<AtomicU64>,
    ) -> impl FnMut(Moment) -> io::Result<bool> + Send + use<> {
        let dir = dir.to_owned();
        let mut last = Instant::now();
        move |moment| {
            let write = durable.load(Ordering::Relaxed);
            let is_behind = write > self.reached.write;
            if !is_behind || (moment == Moment::Busy && last.elapsed() < MARK_EVERY) {
                return Ok(false);
            }
            last = Instant::now();
            let mut manifest = self.reached.manifest;
            if manifest.has_grown_in(&dir)? {
                manifest = Manifest::current(&dir)?.unwrap_or(manifest);
            }
            self.set(Reached { write, manifest })?;
            Ok(true)
        }
    }

    /// Records durably how much of the database is durable. After a failure the next call writes the same slot
    /// again, because the other one is valid.
    pub(crate) fn set(&mut self, reached: Reached) -> io::Result<()> {
        let serial = self.serial + 1;
        let manifest = reached.manifest;
        let numbers = [serial, reached.write, manifest.number, manifest.bytes];
        let mut slot = numbers.map(u64::to_be_bytes).concat();
        slot.extend_from_slice(&manifest.digest);
        let digest = blake3::hash(&slot);
        slot.extend_from_slice(digest.as_bytes());
        self.file.write_all_at(&slot, serial % 2 * SLOT_BYTES)?;
        self.file.sync_data()?;
        self.serial = serial;
        self.reached = reached;
        Ok(())
    }
}

fn read_slot(file: &File, slot: u64) -> Option<(u64, Reached)> {
    let mut bytes = [0; DIGEST_AT + DIGEST_BYTES];
    file.read_exact_at(&mut bytes, slot * SLOT_BYTES).ok()?;
    let (content, digest) = bytes.split_at(DIGEST_AT);
    if blake3::hash(content).as_bytes()[..] != *digest {
        return None;
    }
    let number = |place: usize| -> Option<u64> {
        let at = place * 8;
        Some(u64::from_be_bytes(content[at..at + 8].try_into().ok()?))
    };
    let reached = Reached {
        write: number(1)?,
        manifest: Manifest {
            number: number(2)?,
            bytes: number(3)?,
            digest: content[NUMBERS * 8..].try_into().ok()?,
        },
    };
    Some((number(0)?, reached))
}
