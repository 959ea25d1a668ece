//! Begins the erasure of a customer, and says how far it is. `crate::erasure` does the work.

use std::time::Duration;

use holdfast_ledger::{Command, KvError, KvRead, Refusal, query};
use holdfast_mail::Domain;
use holdfast_proto::admin as wire;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::{Admin, broken, domains, refused};

/// How long a call waits until the state has nothing of the domain. The erasure goes on without the caller.
const WAIT_TIME_MAX: Duration = Duration::from_secs(5);
const WAIT_POLL: Duration = Duration::from_millis(100);

pub(super) async fn erase(
    admin: &Admin,
    request: wire::DomainName,
) -> Result<wire::DomainEraseReply, Status> {
    let cluster = admin.cluster()?;
    let domain = domains::parse(&cluster, &request.name)?;
    cluster.read_barrier().await;
    let name = domain.clone();
    let found = cluster.read_long(move |kv| what_goes(kv, &name)).await;
    let found = found.map_err(broken)?;
    if request.dry_run && found.is_none() {
        return Err(refused(&Refusal::UnknownDomain));
    }
    if !request.dry_run {
        let name = domain.clone();
        admin.propose(Command::EraseDomain { domain: name }).await?;
        let until = Instant::now() + WAIT_TIME_MAX;
        while Instant::now() < until
            && query::is_erasing(&cluster.view(), &domain).map_err(broken)?
        {
            sleep(WAIT_POLL).await;
        }
    }
    with_progress(&cluster.view(), &domain, found.unwrap_or_default()).map_err(broken)
}

/// `None`: the cluster has no trace of the domain.
fn what_goes(kv: &dyn KvRead, domain: &Domain) -> Result<Option<wire::DomainEraseReply>, KvError> {
    let Some(traces) = query::traces(kv, domain)? else {
        return Ok(None);
    };
    let mut reply = wire::DomainEraseReply {
        is_order: query::order(kv, domain)?.is_some(),
        ..wire::DomainEraseReply::default()
    };
    for name in traces.accounts {
        reply
            .accounts
            .extend(query::account(kv, &name)?.map(|_| name));
    }
    // Without a record, the mail under this name is what other customers send there.
    if query::domain(kv, domain)?.is_some() {
        let (open, ended) = (
            query::charged(kv, domain)?,
            query::finished_counts(kv, domain)?,
        );
        reply.is_protected = true;
        (reply.open_messages, reply.open_bytes) = (open.messages, open.bytes);
        reply.finished_messages = ended.delivered + ended.bounced + ended.dropped + ended.discarded;
    }
    Ok(Some(reply))
}

fn with_progress(
    kv: &dyn KvRead,
    domain: &Domain,
    mut reply: wire::DomainEraseReply,
) -> Result<wire::DomainEraseReply, KvError> {
    // An erasure that has ended says nothing about an owner that it did not reach.
    let has_owner = query::domain(kv, domain)?.is_some()
        || query::order(kv, domain)?.is_some()
        || query::former_owner(kv, domain)?.is_some_and(|it| !it.is_erased);
    let erasure = query::erasure(kv, domain)?;
    let Some(erasure) = erasure.filter(|it| it.ended.is_none() || !has_owner) else {
        return Ok(reply);
    };
    reply.began_at_ms = erasure.began_at.0;
    reply.ended_at_ms = erasure.ended.map_or(0, |end| end.at.0);
    for member in query::members(kv)? {
        let wiped = query::wiped(kv, member.id)?.zip(erasure.ended);
        reply.nodes.push(wire::domain_erase_reply::Node {
            name: member.name,
            is_wiped: wiped.is_some_and(|(wiped, end)| wiped.index >= end.index),
        });
    }
    reply.is_complete = reply.nodes.iter().all(|node| node.is_wiped);
    Ok(reply)
}
