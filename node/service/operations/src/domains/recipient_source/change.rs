//! Sets a domain's source of recipients, and fetches from it on request.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{
    Command, FETCH_EVERY_MAX, FETCH_EVERY_MIN, NEXT_SERVERS_MAX, PEM_BYTES_MAX, SOURCE_BYTES_MAX,
    Source, query,
};
use holdfast_mail::Timestamp;
use holdfast_system::spawn;
use tokio::time::timeout;

use super::{
    Budget, FETCH_EVERY_DEFAULT, FetchKind, check, people, shown_url, store, without_path,
};
use crate::audit::COMMAND_TIME_MAX;
use crate::domains::change::{self, Change};
use crate::domains::names;
use crate::domains::recipients::{Changed, Mode};
use crate::{Error, Kind, Person};

/// A source as it was typed.
pub struct NewSource {
    /// The field `key` is ignored here. An interval of zero means the default.
    pub source: Source,
    /// The fingerprint of the server's key, or nothing.
    pub key: String,
}

impl NewSource {
    pub(crate) fn checked(self) -> Result<Source, Error> {
        let mut source = self.source;
        if source.every_ms == 0 {
            source.every_ms = FETCH_EVERY_DEFAULT.as_millis() as u64;
        }
        if !(FETCH_EVERY_MIN..=FETCH_EVERY_MAX).contains(&Duration::from_millis(source.every_ms)) {
            return Err(Error::wrong(
                "the time between two fetches is a minute to a day",
            ));
        }
        let is_line =
            |text: &String| text.len() <= SOURCE_BYTES_MAX && !text.contains(char::is_control);
        let lines = [
            &source.url,
            &source.user,
            &source.secret,
            &source.token_url,
            &source.scope,
        ];
        if !lines.into_iter().all(is_line) {
            let why = format!(
                "URLs, scope, login and secret are one line of at most {SOURCE_BYTES_MAX} bytes each"
            );
            return Err(Error::wrong(why));
        }
        if source.authority.len().max(source.client_certificate.len()) > PEM_BYTES_MAX {
            return Err(Error::wrong(format!(
                "an authority or a client certificate has at most {PEM_BYTES_MAX} bytes"
            )));
        }
        if source.next_servers.len() > NEXT_SERVERS_MAX || !source.next_servers.iter().all(is_line)
        {
            return Err(Error::wrong(format!(
                "a source has at most {NEXT_SERVERS_MAX} next servers, each a host"
            )));
        }
        if !self.key.is_empty() {
            source.key = names::pinned_key(&self.key)?.to_vec().into();
        }
        source.url = source.url.trim().to_owned();
        source.token_url = source.token_url.trim().to_owned();
        check(&source).map_err(Error::wrong)?;
        Ok(source)
    }
}

/// What people may see of a source.
pub struct SourceView {
    /// The source without its secret, its client certificate, and the paths of HTTPS URLs.
    pub source: Source,
    pub has_client_certificate: bool,
    pub has_secret: bool,
    pub fetched_at: Option<Timestamp>,
    /// Why the list is not up to date.
    pub error: Option<String>,
    /// The last answer did not show that it is complete, so it has only added names.
    pub is_partial: bool,
}

impl SourceView {
    pub fn from_source(source: &Source) -> Self {
        Self {
            source: Source {
                url: shown_url(source),
                token_url: without_path(&source.token_url),
                secret: String::new(),
                client_certificate: String::new(),
                ..source.clone()
            },
            has_client_certificate: !source.client_certificate.is_empty(),
            has_secret: !source.secret.is_empty(),
            fetched_at: None,
            error: None,
            is_partial: false,
        }
    }
}

/// Sets or removes the source. Setting one also selects `Mode::Listed`. Removing it leaves the list as it is.
pub fn set<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    name: &'a str,
    source: Option<NewSource>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let domain = names::parse(cluster, name)?;
        let source = source.map(NewSource::checked).transpose()?;
        let has_source = source.is_some();
        let command = Command::SetSource { domain, source };
        person.execute(cluster, command).await?;
        if has_source {
            let listed = Change {
                name: name.to_owned(),
                must_exist: true,
                policy: Mode::Listed.change(),
                ..Change::default()
            };
            change::set(cluster, person, listed).await?;
        }
        Ok(())
    })
}

/// Fetches the list now. `is_confirmed` allows the removal of most of its names.
pub fn fetch<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    name: &'a str,
    is_confirmed: bool,
) -> BoxFuture<'a, Result<Changed, Error>> {
    Box::pin(async move {
        crate::is_no_rehearsal(cluster)?;
        let domain = names::current_record(cluster, name).await?.name;
        let record = query::source(&cluster.view(), &domain)?;
        let record = record
            .ok_or_else(|| Error::conflict(format!("{domain} has no source of recipients")))?;
        let cluster = cluster.clone();
        let person = person.clone();
        // The fetch has its own task, so it continues if the person stops waiting.
        let fetching = spawn(async move {
            let mut budget = Budget::new();
            let fetched = super::fetch(&cluster, &record, FetchKind::Recipients, &mut budget).await;
            let stored = store(&cluster, &person, &record, fetched, is_confirmed).await;
            people::refresh(&cluster, &record, &mut budget, is_confirmed).await;
            stored
        });
        let slow =
            |_| Error::in_doubt("the fetch is still running; the domain will show its result");
        let fetched = timeout(COMMAND_TIME_MAX, fetching).await.map_err(slow)?;
        fetched
            .map_err(Error::broken)?
            .map_err(|error| match error.kind {
                Kind::Unavailable | Kind::InDoubt => error,
                _ => Error {
                    kind: Kind::NotFetched,
                    brief: Some(format!("{}; the old list stays", error.brief())),
                    ..Error::conflict(format!("{error}; the old list stays"))
                },
            })
    })
}
