//! Founds a new cluster from a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use futures::future::BoxFuture;
use holdfast_cluster_proto as wire;
use holdfast_ledger::members::restore_cluster::{Founding, Purpose, found_again};
use holdfast_ledger::{Command, Member, level, query};
use holdfast_mail::{MessageId, NodeId};
use holdfast_net::authority;
use holdfast_storage::BodyStore;

use super::copy::{Item, Reader};
use super::former;
use super::merge::{Merged, Source, all_bodies, merge};
use super::offline::OfflineError;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{LeaderId, LogId, Membership, RaftNode, StoredMembership};
use crate::raft::{divergence, snapshot};
use crate::stores::{DamagedBodies, SEAL, open_stores};
use crate::{Options, StartError, found, now};

/// The data of a node in its data directory. If any of it exists, no new cluster is founded there, because it may
/// be the last copy.
const DATA: [&str; 4] = ["ledger", "bodies", "identity", "snapshots/current"];

#[derive(Clone, Debug)]
pub struct Restored {
    pub cluster_id: [u8; 16],
    pub node: NodeId,
    pub bodies: u64,
    pub purpose: Purpose,
    /// The new cluster has the certificate that the old one had ordered, with its key.
    pub keeps_certificate: bool,
    pub merged: Merged,
}

/// Founds a new cluster from a backup, in an empty data directory, with this node as its only member. `others` are
/// copies from other nodes of the old cluster. They must not have newer log entries, but may have data that the
/// first copy lacks. The identity is written last. Until then the node does not start, and the directory can be
/// emptied for another attempt.
///
/// # Errors
/// A copy is damaged, is from another cluster, or has newer log entries; or the directory is not empty or not
/// writable.
pub fn restore<'a>(
    options: &'a Options,
    file: &'a Path,
    others: &'a [PathBuf],
    keep_queued: bool,
    purpose: Purpose,
) -> BoxFuture<'a, Result<Restored, OfflineError>> {
    Box::pin(async move {
        let dir = &options.data_dir;
        must_be_empty(dir)?;
        let mut merged = merge(
            Source::from_file(file)?,
            others,
            &options.member.name,
            keep_queued,
        )?;
        if purpose == Purpose::Recovery {
            merged.refuse_twin(options).await?;
        }
        let (mut identity, bootstrap) = found(&options.member)?;
        let Command::Bootstrap {
            ca_certificate,
            ca_key,
            ..
        } = bootstrap
        else {
            return Err(OfflineError::Rows(
                "the first command is not Bootstrap".to_owned(),
            ));
        };
        let node = merged.first;
        // The certificate has the node's id in its name.
        let (key, request) = authority::request().map_err(tls)?;
        identity.certificate = authority::sign(
            &ca_certificate,
            &ca_key,
            &request,
            node,
            identity.cluster_id,
        )
        .map_err(tls)?;
        identity.key = key;
        identity.node_id = node;
        // The restored rows get the authority's key, so the identity need not keep it.
        identity.ca_key = None;
        let level = query::level(&merged.rows)?.min(level::NEWEST);
        let first = Member {
            id: node,
            ..options.member.clone()
        };
        let founding = Founding {
            cluster_id: identity.cluster_id,
            ca_certificate,
            ca_key,
            first: first.clone(),
            level,
            at: now(),
            purpose,
        };
        let former_members = query::members(&merged.rows)?;
        found_again(&mut merged.rows, founding)?;
        let keeps_certificate = query::ordered(&merged.rows)?.is_some();

        let (ledger, bodies) = open_stores(options, DamagedBodies::Refuse)?;
        let mut needed = all_bodies(&merged.rows)?;
        let mut stored = 0;
        for file in std::iter::once(file).chain(others.iter().map(PathBuf::as_path)) {
            stored += write_bodies(&bodies, file, &mut needed)?;
        }
        let applied = LogId {
            leader_id: LeaderId {
                term: 1,
                node_id: node.0,
            },
            index: node.0,
        };
        let membership = Membership::new(
            vec![BTreeSet::from([node.0])],
            BTreeMap::from([(node.0, RaftNode::from_member(&first))]),
        )
        .map_err(|error| OfflineError::Rows(error.to_string()))?;
        let membership = StoredMembership::new(Some(applied), membership);
        let mut meta = StateMachine::meta_rows(applied, Some(&membership));
        meta.push((SEAL, identity.seal()));
        // During a rehearsal the old cluster keeps running, so its nodes are not reported.
        if purpose == Purpose::Recovery {
            let row = former::row(&merged.head.cluster_id, &former_members, options).await;
            meta.push((former::KEY, row));
        }
        let all = merged
            .rows
            .rows()
            .map(|(key, value)| Ok((key.to_vec(), value.to_vec())));
        ledger.replace_state(all, &meta)?;
        snapshot::forget(dir)?;
        // The mark of divergence concerns the data that an operator has moved away.
        if dir.join(divergence::MARK).exists() {
            std::fs::remove_file(dir.join(divergence::MARK))?;
        }
        identity.write(dir)?;
        Ok(Restored {
            cluster_id: identity.cluster_id,
            node,
            bodies: stored,
            purpose,
            keeps_certificate,
            merged,
        })
    })
}

pub fn must_be_empty(dir: &Path) -> Result<(), OfflineError> {
    if DATA.iter().any(|name| dir.join(name).exists()) {
        return Err(OfflineError::NotEmpty(dir.to_owned()));
    }
    Ok(())
}

pub(super) fn tls(error: impl std::fmt::Display) -> OfflineError {
    StartError::Tls(error.to_string()).into()
}

/// Writes the needed bodies and removes them from the list. Returns once they are durable.
fn write_bodies(
    bodies: &BodyStore,
    file: &Path,
    needed: &mut BTreeSet<MessageId>,
) -> io::Result<u64> {
    let (done, results) = mpsc::channel();
    let mut begun = 0;
    let mut open: Option<(wire::CopyBody, holdfast_storage::Writer)> = None;
    let mut finish =
        |open: &mut Option<(wire::CopyBody, holdfast_storage::Writer)>| -> io::Result<()> {
            if let Some((header, writer)) = open.take() {
                let digest = header.digest[..].try_into().map_err(io::Error::other)?;
                let done = done.clone();
                begun += 1;
                writer.finish(header.len, digest, move |result| {
                    // The caller waits until all are done.
                    let _gone = done.send(result);
                });
            }
            Ok(())
        };
    for item in Reader::open(io::BufReader::new(File::open(file)?))? {
        match item? {
            Item::Body(header) => {
                finish(&mut open)?;
                let id = MessageId::from_bytes(&header.id).filter(|id| needed.remove(id));
                open = id.map(|id| (header, bodies.begin(id)));
            }
            Item::Chunk(chunk) => {
                if let Some((_, writer)) = &mut open {
                    bodies.make_room()?;
                    writer.write(chunk)?;
                }
            }
            Item::Head(_) | Item::Row(_) => {}
        }
    }
    finish(&mut open)?;
    for _ in 0..begun {
        results.recv().map_err(io::Error::other)??;
    }
    Ok(begun)
}
