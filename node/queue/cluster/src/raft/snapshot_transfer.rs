//! Carries a snapshot from the leader's state to a file at a follower, without blocking the runtime.

use std::io;

use futures::{Stream, StreamExt};
use holdfast_cluster_proto as wire;
use holdfast_mail::MessageId;
use holdfast_storage::View;
use holdfast_system::blocking;
use prost::Message;
use tonic::Status;

use super::snapshot::{self, Row, SnapshotFile, Snapshots};
use super::state_machine::{APPLIED, MEMBERSHIP};
use super::types::{SnapshotMeta, Types};
use super::{clock, codec};

pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, SnapshotData>;

/// Where the rows of a snapshot are.
pub(crate) enum SnapshotData {
    /// In this node's state, which is durable by itself. So a snapshot costs nothing until it is sent.
    Own(View),
    Received(SnapshotFile),
}

impl SnapshotData {
    /// This function and its iterator block on the disk.
    pub(super) fn rows(self) -> Box<dyn Iterator<Item = io::Result<Row>> + Send> {
        match self {
            Self::Own(view) => Box::new(view.rows()),
            Self::Received(file) => match file.rows() {
                Ok((_, rows)) => Box::new(rows),
                Err(error) => Box::new(std::iter::once(Err(error))),
            },
        }
    }
}

/// The state of a view, with the entry and the members that it has.
pub(crate) fn of_view(view: View) -> io::Result<Snapshot> {
    let applied = view.meta(APPLIED)?.map(|it| wire::LogId::decode(&it[..]));
    let members = wire::StoredMembership::decode(&view.meta(MEMBERSHIP)?.unwrap_or_default()[..])?;
    let meta = SnapshotMeta {
        last_log_id: applied.transpose()?.as_ref().map(codec::log_id),
        last_membership: codec::stored_membership(members)?,
    };
    let snapshot = SnapshotData::Own(view);
    Ok(Snapshot { meta, snapshot })
}

/// The parts with the rows, which follow the part with the metadata. If a read fails, they end early, and the receiver
/// notices the missing end.
pub(crate) fn parts(
    Snapshot { meta, snapshot }: Snapshot,
) -> impl Stream<Item = wire::SnapshotPart> {
    let pieces = snapshot::pieces(&meta, snapshot.rows());
    futures::stream::unfold(pieces, |mut pieces| async move {
        let read = blocking(move || Ok(pieces.next().transpose()?.zip(Some(pieces))));
        let next = read.await.flatten().unwrap_or_else(|error| {
            tracing::error!("cannot read the state for a node that needs a snapshot: {error}");
            None
        });
        next.map(|(data, pieces)| {
            let part = wire::SnapshotPart {
                data,
                ..wire::SnapshotPart::default()
            };
            (part, pieces)
        })
    })
}

/// Writes the parts with the rows to a file. The file needs no sync, because it is of no use after a crash.
pub(crate) async fn receive(
    snapshots: &Snapshots,
    from: u64,
    mut parts: impl Stream<Item = Result<wire::SnapshotPart, Status>> + Unpin,
) -> Result<SnapshotFile, Status> {
    let broken = |error: io::Error| Status::internal(format!("cannot store a snapshot: {error}"));
    let name = format!("incoming-{}", MessageId::new(clock::now(), from.into()));
    let snapshots = snapshots.clone();
    let created = blocking(move || snapshots.new_file(&name)).await;
    let file = created.flatten().map_err(broken)?;
    while let Some(part) = parts.next().await {
        let file = file.clone();
        let data = part?.data;
        let written = blocking(move || file.append(&data)).await;
        written.flatten().map_err(broken)?;
    }
    Ok(file)
}
