//! Downloads one message, as `holdfast mail export ID` does. No other route of the console gives out content.

use std::sync::Arc;

use askama::Template;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use futures::stream;
use holdfast_ledger::{KvError, KvRead, Role};
use holdfast_mail::{Advised, MessageId};
use holdfast_operations::Error;
use holdfast_operations::mail_search::export::{ExportSelection, MailExport};
use holdfast_operations::mail_search::{MailFilter, MailRow, Rights, Search};
use holdfast_reports::trace::message_id;

use super::Console;
use super::page::{Answer, Refusal};
use super::session::{Posted, SignedIn};
use crate::reading::files::download;

#[derive(Template)]
#[template(path = "console/actions/download.html")]
pub(super) struct DownloadButton {
    /// The session's CSRF token.
    key: String,
    id: MessageId,
}

impl DownloadButton {
    /// `None`: the account may not download mail, or the message has no content.
    pub(super) fn for_mail(
        who: &SignedIn,
        view: &dyn KvRead,
        id: MessageId,
    ) -> Result<Option<Self>, KvError> {
        if permitted_role(who).is_err() {
            return Ok(None);
        }
        let rows = Search::all(Rights::operator()).message_rows(view, id)?;
        let key = who.session.form_key.clone();
        let has_content = rows.iter().any(MailRow::has_content);
        Ok(has_content.then_some(Self { key, id }))
    }
}

fn permitted_role(who: &SignedIn) -> Result<Role, Refusal> {
    let role = who.session.account.role.unwrap_or(Role::Viewer);
    MailExport::check_role(role).map_err(|error| Refusal::new(StatusCode::FORBIDDEN, error.why))?;
    who.may_act()?;
    Ok(role)
}

pub(super) async fn run(State(console): State<Arc<Console>>, posted: Posted) -> Answer {
    let role = permitted_role(&posted.who)?;
    let id = message_id(posted.fields.get("id"))?;
    let selection = ExportSelection::new(vec![id], MailFilter::default(), None);
    let (cluster, person) = (console.cluster.clone(), posted.who.person());
    let mut export = MailExport::begin(cluster, person, role, selection).await?;
    if !console.cluster.has_quorum() {
        return Err(not_audited(id));
    }
    let message = export.next_message().await?;
    let message = message
        .ok_or_else(|| Error::not_found(format!("the content of {id} is no longer kept")))?;
    if export.state().is_unaudited {
        return Err(not_audited(id));
    }
    let pieces = stream::try_unfold(message.content?, |mut content| async move {
        Ok::<_, Error>(content.next_piece().await?.map(|piece| (piece, content)))
    });
    let (name, body) = (format!("{id}.eml"), Body::from_stream(pieces));
    let mut answer = download(&name, "application/octet-stream", body);
    // With the length, a browser knows that a download which has stopped is incomplete.
    (answer.headers_mut()).insert(header::CONTENT_LENGTH, message.bytes.into());
    Ok(answer)
}

/// A download has no place for the warning that the command line prints.
fn not_audited(id: MessageId) -> Refusal {
    let text = Advised::new(
        "the message was not downloaded, because the cluster cannot record that in the audit now",
        format!("on a node, this works without a quorum: holdfast mail export {id}"),
    );
    Refusal::new(StatusCode::SERVICE_UNAVAILABLE, text)
}
