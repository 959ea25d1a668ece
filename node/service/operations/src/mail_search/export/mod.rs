//! Gives an admin the stored bytes of messages, with their envelopes. It changes no mail, and needs no quorum.
//!
//! `selection.rs` finds the messages, in batches. `record.rs` records the access to a batch before any of it is read.

mod record;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::{BodyError, BodyReader};
use holdfast_context::Cluster;
use holdfast_ledger::{Role, query};
use holdfast_mail::{Envelope, MessageId, Timestamp};

use crate::{Error, Person};
use record::ExportRecord;
pub use selection::ExportSelection;
use selection::SelectedMessage;

pub struct MailExport {
    cluster: Cluster,
    /// `None`: all messages have been found.
    selection: Option<ExportSelection>,
    record: ExportRecord,
    /// The access to these messages is recorded.
    recorded: VecDeque<SelectedMessage>,
    state: ExportState,
}

/// What the admin must know about an export, besides its messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExportState {
    /// Selected messages whose content is no longer kept.
    pub without_content: u64,
    /// Deleted or discarded messages that were left out, because neither their id nor their state was named.
    pub deleted: u64,
    /// This node may lack mail that the cluster has.
    pub may_be_behind: bool,
    /// The cluster did not commit an audit entry. Only this node's log and history have the access.
    pub is_unaudited: bool,
}

pub struct ExportedMessage {
    pub id: MessageId,
    /// Empty: `<>`.
    pub sender: String,
    /// Only the selected recipients, in the order of the envelope.
    pub recipients: Vec<String>,
    pub received_at: Timestamp,
    pub bytes: u64,
    /// An error concerns only this message, and the export can go on.
    pub content: Result<ExportedContent, Error>,
}

pub struct ExportedContent(BodyReader);

impl MailExport {
    pub fn check_role(role: Role) -> Result<(), Error> {
        if role < Role::Admin {
            let why = format!("the content of mail needs the role admin, and yours is {role}");
            return Err(Error::conflict(why));
        }
        Ok(())
    }

    pub async fn begin(
        cluster: Cluster,
        person: Person,
        role: Role,
        selection: ExportSelection,
    ) -> Result<Self, Error> {
        Self::check_role(role)?;
        let is_current = cluster.has_quorum() && cluster.read_barrier().await;
        Ok(Self {
            cluster,
            record: ExportRecord::new(person, selection.is_by_id()),
            selection: Some(selection),
            recorded: VecDeque::new(),
            state: ExportState {
                may_be_behind: !is_current,
                ..ExportState::default()
            },
        })
    }

    pub fn state(&self) -> ExportState {
        self.state
    }

    /// The next message that has content. `None`: there are no more.
    pub fn next_message(&mut self) -> BoxFuture<'_, Result<Option<ExportedMessage>, Error>> {
        Box::pin(async move {
            loop {
                if let Some(selected) = self.recorded.pop_front() {
                    match self.open(selected).await? {
                        Some(message) => return Ok(Some(message)),
                        None => self.state.without_content += 1,
                    }
                } else if let Some(selection) = self.selection.take() {
                    self.record_batch(selection).await?;
                } else {
                    return Ok(None);
                }
            }
        })
    }

    async fn record_batch(&mut self, mut selection: ExportSelection) -> Result<(), Error> {
        let cluster = &self.cluster;
        let read = cluster.read_long(move |view| Ok((selection.next_batch(view)?, selection)));
        let (batch, selection) = read.await?;
        self.selection = (!batch.is_last).then_some(selection);
        self.state.without_content += batch.without_content;
        self.state.deleted += batch.deleted;
        self.record.add(cluster, &batch.messages).await?;
        self.state.is_unaudited = self.record.is_unaudited();
        self.state.may_be_behind |= self.state.is_unaudited;
        self.recorded = batch.messages.into();
        Ok(())
    }

    /// `None`: the content was removed after the message was selected, as happens when it is delivered.
    async fn open(&self, selected: SelectedMessage) -> Result<Option<ExportedMessage>, Error> {
        let Some(envelope) = self.envelope(selected.id)? else {
            return Ok(None);
        };
        let body = self.cluster.bodies().read(&envelope.body).await;
        if body.is_err() && self.envelope(selected.id)?.is_none() {
            return Ok(None);
        }
        Ok(Some(ExportedMessage {
            id: selected.id,
            sender: envelope.reverse_path.as_str().to_owned(),
            recipients: selected.recipients.into_values().collect(),
            received_at: envelope.received_at,
            bytes: envelope.body.len,
            content: body.map(ExportedContent).map_err(unreadable),
        }))
    }

    fn envelope(&self, id: MessageId) -> Result<Option<Envelope>, Error> {
        Ok(query::envelope(&self.cluster.view(), id)?)
    }
}

impl ExportedContent {
    /// The message is whole only when this has returned `None`.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, Error> {
        self.0.next().await.map_err(unreadable)
    }
}

fn unreadable(error: BodyError) -> Error {
    match error {
        BodyError::Missing(_) => Error::unavailable("no node that answers has its content"),
        BodyError::Damaged(_) => {
            Error::unavailable("its copy on this node is damaged, and the node fetches another one")
        }
        BodyError::Io(error) => Error::broken(format!("its content cannot be read: {error}")),
    }
}
