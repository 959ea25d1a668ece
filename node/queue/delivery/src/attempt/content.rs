//! Streams a message's content to a primary, as long as the lease is live and the message is still wanted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use holdfast_cluster::BodyReader;
use holdfast_mail::Envelope;
use holdfast_transport::smtp_io::client::Content;
use tokio::sync::Notify;

use crate::lease::Lease;

/// Content that is sent only under a live lease. Without one, a node must not write the end of a message: another node
/// may be delivering it, or a person may have stopped it.
pub(crate) struct LeasedContent<'a> {
    /// Header fields that are sent before the body. May be empty.
    pub(crate) before: Bytes,
    pub(crate) body: BodyReader,
    pub(crate) lease: &'a Lease,
    /// Whether the message may still go to this server.
    pub(crate) is_wanted: &'a (dyn Fn() -> bool + Sync),
    /// `is_wanted` became false, so the server did not get the end of the message.
    pub(crate) is_withdrawn: bool,
    /// Set as soon as the session asks for the content.
    pub(crate) is_begun: &'a AtomicBool,
    /// Notified whenever the session asks for more.
    pub(crate) progressed: &'a Notify,
}

impl Content for LeasedContent<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        self.is_begun.store(true, Ordering::Relaxed);
        self.progressed.notify_one();
        let before = std::mem::take(&mut self.before);
        let chunk = if before.is_empty() {
            self.body.next().await.map_err(|error| error.to_string())?
        } else {
            Some(before)
        };
        if !self.lease.is_live() && !self.lease.live().await {
            return Err("this node's lease of the domain has ended".to_owned());
        }
        if !(self.is_wanted)() {
            self.is_withdrawn = true;
            return Err("the message was stopped".to_owned());
        }
        Ok(chunk)
    }
}

/// Returns the header fields that the cluster prepends, and an envelope whose size includes them.
pub(crate) fn with_added_fields(envelope: &Arc<Envelope>) -> (Arc<Envelope>, Bytes) {
    let fields = envelope.added_fields();
    if fields.is_empty() {
        return (Arc::clone(envelope), Bytes::new());
    }
    let mut sent = Envelope::clone(envelope);
    sent.body.len += fields.len() as u64;
    (Arc::new(sent), fields.into())
}
