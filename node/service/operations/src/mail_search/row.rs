//! One line of any list of mail.

use holdfast_context::Cluster;
use holdfast_ledger::query::{self, QueueEntry, QueuedDsn};
use holdfast_ledger::{Content, Ended, Finished, KvError, Policy, Seq, Silence, State};
use holdfast_mail::{Domain, Envelope, MessageId, Summary, Timestamp};
use holdfast_message::Summarizer;
use tokio::time::{Instant, timeout_at};

use super::whole_header::read_beginning;
use super::words::Text;

/// Takes the place of a hidden address, so that the buttons of a list still reach the recipient.
const HIDDEN: &str = "undisclosed@bcc.invalid";

/// A message, with its recipients in one domain that are in one state. It has only what its reader may see.
#[derive(Clone, Debug)]
pub struct MailRow {
    pub id: MessageId,
    /// The position in the order of acceptance.
    pub seq: Seq,
    /// For the finished mail of a host, this is the host's parent domain.
    pub domain: Domain,
    pub state: State,
    /// The envelope's sender. Empty: `<>`.
    pub sender: String,
    pub received_at: Timestamp,
    pub bytes: u64,
    /// In the order of the envelope.
    pub recipients: Vec<RowRecipient>,
    pub stage: Stage,
    pub(crate) shows_replies: bool,
    /// Bounces, and mail that was stored without a summary, have none until [`Self::read_summary`].
    pub(super) summary: Option<Box<Summary>>,
}

#[derive(Clone, Debug)]
pub enum Stage {
    Open(Box<QueueEntry>),
    /// A notification to an external domain, or a message whose sender does not have its notification yet.
    Notification(Box<QueuedDsn>),
    Finished {
        content: Content,
        listed_until: Timestamp,
    },
}

#[derive(Clone, Debug)]
pub struct RowRecipient {
    /// The index in the envelope.
    pub index: u32,
    pub address: String,
    /// Of open mail: why the sender will not be notified if the recipient expires, or its refusal counts.
    pub silence: Option<Silence>,
    /// Of finished mail.
    pub ended: Option<Box<Ended>>,
}

impl RowRecipient {
    fn new(index: u32, address: String) -> Self {
        Self {
            index,
            address,
            silence: None,
            ended: None,
        }
    }

    /// This is a blind copy that the reader may not see.
    pub fn is_hidden(&self) -> bool {
        self.address == HIDDEN
    }

    pub(super) fn hide(&mut self) {
        HIDDEN.clone_into(&mut self.address);
        if let Some(ended) = &mut self.ended {
            HIDDEN.clone_into(&mut ended.address);
        }
    }
}

impl MailRow {
    pub(super) fn open(
        domain: &Domain,
        (state, entry): (State, QueueEntry),
        envelope: &Envelope,
    ) -> Self {
        let indices = entry.pending.clone();
        let place = (state, entry.seq);
        let stage = Stage::Open(Box::new(entry));
        Self::from_envelope(domain, place, envelope, indices, stage)
    }

    /// A notification is listed under the domain of the envelope's first recipient.
    pub(super) fn notification(report: QueuedDsn, envelope: &Envelope) -> Option<Self> {
        let domain = envelope.recipients.first()?.address.domain()?;
        let indices = (0..).take(envelope.recipients.len()).collect();
        let place = (State::Queued, report.seq);
        let stage = Stage::Notification(Box::new(report));
        Some(Self::from_envelope(domain, place, envelope, indices, stage))
    }

    fn from_envelope(
        domain: &Domain,
        (state, seq): (State, Seq),
        envelope: &Envelope,
        indices: Vec<u32>,
        stage: Stage,
    ) -> Self {
        let recipient = |index: u32| {
            let to = envelope.recipients.get(index as usize)?;
            Some(RowRecipient::new(index, to.address.as_str().to_owned()))
        };
        Self {
            id: envelope.id,
            seq,
            domain: domain.clone(),
            state,
            sender: envelope.reverse_path.as_str().to_owned(),
            received_at: envelope.received_at,
            bytes: envelope.body.len,
            recipients: indices.into_iter().filter_map(recipient).collect(),
            stage,
            shows_replies: true,
            summary: envelope.summary.clone(),
        }
    }

