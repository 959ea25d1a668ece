//! Counts rejections, and writes them to the log and the history.

use bytes::Bytes;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::Named;

use super::Transaction;
use crate::metrics::Reason;

/// How many recipients the history names for a rejected command. A client may name a thousand each time.
const NAMED_RECIPIENTS_MAX: usize = 10;

/// How many rejections of one session are in the log and the history one by one. The others are summed up at the end of
/// the session, because a client whose every recipient is rejected would fill both.
const RECORDED_REJECTIONS_MAX: u64 = 100;

pub(super) struct RejectedMail {
    sender: String,
    reply: Reply,
}

impl Transaction<'_> {
    pub(super) fn record_rejection(&mut self, reply: &Reply, named: Option<Named>) {
        let reason = self.reason.take().unwrap_or_else(|| reason_of(reply));
        self.shared
            .counters
            .refused
            .get_or_create(&Reason { reason })
            .inc();
        self.rejections += 1;
        let received = self.received.take();
        if self.rejections <= RECORDED_REJECTIONS_MAX {
            tracing::info!(
                client = %self.client,
                msg = self.message.map(tracing::field::display),
                code = reply.code,
                reason,
                "refused: {}",
                reply.lines.join(" ")
            );
            self.note_rejection(reply, named, received);
        }
    }

    /// Writes a rejection to the history, with what is known of its transaction.
    fn note_rejection(
        &mut self,
        reply: &Reply,
        named: Option<Named>,
        received: Option<TraceEvent>,
    ) {
        let mut text = reply.to_string();
        let (from, to) = match (named, &self.rejected_mail) {
            (Some(Named::Sender(sender)), _) => {
                let from = sender.clone();
                let reply = reply.clone();
                self.rejected_mail = Some(RejectedMail { sender, reply });
                (Some(from), Vec::new())
            }
            // A trace of the recipient should show why MAIL was rejected, and not "MAIL comes first".
            (Some(Named::Recipient(to)), Some(mail)) if self.mail.is_none() => {
                text = mail.reply.to_string();
                (Some(mail.sender.clone()), vec![to])
            }
            (Some(Named::Recipient(to)), _) => (self.sender(), vec![to]),
            (None, _) => (self.sender(), self.first_recipients()),
        };
        let refused = received.unwrap_or_else(|| TraceEvent {
            from,
            to,
            client: self.client.to_string(),
            sent_by: self.sent_by(),
            message: self
                .message
                .map_or_else(Bytes::new, |id| id.to_bytes().to_vec().into()),
            ..TraceEvent::default()
        });
        self.shared.cluster.note(TraceEvent {
            kind: history::REJECTED.into(),
            text,
            ..refused
        });
    }

    /// Writes to the history how the session ended, if rejections are not recorded yet or a transaction was open.
    pub(crate) fn ended(&self, why: &str) {
        if self.rejections > RECORDED_REJECTIONS_MAX {
            let others = self.rejections - RECORDED_REJECTIONS_MAX;
            let text = format!("{others} more refusals in the same session");
            tracing::info!(client = %self.client, "{text}");
            self.shared.cluster.note(TraceEvent {
                client: self.client.to_string(),
                text,
                ..history::trace_event(history::REJECTED)
            });
        }
        if self.mail.is_some() {
            self.shared.cluster.note(TraceEvent {
                from: self.sender(),
                to: self.first_recipients(),
                client: self.client.to_string(),
                text: why.to_owned(),
                sent_by: self.sent_by(),
                ..history::trace_event("broken_off")
            });
        }
    }

    /// The sending domain of an account's message. With the null sender, nothing else shows its owner.
    pub(super) fn sent_by(&self) -> String {
        let domain = self.authorized.as_ref().map(|it| &it.domain);
        domain.map_or_else(String::new, ToString::to_string)
    }

    fn sender(&self) -> Option<String> {
        let mail = self.mail.as_ref()?;
        Some(mail.reverse_path.as_str().to_owned())
    }

    fn first_recipients(&self) -> Vec<String> {
        let first = self.recipients.iter().take(NAMED_RECIPIENTS_MAX);
        first.map(|to| to.address.to_string()).collect()
    }
}

/// The reason of a rejection by the session itself.
fn reason_of(reply: &Reply) -> &'static str {
    let status = reply.status.map(|status| (status.subject, status.detail));
    match (reply.code, status) {
        (500 | 550, Some((5, 2))) => "framing",
        (552, _) => "too_large",
        (421, Some((4, 2))) => "timeout",
        (421, Some((3, 2))) => "shutdown",
        (421 | 452, _) => "limit",
        (554, Some((5, 0))) => "out_of_step",
        (503 | 554, _) => "sequence",
        _ => "syntax",
    }
}
