//! Fetches a domain's people from its source.
//!
//! This is a fetch of its own, after the recipients are stored. So no fault with the people can defer mail.

use holdfast_context::Cluster;
use holdfast_ledger::{Command, FETCHER, SourceRecord, query};
use holdfast_mail::printable::controls;

use super::{Budget, FetchKind, fetch};
use crate::audit::{commit, deadline};
use crate::people::Editor;
use crate::people::feed::Shortfall;
use crate::{Error, Kind, Person};

/// Does nothing without an account's consent. `is_confirmed` allows the removal of most people.
pub(super) async fn refresh(
    cluster: &Cluster,
    record: &SourceRecord,
    budget: &mut Budget,
    is_confirmed: bool,
) {
    if let Err(error) = feed(cluster, record, budget, is_confirmed).await {
        tracing::warn!(domain = %record.domain, %error, "a fetch of people was not recorded");
    }
}

async fn feed(
    cluster: &Cluster,
    record: &SourceRecord,
    budget: &mut Budget,
    is_confirmed: bool,
) -> Result<(), Error> {
    let domain = &record.domain;
    let consent_now = || -> Result<_, Error> {
        let current = query::source(&cluster.view(), domain)?;
        Ok(current
            .filter(|it| it.version == record.version)
            .and_then(|it| it.people))
    };
    let feeder = query::people_feeder(&cluster.view(), domain)?;
    let Some((consent, account)) = consent_now()?.zip(feeder) else {
        return Ok(());
    };
    let fetched = fetch(cluster, record, FetchKind::People, budget).await;
    cluster.read_barrier().await;
    // Another fetch may have stored a newer list, in which a person has left.
    if consent_now()?
        .is_none_or(|now| (now.since_ms, now.fed_at_ms) != (consent.since_ms, consent.fed_at_ms))
    {
        return Ok(());
    }
    let person = Person::service(FETCHER, cluster);
    let editor = Editor {
        cluster,
        person: &person,
        account: &account,
        domain,
    };
    let may_remove = if is_confirmed {
        u64::MAX
    } else {
        consent.may_remove
    };
    let outcome = match fetched {
        Ok(list) => editor.feed(record, list, may_remove).await,
        Err(why) => Err(Error::unavailable(why)),
    };
    let Shortfall { why, missing } = match outcome {
        Ok(shortfall) => shortfall.unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%domain, why = error.why, "a list of people was not fetched");
            Shortfall::new(for_customers(&error))
        }
    };
    let command = Command::RecordPeopleFeed {
        domain: domain.clone(),
        version: record.version,
        error: why.replace(controls, " "),
        missing,
    };
    commit(cluster, command, deadline()).await.map(drop)
}

fn for_customers(error: &Error) -> String {
    match error.kind {
        Kind::Wrong | Kind::Conflict => error.brief().to_owned(),
        _ => "the last attempt to read your directory has failed".to_owned(),
    }
}