    /// `None`: no recipient has ended in this state.
    pub(super) fn finished(domain: &Domain, state: State, mail: &Finished) -> Option<Self> {
        let mail = mail.in_state(state)?;
        let recipient = |to: Ended| RowRecipient {
            index: to.recipient,
            address: to.address.clone(),
            silence: None,
            ended: Some(Box::new(to)),
        };
        Some(Self {
            id: mail.message,
            seq: mail.seq,
            domain: domain.clone(),
            state,
            sender: mail.reverse_path,
            received_at: mail.received_at,
            bytes: mail.len,
            recipients: mail.recipients.into_iter().map(recipient).collect(),
            stage: Stage::Finished {
                content: mail.content,
                listed_until: mail.listed_until,
            },
            shows_replies: true,
            summary: mail.summary,
        })
    }

    pub fn addresses(&self) -> impl Iterator<Item = &str> + Clone {
        self.recipients.iter().map(|to| to.address.as_str())
    }

    /// The fates of a finished row.
    pub fn fates(&self) -> impl Iterator<Item = &Ended> {
        self.recipients.iter().filter_map(|to| to.ended.as_deref())
    }

    /// The recipients of an open row whose sender will not be notified of a failure, and why.
    pub fn unnotified(&self) -> impl Iterator<Item = (&str, Silence)> {
        let shown = self.recipients.iter().filter(|to| !to.is_hidden());
        shown.filter_map(|to| Some((to.address.as_str(), to.silence?)))
    }

    pub fn queue_entry(&self) -> Option<&QueueEntry> {
        match &self.stage {
            Stage::Open(entry) => Some(entry),
            Stage::Notification(_) | Stage::Finished { .. } => None,
        }
    }

    /// What is kept of finished mail.
    pub fn content(&self) -> Option<Content> {
        match self.stage {
            Stage::Finished { content, .. } => Some(content),
            Stage::Open(_) | Stage::Notification(_) => None,
        }
    }

    /// Whether this domain keeps the content, whatever another domain does.
    pub fn has_content(&self) -> bool {
        matches!(self.content(), None | Some(Content::Kept { .. }))
    }

    /// A recipient expired without a notification, and is not dismissed.
    pub fn is_missed(&self) -> bool {
        self.fates().any(Ended::is_missed)
    }

    /// `None`: the lifetime is unlimited, or mail in this state does not expire.
    pub fn expires_at(&self, policy: &Policy) -> Option<Timestamp> {
        let end = self.queue_entry()?.expires_at(policy, self.received_at);
        end.filter(|_| matches!(self.state, State::Queued | State::Refused))
    }

    /// From, To and Subject. They are empty if they could not be read, or the reader may not see them.
    pub fn summary(&self) -> &Summary {
        static UNKNOWN: Summary = Summary {
            from_name: String::new(),
            from_address: String::new(),
            to: String::new(),
            subject: String::new(),
            has_attachments: false,
        };
        self.summary.as_deref().unwrap_or(&UNKNOWN)
    }

    /// The name and the address in From.
    pub fn author_line(&self) -> String {
        let summary = self.summary();
        match (&*summary.from_name, &*summary.from_address) {
            ("", only) | (only, "") => only.to_owned(),
            (name, address) => format!("{name} <{address}>"),
        }
    }

    /// Reads the header of a message that has no stored summary. Its body may still be on its way to this node.
    pub async fn read_summary(&mut self, cluster: &Cluster, until: Instant) -> Result<(), KvError> {
        if self.summary.is_some() {
            return Ok(());
        }
        let envelope = query::envelope(&cluster.view(), self.id)?.filter(|_| self.has_content());
        let read = match envelope {
            Some(envelope) => timeout_at(until, read_beginning(cluster, envelope.body)).await,
            None => Ok(None),
        };
        let summary = read.ok().flatten().map(Summarizer::finish);
        self.summary = Some(Box::new(summary.unwrap_or_default()));
        Ok(())
    }

    /// A server's reply can name any recipient.
    pub(super) fn hide_replies(&mut self) {
        self.shows_replies = false;
        if let Stage::Open(entry) = &mut self.stage {
            entry.last_reply.clear();
        }
        for ended in self.recipients.iter_mut().flat_map(|to| &mut to.ended) {
            ended.reply.clear();
        }
    }

    pub(super) fn text(&self) -> Text {
        self.text_with(self.summary.as_deref())
    }

    pub(super) fn text_with(&self, header: Option<&Summary>) -> Text {
        Text::new(header, self.addresses()).with_sender(&self.sender)
    }

    /// The part of the row's size in memory that a sender can make large.
    pub(super) fn recipient_bytes(&self) -> usize {
        let addresses = self.addresses().map(str::len);
        addresses.chain(self.fates().map(|to| to.reply.len())).sum()
    }
}
