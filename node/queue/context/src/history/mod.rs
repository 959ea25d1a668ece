//! What this node saw of messages: the clients, refusals, attempts at delivery, and fates. `mail trace` reads it.
//!
//! ```text
//!   features ── note ─► queue, bounded ─► one thread ─► files, bounded by size and age
//!                         full: counted as lost, nothing waits
//! ```
//!
//! Files are not synced: a power cut may lose the last moments of the history, and never mail.

mod ends;
mod erase;
mod event_filter;
mod everywhere;
mod file_sets;
mod files;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use holdfast_cluster_proto::{TraceEvent, TraceReply, TraceRequest};
use holdfast_mail::address::to_unicode;
use holdfast_mail::{MessageId, Timestamp};
use holdfast_system::pace::Pace;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use prost::Message;

pub use ends::ends;
pub use erase::{Owners, Whose};
use event_filter::EventFilter;
pub use event_filter::is_asked_for;
pub use everywhere::{NodeHistory, answer_others};
use file_sets::{FileSet, FileSets};

/// The longest time between two checks for expired files.
const PRUNE_EVERY: Duration = Duration::from_secs(60);

/// Events that wait for the disk. More are lost.
const QUEUE_MAX: usize = 8192;

/// The bytes of the events that wait. Clients choose how many recipients a message has.
const QUEUE_BYTES_MAX: usize = 16 << 20;

/// The longest text that is kept, characters. Clients and primaries choose the text.
const TEXT_CHARS_MAX: usize = 500;

/// After a failed write, events are dropped for this time.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The kind of event for mail that our own port has rejected. The word is released.
pub const REJECTED: &str = "refused";

/// Events in one answer. The latest are kept.
pub(crate) const FOUND_MAX: usize = 5000;

/// Bytes of one answer. It shares a connection with Raft's replication.
const FOUND_BYTES_MAX: usize = 1 << 20;

/// Cheap to clone.
#[derive(Clone)]
pub struct History(Arc<Inner>);

struct Inner {
    dir: PathBuf,
    keep: Duration,
    files: Arc<Mutex<FileSets>>,
    queue: SyncSender<(FileSet, TraceEvent)>,
    /// Bytes in the queue.
    waiting: Arc<AtomicUsize>,
    lost: Counter,
    /// Only one search at a time reads the disk.
    searching: Mutex<()>,
}

impl History {
    /// Begins a new file in `dir`, and writes until the last clone is dropped. `keep` is the retention time. Only
    /// whole files expire, so an event can stay longer by a tenth of it, at most a day. With zero, nothing is written.
    pub fn open(dir: &Path, keep: Duration) -> io::Result<Self> {
        let (queue, incoming) = sync_channel(2 * QUEUE_MAX);
        let lost = Counter::default();
        let waiting = Arc::new(AtomicUsize::new(0));
        let files = Arc::new(Mutex::new(FileSets::new(dir, keep)));
        let inner = Inner {
            dir: dir.to_owned(),
            keep,
            files: files.clone(),
            queue,
            waiting: waiting.clone(),
            lost: lost.clone(),
            searching: Mutex::default(),
        };
        std::thread::Builder::new()
            .name("history".into())
            .spawn(move || {
                let on_dequeue = |trace_event: &TraceEvent| {
                    waiting.fetch_sub(bytes(trace_event), Ordering::Relaxed);
                };
                write(&files, &incoming, on_dequeue, &lost);
            })?;
        Ok(Self(Arc::new(inner)))
    }

    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "history_lost",
            "Events that `mail trace` will not show, because the disk was too slow or full",
            self.0.lost.clone(),
        );
    }

    /// Adds an event without waiting.
    pub fn note(&self, trace_event: TraceEvent) {
        self.note_in(FileSet::Common, trace_event);
    }

    fn note_in(&self, file_set: FileSet, mut trace_event: TraceEvent) {
        if trace_event.at_ms == 0 {
            trace_event.at_ms = holdfast_cluster::now().0;
        }
        if trace_event.text.chars().count() > TEXT_CHARS_MAX {
            trace_event.text = trace_event.text.chars().take(TEXT_CHARS_MAX).collect();
        }
        let bytes = bytes(&trace_event);
        let waiting = &self.0.waiting;
        let before = waiting.fetch_add(bytes, Ordering::Relaxed);
        // Any SMTP client can cause common events, so half of the queue is reserved for the records of who read mail.
        let has_room =
            before + bytes <= QUEUE_BYTES_MAX * if file_set == FileSet::Common { 1 } else { 2 };
        if !has_room || self.0.queue.try_send((file_set, trace_event)).is_err() {
            waiting.fetch_sub(bytes, Ordering::Relaxed);
            self.0.lost.inc();
        }
    }

    /// Deletes erased customers from all files, which may take a minute. New events are written meanwhile.
    pub fn erase(&self, owners: Owners<'_>) -> io::Result<()> {
        let paths = self.0.files.lock().finish()?;
        erase::rewrite(&paths, owners)
    }

    /// Searches the files, which may take seconds. The oldest come first.
    ///
    /// `clock_lag` is how far this node's clock, which names the files, is behind the ledger's, which is in the ids.
    pub fn search(&self, asked: &TraceRequest, clock_lag: Duration) -> io::Result<TraceReply> {
        let inner = &self.0;
        let _search_lock = inner.searching.lock();
        let filter = EventFilter::new(asked);
        let begins_ms = Timestamp(filter.begins_ms()).minus(clock_lag).0;
        let latest_in = |dir: &Path| {
            let mut found = Latest::default();
            let may_match = |frame: &[u8]| filter.may_match(frame);
            let since_ms = files::read(dir, begins_ms, asked.until_ms, may_match, |trace_event| {
                if filter.matches(&trace_event) {
                    found.add(trace_event);
                }
            });
            since_ms.map(|since_ms| (found, since_ms))
        };
        let (mut found, since_ms) = latest_in(&inner.dir)?;
        let of_domain = file_sets::readings_dir(&inner.dir, &asked.readings_of);
        let readings = match asked.readings_of.as_str() {
            "" if asked.domains.is_empty() && asked.rejected_for.is_empty() => {
                file_sets::all_readings_dirs(&inner.dir)?
            }
            "" => Vec::new(),
            _ => vec![of_domain.clone()],
        };
        for folder in readings {
            found.join(latest_in(&folder)?.0);
        }
        Ok(TraceReply {
            more: found.more,
            found: found.all.into(),
            lost: inner.lost.get(),
            since_ms,
            cut_ms: files::evicted_until_ms(&of_domain),
            kept_since_ms: files::kept_since_ms(&inner.dir, inner.keep),
        })
    }
}

