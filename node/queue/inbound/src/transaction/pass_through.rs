//! Passes the transaction through to the primary, if its domain and the state of the primary allow that
//! (`../pass_through/mod.rs`).

use std::ops::ControlFlow;
use std::time::Duration;

use holdfast_cluster::acceptor::{Earlier, Message};
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::round::ServerRecord;
use holdfast_ledger::{Probation, WhileUp};
use holdfast_mail::{Domain, Envelope, Recipient, ReversePath};
use holdfast_smtp::client::OriginalClient;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::Session;
use holdfast_transport::primary::health;
use holdfast_transport::primary::real_mail::RealMail;
use tokio::time::{Instant, timeout};

use super::{Transaction, overtaking};
use crate::metrics;
use crate::pass_through::refusals::PassedRefusals;
use crate::pass_through::{Passed, PrimarySession, Undelivered};

/// Half of this node's sessions may wait for primaries.
const PASSED_SHARE: usize = 2;

impl Transaction<'_> {
    /// The primary's refusal of the recipient, if the transaction is passed through. If the primary gives no usable
    /// answer, the message is queued, and the recipient is accepted.
    pub(super) async fn primary_refusal(
        &mut self,
        recipient: &Recipient,
        record: &DomainRecord,
        domain: &Domain,
        session: &Session,
    ) -> Option<Reply> {
        // A client that pipelines its RCPT commands gets the replies only after the last one (RFC 2920).
        let time_max = self.shared.pass_limits.ask_time_max;
        let time_max = time_max.saturating_sub(self.waited_for_primary);
        let begin = Instant::now();
        let asking = self.ask_primary(recipient, record, domain, session);
        let asked = timeout(time_max, asking).await;
        self.waited_for_primary += begin.elapsed();
        let why = match asked {
            Ok(Ok(refusal)) => return refusal,
            Ok(Err(why)) => {
                self.close_primary_session();
                why
            }
            Err(_) => {
                // The session waits for an answer, so it is dropped without QUIT.
                self.primary = None;
                self.shared.pass_limits.failed(domain);
                "the primary did not answer in time".to_owned()
            }
        };
        tracing::info!(client = %self.client, %domain, "the message is queued, and not passed through: {why}");
        None
    }

    async fn ask_primary(
        &mut self,
        recipient: &Recipient,
        record: &DomainRecord,
        domain: &Domain,
        session: &Session,
    ) -> Result<Option<Reply>, String> {
        let needs_session = match &self.primary {
            Some(primary) if primary.domain() == domain => primary.is_used_up(),
            // A message for several domains is queued.
            _ => self.recipients.is_empty(),
        };
        if needs_session {
            self.close_primary_session();
            self.open_primary(record, domain, session).await?;
        }
        match (&mut self.primary, &self.mail) {
            (Some(primary), Some(mail)) if primary.domain() == domain => {
                primary.ask(mail, recipient).await
            }
            _ => Ok(None),
        }
    }

    pub(super) fn is_passed_to(&self, domain: &Domain) -> bool {
        let primary = self.primary.as_ref();
        primary.is_some_and(|primary| primary.domain() == domain)
    }

    /// Opens a session with the domain's primary, if the transaction may be passed through.
    async fn open_primary(
        &mut self,
        record: &DomainRecord,
        domain: &Domain,
        session: &Session,
    ) -> Result<(), String> {
        let from = self.mail.as_ref().map(|mail| &mail.reverse_path);
        // A notification is tried less often than other mail, and its sender is not told of a failure.
        if self.account.is_some() || from.is_none_or(|from| *from == ReversePath::Null) {
            return Ok(());
        }
        let Some(refusals) = self.passes_through(record, domain) else {
            return Ok(());
        };
        let all_max = (self.options.connections_max / PASSED_SHARE).max(1);
        if let Some(slot) = self.shared.pass_limits.enter(domain, all_max) {
            let client = OriginalClient {
                address: self.client.to_canonical(),
                helo: session.helo().to_owned(),
            };
            let opened = PrimarySession::open(self.shared, slot, &client, refusals).await;
            self.primary = Some(Box::new(opened?));
        }
        Ok(())
    }

    /// Whether the domain's mail is passed through now, and which of the primary's refusals reach the sender.
    pub(super) fn passes_through(
        &self,
        record: &DomainRecord,
        domain: &Domain,
    ) -> Option<PassedRefusals> {
        let view = self.shared.cluster.view();
        let policy = query::policy(&view, domain).ok()?;
        if policy.while_up != WhileUp::Pass || self.shared.cluster.behind_for().is_some() {
            return None;
        }
        let reach = query::reach(&view, &record.name).ok()??;
        let now = (self.shared.clock)();
        if !health::passes_through(&policy, &reach, now) {
            return None;
        }
        if policy.probation == Probation::For(Duration::ZERO) {
            return Some(PassedRefusals::All);
        }
        let health = query::health(&view, domain).ok()?;
        let cluster = &self.shared.cluster;
        let real_mail = RealMail::read(&view, domain, cluster.time()).ok()?;
        let refuses_real_mail =
            real_mail.refused_share().ok()?.is_some() || real_mail.refuses_whole_backlog().ok()?;
        let is_shut_out = ServerRecord::read(&view, domain)
            .ok()?
            .shuts_out(cluster.me().id, cluster.time());
        Some(
            if refuses_real_mail
                || is_shut_out
                || !policy.probation.is_over(&health, reach.since, now)
            {
                PassedRefusals::None
            } else {
                PassedRefusals::MailboxAndContent
            },
        )
    }

    /// Ends the session with the primary, if there is one. The message is queued.
    pub(super) fn close_primary_session(&mut self) {
        if let Some(primary) = self.primary.take() {
            primary.close();
        }
    }

    /// Sends the complete message to the primary, if the transaction is passed through. Ends with the answer for the
    /// sender, or continues with the message to queue, for the recipients that are left in it.
    pub(super) async fn pass_through(
        &mut self,
        mut message: Message,
    ) -> ControlFlow<Reply, Message> {
        if let Some(answer) = self.answer_for_earlier_pass(&message).await {
            self.close_primary_session();
            return ControlFlow::Break(answer);
        }
        if !self.may_pass(&mut message).await {
            self.close_primary_session();
        }
        let Some(mut primary) = self.primary.take() else {
            return ControlFlow::Continue(message);
        };
        let begin = Instant::now();
        let attempt = TraceEvent {
            domain: primary.domain().to_string(),
            primary: primary.address(),
            ..history::about("passed", message.envelope().id)
        };
        let bodies = self.shared.cluster.bodies();
        match Box::pin(primary.deliver(bodies, message.envelope())).await {
            Passed::Answered(reply) => {
                ControlFlow::Break(self.answered_by_primary(reply, message, attempt, begin))
            }
            Passed::Queued(undelivered) => {
                self.queue_rest(undelivered, &mut message, &attempt, begin);
                ControlFlow::Continue(message)
            }
        }
    }

    /// The reply if the message repeats one that any node has passed through. A message that is about to be queued is
    /// checked too, because the primary may have failed since.
    async fn answer_for_earlier_pass(&mut self, message: &Message) -> Option<Reply> {
        if !self.is_for_a_passing_domain(message.envelope()) {
            return None;
        }
        match Box::pin(message.earlier_pass()).await {
            Earlier::None => None,
            Earlier::Delivered(receipt) => {
                let text = format!("Ok: {} was delivered already", receipt.message());
                self.keep_receipt(receipt);
                Some(Reply::new(250, 0, 0, text))
            }
            Earlier::Undecided => {
                let text = "an equal message is being delivered; please try again";
                Some(self.reject("primary", Reply::new(451, 3, 0, text)))
            }
        }
    }

    fn is_for_a_passing_domain(&self, envelope: &Envelope) -> bool {
        let first = envelope.recipients.first();
        let Some(domain) = first.and_then(|to| to.address.domain()) else {
            return false;
        };
        let view = self.shared.cluster.view();
        let policy = names::stored(&view, domain).and_then(|name| query::policy(&view, &name));
        policy.is_ok_and(|policy| policy.while_up == WhileUp::Pass)
    }

    /// Whether the complete message goes to the primary that was asked about its recipients.
    async fn may_pass(&self, message: &mut Message) -> bool {
        let Some(primary) = &self.primary else {
            return false;
        };
        if !Box::pin(primary.is_still_wanted()).await {
            return false;
        }
        let domain = primary.domain();
        // A node that stops may be gone before the primary answers, and then the sender gets no answer.
        if *self.closing.borrow() || !Box::pin(message.begin_pass()).await {
            return false;
        }
        let domain = domain.clone();
        let envelope = message.envelope().clone();
        let cluster = &self.shared.cluster;
        let overtakes =
            cluster.read_long(move |kv| overtaking::may_overtake(kv, &domain, &envelope));
        matches!(overtakes.await, Ok(false))
    }

    fn answered_by_primary(
        &mut self,
        reply: Reply,
        message: Message,
        attempt: TraceEvent,
        begin: Instant,
    ) -> Reply {
        let received = self.received.take().unwrap_or_default();
        let passed = TraceEvent {
            kind: attempt.kind,
            domain: attempt.domain,
            primary: attempt.primary,
            text: reply.to_string(),
            ..received
        };
        if !reply.is_positive() {
            self.count_passed("refused");
            self.received = Some(passed);
            return self.reject("primary", reply);
        }
        self.count_passed("accepted");
        let bytes = message.envelope().body.len;
        self.shared.counters.accepted.inc();
        self.shared.counters.accepted_bytes.inc_by(bytes);
        self.shared.cluster.activity().accepted();
        self.shared.cluster.activity().delivered();
        tracing::info!(
            msg = %message.envelope().id,
            client = %self.client,
            domain = passed.domain,
            primary = passed.primary,
            bytes,
            seconds = begin.elapsed().as_secs_f64(),
            "passed through: {reply}"
        );
        self.shared.cluster.note_lasting(passed, begin.elapsed());
        self.keep_receipt(message.passed());
        reply
    }

    /// Records the attempt, and removes the delivered recipients from the message, so that only the rest is queued.
    fn queue_rest(
        &mut self,
        undelivered: Undelivered,
        message: &mut Message,
        attempt: &TraceEvent,
        begin: Instant,
    ) {
        let Undelivered {
            recipients,
            primary_may_have_it,
            why,
        } = undelivered;
        let all = &message.envelope().recipients;
        let is_left = |(index, _): &(u32, &Recipient)| recipients.contains(index);
        let (left, delivered): (Vec<_>, Vec<_>) = (0..).zip(all).partition(is_left);
        let kind = if primary_may_have_it {
            "in_doubt"
        } else {
            "deferred"
        };
        for (kind, to, text) in [(kind, &left, why.as_str()), ("delivered", &delivered, "")] {
            if !to.is_empty() {
                let of_these = TraceEvent {
                    kind: kind.to_owned(),
                    to: to.iter().map(|(_, to)| to.address.to_string()).collect(),
                    text: text.to_owned(),
                    ..attempt.clone()
                };
                self.shared.cluster.note_lasting(of_these, begin.elapsed());
            }
        }
        tracing::info!(
            msg = %message.envelope().id,
            client = %self.client,
            domain = attempt.domain,
            primary = attempt.primary,
            primary_may_have_it,
            "the message is queued, and not passed through: {why}"
        );
        self.count_passed(if primary_may_have_it {
            "in_doubt"
        } else {
            "queued"
        });
        if let Some(received) = &mut self.received {
            received.to = left.iter().map(|(_, to)| to.address.to_string()).collect();
        }
        message.passed_except(&recipients, primary_may_have_it);
    }

    fn count_passed(&self, outcome: &'static str) {
        let passed = &self.shared.counters.passed;
        passed.get_or_create(&metrics::Passed { outcome }).inc();
    }
}
