//! This node's identity on disk: cluster id, node id, incarnation, key and certificates.
//!
//! The identity is stored beside the database and in it, and both must match. If a node has an identity but no
//! database, its data was deleted. It may have acknowledged entries that it no longer has, so it must never vote
//! again with its old id.
//!
//! A new identity is written in two steps: [`Identity::begin`], then the database, then [`Identity::complete`]. A node
//! that crashes in between has never voted, and goes on at its next start. The founder of a cluster also keeps the key
//! of the certificate authority here until the first entry of the log has it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use holdfast_mail::NodeId;
use holdfast_system::last_copy::REPLACE;

/// The file with the *seal*: cluster id, node id and incarnation. The database has a copy of the seal.
const SEAL: &str = "seal";

/// The seal before the identity is complete.
const NEW_SEAL: &str = "seal.new";

const SEAL_BYTES: usize = 40;

const CA_KEY: &str = "ca.key";

/// The identity of a node. It is written once, when the node joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster_id: [u8; 16],
    pub node_id: NodeId,
    /// A random number from the time when the identity is written. It distinguishes two uses of one directory.
    pub incarnation: [u8; 16],
    /// DER.
    pub certificate: Vec<u8>,
    /// PKCS #8, DER.
    pub key: Vec<u8>,
    /// DER.
    pub ca_certificate: Vec<u8>,
    /// PKCS #8, DER. Only the founder of a cluster has the authority's key, until the first entry is committed.
    pub ca_key: Option<Vec<u8>>,
}

/// Why a node refuses to start with its directory.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("cannot read the identity in {path}: {error}. Nothing was changed")]
    Unreadable { path: PathBuf, error: io::Error },
    #[error(
        "{dir} has the identity of node {node}, but its database is gone. Is a disk below {dir} not mounted? Then \
         mount it, and start the node again. If the database is lost, this node must not vote again. {REPLACE}"
    )]
    Wiped { dir: PathBuf, node: NodeId },
    #[error(
        "the database in {dir} belongs to another identity than the files beside it. Nothing was changed. Put back \
         what belongs together, if you have it. {REPLACE}"
    )]
    Mismatch { dir: PathBuf },
    #[error(
        "{dir} has the identity of node {node} already. Nothing was changed. Restart this node: it then goes on with \
         that identity"
    )]
    Taken { dir: PathBuf, node: NodeId },
}

impl Identity {
    /// Cluster id, node id and incarnation. They are stored in the database too, and compared at every start.
    pub fn seal(&self) -> Vec<u8> {
        let mut seal = Vec::with_capacity(SEAL_BYTES);
        seal.extend_from_slice(&self.cluster_id);
        seal.extend_from_slice(&self.node_id.0.to_be_bytes());
        seal.extend_from_slice(&self.incarnation);
        seal
    }

    pub fn read(data_dir: &Path) -> Result<Option<Self>, IdentityError> {
        Self::read_with(data_dir, SEAL)
    }

    /// Reads an identity that is not complete, because the node stopped before [`Self::complete`].
    pub(crate) fn begun(data_dir: &Path) -> Result<Option<Self>, IdentityError> {
        let seal = fs::metadata(data_dir.join("identity").join(NEW_SEAL));
        // The seal is written last. If it is torn, the database does not exist yet.
        if !seal.is_ok_and(|seal| seal.len() == SEAL_BYTES as u64) {
            return Ok(None);
        }
        Self::read_with(data_dir, NEW_SEAL)
    }

