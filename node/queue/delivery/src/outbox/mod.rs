//! The outbox sends all that the cluster writes itself. A *notification* or *report* is a DSN (RFC 3464) to the sender
//! of failed, late or relayed mail. A *notice* tells a customer or operator of an event (`notices.rs`).
//!
//! ```text
//!   every second, ReportDue ─► pass ──► Review         messages that are due for a review
//!                               │──► recheck ► Recheck senders whose DNS failed
//!                               │──► write ──► Report  pending notifications: written and accepted
//!                               └──► send ──► SettleReports, SettleNotices
//! ```
//!
//! The life of a notification:
//!
//! 1. **Settled.** The outcome of a delivery is proposed as `Settle`. `node/queue/ledger/src/mail/probation/mod.rs` has
//!    the rule that decides whether a `5xx` counts. Mail that needs an extension which the primary lacks is refused
//!    too, unless it has another form (8-bit content in 7 bits). A message whose refusal does not count is kept as
//!    *refused*: it is tried again automatically, or when an operator says so (`Dispose`). Mail on hold and deleted
//!    mail is in no queue: it is neither tried nor returned. Deleted mail is dropped after a day.
//! 2. **Reviewed.** A message is due for a review when its lifetime is over, when it is late, or when it is to be tried
//!    again. A node that finds one proposes `Review`. `apply` looks at the message again by the policy of that moment,
//!    so no node's clock decides.
//! 3. **Pending.** A failed recipient joins the versioned row for its message and kind of notification
//!    (`node/queue/ledger/src/mail/notification/pending_dsn.rs`). So does a recipient whose server accepts the mail and
//!    lacks DSN. `node/queue/mail/src/dsn/mod.rs` decides whether a notification is allowed at all. The message is
//!    kept until the notification is written. Its quota is free at once. `node/queue/ledger/src/mail/fate.rs` says who
//!    gets no notification. A sender whose DNS failed is checked again first (`recheck.rs`). The notifications to an
//!    unauthenticated address are merged (`pending.rs`).
//! 4. **Written.** One node at a time writes and sends. It has a cluster-wide lease, which exists only while there is
//!    work (`LeaseBounceSender`). `Report` accepts the notification as a message and removes the row in one entry, if
//!    the row still has the version that the notification was written from. So exactly one notification is accepted,
//!    whichever node fails.
//! 5. **Sent.** A notification to a customer's domain is queued with the mail of that domain. Others go by MX, never
//!    to our own nodes, and have their own retry times. The outcome of one is recorded before the next is sent. After
//!    five days a notification is dropped, logged and counted. Before that, and after a refusal, the other nodes try
//!    (`turns.rs`, `other_nodes.rs`).

mod lanes;
pub(crate) mod notices;
pub(crate) mod other_nodes;
mod pending;
mod receivers;
mod recheck;
mod repeats;
pub(crate) mod review;
pub(crate) mod route;
pub(crate) mod send;
mod turns;
pub(crate) mod write;

use std::sync::Arc;
use std::time::Duration;

use holdfast_context::{Cluster, LEASE_TTL};
use holdfast_ledger::query::{self, QueuedNotice};
use holdfast_ledger::{Command, Effect, KvError, KvRead, Reply, Seq};
use holdfast_mail::{Domain, NodeId};
use holdfast_net::dns::Resolver;
use holdfast_system::select;
use holdfast_system::ticker::Ticker;
use holdfast_transport::primary::relay::Relay;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Options, outcomes};
use crate::lease::policy::{ObservedLease, RANK_DELAY, RENEW_INTERVAL};
use crate::lease::{Lease, requests};
use crate::metrics::Counters;
use lanes::Lanes;

/// How often to look for work, in case an effect was lost.
const PASS_INTERVAL: Duration = Duration::from_secs(1);

/// How long one proposal may take. If it fails, the next pass finds the same work.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait until the local state has a committed entry, and how often to look.
const VIEW_TIME_MAX: Duration = Duration::from_secs(5);
const VIEW_POLL: Duration = Duration::from_millis(10);

