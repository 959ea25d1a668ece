//! `holdfast snapshot save`, which streams a backup of this node, and `cluster nodes-back`, which ends a restore.

use std::io::{self, Write};

use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, query};
use holdfast_operations::{Error, is_no_rehearsal};
use holdfast_reports::ResultStream;
use holdfast_system::spawn;
use tokio::sync::mpsc;

use crate::Call;

const PIECE_BYTES: usize = 256 << 10;

/// Refuses a backup of a node that is cut off or behind, because it would lack mail that the other nodes have accepted.
fn check_current(cluster: &Cluster) -> Result<(), Error> {
    if cluster.has_quorum() && cluster.is_current() {
        return Ok(());
    }
    let why =
        "this node has no leader or is behind, so its backup could lack mail that was accepted";
    let fix = "ask another node (--node); or stop this node and copy what it has: holdfast snapshot save --stopped";
    Err(Error::conflict(why).operator_fix(fix))
}

/// Ends the wait for nodes after a restore, so that customers get advice about their DNS zones again.
pub(crate) async fn nodes_back(call: &Call) -> Result<wire::NodesBackReply, Error> {
    is_no_rehearsal(&call.cluster()?)?;
    let cluster = call.cluster()?;
    let restored = query::restored(&cluster.view())?;
    let was_waiting = restored.is_some_and(|it| it.awaits_nodes(cluster.time()));
    if was_waiting {
        call.propose(Command::EndRecovery).await?;
    }
    Ok(wire::NodesBackReply { was_waiting })
}

pub(crate) async fn save(call: &Call) -> Result<ResultStream<wire::Piece>, Error> {
    let cluster = call.cluster()?;
    check_current(&cluster)?;
    let note = "a copy of everything taken".to_owned();
    call.person.notes(&cluster, note).await;
    let (pieces, out) = mpsc::channel(8);
    spawn(async move {
        let pipe = Pipe {
            pieces: pieces.clone(),
            bytes: Vec::with_capacity(PIECE_BYTES),
        };
        let written = holdfast_system::blocking(move || cluster.copy(pipe)).await;
        if let Err(error) = written.and_then(|written| written) {
            // The client has a truncated backup now. A restore refuses such a file.
            let _gone = pieces.send(Err(Error::broken(error.to_string()))).await;
        }
    });
    Ok(out)
}

struct Pipe {
    pieces: mpsc::Sender<Result<wire::Piece, Error>>,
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