/// The latest events that fit into an answer.
#[derive(Default)]
struct Latest {
    all: std::collections::VecDeque<TraceEvent>,
    bytes: usize,
    more: bool,
}

impl Latest {
    fn join(&mut self, other: Self) {
        if other.all.is_empty() {
            return;
        }
        let own = std::mem::take(self);
        self.more = own.more || other.more;
        let mut all = Vec::from_iter(own.all.into_iter().chain(other.all));
        all.sort_by_key(|it| it.at_ms);
        all.into_iter().for_each(|it| self.add(it));
    }

    fn add(&mut self, trace_event: TraceEvent) {
        self.bytes += trace_event.encoded_len();
        self.all.push_back(trace_event);
        while self.all.len() > FOUND_MAX || self.bytes > FOUND_BYTES_MAX {
            let Some(oldest) = self.all.pop_front() else {
                return;
            };
            self.bytes -= oldest.encoded_len();
            self.more = true;
        }
    }
}

/// The event's recipients in this domain.
pub fn recipients_in<'a>(
    trace_event: &'a TraceEvent,
    domain: &'a str,
) -> impl Iterator<Item = &'a String> + Clone {
    let is_here = move |to: &&String| {
        let host = to.rsplit_once('@').map_or("", |(_, host)| host);
        host.eq_ignore_ascii_case(domain) || to_unicode(&host.to_lowercase()) == to_unicode(domain)
    };
    trace_event.to.iter().filter(is_here)
}

/// The estimated memory of a queued event. The minimum makes the byte limit also enforce [`QUEUE_MAX`].
fn bytes(trace_event: &TraceEvent) -> usize {
    let own = trace_event.encoded_len() + trace_event.to.len() * size_of::<String>();
    own.max(QUEUE_BYTES_MAX / QUEUE_MAX)
}

