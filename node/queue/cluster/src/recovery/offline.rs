//! Reads the data of a stopped node, and makes a copy of it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster_proto as wire;
pub use holdfast_ledger::members::restore_cluster::Purpose;
use holdfast_ledger::{Kv, KvError, MemoryKv, apply_batch, migration, query};
use holdfast_mail::BodyRef;
use holdfast_storage::{BodyStore, Store};

use super::copy;
pub use super::merge::Merged;
use super::merge::{Source, merge};
pub use super::restore::{Restored, must_be_empty, restore};
use crate::conversion::{self, log_tail};
use crate::raft::codec;
use crate::stores::{DamagedBodies, reopen_with};
use crate::{Identity, Options, StartError, now};

/// Why work on the data of a stopped node or on a copy has failed.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0} holds no node's data; nothing was changed")]
    NoMember(PathBuf),
    #[error(
        "{0} has data already; nothing was changed. A new cluster needs an empty directory: move \
         the old one away, and keep it until the new cluster works"
    )]
    NotEmpty(PathBuf),
    #[error(
        "the upgrade is finalized, so the previous release cannot read this node's data; nothing was changed"
    )]
    Finalized,
    #[error("the rows cannot be read: {0}; nothing was changed")]
    Rows(String),
    #[error("{0} is of another cluster; nothing was changed")]
    OtherCluster(PathBuf),
    #[error(
        "{node} has newer log entries, up to entry {index} of term {term}; nothing was changed. \
         Begin on {node}, with a copy of this node, because the newer entries may be committed"
    )]
    Further { node: String, term: u64, index: u64 },
    #[error(
        "the old cluster still has a quorum (answers from {0}). A second one would deliver the same mail again; nothing was changed"
    )]
    OldClusterWorks(String),
    #[error("a log entry cannot be read: {0}; nothing was changed")]
    Entry(String),
}

impl From<KvError> for OfflineError {
    fn from(error: KvError) -> Self {
        Self::Rows(error.0)
    }
}

/// The data of a stopped node, as of the last entry in its log.
pub struct Stopped {
    pub identity: Identity,
    pub(super) rows: MemoryKv,
    pub(super) bodies: Arc<BodyStore>,
    pub head: wire::CopyHead,
}

/// Reads the data of a stopped node, and changes nothing. Log entries that were not known to be committed count
/// too, because one of them may have been acknowledged.
///
/// # Errors
/// There is no data, the node is running, or its data is damaged.
pub fn read(options: &Options) -> Result<Stopped, OfflineError> {
    let dir = &options.data_dir;
    let stores = reopen_with(options, DamagedBodies::Refuse)?
        .ok_or_else(|| OfflineError::NoMember(dir.clone()))?;
    let ledger: Arc<Store> = stores.ledger;
    let mut rows = MemoryKv::new();
    let view = ledger.view();
    for row in view.rows() {
        let (key, value) = row?;
        rows.put(&key, &value);
    }
    if log_tail::level(&ledger)?.is_some_and(migration::needs_conversion) {
        conversion::stored::log(&log_tail::convert(&ledger, &mut rows)?);
    } else {
        for batch in log_tail::batches(&ledger)? {
            let (index, bytes) = batch?;
            let proposal = codec::proposal(bytes);
            let proposal = proposal.map_err(|error| OfflineError::Entry(error.to_string()))?;
            apply_batch(&mut rows, index, &proposal.batch, &mut Vec::new())?;
        }
    }
    let (last, members) = log_tail::end(&ledger)?;
    let membership = members
        .log_id()
        .map(|_| codec::membership_to_wire(members.membership()));
    Ok(Stopped {
        head: wire::CopyHead {
            cluster_id: stores.identity.cluster_id.to_vec().into(),
            node: options.member.name.clone(),
            at_ms: now().0,
            index: last.map_or(0, |id| id.index),
            applied: log_tail::applied(&ledger)?.map_or(0, |id| id.index),
            term: last.map_or(0, |id| id.leader_id.term),
            membership,
        },
        identity: stores.identity,
        bodies: stores.bodies,
        rows,
    })
}

impl Stopped {
    /// The number and the size of the queued messages.
    pub fn stored(&self) -> Result<query::Counts, OfflineError> {
        Ok(query::total(&self.rows)?)
    }

    /// Whether the node's cluster is a rehearsal. A cluster that is founded from its data inherits that.
    pub fn purpose(&self) -> Result<Purpose, OfflineError> {
        Ok(if query::is_rehearsal(&self.rows)? {
            Purpose::Rehearsal
        } else {
            Purpose::Recovery
        })
    }

    /// The data for a new cluster. Nothing is written.
    pub fn merge(self, others: &[PathBuf], keep_queued: bool) -> Result<Merged, OfflineError> {
        let mut bodies = BTreeSet::new();
        for body in query::bodies(&self.rows, None, usize::MAX)? {
            if has_end_row(&self.bodies, &body)? {
                bodies.insert(body.id);
            }
        }
        let name = self.head.node.clone();
        let known = Source {
            head: self.head,
            rows: self.rows,
            bodies,
        };
        merge(known, others, &name, keep_queued)
    }

    /// Writes a copy of the data, durably.
    pub fn save(&self, path: &Path) -> Result<(), OfflineError> {
        let file = private_file(path).map_err(|error| {
            let text = format!("{}: {error}", path.display());
            io::Error::new(error.kind(), text)
        })?;
        Ok(self.write(file)?.sync_all()?)
    }

    pub fn write<W: Write>(&self, out: W) -> Result<W, OfflineError> {
        let rows = self.rows.rows();
        let rows = rows.map(|(key, value)| Ok((key.to_vec(), value.to_vec())));
        let read = |body: &BodyRef| body_of(&self.bodies, body);
        let out = copy::write(BufWriter::new(out), &self.head, rows, &self.rows, read)?;
        Ok(out.into_inner().map_err(io::IntoInnerError::into_error)?)
    }
}

/// The content of a body, if it is there and matches its envelope. A body that is deleted or damaged while it is
/// read counts as missing. One message without content must not prevent a copy of all the others.
pub(crate) fn body_of(bodies: &BodyStore, body: &BodyRef) -> io::Result<Option<Vec<Bytes>>> {
    match chunks_of(bodies, body) {
        Err(error) if is_missing_or_damaged(&error) => Ok(None),
        read => read,
    }
}

fn chunks_of(bodies: &BodyStore, body: &BodyRef) -> io::Result<Option<Vec<Bytes>>> {
    if !has_end_row(bodies, body)? {
        return Ok(None);
    }
    let mut reader = bodies.reader(body.id)?;
    let mut chunks = Vec::new();
    while let Some(chunk) = reader.next()? {
        chunks.push(chunk);
    }
    Ok(Some(chunks))
}

/// The end row must match the envelope. The chunks may still be damaged.
fn has_end_row(bodies: &BodyStore, body: &BodyRef) -> io::Result<bool> {
    match bodies.end(body.id) {
        Ok(end) => Ok(end.is_some_and(|end| end.len == body.len && end.digest == body.digest)),
        Err(error) if is_missing_or_damaged(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_missing_or_damaged(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    )
}

/// Creates a file that only its owner can read, because it will have mail in it.
fn private_file(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}
