//! Where a domain's list of recipients comes from.

use holdfast_cluster::now;
use holdfast_ledger::{
    Command, FETCH_EVERY_MAX, FETCH_EVERY_MIN, SOURCE_OCTETS_MAX, Source, SourceRecord, query,
};
use holdfast_proto::admin as wire;
use tokio::time::timeout;
use tonic::Status;

use super::{Admin, COMMAND_TIME_MAX, broken, caller, domains, hex, recipients, route};
use crate::domains::recipients::Mode;
use crate::recipient_source::{self, FETCH_EVERY_DEFAULT};

pub(super) fn parse(asked: wire::Source) -> Result<Source, Status> {
    let every = match asked.every_ms {
        0 => FETCH_EVERY_DEFAULT,
        ms => std::time::Duration::from_millis(ms),
    };
    if !(FETCH_EVERY_MIN..=FETCH_EVERY_MAX).contains(&every) {
        return Err(Status::invalid_argument(
            "the time between two fetches is a minute to a day",
        ));
    }
    let is_line =
        |text: &String| text.len() <= SOURCE_OCTETS_MAX && !text.contains(char::is_control);
    if ![&asked.url, &asked.user, &asked.secret]
        .into_iter()
        .all(is_line)
    {
        let why =
            format!("URL, login and secret are one line of at most {SOURCE_OCTETS_MAX} bytes each");
        return Err(Status::invalid_argument(why));
    }
    let key = (!asked.key.is_empty())
        .then(|| route::pinned_key(&asked.key))
        .transpose()?;
    let source = Source {
        url: asked.url.trim().to_owned(),
        user: asked.user,
        secret: asked.secret,
        private: asked.private,
        every_ms: every.as_millis() as u64,
        key: key.map_or_else(Vec::new, Vec::from).into(),
        plain: asked.plain,
    };
    recipient_source::check(&source).map_err(Status::invalid_argument)?;
    Ok(source)
}

/// A new source also turns the list on. A removed one leaves the list as it is.
pub(super) async fn set(
    admin: &Admin,
    request: wire::SourceSetRequest,
) -> Result<wire::Domain, Status> {
    let domain = domains::parse(&admin.cluster()?, &request.domain)?;
    let source = request.source.map(parse).transpose()?;
    let has_source = source.is_some();
    admin.propose(Command::SetSource { domain, source }).await?;
    if has_source {
        let listed = wire::DomainSetRequest {
            name: request.domain.clone(),
            must_exist: true,
            policy: Some(Mode::Listed.change()),
            ..wire::DomainSetRequest::default()
        };
        domains::set(admin, listed).await?;
    }
    domains::get(admin, &request.domain).await
}

pub(super) async fn fetch(
    admin: &Admin,
    request: wire::SourceFetchRequest,
) -> Result<wire::RecipientsSetReply, Status> {
    let cluster = admin.cluster()?;
    let domain = domains::current_record(&cluster, &request.domain)
        .await?
        .name;
    let record = query::source(&cluster.view(), &domain).map_err(broken)?;
    let record = record.ok_or_else(|| {
        Status::failed_precondition(format!("{domain} has no source of recipients"))
    })?;
    let (person, is_confirmed) = (caller(), request.confirm_removal);
    // It goes on if the caller does not wait.
    let fetching = tokio::spawn(async move {
        recipient_source::refresh(&cluster, &person, &record, is_confirmed).await
    });
    let slow = |_| {
        Status::deadline_exceeded("the fetch is still running; the domain will show its result")
    };
    let fetched = timeout(COMMAND_TIME_MAX, fetching).await.map_err(slow)?;
    let fetched = fetched.map_err(|error| Status::internal(error.to_string()))?;
    let changed =
        fetched.map_err(|why| Status::failed_precondition(format!("{why}; the old list stays")))?;
    recipients::reply(Ok(changed))
}

pub(super) fn record_to_wire(record: &SourceRecord) -> wire::Source {
    wire::Source {
        fetched_at_ms: record.fetched_at.map_or(0, |at| at.0),
        error: record.fault(now()).map(|(_, why)| why).unwrap_or_default(),
        ..to_wire(&record.source)
    }
}

/// Without its secrets.
pub(super) fn to_wire(source: &Source) -> wire::Source {
    wire::Source {
        url: recipient_source::shown_url(source),
        user: source.user.clone(),
        private: source.private,
        every_ms: source.every_ms,
        key: hex(&source.key),
        plain: source.plain,
        ..wire::Source::default()
    }
}
