//! The sender list: blocked and allowed senders and clients.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_admin_proto::sender_change_request::Action;
use holdfast_ledger::SenderEntry;
use holdfast_operations::Error;
use holdfast_operations::domains::names;
use holdfast_operations::domains::sender_list::{self, SenderAction, SenderRequest, SenderSearch};
use holdfast_reports::ResultStream;

use super::{Call, pages};

const ENTRIES_AT_ONCE: usize = 1_000;

pub(super) async fn change(
    call: &Call,
    asked: wire::SenderChangeRequest,
) -> Result<wire::SenderChangeReply, Error> {
    let dry_run = asked.dry_run;
    let request = SenderRequest {
        action: match asked.action() {
            Action::Block => SenderAction::Block,
            Action::Allow => SenderAction::Allow,
            Action::Remove => SenderAction::Remove,
            Action::Unspecified => return Err(Error::wrong("the request names no known action")),
        },
        senders: asked.senders,
        domain: asked.domain,
        lasts: asked.for_ms.map(Duration::from_millis),
        dry_run,
    };
    let change = sender_list::change(&call.cluster()?, &call.person, request).await?;
    Ok(wire::SenderChangeReply {
        entries: change.senders.len() as u64,
        existing: change.existing,
        until_ms: change.until.map_or(0, |until| until.0),
        lines: change.lines(dry_run),
        warnings: change.warnings,
    })
}

pub(super) async fn list(
    call: &Call,
    asked: wire::SenderListRequest,
) -> Result<ResultStream<wire::SenderEntries>, Error> {
    let cluster = call.cluster()?;
    cluster.read_barrier().await;
    let mut search = SenderSearch::default();
    if let Some(name) = &asked.domain {
        search.domain = Some(names::current_record(&cluster, name).await?.name);
    }
    let mut after = None;
    let next = move || {
        let now = cluster.ledger_now();
        let page = search.page(&cluster.view(), after.as_ref(), ENTRIES_AT_ONCE, now)?;
        after = page.last().cloned();
        Ok(Vec::from_iter(page.iter().map(to_wire)))
    };
    Ok(pages::send(next, |entries| wire::SenderEntries { entries }))
}

fn to_wire(entry: &SenderEntry) -> wire::SenderEntry {
    wire::SenderEntry {
        sender: entry.sender.to_string(),
        kind: entry.sender.kind().to_owned(),
        domain: entry.domain.as_ref().map(ToString::to_string),
        is_allowed: entry.is_allowed,
        added_at_ms: entry.added_at.0,
        until_ms: entry.until.map_or(0, |until| until.0),
    }
}
