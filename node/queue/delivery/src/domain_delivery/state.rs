//! The state that the connections of one domain share: its queue, its limits and its lease.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use holdfast_cluster_proto::TraceEvent;
use holdfast_context::{Cluster, history};
use holdfast_ledger::query::{Leaving, QueueEntry};
use holdfast_ledger::{KvError, Seq, level, query};
use holdfast_mail::{Domain, NodeId};
use holdfast_storage::View;
use holdfast_transport::primary::health;
use holdfast_transport::primary::server::Server;
use holdfast_transport::primary::target::Destination;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::attempt::Attempt;
use crate::connection::tls_fallback::TlsFallback;
use crate::lease::Lease;
use crate::metrics::Counters;
use crate::queue::dispatch::{Opening, QueueState, Rows, Unreadable};
use crate::queue::mailboxes::{Limits, RecipientKeys};
use crate::queue::{After, Job, Page, QueuedMessage};
use crate::round::HandOver;
use crate::servers::probes::{ProbeSlot, Probes};
use crate::servers::{ServerName, Servers, SlotRequester};

pub(crate) struct DeliveryState {
    pub(crate) destination: Destination,
    /// The domain belongs to no customer. Its server is tried rarely, and its refusals are final.
    pub(crate) is_external: bool,
    /// A backlog may move to a nearer node. Mail to the outside does not, also not through a relay.
    pub(crate) may_move: bool,
    /// A level never falls, so the newest one need not be read again.
    has_newest_level: bool,
    pub(crate) lease: Lease,
    pub(crate) counters: Counters,
    probes: Arc<Probes>,
    servers: Arc<Servers>,
    connections_max: usize,
    /// Cancelled when the delivery first has nothing to send. Then the next domain starts (`scheduler/starts.rs`).
    pub(crate) started: CancellationToken,
    /// Messages for one mailbox in a minute, as the operator set it. 0: as the provider publishes it.
    per_minute: u32,
    /// Wakes idle connections when there may be work.
    pub(crate) work: Notify,
    /// Wakes the domain's delivery: another connection may start, or a probe is wanted.
    pub(crate) wake: Arc<Notify>,
    flushes: AtomicU64,
    /// The number of sessions that the primary accepted.
    sessions: AtomicU64,
    queue_state: Mutex<QueueState>,
    pub(crate) tls_fallback: Mutex<TlsFallback>,
    /// Lock order: `queue_state` first, then `hand_over`.
    pub(crate) hand_over: Mutex<HandOver>,
    /// When the next mail is due, if none is due now and no session is open.
    idle_until: Mutex<Option<Instant>>,
    is_slot_wanted: AtomicBool,
    /// The delivery only probes its primary, so new mail gives it nothing to do.
    is_probing: AtomicBool,
    /// Counts the effects that announced new or requeued mail.
    arrivals: AtomicU64,
}

impl DeliveryState {
    pub(crate) fn new(
        destination: Destination,
        is_external: bool,
        lease: Lease,
        options: &Options,
    ) -> Self {
        let connections_max = options.connections_max.load(Ordering::Relaxed);
        Self {
            may_move: matches!(destination.is_external(), Ok(false)),
            has_newest_level: destination.cluster.level() == level::NEWEST,
            destination,
            is_external,
            lease,
            counters: options.counters.clone(),
            probes: Arc::clone(&options.probes),
            servers: Arc::clone(&options.servers),
            connections_max,
            started: CancellationToken::new(),
            per_minute: options.mailbox_per_minute.load(Ordering::Relaxed),
            work: Notify::new(),
            wake: Arc::default(),
            flushes: AtomicU64::new(0),
            sessions: AtomicU64::new(0),
            queue_state: Mutex::new(QueueState::new(connections_max)),
            tls_fallback: Mutex::default(),
            hand_over: Mutex::default(),
            idle_until: Mutex::default(),
            is_slot_wanted: AtomicBool::new(false),
            is_probing: AtomicBool::new(false),
            arrivals: AtomicU64::new(0),
        }
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.destination.cluster
    }

    pub(crate) fn domain(&self) -> &Domain {
        &self.destination.domain
    }

