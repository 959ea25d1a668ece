//! Finds the mail that the ledger lists. Its history may be too old, or on a node that is down or has left.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::{Cluster, history};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::content::header_fields;
use holdfast_mail::{BodyRef, MessageId, typed};
use holdfast_operations::mail_search::{MailFilter, MailRow, Search, Stage, Walk};
use tokio::time::{Instant, timeout_at};

use super::MESSAGES_MAX;

const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);

/// The kind of event that stands for the arrival of queued mail, if no history has shown it.
pub(super) const QUEUED: &str = "queued";

pub struct ListedMail {
    pub ids: BTreeSet<MessageId>,
    /// More mail may match: there was too much of it, or a header could not be read.
    pub is_cut: bool,
}

/// The messages that fit, except the `known` ones. The ledger has no Message-IDs, so a `header_id` is compared with
/// the header of each message that fits.
pub fn listed_mail<'a>(
    cluster: &'a Cluster,
    filter: MailFilter,
    header_id: &'a str,
    known: &'a BTreeSet<MessageId>,
) -> BoxFuture<'a, Result<ListedMail, KvError>> {
    Box::pin(async move {
        let until = Instant::now() + SEARCH_TIME_MAX;
        let mut walk = Walk::new(Search::for_operator(filter), None);
        let mut ids = BTreeSet::new();
        let mut is_cut = false;
        while let Some(page) = walk.next_in(cluster, MESSAGES_MAX).await? {
            let rows = page.iter().filter(|row| !is_pending_notification(row));
            for id in rows.map(|row| row.id).filter(|id| !known.contains(id)) {
                match has_header_id(cluster, id, header_id, until).await? {
                    Some(false) => {}
                    Some(true) if ids.len() < MESSAGES_MAX => {
                        ids.insert(id);
                    }
                    Some(true) => return Ok(ListedMail { ids, is_cut: true }),
                    None => is_cut = true,
                }
            }
            if Instant::now() >= until {
                return Ok(ListedMail { ids, is_cut: true });
            }
        }
        Ok(ListedMail { ids, is_cut })
    })
}

/// Such a row is a finished message whose sender is not notified yet.
fn is_pending_notification(row: &MailRow) -> bool {
    matches!(row.stage, Stage::Notification(_)) && !row.sender.is_empty()
}

/// Every message has the empty id. `None`: the header could not be read in time.
async fn has_header_id(
    cluster: &Cluster,
    message: MessageId,
    header_id: &str,
    until: Instant,
) -> Result<Option<bool>, KvError> {
    if header_id.is_empty() {
        return Ok(Some(true));
    }
    let Some(envelope) = query::envelope(&cluster.view(), message)? else {
        return Ok(Some(false));
    };
    let read = timeout_at(until, read_header_id(cluster, envelope.body)).await;
    Ok(read.ok().flatten().map(|own| own == header_id))
}

/// The first piece of a message has its whole header, unless that is absurdly long.
async fn read_header_id(cluster: &Cluster, body: BodyRef) -> Option<String> {
    let mut reader = cluster.bodies().read(&body).await.ok()?;
    let piece = reader.next().await.ok()?.unwrap_or_default();
    let field = header_fields::named(&piece, "Message-ID").next();
    Some(typed::bare(&String::from_utf8_lossy(field.unwrap_or_default())).to_owned())
}

/// The arrival of a message as its envelope has it, with its open recipients. `None`: the message is not in the queue.
pub(super) fn queued_event(
    view: &dyn KvRead,
    id: MessageId,
) -> Result<Option<TraceEvent>, KvError> {
    let Some(envelope) = query::envelope(view, id)? else {
        return Ok(None);
    };
    let rows = Search::open_for_operator().message_rows(view, id)?;
    let mut to = Vec::from_iter(rows.iter().flat_map(MailRow::addresses).map(str::to_owned));
    // A notification to an external domain is in no domain's queue.
    let is_notification = envelope.client.is_empty() && envelope.reverse_path.as_str().is_empty();
    if to.is_empty() && is_notification && query::finished_message(view, id)?.is_empty() {
        to.extend(envelope.recipients.iter().map(|it| it.address.to_string()));
    }
    Ok((!to.is_empty()).then(|| TraceEvent {
        at_ms: envelope.received_at.0,
        from: Some(envelope.reverse_path.as_str().to_owned()),
        to,
        client: envelope.client.clone(),
        bytes: envelope.body.len,
        ..history::about(QUEUED, id)
    }))
}