/// How long to try to record an outcome, even after the lease is lost. Success prevents a duplicate.
const RECORD_TIME_MAX: Duration = Duration::from_secs(15);
const RECORD_INTERVAL: Duration = Duration::from_millis(200);

struct Settings {
    resolver: Arc<Resolver>,
    counters: Counters,
    via: Option<Arc<Relay>>,
    notifier: Option<Arc<dyn notices::Notifier>>,
}

pub(super) struct Context {
    cluster: Cluster,
    settings: Arc<Settings>,
    turns: parking_lot::Mutex<turns::Turns>,
    sent_news: parking_lot::Mutex<repeats::SentNews>,
}

pub(super) struct Outbox {
    context: Arc<Context>,
    reviewer: review::Reviewer,
    /// Reviews that are not proposed yet. Searches are seconds apart, so these are kept while the lease is awaited.
    reviews: Vec<Command>,
    finder: pending::Finder,
    rechecker: recheck::Rechecker,
    lease: Option<Lease>,
    renewed_at: Instant,
    seen: ObservedLease,
    /// Since when there has been work while no node has the lease.
    waiting_since: Option<Instant>,
    busy_domains: Lanes<Domain>,
    busy_targets: Lanes<notices::Lane>,
    /// The cursors of the searches.
    last_report: Option<Seq>,
    last_notice: Option<QueuedNotice>,
}

struct Work {
    pending: pending::DueNotifications,
    reports: send::Due,
    notices: notices::DueNotices,
}