    pub(crate) fn level(&self) -> u32 {
        if self.has_newest_level {
            level::NEWEST
        } else {
            self.cluster().level()
        }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.cluster().me().id
    }

    /// Makes the queue look for new rows.
    pub(crate) fn on_new_mail(&self) {
        self.queue_state().queue.on_new_mail();
        self.announce_work();
    }

    /// Like [`Self::on_new_mail`], when new mail is certain.
    pub(crate) fn on_arrival(&self) {
        self.queue_state().queue.on_new_mail();
        self.arrivals.fetch_add(1, Ordering::Relaxed);
        self.work.notify_waiters();
        if !self.is_probing.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    /// The delivery calls this before it reads the queue, so that it misses no mail that came without waking it.
    pub(crate) fn note_probing(&self, is_probing: bool) {
        self.is_probing.store(is_probing, Ordering::SeqCst);
    }

    pub(crate) fn on_requeue(&self) {
        self.queue_state().queue.on_requeue();
        self.arrivals.fetch_add(1, Ordering::Relaxed);
        self.announce_work();
    }

    pub(crate) fn on_domain_change(&self) {
        self.queue_state().on_domain_change();
        self.flush();
    }

    /// Makes all mail due now. Any client can request a flush, however often, so working connections stay open.
    pub(crate) fn flush(&self) {
        self.queue_state().flush(Instant::now());
        self.flushes.fetch_add(1, Ordering::Relaxed);
        self.announce_work();
    }

    pub(crate) fn flushes(&self) -> u64 {
        self.flushes.load(Ordering::Relaxed)
    }

    /// Changes when mail may have become due: it is new, back in the queue, or flushed.
    pub(crate) fn work_mark(&self) -> u64 {
        self.flushes() + self.arrivals.load(Ordering::Relaxed)
    }

    pub(crate) fn idle_until(&self) -> Option<Instant> {
        *self.idle_until.lock()
    }

    /// Notes until when the delivery is idle. Returns that time if the delivery should end to free its slot.
    pub(crate) fn note_idle(&self, until: Option<Instant>) -> Option<Instant> {
        let until = until.filter(|_| self.queue_state().queue.is_idle());
        *self.idle_until.lock() = until;
        let is_slot_wanted = self.is_slot_wanted.swap(false, Ordering::Relaxed);
        until.filter(|_| is_slot_wanted)
    }

    /// Another domain needs the delivery slot. The delivery ends if it still has nothing to do.
    pub(crate) fn request_slot(&self) {
        self.is_slot_wanted.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    pub(crate) fn retry_now(&self, messages: &[Seq]) {
        if !messages.is_empty() {
            self.queue_state().retry_now(messages, Instant::now());
            self.announce_work();
        }
    }

    /// The primary has accepted a session. If the cluster's record says that it is down, the record is corrected.
    pub(crate) fn mark_up(&self, address: SocketAddr) {
        let is_first = self.sessions.fetch_add(1, Ordering::Relaxed) == 0;
        if is_first && health::is_recorded_down(self.cluster(), self.domain()) {
            self.note("back", address.to_string(), String::new());
        }
        let activity = self.cluster().activity();
        activity.reached(self.domain());
        activity
            .blocked()
            .reached(self.me(), self.domain().as_str());
        health::mark_up(self.cluster(), self.domain());
    }

    /// The primary has accepted a session after an outage.
    pub(crate) fn record_recovery(&self) {
        self.sessions.fetch_add(1, Ordering::Relaxed);
        self.cluster().activity().reached(self.domain());
        health::record_recovery(self.cluster(), self.domain());
    }

    /// Writes to the history that the primary is down, or back.
    pub(crate) fn note(&self, kind: &str, primary: String, text: String) {
        self.cluster().note(TraceEvent {
            domain: self.domain().to_string(),
            primary,
            text,
            ..history::trace_event(kind)
        });
    }

    pub(crate) fn sessions(&self) -> u64 {
        self.sessions.load(Ordering::Relaxed)
    }

    pub(crate) fn server(&self) -> Option<Server> {
        Server::of_domain(self.cluster(), self.domain())
    }

    pub(crate) fn slot_requester(&self, server: ServerName) -> SlotRequester {
        let domain = self.domain().clone();
        let wake = Arc::clone(&self.wake);
        SlotRequester::new(
            Arc::clone(&self.servers),
            server,
            self.connections_max,
            domain,
            wake,
        )
    }

    /// `None`: this node probes too many primaries, or this one for too many domains.
    pub(crate) fn probe_slot(&self) -> Option<ProbeSlot> {
        self.probes.probe_slot(self.server())
    }

    /// Whether delivery is paused. A read error counts as no: the next attempt meets it too, and sends nothing.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(
            self.cluster().may_leave(self.domain()),
            Ok(Leaving::Stopped(_) | Leaving::Rehearsal)
        )
    }

