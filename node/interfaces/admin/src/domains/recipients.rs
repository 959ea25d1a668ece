//! The list of a domain's recipients.

use holdfast_admin_proto as wire;
use holdfast_ledger::{KvError, KvRead, Refusal, query};
use holdfast_mail::Domain;
use holdfast_operations::Error;
use holdfast_operations::domains::names;
use holdfast_operations::domains::recipients::{self, Change, Changed};
use holdfast_reports::ResultStream;

use crate::{Call, pages};

const PAGE: usize = 1_000;

pub(crate) async fn set(
    call: &Call,
    request: wire::RecipientsSetRequest,
    dry_run: bool,
) -> Result<wire::RecipientsSetReply, Error> {
    let cluster = call.cluster()?;
    let domain = names::parse(&cluster, &request.domain)?;
    let change = Change {
        add: parse_all(&request.add, &domain)?,
        remove: parse_all(&request.remove, &domain)?,
        clear: request.clear,
        is_confirmed: request.confirm_removal,
    };
    Ok(reply(if dry_run {
        recipients::preview(&cluster, &domain, &change).await?
    } else {
        recipients::change(&cluster, &call.person, &domain, change).await?
    }))
}

pub(super) fn parse_all(names: &[String], domain: &Domain) -> Result<Vec<String>, Error> {
    let parsed = names.iter().map(|text| recipients::parse(text, domain));
    parsed.collect::<Result<_, _>>().map_err(Error::wrong)
}

pub(crate) fn reply(changed: Changed) -> wire::RecipientsSetReply {
    wire::RecipientsSetReply {
        added: changed.added,
        removed: changed.removed,
        kept: changed.kept,
        lost: changed.lost,
        confirmed: changed.confirmed,
        now_in_force: changed.new_rule.map(|rule| rule.list.is_in_force()),
    }
}

type Pages = ResultStream<wire::Recipients>;
type Read = fn(&dyn KvRead, &Domain, Option<&str>, usize) -> Result<Vec<String>, KvError>;

pub(crate) fn list(call: &Call, name: &str) -> Result<Pages, Error> {
    in_pages(call, name, query::recipients)
}

/// The names that a mass removal took off the list. They are accepted until the removal is confirmed.
pub(crate) fn lost(call: &Call, name: &str) -> Result<Pages, Error> {
    in_pages(call, name, query::lost_names)
}

fn in_pages(call: &Call, name: &str, read: Read) -> Result<Pages, Error> {
    let cluster = call.cluster()?;
    let view = cluster.view();
    let domain = names::parse(&cluster, name)?;
    if query::domain(&view, &domain)?.is_none() {
        return Err(Refusal::UnknownDomain.into());
    }
    Ok(pages::after(move |after: Option<String>| {
        let names = read(&view, &domain, after.as_deref(), PAGE)?;
        let last = names.get(PAGE - 1).cloned();
        Ok((wire::Recipients { names }, last))
    }))
}