fn write(
    files: &Mutex<FileSets>,
    incoming: &Receiver<(FileSet, TraceEvent)>,
    on_dequeue: impl Fn(&TraceEvent),
    lost: &Counter,
) {
    let prune_every = files.lock().common.file_age().min(PRUNE_EVERY);
    let mut prune_at = Instant::now();
    let mut failed: Option<Instant> = None;
    let mut pace = Pace::default();
    loop {
        if Instant::now() >= prune_at {
            files.lock().prune();
            prune_at = Instant::now() + prune_every;
        }
        let (file_set, first) =
            match incoming.recv_timeout(prune_at.saturating_duration_since(Instant::now())) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return,
            };
        on_dequeue(&first);
        if failed.is_some_and(|at| at.elapsed() < WRITE_RETRY_DELAY) {
            lost.inc();
            continue;
        }
        // All waiting events share one flush.
        let mut files = files.lock();
        let mut wrote = files.add(file_set, &first);
        for (file_set, next) in incoming.try_iter().take(QUEUE_MAX) {
            on_dequeue(&next);
            wrote = wrote.and_then(|()| files.add(file_set, &next));
        }
        failed = None;
        if let Err(error) = wrote.and_then(|()| files.flush()) {
            tracing::warn!("cannot write the history, so `mail trace` will have a gap: {error}");
            files.close();
            lost.inc();
            failed = Some(Instant::now());
        }
        drop(files);
        pace.after_turn();
    }
}

/// Whether the event is the result of a delivery attempt.
pub fn is_answer(trace_event: &TraceEvent) -> bool {
    let kinds = ["delivered", "deferred", "in_doubt", "rejected"];
    kinds.contains(&trace_event.kind.as_str()) && trace_event.fate.is_empty()
}

/// The kinds of event about who reads mail. The event's `by` is the actor. For a sign-in link, `to` is the inbox.
pub const READ: &str = "read";
pub const LINK_MADE: &str = "link_made";
pub const LINK_USED: &str = "link_used";
pub const LINK_REVOKED: &str = "link_revoked";

pub fn is_reading(trace_event: &TraceEvent) -> bool {
    [READ, LINK_MADE, LINK_USED, LINK_REVOKED].contains(&trace_event.kind.as_str())
}

pub fn trace_event(kind: &str) -> TraceEvent {
    TraceEvent {
        kind: kind.into(),
        ..TraceEvent::default()
    }
}

