//! `holdfast mail deliver`.

use std::collections::BTreeSet;

use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_mail::Domain;
use holdfast_operations::mail_action::{self, StartedDelivery};
use holdfast_operations::mail_search::{MailFilter, Search, State};
use holdfast_operations::{Error, is_no_rehearsal};
use holdfast_reports::ResultStream;

use super::selection::{MailSelection, require_condition, select};
use super::{known_ids, running};
use crate::{Call, pages};

enum WantedDomains {
    Known(BTreeSet<Domain>),
    OfMail(Box<MailSelection>),
}

/// Starts delivery for the domains of the selected mail. Sends the progress, and then the domains.
pub(crate) async fn start(
    call: &Call,
    request: wire::DeliverRequest,
) -> Result<ResultStream<wire::DeliverReply>, Error> {
    let (cluster, person) = (call.cluster()?, call.person.clone());
    is_no_rehearsal(&cluster)?;
    let (all, dry_run) = (request.all, request.dry_run);
    let which = request.which.unwrap_or_default();
    let selected = select(call, &which).await?;
    let wanted = if request.ids.is_empty() {
        if !all {
            require_condition(&which)?;
        }
        WantedDomains::OfMail(Box::new(selected))
    } else {
        WantedDomains::Known(domains_of(&cluster, &request.ids, selected)?)
    };
    let step = |progress| wire::DeliverReply {
        progress: Some(progress),
        ..wire::DeliverReply::default()
    };
    Ok(running::stream(step, move |on_progress| {
        Box::pin(async move {
            let domains = Vec::from_iter(match wanted {
                WantedDomains::Known(domains) => domains,
                WantedDomains::OfMail(mail) => {
                    let MailSelection { filter, only } = *mail;
                    mail_action::domains_with_queued_mail(&cluster, only, filter, on_progress)
                        .await?
                }
            });
            // A domain whose delivery is stopped is an error only if no other domain is selected.
            if let ([domain], false) = (&domains[..], all)
                && let Some(stop) = cluster.may_leave(domain)?.stop()
            {
                return Err(Error::from(stop.refusal()).into());
            }
            let started =
                mail_action::deliver_all(&cluster, &person, &domains, dry_run, on_progress).await?;
            Ok(in_pages(&started, dry_run))
        })
    }))
}

/// The domains in which these messages are queued and selected.
fn domains_of(
    cluster: &Cluster,
    ids: &[String],
    selected: MailSelection,
) -> Result<BTreeSet<Domain>, Error> {
    let MailSelection { filter, only } = selected;
    let states = vec![State::Queued];
    let queued = Search::for_operator(MailFilter { states, ..filter });
    let mut domains = BTreeSet::new();
    for id in known_ids(cluster, ids, false)? {
        let rows = queued.message_rows(&cluster.view(), id)?;
        domains.extend(rows.into_iter().map(|row| row.domain));
    }
    domains.retain(|domain| only.as_ref().is_none_or(|only| only == domain));
    if domains.is_empty() {
        let why = "none of it waits for delivery";
        let fix = "`holdfast mail release` for mail on hold, `holdfast mail requeue` for what was refused, \
                   `holdfast mail undelete` for what was deleted";
        return Err(Error::not_found(why).operator_fix(fix));
    }
    Ok(domains)
}

/// The domains in pages, and a last page with the numbers.
fn in_pages(started: &StartedDelivery, dry_run: bool) -> Vec<wire::DeliverReply> {
    let progress = wire::MailActionProgress {
        changed: if dry_run { 0 } else { started.messages },
        ..wire::MailActionProgress::default()
    };
    let page = |domains| wire::DeliverReply {
        domains,
        progress: Some(progress),
        ..wire::DeliverReply::default()
    };
    let last = wire::DeliverReply {
        messages: started.messages,
        paused: started.paused,
        ..wire::DeliverReply::default()
    };
    let names = pages::paginate(started.domains.iter().map(Domain::to_string).collect());
    names.into_iter().map(page).chain([last]).collect()
}