    pub(crate) fn take(&self) -> Option<Job> {
        if !self.lease.is_live() || self.is_stopped() {
            return None;
        }
        self.queue_state().take(self, Instant::now())
    }

    /// When to open one more connection. Wakes the idle connections if there is work for them.
    pub(crate) fn opening(&self, connections: usize) -> Opening {
        let opening = self
            .queue_state()
            .opening(self, connections, Instant::now());
        if matches!(opening, Opening::ForIdle(_)) {
            self.work.notify_waiters();
        }
        opening
    }

    /// Whether more connections are open than the primary should get.
    pub(crate) fn is_crowded(&self, connections: usize) -> bool {
        self.queue_state().is_crowded(connections, Instant::now())
    }

    /// Sets the limits of a primary with that name and greeting, and those of the domain.
    pub(crate) fn limit(&self, host: &str, greeting: &str) {
        let published = Limits::for_server(host, greeting);
        let mut limits = match self.per_minute {
            0 => published,
            number => Limits::per_minute(number),
        };
        let both = [published.connections, self.own_connections()];
        limits.connections = both.into_iter().flatten().min();
        self.queue_state().limit(limits);
    }

    /// The connection limit in the domain's policy.
    fn own_connections(&self) -> Option<usize> {
        match query::policy(&self.cluster().view(), self.domain()) {
            Ok(policy) => policy.connections?.try_into().ok(),
            Err(error) => {
                tracing::error!(domain = %self.domain(), %error, "the policy cannot be read; using one connection");
                Some(1)
            }
        }
    }

    pub(crate) fn on_hang(&self, seq: Seq) {
        self.queue_state().queue.on_hang(seq);
        self.announce_work();
    }

    pub(crate) fn answered(&self, rcpts: &[RecipientKeys], attempt: &Attempt) {
        let now = Instant::now();
        if self.queue_state().answered(rcpts, attempt, jitter(), now) {
            self.wake.notify_one();
        }
    }

    /// Whether the primary may be up although a connection broke.
    pub(crate) fn may_be_up(&self) -> bool {
        self.queue_state().may_be_up()
    }

    /// Shows operators why an attempt has failed.
    pub(crate) fn note_failure(&self, why: &str) {
        let cluster = self.cluster();
        (cluster.activity()).failed(self.domain(), why, cluster.ledger_now());
    }

    /// The primary is up, and accepted no mail because of a rate limit. `why` is for operators.
    pub(crate) fn on_rate_limit(&self, why: &str) {
        tracing::info!(domain = %self.domain(), why, "the primary limits the rate, mail waits");
        self.note_failure(why);
        self.queue_state().on_rate_limit(jitter(), Instant::now());
    }

    pub(crate) fn delivered(&self, message: Seq, is_encrypted: bool) {
        self.tls_fallback.lock().delivered(message, is_encrypted);
        let blocked = self.cluster().activity().blocked();
        blocked.clear(self.me(), self.server_for_operators());
    }

    /// Whether TLS has failed so often that the message goes in clear text, if the route allows it.
    pub(crate) fn avoids_tls(&self, message: Seq) -> bool {
        self.tls_fallback.lock().is_due(message, Instant::now())
    }

