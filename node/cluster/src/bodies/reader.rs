//! Reads a body. A wrong or damaged copy is deleted, and a good one is fetched.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_mail::{BodyRef, MessageId};
use tokio::time::Instant;

use super::Bodies;
use super::inventory::Depth;

/// Why a body could not be read.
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
    pub async fn read(&self, body: &BodyRef) -> Result<BodyReader, BodyError> {
        if !self.usable(body)? {
            let deadline = Instant::now() + Duration::from_secs(30);
            self.ensure(body, &[], u64::MAX, deadline)
                .await
                .map_err(|_| BodyError::Missing(body.id))?;
            if !self.present(body.id)? {
                // The message is damaged, or its last recipient was completed in the meantime.
                return Err(BodyError::Missing(body.id));
            }
        }
        Ok(BodyReader {
            inner: self.0.store.reader(body.id)?,
            body: *body,
            bodies: self.clone(),
        })
    }

    /// Whether the body on this disk matches its envelope. A wrong copy is replaced.
    fn usable(&self, body: &BodyRef) -> io::Result<bool> {
        if !self.present(body.id)? {
            return Ok(false);
        }
        match self.check(body, Depth::End) {
            Ok(()) => Ok(true),
            Err(error) => self.replace_copy(body.id, &error).map(|()| false),
        }
    }
}

/// A body that is being read in chunks. The last chunk is returned only if the digest of the complete body matches.
pub struct BodyReader {
    inner: holdfast_storage::Reader,
    body: BodyRef,
    bodies: Bodies,
}

impl BodyReader {
    /// The next chunk; `None` after the last.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        self.inner.next().or_else(|error| {
            self.bodies.replace_copy(self.body.id, &error)?;
            Err(match error.kind() {
                io::ErrorKind::InvalidData => BodyError::Damaged(self.body.id),
                _ => error.into(),
            })
        })
    }
}
