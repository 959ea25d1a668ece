//! The content of a message on its way to a primary.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use holdfast_cluster::BodyReader;
use holdfast_mail::Envelope;
use tokio::sync::Notify;

use crate::delivery::lease::Lease;
use crate::smtp_io::client::Content;

/// Content that ends with the lease. A node without the lease must not write the end of a message, because another
/// node may be delivering it.
pub(super) struct LeasedContent<'a> {
    /// Goes before the body. May be empty.
    pub(super) before: Bytes,
    pub(super) body: BodyReader,
    pub(super) lease: &'a Lease,
    /// Set as soon as the session asks for the content.
    pub(super) is_begun: &'a AtomicBool,
    /// Notified whenever the session asks for more.
    pub(super) moves: &'a Notify,
}

impl Content for LeasedContent<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        self.is_begun.store(true, Ordering::Relaxed);
        self.moves.notify_one();
        let before = std::mem::take(&mut self.before);
        let chunk = if before.is_empty() {
            self.body.next().await.map_err(|error| error.to_string())?
        } else {
            Some(before)
        };
        if self.lease.is_live() {
            Ok(chunk)
        } else {
            Err("this node's lease of the domain has ended".to_owned())
        }
    }
}

/// The header fields that go before the content, and the envelope of the message with them.
pub(super) fn with_results(envelope: &Arc<Envelope>) -> (Arc<Envelope>, Bytes) {
    let fields = envelope.added_fields();
    if fields.is_empty() {
        return (Arc::clone(envelope), Bytes::new());
    }
    let mut sent = Envelope::clone(envelope);
    sent.body.len += fields.len() as u64;
    (Arc::new(sent), fields.into())
}