impl Outbox {
    pub(super) fn new(options: &Options, cluster: Cluster, resolver: Arc<Resolver>) -> Self {
        let settings = Arc::new(Settings {
            resolver,
            counters: options.counters.clone(),
            via: options.relay_via.clone(),
            notifier: options.notifier.clone(),
        });
        other_nodes::answer_others(&cluster, &settings);
        Self {
            context: Arc::new(Context::new(cluster, settings)),
            seen: ObservedLease::new(None, Instant::now()),
            reviewer: review::Reviewer::default(),
            reviews: Vec::new(),
            finder: pending::Finder::default(),
            rechecker: recheck::Rechecker::default(),
            lease: None,
            renewed_at: Instant::now(),
            waiting_since: None,
            busy_domains: Lanes::new(),
            busy_targets: Lanes::new(),
            last_report: None,
            last_notice: None,
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut effects = self
            .context
            .cluster
            .effects(|it| matches!(it, Effect::ReportDue | Effect::PolicyChanged { .. }));
        let mut effects_open = true;
        let mut ticks = interval(PASS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ticker = Ticker::for_task("outbox");
        loop {
            let is_busy = self.is_busy();
            select! {
                () = stop.cancelled() => return,
                effect = effects.recv(), if effects_open => match effect {
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => {
                        effects_open = false;
                        continue;
                    }
                },
                () = self.busy_domains.freed() => {}
                () = self.busy_targets.freed() => {}
                _ = ticks.tick() => {}
                () = ticker.asked(is_busy) => self.reviewer.search_now(),
            }
            // One pass finds the work of all effects until now.
            effects = effects.resubscribe();
            if let Err(error) = self.pass().await {
                tracing::error!(%error, "the pending notifications cannot be read");
            }
        }
    }

    /// Whether work is under way, or waits for this node's turn to ask for the lease.
    fn is_busy(&self) -> bool {
        self.is_sending() || self.rechecker.is_busy() || self.waiting_since.is_some()
    }

    fn is_sending(&self) -> bool {
        !self.busy_domains.is_empty() || !self.busy_targets.is_empty()
    }

    async fn pass(&mut self) -> Result<(), KvError> {
        let cluster = self.context.cluster.clone();
        if !cluster.is_current() || !cluster.has_quorum() {
            return Ok(());
        }
        (self.seen).see(query::bounce_sender(&cluster.view())?, Instant::now());
        if cluster.is_drained() {
            // A drained node keeps the lease only until its open sessions are recorded.
            if self.is_sending() {
                self.ensure_lease().await?;
            }
            return Ok(());
        }
        self.find_reviews().await?;
        let work = self.find_work().await?;
        let has_nothing_to_send = work.reports.by_domain.is_empty() && work.notices.due.is_empty();
        let idle = self.reviews.is_empty() && !self.finder.has_work() && has_nothing_to_send;
        if idle && !self.is_sending() {
            self.last_report = work.reports.next;
            self.last_notice = work.notices.next;
            self.waiting_since = None;
            return Ok(());
        }
        let epoch = self.lease.as_ref().map(|lease| lease.epoch);
        if !self.ensure_lease().await? {
            return Ok(());
        }
        // Under a new lease, search again: the last holder may have sent some of this work meanwhile.
        let Work {
            pending,
            reports,
            notices,
        } = if self.lease.as_ref().map(|lease| lease.epoch) == epoch {
            work
        } else {
            self.finder = pending::Finder::default();
            self.find_work().await?
        };
        self.send(reports, notices);
        self.rechecker.start(&self.context, pending.unchecked);
        for command in std::mem::take(&mut self.reviews) {
            // All proposals of a pass may take longer than the lease lasts.
            if !self.ensure_lease().await? {
                return Ok(());
            }
            self.context.review(command).await?;
        }
        for notification in pending.ready {
            if !self.ensure_lease().await? {
                return Ok(());
            }
            self.write(&notification).await?;
        }
        Ok(())
    }

    async fn find_reviews(&mut self) -> Result<(), KvError> {
        let cluster = &self.context.cluster;
        let mut reviewer = std::mem::take(&mut self.reviewer);
        let now = cluster.time();
        let search = cluster.read_long(move |view| Ok((reviewer.due(view, now)?, reviewer)));
        let (found, reviewer) = search.await?;
        self.reviewer = reviewer;
        if let Some(found) = found {
            self.reviews = found;
        }
        Ok(())
    }

    async fn find_work(&mut self) -> Result<Work, KvError> {
        let cluster = &self.context.cluster;
        let mut finder = std::mem::take(&mut self.finder);
        let now = cluster.time();
        let domains = self.busy_domains.destinations();
        let mut targets = self.busy_targets.destinations();
        let sent_news = self.context.sent_news.lock().clone();
        let report = self.last_report;
        let notice = self.last_notice.clone();
        let search = cluster.read_long(move |view| {
            targets.extend(notices::with_only_repeats(view, &sent_news, now)?);
            let work = Work {
                pending: finder.search(view, now)?,
                reports: send::due(view, report, &domains, now)?,
                notices: notices::search(view, notice, &targets, now)?,
            };
            Ok((work, finder))
        });
        let (work, finder) = search.await?;
        self.finder = finder;
        Ok(work)
    }

    /// Whether this node may request the lease now. The members ask by rank, as for a domain.
    fn has_its_turn(&mut self) -> Result<bool, KvError> {
        let cluster = &self.context.cluster;
        let now = Instant::now();
        let me = cluster.me().id;
        let mut members = cluster.on_duty();
        let lease = query::bounce_sender(&cluster.view())?;
        self.seen.see(lease, now);
        if lease.is_some_and(|lease| lease.node != me && lease.until > cluster.time()) {
            self.waiting_since = None;
            return Ok(false);
        }
        let waiting_since = *self.waiting_since.get_or_insert(now);
        ObservedLease::skip_last_holder(lease, me, &mut members);
        let free_from = self.seen.free_from(me, cluster.steady_since());
        Ok(rank(me, &members)
            .zip(free_from)
            .is_some_and(|(rank, free_from)| {
                let delay = RANK_DELAY.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX));
                free_from.max(waiting_since) + delay <= now
            }))
    }