    fn read_with(data_dir: &Path, seal_name: &str) -> Result<Option<Self>, IdentityError> {
        let dir = data_dir.join("identity");
        let read = |name: &str| {
            let path = dir.join(name);
            fs::read(&path).map_err(|error| IdentityError::Unreadable { path, error })
        };
        let read_if_there = |name: &str| match read(name) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(IdentityError::Unreadable { error, .. })
                if error.kind() == io::ErrorKind::NotFound =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        };
        let Some(seal) = read_if_there(seal_name)? else {
            return Ok(None);
        };
        let Some((cluster_id, node_id, incarnation)) = parse_seal(&seal) else {
            let error = io::Error::new(io::ErrorKind::InvalidData, "it is not 40 bytes long");
            return Err(IdentityError::Unreadable {
                path: dir.join(seal_name),
                error,
            });
        };
        Ok(Some(Self {
            cluster_id,
            node_id,
            incarnation,
            certificate: read("node.crt")?,
            key: read("node.key")?,
            ca_certificate: read("ca.crt")?,
            ca_key: read_if_there(CA_KEY)?,
        }))
    }

    /// Writes the identity durably. The seal is written last, so that a crash leaves either no identity or a
    /// complete one.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        self.begin(data_dir)?;
        Self::complete(data_dir)
    }

    /// Writes everything durably, but the identity is not complete yet.
    pub(crate) fn begin(&self, data_dir: &Path) -> io::Result<()> {
        let dir = data_dir.join("identity");
        fs::create_dir_all(&dir)?;
        // These may be from an earlier identity in this directory.
        for name in ["credentials", CA_KEY] {
            remove_if_there(&dir.join(name))?;
        }
        write_synced(&dir.join("node.crt"), &self.certificate)?;
        write_synced(&dir.join("node.key"), &self.key)?;
        write_synced(&dir.join("ca.crt"), &self.ca_certificate)?;
        if let Some(ca_key) = &self.ca_key {
            write_synced(&dir.join(CA_KEY), ca_key)?;
        }
        write_synced(&dir.join(NEW_SEAL), &self.seal())?;
        File::open(&dir)?.sync_all()?;
        File::open(data_dir)?.sync_all()
    }

    pub(crate) fn complete(data_dir: &Path) -> io::Result<()> {
        let dir = data_dir.join("identity");
        fs::rename(dir.join(NEW_SEAL), dir.join(SEAL))?;
        File::open(&dir)?.sync_all()
    }

    /// Deletes the authority's key, because the ledger has it now.
    pub(crate) fn forget_ca_key(data_dir: &Path) -> io::Result<()> {
        let dir = data_dir.join("identity");
        remove_if_there(&dir.join(CA_KEY))?;
        File::open(&dir)?.sync_all()
    }
}

fn parse_seal(seal: &[u8]) -> Option<([u8; 16], NodeId, [u8; 16])> {
    let (cluster_id, rest) = seal.split_first_chunk()?;
    let (node_id, incarnation) = rest.split_first_chunk()?;
    let node_id = NodeId(u64::from_be_bytes(*node_id));
    Some((*cluster_id, node_id, incarnation.try_into().ok()?))
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Only the owner may read the file, because the directory has the node's private key.
pub(crate) fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_read_back_as_written_and_absent_before() {
        let dir = tempfile::tempdir().unwrap();
        let read = || Identity::read(dir.path()).unwrap();
        let begun = || Identity::begun(dir.path()).unwrap();
        assert_eq!((read(), begun()), (None, None));
        let founder = Identity {
            cluster_id: [1; 16],
            node_id: NodeId(7),
            incarnation: [2; 16],
            certificate: vec![3],
            key: vec![4],
            ca_certificate: vec![5],
            ca_key: Some(vec![6]),
        };
        founder.begin(dir.path()).unwrap();
        assert_eq!((read(), begun()), (None, Some(founder.clone())));
        Identity::complete(dir.path()).unwrap();
        assert_eq!((read(), begun()), (Some(founder.clone()), None));
        let member = Identity {
            ca_key: None,
            ..founder.clone()
        };
        Identity::forget_ca_key(dir.path()).unwrap();
        assert_eq!(read(), Some(member.clone()));
        founder.write(dir.path()).unwrap();
        member.write(dir.path()).unwrap();
        assert_eq!(read(), Some(member), "the key of an earlier identity stays");
    }
}
