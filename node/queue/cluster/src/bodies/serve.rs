//! Answers peers that fetch bodies.

use std::io;

use bytes::{Buf, Bytes};
use holdfast_cluster_proto as wire;
use holdfast_mail::MessageId;
use holdfast_system::{blocking, spawn};
use tokio::sync::mpsc;
use tonic::Status;

use super::bulk::{STREAM_BODIES_MAX, id_to_wire};
use super::writer::PIECE_BYTES;
use super::{Bodies, Need, storage};

/// How many pieces are read ahead of the connection.
const QUEUED_PIECES: usize = 4;

type Piece = Result<wire::BodyPiece, Status>;

/// The indexes of this node's last applied entry and last stored entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogState {
    pub(crate) applied: Option<u64>,
    pub(crate) last: Option<u64>,
}

impl Bodies {
    /// Sends one body, or says why not.
    pub(crate) fn serve(
        &self,
        request: &wire::PullRequest,
        log: LogState,
    ) -> Result<mpsc::Receiver<Piece>, Status> {
        let id = id_from_wire(&request.body)?;
        let is_here = self.present(id).map_err(storage)?;
        if is_here && !request.ask {
            return Ok(send(self.pieces(id, request.offset).map_err(storage)?));
        }
        let need = self
            .need(id, request.index, log.applied)
            .map_err(super::gate::Closed::from)?;
        if need == Need::Over {
            return Err(Status::failed_precondition(format!(
                "message {id} is completed"
            )));
        }
        // The entry is in this log, so the body has been here.
        if !is_here && Some(request.index) <= log.last {
            self.0.inventory.note(id, Some(request.index));
        }
        Err(if need == Need::Damaged && !is_here {
            Status::aborted(format!("message {id} is damaged"))
        } else {
            Status::not_found(format!("no body {id} here"))
        })
    }

    /// Sends those of the bodies that can be read here.
    pub(crate) fn serve_many(&self, ids: &[Bytes]) -> Result<mpsc::Receiver<Piece>, Status> {
        if ids.len() > STREAM_BODIES_MAX {
            return Err(Status::invalid_argument("too many bodies in one request"));
        }
        let ids: Result<Vec<_>, _> = ids.iter().map(|id| id_from_wire(id)).collect();
        let bodies = self.clone();
        let pieces = move |id| {
            let is_here = bodies.present(id).unwrap_or(false);
            is_here.then(|| bodies.pieces(id, 0).ok()).flatten()
        };
        let pieces = ids?.into_iter().filter_map(pieces).flatten();
        Ok(send(pieces.filter(Result::is_ok)))
    }

    /// The pieces of a body, without its first `offset` bytes. The last one has the end, or is an error.
    fn pieces(
        &self,
        id: MessageId,
        offset: u64,
    ) -> io::Result<impl Iterator<Item = Piece> + Send + use<>> {
        let mut reader = self.0.store.reader(id)?;
        let bodies = self.clone();
        let end = reader.end();
        let mut read = 0;
        let mut has_ended = false;
        Ok(std::iter::from_fn(move || {
            while !has_ended {
                // Chunks before `offset` are read too: the store returns the last one only if the digest of all
                // matches.
                let mut data = match reader.next() {
                    Ok(chunk) => chunk.unwrap_or_default(),
                    Err(error) => {
                        has_ended = true;
                        let replaced = bodies.replace_copy(id, &error).map_err(storage);
                        return Some(replaced.and(Err(Status::data_loss(error.to_string()))));
                    }
                };
                let first = read == 0 && offset == 0;
                let known = offset.saturating_sub(read).min(data.len() as u64);
                read += data.len() as u64;
                data.advance(usize::try_from(known).unwrap_or(data.len()));
                has_ended = read == end.len;
                if has_ended || !data.is_empty() {
                    return Some(Ok(wire::BodyPiece {
                        body: id_to_wire(&id),
                        data,
                        first,
                        end: has_ended.then(|| wire::BodyEnd {
                            len: end.len,
                            digest: Bytes::copy_from_slice(&end.digest),
                        }),
                        ..wire::BodyPiece::default()
                    }));
                }
            }
            None
        }))
    }
}

/// Reads on a thread that may wait for the disk, and only as fast as the peer takes the pieces.
fn send(mut pieces: impl Iterator<Item = Piece> + Send + 'static) -> mpsc::Receiver<Piece> {
    let (out, queue) = mpsc::channel(QUEUED_PIECES);
    spawn(async move {
        loop {
            let step = match blocking(move || (next_step(&mut pieces), pieces)).await {
                Ok((step, rest)) => {
                    pieces = rest;
                    step
                }
                Err(error) => return drop(out.send(Err(storage(error))).await),
            };
            if step.is_empty() {
                return;
            }
            for piece in step {
                if out.send(piece).await.is_err() {
                    return;
                }
            }
        }
    });
    queue
}

/// The next pieces, until they have `PIECE_BYTES` of data together.
fn next_step(pieces: &mut impl Iterator<Item = Piece>) -> Vec<Piece> {
    let mut step = Vec::new();
    let mut bytes = 0;
    while bytes < PIECE_BYTES
        && let Some(piece) = pieces.next()
    {
        bytes += piece.as_ref().map_or(0, |piece| piece.data.len());
        step.push(piece);
    }
    step
}

fn id_from_wire(id: &[u8]) -> Result<MessageId, Status> {
    MessageId::from_bytes(id).ok_or_else(|| Status::invalid_argument("a body's id has 16 bytes"))
}