    /// Acquires or renews the lease. Returns whether it is live.
    async fn ensure_lease(&mut self) -> Result<bool, KvError> {
        let cluster = self.context.cluster.clone();
        // Without work under way, a lapsed lease is requested anew, in the order of the ranks.
        let is_used = self.is_sending();
        self.lease
            .take_if(|it| it.is_lost() || !it.is_live() && !is_used);
        if self.lease.as_ref().is_some_and(Lease::is_live)
            && self.renewed_at.elapsed() < RENEW_INTERVAL
        {
            return Ok(true);
        }
        let epoch = self.lease.as_ref().map_or(0, |lease| lease.epoch);
        if epoch == 0 && !self.has_its_turn()? {
            return Ok(false);
        }
        let asked = Instant::now();
        let command = Command::LeaseBounceSender {
            node: cluster.me().id,
            ttl_ms: LEASE_TTL.as_millis() as u64,
            epoch,
        };
        match self.context.propose(command).await {
            Ok(Reply::Lease { epoch: granted, .. }) => {
                self.waiting_since = None;
                self.renewed_at = asked;
                let until = requests::applied(&cluster, asked).await;
                match (&self.lease, until) {
                    (_, None) => {}
                    (Some(lease), Some(until)) if granted == epoch => lease.extend(until),
                    (_, Some(until)) => {
                        // A state that shows this lease also has all outcomes of earlier leases.
                        let is_shown = self.context.await_view(|view| {
                            let lease = query::bounce_sender(view)?;
                            Ok(lease.is_some_and(|lease| lease.epoch >= granted))
                        });
                        if is_shown.await {
                            tracing::info!(
                                epoch = granted,
                                "this node sends the notifications now"
                            );
                            self.lease = Some(Lease::new(granted, until));
                        } else {
                            self.lose();
                        }
                    }
                }
            }
            Ok(Reply::LeaseHeld { node, .. }) => {
                tracing::debug!(%node, "another node sends the notifications");
                self.lose();
            }
            Ok(reply) => {
                tracing::debug!(?reply, "the lease for notifications was not granted");
                self.lose();
            }
            Err(why) => tracing::debug!(%why, "the lease for notifications was not proposed"),
        }
        Ok(self.lease.as_ref().is_some_and(Lease::is_live))
    }

    fn lose(&mut self) {
        if let Some(lease) = self.lease.take() {
            lease.lose();
        }
        self.waiting_since = None;
    }

    async fn write(&mut self, notification: &pending::Notification) -> Result<(), KvError> {
        let Some(lease) = self.lease.clone().filter(Lease::is_live) else {
            return Ok(());
        };
        let context = Arc::clone(&self.context);
        let dsns = write::dsns(
            &context.cluster.view(),
            notification,
            context.cluster.time(),
        )?;
        let Some((first, others)) = dsns.split_first() else {
            return Ok(());
        };
        let pending = &first.pending;
        let writing = write::write(&context, first, others, lease.epoch);
        let prepared = match self.while_renewing(writing).await? {
            Some(Ok(prepared)) => prepared,
            None => return Ok(()),
            Some(Err(why)) => {
                tracing::warn!(
                    msg = %pending.about, %why,
                    "a notification could not be written; it is tried again"
                );
                return Ok(());
            }
        };
        match context.propose(prepared.command).await {
            Ok(Reply::Accepted { .. }) => {
                for event in prepared.events {
                    context.cluster.note(event);
                }
                context.settings.counters.reports_written.inc();
                tracing::info!(
                    msg = %pending.about,
                    kind = ?pending.kind,
                    recipients = pending.recipients.len(),
                    merged = others.len(),
                    "a notification to the sender was written"
                );
            }
            Ok(reply) => {
                // Nothing has changed, so there is nothing to wait for. The next pass looks again.
                tracing::debug!(msg = %pending.about, ?reply, "a notification was not accepted");
                return Ok(());
            }
            Err(why) => {
                tracing::info!(msg = %pending.about, %why, "a notification is written again");
            }
        }
        let is_shown = context.await_view(|view| {
            let now = query::pending_dsn(view, pending.about, pending.kind)?;
            Ok(now.is_none_or(|now| now.version != pending.version))
        });
        if !is_shown.await {
            self.lose();
        }
        Ok(())
    }

    /// Does work that may take longer than the lease lasts, such as reading many bodies. `None`: the lease was lost.
    async fn while_renewing<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<Option<T>, KvError> {
        tokio::pin!(work);
        loop {
            if let Ok(done) = timeout(PASS_INTERVAL, &mut work).await {
                return Ok(Some(done));
            }
            if !self.ensure_lease().await? {
                return Ok(None);
            }
        }
    }