    /// The outcomes of these messages are committed.
    pub(crate) fn recorded(&self, messages: impl IntoIterator<Item = Seq>) {
        let mut queue_state = self.queue_state();
        for seq in messages {
            queue_state.recorded(seq);
        }
        drop(queue_state);
        self.announce_work();
    }

    /// Schedules the retries of finished attempts. The view must already show their outcomes.
    pub(crate) fn settle(&self, attempts: impl IntoIterator<Item = (Seq, After)>) {
        let mut queue_state = self.queue_state();
        let now = Instant::now();
        for (seq, after) in attempts {
            queue_state.settle(seq, after, now);
        }
        drop(queue_state);
        self.announce_work();
    }

    pub(crate) fn is_all_sent(&self) -> bool {
        self.queue_state().queue.is_all_sent()
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.queue_state().queue.is_drained()
    }

    pub(crate) fn has_mail(&self) -> Result<bool, KvError> {
        Ok(query::pending(&self.cluster().view(), self.domain())? > 0)
    }

    pub(crate) fn row(&self, seq: Seq) -> Result<Option<QueueEntry>, KvError> {
        query::queued_at(&self.cluster().view(), self.domain(), seq)
    }

    fn announce_work(&self) {
        self.work.notify_waiters();
        self.wake.notify_one();
    }

    fn unreadable(&self, error: &KvError) -> Unreadable {
        tracing::error!(domain = %self.domain(), %error, "queued mail cannot be listed");
        Unreadable
    }

    fn queued(
        &self,
        view: &View,
        entry: QueueEntry,
        now: Instant,
    ) -> Result<QueuedMessage, KvError> {
        // A message that is gone by now is noticed when it is taken.
        let envelope = query::envelope(view, entry.message)?;
        let rcpts =
            envelope.map(|envelope| RecipientKeys::for_recipients(&envelope, &entry.pending));
        let clock = self.cluster().time();
        // The next node could not try a message in doubt yet, so two such messages would move the lease back and forth.
        if entry.round.failed.contains(&self.me()) && !entry.round.may_have_arrived() {
            self.wait_for_others(&entry);
        }
        let is_my_turn = entry.round.waits_for(self.me());
        if is_my_turn {
            self.hand_over.lock().note_own_turn(entry.seq);
        }
        let not_before = entry.retry_at.filter(|at| *at > clock && !is_my_turn);
        Ok(QueuedMessage {
            rcpts: rcpts.unwrap_or_default(),
            not_before: not_before.map(|at| now + at.since(clock)),
            entry,
        })
    }

    /// A connection that panics leaves the queue consistent, because every change is one call.
    pub(crate) fn queue_state(&self) -> MutexGuard<'_, QueueState> {
        self.queue_state.lock()
    }
}

impl Rows for DeliveryState {
    fn read_row(&self, seq: Seq, now: Instant) -> Result<Option<QueuedMessage>, Unreadable> {
        let view = self.cluster().view();
        let row = query::queued_at(&view, self.domain(), seq);
        let row = row.map_err(|error| self.unreadable(&error))?;
        let queued = row.map(|row| self.queued(&view, row, now)).transpose();
        queued.map_err(|error| self.unreadable(&error))
    }

    fn read_page(
        &self,
        after: Option<Seq>,
        limit: usize,
        is_new: &dyn Fn(&QueueEntry) -> bool,
        now: Instant,
    ) -> Result<Page, Unreadable> {
        let view = self.cluster().view();
        let rows = query::queued(&view, self.domain(), after, limit);
        let rows = rows.map_err(|error| self.unreadable(&error))?;
        let seqs = rows.iter().map(|row| row.seq).collect();
        let new: Vec<QueueEntry> = rows.into_iter().filter(|row| is_new(row)).collect();
        query::prefetch_queued(&view, self.domain(), new.iter().map(|row| row.message))
            .map_err(|error| self.unreadable(&error))?;
        let new = new.into_iter().map(|row| self.queued(&view, row, now));
        let new = new.collect::<Result<_, _>>();
        let new = new.map_err(|error| self.unreadable(&error))?;
        Ok(Page { seqs, new })
    }
}

pub(crate) fn jitter() -> u32 {
    u32::from_be_bytes(holdfast_system::random())
}
