//! Reads a body. A wrong or damaged copy is deleted, and a good one is fetched.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, Ready, ready};
use holdfast_mail::{BodyRef, MessageId};
use holdfast_system::{blocking, spawn};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Bodies;

const SMALL_BYTES_MAX: u64 = 32 << 10;

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("no node that answers has the body of {0}; the message is kept and tried again")]
    Missing(MessageId),
    #[error(
        "the copy of {0} on this disk is damaged; this node fetches another copy and tries the delivery again"
    )]
    Damaged(MessageId),
    #[error("cannot read a body: {0}")]
    Io(#[from] io::Error),
}

impl Bodies {
    /// Opens a body. Fetches it from a peer if it is not on this disk.
    pub fn read<'a>(&'a self, body: &'a BodyRef) -> BoxFuture<'a, Result<BodyReader, BodyError>> {
        Box::pin(async move {
            let inner = match self.open_if_usable(body)? {
                Some(reader) => reader,
                None => {
                    let deadline = Instant::now() + Duration::from_secs(30);
                    let missing = || BodyError::Missing(body.id);
                    let fetched = self.ensure(body, &[], u64::MAX, deadline).await;
                    fetched.map_err(|_| missing())?;
                    // The message may be damaged, or its last recipient was completed in the meantime.
                    self.open_if_usable(body)?.ok_or_else(missing)?
                }
            };
            Ok(BodyReader {
                ahead: read_first(inner),
                has_failed: false,
                body: *body,
                bodies: self.clone(),
            })
        })
    }

    /// `None`: this disk has no good copy. A wrong one is replaced.
    fn open_if_usable(&self, body: &BodyRef) -> io::Result<Option<holdfast_storage::Reader>> {
        if self.0.inventory.lacks(body.id) {
            return Ok(None);
        }
        match self.open(body) {
            Ok(reader) => Ok(Some(reader)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => self.replace_copy(body.id, &error).map(|()| None),
        }
    }
}

/// A body that is being read in chunks. The last chunk is returned only if the digest of the complete body matches.
pub struct BodyReader {
    /// `None` after the last chunk, and after an error.
    ahead: Option<ChunkRead>,
    has_failed: bool,
    body: BodyRef,
    bodies: Bodies,
}

type ReadResult = io::Result<(Option<Bytes>, holdfast_storage::Reader)>;
type ChunkRead = Either<Ready<ReadResult>, JoinHandle<ReadResult>>;

/// The kernel has usually read a small body ahead, and another thread would then cost more than the read.
fn read_first(mut reader: holdfast_storage::Reader) -> Option<ChunkRead> {
    let is_cached = reader.use_page_cache();
    if is_cached && reader.end().len <= SMALL_BYTES_MAX {
        return Some(Either::Left(ready(
            reader.next().map(|chunk| (chunk, reader)),
        )));
    }
    read_ahead(reader)
}

/// Reads the next chunk while the caller sends the last one.
fn read_ahead(mut reader: holdfast_storage::Reader) -> Option<ChunkRead> {
    (reader.next_len() > 0).then(|| {
        let read = blocking(move || Ok((reader.next()?, reader)));
        Either::Right(spawn(read.map(Result::flatten)))
    })
}

impl BodyReader {
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let Some(ahead) = &mut self.ahead else {
            return if self.has_failed {
                Err(BodyError::Damaged(self.body.id))
            } else {
                Ok(None)
            };
        };
        let read = match ahead {
            Either::Left(read) => read.await,
            Either::Right(task) => task.await.map_err(io::Error::other).flatten(),
        };
        let (chunk, reader) = read.map_err(|error| self.fail(error))?;
        self.ahead = read_ahead(reader);
        Ok(chunk)
    }

    fn fail(&mut self, error: io::Error) -> BodyError {
        (self.ahead, self.has_failed) = (None, true);
        match self.bodies.replace_copy(self.body.id, &error) {
            Err(error) => error.into(),
            Ok(()) if error.kind() == io::ErrorKind::InvalidData => {
                BodyError::Damaged(self.body.id)
            }
            Ok(()) => error.into(),
        }
    }
}
