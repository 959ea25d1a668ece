//! The first lines of messages, for an inbox's list. They are content, so the ledger does not store them.
//!
//! A decoder reads the beginning of a message when a list first shows it, and the node caches the result. A list waits
//! only briefly for that. Its next refresh has the lines that were late.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_context::history;
use holdfast_decoder::Failed;
use holdfast_decoder::messages::{Preview, Read, Skim};
use holdfast_mail::{Domain, MessageId};
use holdfast_net::rate_limit::RateLimit;
use holdfast_operations::mail_search::MailRow;
use holdfast_system::spawn;
use holdfast_system::turns::Turns;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::{ReadableMessage, Reader, not_read};
use crate::Portal;
use crate::page::Problem;

/// So much of a message is decoded. A newsletter's text can follow long style sheets.
const BEGINNING_BYTES: usize = 128 << 10;

/// How long one list waits for all its first lines.
const WAIT_MAX: Duration = Duration::from_millis(750);

/// A body that is still on its way to this node is left for a later list.
const OPEN_TIME_MAX: Duration = Duration::from_secs(3);

/// The size of each of the cache's two generations. One has the first pages of about 400 inboxes.
const GENERATION_BYTES: usize = 6 << 20;

const CACHED_FOR: Duration = Duration::from_secs(6 * 3600);
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// An open list refreshes itself, and must not fill the history.
const RECORDED_EVERY: Duration = Duration::from_secs(12 * 3600);

/// At the decoders, all previews count as one customer with this name. So they never occupy more than one decoder, and
/// do not wait behind their own company's downloads.
const DECODER_QUEUE: &str = "(previews)";

#[derive(Default)]
pub(crate) struct Previews {
    cache: Mutex<Cache>,
    /// Each customer has one message at a time in [`DECODER_QUEUE`].
    turns: Turns,
    /// Keyed by the domain whose mail is read, the reader, and the reader's IP address.
    recorded: Mutex<RateLimit<(Domain, String, String)>>,
}

/// Each preview with its expiry. When `young` is full, it replaces `old`.
#[derive(Default)]
struct Cache {
    young: HashMap<MessageId, (Preview, Instant)>,
    old: HashMap<MessageId, (Preview, Instant)>,
    young_bytes: usize,
}

impl Reader {
    /// A preview for each row of this reader's own list. It is empty if the message has no content, or is not decoded
    /// in time. The list has checked whose the rows are, so a cached preview needs no read of the ledger.
    pub(crate) async fn previews(
        &self,
        portal: &Arc<Portal>,
        customer: &str,
        rows: &[&MailRow],
    ) -> Result<Vec<Preview>, Problem> {
        let until = Instant::now() + WAIT_MAX;
        let mut previews = vec![Preview::default(); rows.len()];
        for (row, preview) in rows.iter().zip(&mut previews) {
            if !row.has_content() {
                continue;
            }
            if let Some(cached) = portal.previews.cached(row.id) {
                *preview = cached;
            } else if Instant::now() < until {
                let opened = match self.open_unrecorded(portal, row.id) {
                    Err(Problem::NotFound) => continue,
                    opened => opened?,
                };
                let made = timeout_at(until, make(portal.clone(), customer, opened)).await;
                *preview = made.ok().flatten().unwrap_or_default();
            }
        }
        if previews.iter().any(|it| !it.first_line.is_empty()) {
            self.note_previews(portal);
        }
        Ok(previews)
    }

    fn note_previews(&self, portal: &Portal) {
        for (domain, _) in &self.rights {
            let person = &self.person;
            let key = (domain.clone(), person.who.clone(), person.from.clone());
            if RateLimit::within(&portal.previews.recorded, key, RECORDED_EVERY, 1) {
                let what = "the first lines, in the list of the inbox";
                self.note(portal, domain, what, history::trace_event(history::READ));
            }
        }
    }
}

async fn make(portal: Arc<Portal>, customer: &str, opened: ReadableMessage) -> Option<Preview> {
    let turn = portal.previews.turns.wait(customer).await;
    let id = opened.envelope.id;
    // A colleague's list may have had the same message.
    if let Some(cached) = portal.previews.cached(id) {
        return Some(cached);
    }
    // A separate task finishes the job if the list stops waiting. A dropped job would kill its decoder.
    let job = spawn(async move {
        let (preview, lifetime) = match skim(&portal, &opened).await {
            Ok(preview) => (preview, CACHED_FOR),
            Err(problem) => {
                tracing::debug!(%id, why = problem.text(), "a list lacks the first line of a message");
                (Preview::default(), RETRY_AFTER)
            }
        };
        let expiry = Instant::now() + lifetime;
        portal
            .previews
            .cache
            .lock()
            .insert(id, preview.clone(), expiry);
        drop(turn);
        preview
    });
    job.await.ok()
}

async fn skim(portal: &Portal, opened: &ReadableMessage) -> Result<Preview, Problem> {
    let body = timeout(OPEN_TIME_MAX, opened.body(portal)).await;
    let mut body = body.map_err(not_read)??;
    let mut beginning = Vec::new();
    while beginning.len() < BEGINNING_BYTES
        && let Some(piece) = body.next().await.map_err(not_read)?
    {
        let wanted = piece.len().min(BEGINNING_BYTES - beginning.len());
        beginning.extend_from_slice(&piece[..wanted]);
    }
    drop(body);
    let job = Read {
        inside: Vec::new(),
        what: Skim,
    };
    match holdfast_decoder::run(DECODER_QUEUE, job, &[&beginning]).await {
        Err(Failed::TooCostly) => Ok(Preview::default()),
        done => Ok(done?.answer.unwrap_or_default()),
    }
}

impl Previews {
    /// Frees expired previews, so that the words of removed mail do not stay in memory. Never returns.
    pub(crate) async fn expire(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CACHED_FOR / 12).await;
            let now = Instant::now();
            let mut cache = self.cache.lock();
            cache.young.retain(|_, (_, expiry)| now < *expiry);
            cache.old.retain(|_, (_, expiry)| now < *expiry);
        }
    }

    fn cached(&self, id: MessageId) -> Option<Preview> {
        self.cache.lock().get(id, Instant::now())
    }
}

impl Cache {
    fn get(&mut self, id: MessageId, now: Instant) -> Option<Preview> {
        if let Some((preview, expiry)) = self.old.remove(&id) {
            self.insert(id, preview, expiry);
        }
        let (preview, expiry) = self.young.get(&id)?;
        (now < *expiry).then(|| preview.clone())
    }

    fn insert(&mut self, id: MessageId, preview: Preview, expiry: Instant) {
        // A hash table can be half empty.
        let bytes = 2 * size_of::<(MessageId, Preview, Instant)>() + preview.first_line.len();
        if self.young_bytes + bytes > GENERATION_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        self.old.remove(&id);
        self.young.insert(id, (preview, expiry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_by_bytes_and_keeps_what_open_lists_use() {
        let mut cache = Cache::default();
        let now = Instant::now();
        let preview = Preview {
            first_line: "a".repeat(GENERATION_BYTES / 100),
            has_unclear_author: false,
        };
        for number in 0..500 {
            cache.insert(MessageId(number), preview.clone(), now + CACHED_FOR);
            assert!(cache.get(MessageId(0), now).is_some());
            assert!(cache.young.len() + cache.old.len() <= 200);
        }
        assert!(cache.get(MessageId(1), now).is_none());
        assert!(cache.get(MessageId(0), now + CACHED_FOR).is_none());
    }
}
