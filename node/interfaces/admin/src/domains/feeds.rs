//! The feeds of mail servers.

use holdfast_admin_proto as wire;
use holdfast_ledger::query;
use holdfast_operations::Error;
use holdfast_operations::domains::feeds::silence::FeedState;
use holdfast_operations::domains::feeds::sync::{self, FedDomain, FeedResult};
use holdfast_operations::domains::{feeds, names};

use super::recipients::{parse_all, reply};
use crate::Call;

/// The added or removed names that the reply to a feed lists.
const NAMED_MAX: usize = 100;

pub(crate) async fn sync(
    call: &Call,
    request: wire::DomainFeedRequest,
) -> Result<wire::DomainFeedReply, Error> {
    let cluster = call.cluster()?;
    let domain = names::parse(&cluster, &request.name)?;
    let fed = FedDomain {
        primary: names::parse_primary(&request.primary)?,
        names: parse_all(&request.names, &domain)?,
        domain,
        plan: request.plan,
        confirm_removal: request.confirm_removal,
        dry_run: request.dry_run,
    };
    Ok(match sync::sync(&cluster, &call.person, fed).await? {
        FeedResult::Skipped(reason) => wire::DomainFeedReply {
            skipped_because: reason.to_string(),
            skipped: <&str>::from(reason).to_owned(),
            ..wire::DomainFeedReply::default()
        },
        FeedResult::InSync {
            is_new,
            difference,
            loss,
            is_list_on,
        } => wire::DomainFeedReply {
            is_new,
            is_list_on,
            list: Some(wire::RecipientsSetReply {
                added: difference.added.len() as u64,
                removed: difference.removed.len() as u64,
                kept: difference.kept as u64,
                ..reply(loss)
            }),
            added: difference.added.into_iter().take(NAMED_MAX).collect(),
            removed: difference.removed.into_iter().take(NAMED_MAX).collect(),
            ..wire::DomainFeedReply::default()
        },
    })
}

pub(crate) async fn record_run(call: &Call, request: wire::FeedRunRequest) -> Result<(), Error> {
    let cluster = call.cluster()?;
    let primary = names::parse_primary(&request.primary)?;
    let domains = request.domains.iter().map(|it| names::parse(&cluster, it));
    let domains = domains.collect::<Result<_, _>>()?;
    feeds::record_run(&cluster, &primary, domains, request.is_last_part).await
}

pub(crate) fn list(call: &Call) -> Result<wire::ServerFeeds, Error> {
    let cluster = call.cluster()?;
    let all = query::feeds(&cluster.view())?.into_iter();
    let all = all.map(|feed| wire::ServerFeed {
        state: <&str>::from(FeedState::of(&feed, cluster.ledger_now())).to_owned(),
        primary: feed.server,
        last_ms: feed.last_ms,
    });
    Ok(wire::ServerFeeds {
        feeds: all.collect(),
    })
}

pub(crate) async fn end(call: &Call, request: wire::FeedEndRequest) -> Result<(), Error> {
    let cluster = call.cluster()?;
    if request.domain.is_empty() {
        let primary = names::parse_primary(&request.primary)?;
        feeds::end(&cluster, &call.person, &primary).await
    } else {
        let domain = names::parse(&cluster, &request.domain)?;
        feeds::end_for(&cluster, &call.person, domain).await
    }
}
