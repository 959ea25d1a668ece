//! A hash of the replicated rows. After the same entry, it is equal on every node. A difference means that two
//! replicas disagree, and that one of them is wrong.

use std::io;

use holdfast_cluster_proto as wire;
use holdfast_storage::View;
use prost::Message;

use crate::raft::state_machine::APPLIED;

/// The hash of one consistent view. It includes all rows, because none may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateHash {
    /// The last entry that the rows contain. 0: none.
    pub applied: u64,
    pub rows: u64,
    pub hash: [u8; 32],
}

impl StateHash {
    /// Reads every row. This takes seconds with millions of messages.
    pub fn compute(view: &View) -> io::Result<Self> {
        let applied = applied_in(view)?;
        let mut rows = 0;
        let mut hasher = blake3::Hasher::new();
        for row in view.rows() {
            let (key, value) = row?;
            rows += 1;
            // The lengths make sure that another division of the same bytes has another hash.
            for part in [key, value] {
                hasher.update(&(part.len() as u64).to_be_bytes());
                hasher.update(&part);
            }
        }
        Ok(Self {
            applied,
            rows,
            hash: *hasher.finalize().as_bytes(),
        })
    }
}

/// The last entry that the rows of a view contain. 0: none.
pub(crate) fn applied_in(view: &View) -> io::Result<u64> {
    let id = view.meta(APPLIED)?.map(|it| wire::LogId::decode(&it[..]));
    let id = id.transpose();
    let id = id.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(id.map_or(0, |id| id.index))
}
