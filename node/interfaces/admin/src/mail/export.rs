//! `holdfast mail export`: streams messages with their envelopes. The command line writes the files.

use holdfast_admin_proto as wire;
use holdfast_admin_proto::mail_export_piece::Part;
use holdfast_context::Cluster;
use holdfast_mail::MessageId;
use holdfast_operations::Error;
use holdfast_operations::mail_search::export::{
    ExportSelection, ExportState, ExportedContent, MailExport,
};
use holdfast_operations::mail_search::{Rights, Search};
use holdfast_reports::ResultStream;
use holdfast_reports::trace::message_id;
use holdfast_system::spawn;
use tokio::sync::mpsc;

use super::selection::{require_condition, select};
use super::unknown_message;
use crate::Call;

/// How many pieces are buffered for a slow client.
const PIECES_AHEAD: usize = 16;

type Pieces = mpsc::Sender<Result<wire::MailExportPiece, Error>>;

pub(crate) async fn export(
    call: &Call,
    request: wire::MailExportRequest,
) -> Result<ResultStream<wire::MailExportPiece>, Error> {
    let cluster = call.cluster()?;
    let which = request.which.unwrap_or_default();
    if request.ids.is_empty() {
        require_condition(&which)?;
    }
    let ids = request.ids.iter().map(|text| message_id(text));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    let selected = select(call, &which).await?;
    let selection = ExportSelection::new(ids.clone(), selected.filter, selected.only);
    let person = call.person.clone();
    let export = MailExport::begin(cluster.clone(), person, call.role, selection).await?;
    check_listed(&cluster, ids, export.state()).await?;
    let (out, pieces) = mpsc::channel(PIECES_AHEAD);
    spawn(async move {
        let sent = tokio::select! {
            () = out.closed() => return,
            sent = send_all(export, &out) => sent,
        };
        if let Err(error) = sent {
            let _gone = out.send(Err(error)).await;
        }
    });
    Ok(pieces)
}

/// A mistyped id fails the export before it has begun.
async fn check_listed(
    cluster: &Cluster,
    ids: Vec<MessageId>,
    state: ExportState,
) -> Result<(), Error> {
    let unknown = cluster.read_long(move |view| {
        let search = Search::all(Rights::operator());
        for id in ids {
            if search.message_rows(view, id)?.is_empty() {
                return Ok(Some(id));
            }
        }
        Ok(None)
    });
    match unknown.await? {
        None => Ok(()),
        Some(id) if state.may_be_behind => Err(Error::not_found(format!(
            "this node has no message {id}, but its copy of the queue may be behind"
        ))
        .operator_fix("ask another node")),
        Some(id) => Err(unknown_message(id)),
    }
}

async fn send_all(mut export: MailExport, out: &Pieces) -> Result<(), Error> {
    let mut told = ExportState::default();
    while let Some(message) = export.next_message().await? {
        if export.state() != told {
            told = export.state();
            send(out, state(told, false)).await;
        }
        let envelope = wire::MailExportEnvelope {
            id: message.id.to_string(),
            reverse_path: message.sender,
            recipients: message.recipients,
            received_at_ms: message.received_at.0,
        };
        send(out, Part::Envelope(envelope)).await;
        let end = match send_content(message.content, out).await {
            Ok(()) => Part::Whole(wire::Empty {}),
            Err(error) => Part::Unreadable(error.why),
        };
        send(out, end).await;
    }
    send(out, state(export.state(), true)).await;
    Ok(())
}

async fn send_content(content: Result<ExportedContent, Error>, out: &Pieces) -> Result<(), Error> {
    let mut content = content?;
    while let Some(bytes) = content.next_piece().await? {
        send(out, Part::Content(bytes)).await;
    }
    Ok(())
}

/// If the client has gone, this waits until [`export`] drops the work.
async fn send(out: &Pieces, part: Part) {
    let piece = wire::MailExportPiece { part: Some(part) };
    if out.send(Ok(piece)).await.is_err() {
        std::future::pending().await
    }
}

fn state(state: ExportState, done: bool) -> Part {
    Part::State(wire::MailExportState {
        without_content: state.without_content,
        deleted: state.deleted,
        may_be_behind: state.may_be_behind,
        is_unaudited: state.is_unaudited,
        done,
    })
}
