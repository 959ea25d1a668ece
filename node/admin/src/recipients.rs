//! The list of a domain's recipients.

use holdfast_ledger::{KvError, KvRead, Refusal, query};
use holdfast_mail::Domain;
use holdfast_proto::admin as wire;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

use super::{Admin, COMMAND_TIME_MAX, broken, domains, not_proposed, refused};
use crate::admin::callers::caller;
use crate::domains::recipients;
use crate::domains::recipients::{Change, Changed, NotChanged};

/// Names sent at a time.
const PAGE: usize = 1_000;

pub(super) async fn set(
    admin: &Admin,
    request: wire::RecipientsSetRequest,
) -> Result<wire::RecipientsSetReply, Status> {
    let cluster = admin.cluster()?;
    let (domain, change) = parse(admin, &request)?;
    let until = Instant::now() + COMMAND_TIME_MAX;
    reply(recipients::change(&cluster, &caller(), &domain, change, until).await)
}

pub(super) async fn preview(
    admin: &Admin,
    request: wire::RecipientsSetRequest,
) -> Result<wire::RecipientsSetReply, Status> {
    let (domain, change) = parse(admin, &request)?;
    reply(recipients::preview(&admin.cluster()?, &domain, &change).await)
}

fn parse(admin: &Admin, request: &wire::RecipientsSetRequest) -> Result<(Domain, Change), Status> {
    let domain = domains::parse(&admin.cluster()?, &request.domain)?;
    let names = |list: &[String]| {
        let parse = |text: &String| recipients::parse(text, &domain);
        let parsed = list.iter().map(parse).collect::<Result<Vec<_>, _>>();
        parsed.map_err(|why| Status::invalid_argument(why.to_string()))
    };
    let change = Change {
        add: names(&request.add)?,
        remove: names(&request.remove)?,
        clear: request.clear,
        is_confirmed: request.confirm_removal,
    };
    Ok((domain, change))
}

pub(super) fn reply(
    changed: Result<Changed, NotChanged>,
) -> Result<wire::RecipientsSetReply, Status> {
    let changed = changed.map_err(|why| match why {
        NotChanged::Refused(refusal) => refused(&refusal),
        NotChanged::Propose(error) => not_proposed(error),
        NotChanged::WouldLose { .. } => Status::failed_precondition(format!(
            "{why}\nfix: check the export; if the names should go, add --confirm-removal"
        )),
    })?;
    Ok(wire::RecipientsSetReply {
        added: changed.added,
        removed: changed.removed,
        kept: changed.kept,
        lost: changed.lost,
        confirmed: changed.confirmed,
    })
}

type Pages = mpsc::Receiver<Result<wire::Recipients, Status>>;
type Read = fn(&dyn KvRead, &Domain, Option<&str>, usize) -> Result<Vec<String>, KvError>;

pub(super) fn list(admin: &Admin, name: &str) -> Result<Pages, Status> {
    in_pages(admin, name, query::recipients)
}

/// The names that the list has lost, and that are still accepted.
pub(super) fn lost(admin: &Admin, name: &str) -> Result<Pages, Status> {
    in_pages(admin, name, query::lost_names)
}

fn in_pages(admin: &Admin, name: &str, read: Read) -> Result<Pages, Status> {
    let cluster = admin.cluster()?;
    let (view, domain) = (cluster.view(), domains::parse(&cluster, name)?);
    if query::domain(&view, &domain).map_err(broken)?.is_none() {
        return Err(refused(&Refusal::UnknownDomain));
    }
    let (out, pages) = mpsc::channel(4);
    tokio::spawn(async move {
        let mut after: Option<String> = None;
        loop {
            let page = read(&view, &domain, after.as_deref(), PAGE).map_err(broken);
            let names = match page {
                Ok(names) => names,
                Err(status) => {
                    let _gone = out.send(Err(status)).await;
                    return;
                }
            };
            let full = names.len() == PAGE;
            after = names.last().cloned();
            if out.send(Ok(wire::Recipients { names })).await.is_err() || !full {
                return;
            }
        }
    });
    Ok(pages)
}
