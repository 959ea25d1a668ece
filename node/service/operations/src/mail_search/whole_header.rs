//! From, To, Cc and Subject in full, for a customer's search.
//!
//! The ledger stores only the beginning of each field, and no To or Cc of finished mail. A search reads the content
//! only of a message that has a cut field, and that does not match without it.

use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{BodyRef, MessageId, Summary};
use holdfast_message::Summarizer;
use tokio::time::timeout;

use super::{MailRow, Search};

/// The body may still be on its way to this node.
const READ_TIME_MAX: Duration = Duration::from_secs(2);

/// The caller has checked that its reader may search the message. `None`: the content cannot be read.
pub async fn whole_header(cluster: &Cluster, id: MessageId) -> Result<Option<Summary>, KvError> {
    let Some(envelope) = query::envelope(&cluster.view(), id)? else {
        return Ok(None);
    };
    if let Some(stored) = envelope.summary.filter(|it| !may_be_incomplete(it)) {
        return Ok(Some(*stored));
    }
    let read = timeout(READ_TIME_MAX, read_beginning(cluster, envelope.body)).await;
    Ok(read.ok().flatten().map(Summarizer::finish_uncut))
}

/// The first piece of a message has its whole header, unless that is absurdly long.
pub(super) async fn read_beginning(cluster: &Cluster, body: BodyRef) -> Option<Summarizer> {
    let mut reader = cluster.bodies().read(&body).await.ok()?;
    let mut summarizer = Summarizer::default();
    summarizer.read(&reader.next().await.ok()?.unwrap_or_default());
    Some(summarizer)
}

/// An empty summary stands for a header that could not be read.
pub(super) fn may_be_incomplete(summary: &Summary) -> bool {
    Summarizer::may_have_cut(summary) || *summary == Summary::default()
}

impl MailRow {
    /// Whether the content may have more of the header than the row has.
    pub(super) fn may_have_longer_header(&self) -> bool {
        self.has_content() && may_be_incomplete(self.summary())
    }
}

impl Search {
    /// Gives a finished row its To and Cc back, while its content is kept.
    pub(super) fn restore_to(&self, view: &dyn KvRead, row: &mut MailRow) -> Result<(), KvError> {
        if self.filter.description.is_for_whole_header()
            && self.rights.reads_to_and_cc()
            && row.state.is_finished()
            && row.has_content()
            && let Some(summary) = &mut row.summary
            && let Some(stored) = query::envelope_texts(view, row.id)?.and_then(|it| it.summary)
        {
            summary.to = stored.to;
        }
        Ok(())
    }

    /// Whether the row has the search's words. `None`: that depends on a header that cannot be read now.
    pub(super) async fn has_words(
        &self,
        cluster: &Cluster,
        row: &MailRow,
    ) -> Result<Option<bool>, KvError> {
        let description = &self.filter.description;
        if description.fits(row.id, || row.text()) {
            return Ok(Some(true));
        }
        if !description.may_fit_whole_header(row) {
            return Ok(Some(false));
        }
        let Some(mut whole) = whole_header(cluster, row.id).await? else {
            return Ok(None);
        };
        if !self.rights.reads_to_and_cc() {
            whole.to.clone_from(&row.summary().to);
        }
        let text = || row.text_with(Some(&whole));
        Ok(Some(description.fits(row.id, text)))
    }
}