pub fn about(kind: &str, message: MessageId) -> TraceEvent {
    TraceEvent {
        message: message.to_bytes().to_vec().into(),
        ..trace_event(kind)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_config::HISTORY_KEEP_DEFAULT;

    use super::*;

    fn id(n: u128) -> MessageId {
        MessageId(n)
    }

    fn wait_for(history: &History, asked: &TraceRequest, count: usize) -> TraceReply {
        let begin = Instant::now();
        loop {
            let reply = history.search(asked, Duration::ZERO).unwrap();
            if reply.found.len() >= count || begin.elapsed() > Duration::from_secs(10) {
                return reply;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// A flood of refusals with long lists of recipients must not fill the memory.
    #[test]
    fn what_waits_is_bounded_in_bytes_too() {
        let dir = tempfile::tempdir().unwrap();
        let history = History::open(dir.path(), HISTORY_KEEP_DEFAULT).unwrap();
        let long = TraceEvent {
            to: vec!["x".repeat(1000); 1000],
            ..trace_event("refused")
        };
        for _ in 0..200 {
            history.note(long.clone());
            let waiting = history.0.waiting.load(Ordering::Relaxed);
            assert!(waiting <= QUEUE_BYTES_MAX, "{waiting}");
        }
        let deadline = Instant::now() + Duration::from_secs(60);
        while history.0.waiting.load(Ordering::Relaxed) > 0 {
            assert!(Instant::now() < deadline, "all is written in the end");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    #[test]
    fn what_was_noted_is_found_by_message_address_client_and_time() {
        let dir = tempfile::tempdir().unwrap();
        let history = History::open(dir.path(), HISTORY_KEEP_DEFAULT).unwrap();
        let begin = holdfast_cluster::now().0;
        for n in 1..=20_u64 {
            history.note(TraceEvent {
                at_ms: begin + n,
                from: Some(format!("From{n}@sender.example")),
                to: vec![format!("to{}@example.org", n % 2)],
                client: format!("192.0.2.{n}"),
                ..about("accepted", id(n.into()))
            });
        }
        history.note(TraceEvent {
            at_ms: begin + 30,
            other: id(3).to_bytes().to_vec().into(),
            ..about("notified", id(99))
        });
        let all = TraceRequest::default();
        assert_eq!(wait_for(&history, &all, 21).found.len(), 21);
        let times = |asked: TraceRequest| -> Vec<u64> {
            let reply = history.search(&asked, Duration::ZERO).unwrap();
            assert!(!reply.more);
            let found = reply.found.iter();
            found.map(|found| found.at_ms - begin).collect()
        };
        let of_message = TraceRequest {
            messages: vec![id(3).to_bytes().to_vec().into()],
            ..all.clone()
        };
        assert_eq!(times(of_message), [3, 30], "its notification too");
        let from = TraceRequest {
            from: "from2@".to_owned(),
            ..all.clone()
        };
        assert_eq!(times(from), [2]);
        let to_within = TraceRequest {
            to: "TO1@".to_owned(),
            since_ms: begin + 2,
            until_ms: begin + 6,
            ..all.clone()
        };
        assert_eq!(times(to_within), [3, 5]);
        let client = TraceRequest {
            client: "192.0.2.1".to_owned(),
            ..all.clone()
        };
        assert_eq!(times(client), [1]);
        for domain in ["example.org", "example.net"] {
            history.note(TraceEvent {
                at_ms: begin + 40,
                domain: domain.to_owned(),
                ..trace_event("away")
            });
        }
        assert_eq!(wait_for(&history, &all, 23).found.len(), 23);
        let primaries = TraceRequest {
            domains: vec!["example.net".to_owned()],
            ..all
        };
        assert_eq!(
            times(primaries),
            [40],
            "of this domain, and about no message"
        );
    }

    #[test]
    fn history_goes_after_its_time_also_on_a_quiet_node() {
        let dir = tempfile::tempdir().unwrap();
        let keep = Duration::from_secs(2);
        let begin = Instant::now();
        let history = History::open(dir.path(), keep).unwrap();
        let noted_ms = holdfast_cluster::now().0;
        history.note(trace_event("connected"));
        let all = TraceRequest::default();
        assert_eq!(wait_for(&history, &all, 1).found.len(), 1);
        let is_events =
            |file: io::Result<std::fs::DirEntry>| file.unwrap().path().extension().is_some();
        while std::fs::read_dir(dir.path()).unwrap().any(is_events) {
            assert!(begin.elapsed() < Duration::from_secs(30), "it stays");
            std::thread::sleep(Duration::from_millis(50));
        }
        assert!(begin.elapsed() >= keep);
        let longer = History::open(dir.path(), HISTORY_KEEP_DEFAULT).unwrap();
        let reply = longer.search(&all, Duration::ZERO).unwrap();
        assert!(
            reply.kept_since_ms > noted_ms,
            "a longer retention does not bring it back"
        );
    }

    #[test]
    fn a_search_by_id_begins_at_the_time_of_the_id_also_with_a_slow_clock() {
        const HOUR: Duration = Duration::from_secs(3600);
        let dir = tempfile::tempdir().unwrap();
        let now = holdfast_cluster::now();
        let message = MessageId::new(now, 1);
        let history = History::open(dir.path(), HISTORY_KEEP_DEFAULT).unwrap();
        for hours_ago in [5, 3, 1] {
            let event = TraceEvent {
                at_ms: now.minus(hours_ago * HOUR).0,
                text: hours_ago.to_string(),
                ..about("deferred", message)
            };
            files::write_old_file(dir.path(), &event);
        }
        let asked = TraceRequest {
            messages: vec![message.to_bytes().to_vec().into()],
            ..TraceRequest::default()
        };
        let read = |clock_lag| {
            let found = history.search(&asked, clock_lag).unwrap().found;
            Vec::from_iter(found.into_iter().map(|event| event.text))
        };
        assert_eq!(read(Duration::ZERO), ["1"]);
        assert_eq!(read(2 * HOUR), ["3", "1"]);
    }

    #[test]
    fn a_full_queue_loses_events_and_does_not_block() {
        let dir = tempfile::tempdir().unwrap();
        let (queue, _not_read) = sync_channel(1);
        let history = History(Arc::new(Inner {
            dir: dir.path().to_owned(),
            keep: HISTORY_KEEP_DEFAULT,
            files: Arc::new(Mutex::new(FileSets::new(dir.path(), HISTORY_KEEP_DEFAULT))),
            queue,
            waiting: Arc::default(),
            lost: Counter::default(),
            searching: Mutex::default(),
        }));
        for _ in 0..5 {
            history.note(trace_event("connected"));
        }
        assert_eq!(
            history
                .search(&TraceRequest::default(), Duration::ZERO)
                .unwrap()
                .lost,
            4
        );
    }

    #[test]
    fn an_answer_holds_the_latest_and_says_that_there_was_more() {
        let mut found = Latest::default();
        for n in 0..=FOUND_MAX as u64 {
            found.add(TraceEvent {
                at_ms: n,
                ..trace_event("refused")
            });
        }
        assert!(found.more);
        assert_eq!(found.all.len(), FOUND_MAX);
        assert_eq!(found.all[0].at_ms, 1);
    }
}
