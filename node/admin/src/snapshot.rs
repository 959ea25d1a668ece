//! `holdfast snapshot save`: a copy of everything that this node has. And what is different in a restored cluster.

use std::io::{self, Write};

use holdfast_ledger::{Command, level, query};
use holdfast_proto::admin as wire;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Admin, broken};
use crate::cluster::Cluster;

/// Octets of one piece.
const PIECE_BYTES: usize = 256 << 10;

/// Refuses a copy of a node that is cut off or behind, because it would lack mail that the other nodes have accepted.
pub(super) fn is_complete_here(cluster: &Cluster) -> Result<(), Status> {
    if cluster.has_quorum() && cluster.is_current() {
        return Ok(());
    }
    Err(Status::failed_precondition(
        "this node has no leader or is behind, so its backup could lack mail that was accepted\n\
         fix: ask another node (--node); or stop this node and copy what it has: holdfast snapshot save --stopped",
    ))
}

/// Refuses an operation that would send or fetch something.
pub(super) fn is_no_rehearsal(admin: &Admin) -> Result<(), Status> {
    if query::is_rehearsal(&admin.cluster()?.view()).map_err(broken)? {
        return Err(Status::failed_precondition(
            "this cluster is a rehearsal of a restore, and sends and fetches nothing\n\
             fix: for a cluster that works, restore the backup again without --rehearsal",
        ));
    }
    Ok(())
}

/// `holdfast cluster nodes-back`
pub(super) async fn nodes_back(admin: &Admin) -> Result<wire::NodesBackReply, Status> {
    is_no_rehearsal(admin)?;
    let cluster = admin.cluster()?;
    let restored = query::restored(&cluster.view()).map_err(broken)?;
    let was_waiting = restored.is_some_and(|it| it.awaits_nodes(cluster.time()));
    if was_waiting && cluster.level() < level::RECOVERY_ENDS {
        return Err(Status::failed_precondition(
            "the backup is from an older version, and the upgrade is not finalized\n\
             fix: holdfast cluster finalize-upgrade; or wait until a day after the restore",
        ));
    }
    if was_waiting {
        admin.propose(Command::EndRecovery).await?;
    }
    Ok(wire::NodesBackReply { was_waiting })
}

pub(super) fn save(cluster: Cluster) -> mpsc::Receiver<Result<wire::Piece, Status>> {
    let (pieces, out) = mpsc::channel(8);
    tokio::spawn(async move {
        let pipe = Pipe {
            pieces: pieces.clone(),
            bytes: Vec::with_capacity(PIECE_BYTES),
        };
        let written = holdfast_system::blocking(move || cluster.copy(pipe)).await;
        if let Err(error) = written.and_then(|written| written) {
            // A copy without its end is refused when it is restored.
            let _gone = pieces.send(Err(Status::internal(error.to_string()))).await;
        }
    });
    out
}

struct Pipe {
    pieces: mpsc::Sender<Result<wire::Piece, Status>>,
    bytes: Vec<u8>,
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        if self.bytes.len() >= PIECE_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let bytes = std::mem::take(&mut self.bytes).into();
        let sent = self.pieces.blocking_send(Ok(wire::Piece { bytes }));
        sent.map_err(|_| io::Error::other("the operator has disconnected"))
    }
}