    /// Starts one task for each domain, and for each target.
    fn send(&mut self, reports: send::Due, notices: notices::DueNotices) {
        let Some(lease) = self.lease.clone() else {
            return;
        };
        self.last_report = reports.next;
        self.last_notice = notices.next;
        for (domain, reports) in reports.by_domain {
            let context = Arc::clone(&self.context);
            let lease = lease.clone();
            self.busy_domains.spawn(domain.clone(), async move {
                send::send(&context, &lease, &domain, reports).await;
            });
        }
        for lane in notices
            .due
            .into_iter()
            .map(|first| (first.owner, first.target))
        {
            let context = Arc::clone(&self.context);
            let lease = lease.clone();
            self.busy_targets.spawn(lane.clone(), async move {
                if let Err(error) = notices::send(&context, &lease, &lane).await {
                    tracing::error!(%error, "the queued notices cannot be read");
                    sleep(PASS_INTERVAL).await;
                }
            });
        }
    }
}

impl Context {
    fn new(cluster: Cluster, settings: Arc<Settings>) -> Self {
        Self {
            cluster,
            settings,
            turns: parking_lot::Mutex::default(),
            sent_news: parking_lot::Mutex::default(),
        }
    }

    async fn review(&self, command: Command) -> Result<(), KvError> {
        let events = match &command {
            Command::Review { domain, seqs, .. } => {
                outcomes::of_review(&self.cluster.view(), domain, seqs, self.cluster.time())?
            }
            _ => Vec::new(),
        };
        match self.propose(command).await {
            Ok(Reply::Disposed { messages: 1.., .. }) => {
                events.into_iter().for_each(|it| self.cluster.note(it));
            }
            Ok(_) => {}
            // The next search finds it again.
            Err(why) => {
                tracing::debug!(%why, "a review of expired and refused mail was not committed");
            }
        }
        Ok(())
    }

    /// Records outcomes, and waits until the local state shows them. A failure ends the lease, because the next pass
    /// would send the same items again.
    async fn record(
        &self,
        lease: &Lease,
        command: Command,
        is_shown: impl Fn(&dyn KvRead) -> Result<bool, KvError>,
    ) {
        let begin = Instant::now();
        let why = loop {
            match self.propose(command.clone()).await {
                Ok(Reply::Done) if self.await_view(|view| is_shown(view)).await => return,
                Ok(Reply::Done) => return lease.lose(),
                Ok(reply) => break format!("{reply:?}"),
                Err(_) if begin.elapsed() < RECORD_TIME_MAX || !lease.is_lost() => {
                    sleep(RECORD_INTERVAL).await
                }
                Err(why) => break why,
            }
        };
        tracing::warn!(
            why,
            "the outcome of a notification was not recorded; it may arrive twice"
        );
        lease.lose();
    }

    async fn propose(&self, command: Command) -> Result<Reply, String> {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        let proposed = self.cluster.propose(command, deadline).await;
        proposed.map_err(|why| why.to_string())
    }

    /// Waits until `shown` is true of the local state. `false`: this node is too far behind to keep the lease.
    async fn await_view(
        &self,
        shown: impl Fn(&holdfast_storage::View) -> Result<bool, KvError>,
    ) -> bool {
        let deadline = Instant::now() + VIEW_TIME_MAX;
        while Instant::now() < deadline {
            if matches!(shown(&self.cluster.view()), Ok(true)) {
                return true;
            }
            sleep(VIEW_POLL).await;
        }
        tracing::info!("local state is behind the log, so notifications wait");
        false
    }
}

/// This node's rank among the members that may request the lease.
fn rank(me: NodeId, members: &[NodeId]) -> Option<usize> {
    /// Cannot be registered (RFC 2606). All nodes must use the same name.
    const KEY: &str = "post.invalid";
    Domain::parse(KEY)
        .ok()
        .and_then(|key| holdfast_context::rank::rank(&key, me, members))
}
