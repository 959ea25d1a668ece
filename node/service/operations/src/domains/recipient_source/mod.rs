//! Lists of recipients that are updated automatically: the leader fetches each from a URL (`https.rs`), Microsoft Graph
//! (`graph.rs`) or a directory (`ldap/`).
//!
//! Senders do not retry after a rejection. So a fetch that fails, or that would remove most names, changes nothing, and
//! an incomplete list only adds names. In these cases, mail for unlisted names is deferred until a fetch succeeds. The
//! server is untrusted: its answers are limited in size and time. Unless the source is `private`, its address must be
//! public and not that of a node.

mod budget;
pub mod change;
mod follow;
mod graph;
mod https;
mod ldap;
mod login;
mod people;
mod schedule;

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::uri::Authority;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, RECIPIENTS_MAX, Reply, Source, SourceRecord, query};
use holdfast_mail::Domain;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::printable::controls;
use holdfast_net::tls::{Authorities, Identity, Trust};
use holdfast_recipient_files::paging::{Gap, List};
use holdfast_transport::http_client::Scope;
use holdfast_transport::primary::dial::literal;
use holdfast_transport::primary::own_nodes::OwnNodes;
use tokio::time::Instant;
use url::Url;

use crate::domains::recipients::{self, Change, Changed};
use crate::{Error, Person};
use budget::Budget;
pub use schedule::run;

pub(crate) const FETCH_EVERY_DEFAULT: Duration = Duration::from_secs(3600);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(20);

/// The most records or LDAP entries in a fetch. It exceeds the limit of names, because many are not recipients.
const ENTRIES_MAX: usize = 10 * RECIPIENTS_MAX;

/// What a fetch asks the source for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FetchKind {
    Recipients,
    People,
}

/// Checks the settings of a source, without connecting to it.
pub fn check(source: &Source) -> Result<(), String> {
    if !source.user.is_empty() && source.secret.is_empty() {
        return Err("a login needs its secret".to_owned());
    }
    if !source.authority.is_empty() {
        if !source.key.is_empty() {
            return Err("name either an authority or a key to pin".to_owned());
        }
        Authorities::parse(&source.authority).map_err(|why| format!("the authority: {why}"))?;
    }
    if source.token_url.is_empty() && !source.scope.is_empty() {
        return Err("a scope needs a token URL".to_owned());
    }
    if !source.token_url.is_empty() && (source.user.is_empty() || is_directory(source)) {
        return Err(
            "a token URL needs an https:// source, and the client's ID as the login".to_owned(),
        );
    }
    identity(source)?;
    let check = if is_directory(source) {
        ldap::check
    } else {
        https::check
    };
    servers(source)?.iter().try_for_each(check)
}

/// One copy of the source for each of its servers, with that server in the URL.
fn servers(source: &Source) -> Result<Vec<Source>, String> {
    let at = |server: &String| {
        let parsed = server
            .parse::<Authority>()
            .ok()
            .filter(|_| !server.contains('@'));
        let authority = parsed?;
        let mut url = Url::parse(&source.url).ok()?;
        url.set_host(Some(authority.host())).ok()?;
        url.set_port(authority.port_u16().or(url.port())).ok()?;
        Some(Source {
            url: url.into(),
            ..source.clone()
        })
    };
    let next = source
        .next_servers
        .iter()
        .map(|it| at(it).ok_or(format!("{it:?} is not a server such as dc2.example.org")));
    [Ok(source.clone())].into_iter().chain(next).collect()
}

fn identity(source: &Source) -> Result<Option<Identity>, String> {
    let pem = Some(&source.client_certificate).filter(|it| !it.is_empty());
    let identity = pem.map(|pem| Identity::parse(pem, pem)).transpose();
    identity.map_err(|why| {
        format!("the client certificate needs its key, without a password, in the same text: {why}")
    })
}

/// With TLS 1.3, a server refuses a client only after the handshake, and often without a word.
fn ended_before_answer(source: &Source) -> String {
    let cause = if source.client_certificate.is_empty() {
        "it may want a client certificate (--client-certificate)"
    } else {
        "it may not accept the client certificate"
    };
    format!("the server ended the connection before it answered; {cause}")
}

fn check_length(names: usize, domain: &Domain) -> Result<(), String> {
    if names > RECIPIENTS_MAX {
        return Err(format!(
            "the source has more than {RECIPIENTS_MAX} addresses of {domain}"
        ));
    }
    Ok(())
}

/// The URL for display. Path and query of an HTTPS URL are hidden, because they can contain a secret.
pub fn shown_url(source: &Source) -> String {
    if is_directory(source) {
        source.url.clone()
    } else {
        without_path(&source.url)
    }
}

fn without_path(url: &str) -> String {
    match url.match_indices(['/', '?']).nth(2) {
        Some((end, _)) => format!("{}/…", &url[..end]),
        None => url.to_owned(),
    }
}

fn is_directory(source: &Source) -> bool {
    source
        .url
        .get(..4)
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case("ldap"))
}

/// Refuses a private IP literal, unless the source allows it. Host names are checked when a node connects.
fn check_ip_literal(source: &Source, host: &str) -> Result<(), String> {
    match literal(host) {
        Some(address) if !source.private && !is_public(address) => {
            Err(format!("{address} is a private address"))
        }
        _ => Ok(()),
    }
}

/// Adds advice to the error of rustls about an untrusted certificate, which new sources often have.
fn with_advice(why: String) -> String {
    if !why.contains("invalid peer certificate") {
        return why;
    }
    format!(
        "the server's certificate is not trusted; if it is the company's own, name its authority, or pin its key ({why})"
    )
}

fn trust(source: &Source) -> Trust {
    if !source.authority.is_empty() {
        return Trust::SignedBy(source.authority.clone());
    }
    source.key[..].try_into().map_or(Trust::Roots, Trust::Key)
}

/// Applies a fetched list, and records the outcome in the ledger. `is_confirmed` allows the removal of most names.
async fn store(
    cluster: &Cluster,
    person: &Person,
    record: &SourceRecord,
    fetched: Result<List, String>,
    is_confirmed: bool,
) -> Result<Changed, Error> {
    let is_partial = matches!(&fetched, Ok(list) if list.gap.as_ref().is_some_and(Gap::is_normal));
    let outcome = match fetched {
        Ok(List { names, .. }) if is_partial => add(cluster, person, record, names).await,
        Ok(List {
            names, gap: None, ..
        }) => replace(cluster, person, record, names, is_confirmed).await,
        Ok(List {
            names,
            gap: Some(gap),
            ..
        }) => {
            let gap = gap.to_string().replace(controls, " ");
            let why = format!("the list is not whole, so names were only added: {gap}");
            add(cluster, person, record, names)
                .await
                .and(Err(Error::conflict(why)))
        }
        // The error can quote the server, so it may have control characters.
        Err(why) => Err(Error::conflict(with_advice(why).replace(controls, " "))),
    };
    let error = outcome
        .as_ref()
        .err()
        .map(|it| it.why.replace(controls, " "));
    if let Some(why) = &error {
        tracing::warn!(domain = %record.domain, why, "a list of recipients was not fetched");
    }
    let command = Command::RecordFetch {
        domain: record.domain.clone(),
        version: record.version,
        error: error.unwrap_or_default(),
        is_partial,
    };
    match cluster
        .propose(command, Instant::now() + PROPOSAL_TIME_MAX)
        .await
    {
        Ok(Reply::Done) => drop(cluster.read_barrier().await),
        other => {
            tracing::debug!(domain = %record.domain, ?other, "a fetch of recipients was not recorded")
        }
    }
    outcome
}

/// Fetches the list from the first server that answers to the end, or else from the first that sent a part. The error
/// says why each of them has no answer.
async fn fetch(
    cluster: &Cluster,
    record: &SourceRecord,
    wanted: FetchKind,
    budget: &mut Budget,
) -> Result<List, String> {
    let domain = &record.domain;
    let resolver = cluster.resolver();
    let nodes = OwnNodes::at(cluster, resolver, holdfast_smtp::PORT).await;
    let scope = if record.source.private {
        Scope::Any
    } else {
        Scope::PublicExcept(&nodes)
    };
    let mut errors = Vec::new();
    let mut partial = None;
    for source in servers(&record.source)? {
        let fetched = if is_directory(&source) {
            ldap::fetch(resolver, scope, &source, domain, wanted, budget).await
        } else {
            https::fetch(resolver, scope, &source, domain, wanted, budget).await
        };
        match fetched {
            Ok(list) if list.gap.as_ref().is_some_and(Gap::is_failure) => {
                partial = partial.or(Some(list))
            }
            Ok(list) if source.whole => return Ok(list.declared_whole()),
            Ok(list) => return Ok(list),
            Err(why) => errors.push(why),
        }
    }
    errors.dedup();
    partial.ok_or_else(|| errors.join("; next server: "))
}

/// Fails if the source was changed during the fetch. The domain may even have another owner by now.
async fn ensure_same_source(cluster: &Cluster, record: &SourceRecord) -> Result<(), Error> {
    cluster.read_barrier().await;
    match query::source(&cluster.view(), &record.domain)? {
        Some(current) if current.version == record.version => Ok(()),
        _ => Err(Error::conflict("the source was changed meanwhile")),
    }
}

/// Adds the names of an incomplete list, and removes none.
async fn add(
    cluster: &Cluster,
    person: &Person,
    record: &SourceRecord,
    names: BTreeSet<String>,
) -> Result<Changed, Error> {
    let change = Change {
        add: Vec::from_iter(names),
        ..Change::default()
    };
    let preview = recipients::preview(cluster, &record.domain, &change).await?;
    ensure_same_source(cluster, record).await?;
    if preview.added == 0 {
        return Ok(preview);
    }
    recipients::change(cluster, person, &record.domain, change).await
}

async fn replace(
    cluster: &Cluster,
    person: &Person,
    record: &SourceRecord,
    names: BTreeSet<String>,
    is_confirmed: bool,
) -> Result<Changed, Error> {
    let domain = &record.domain;
    let change = Change {
        add: Vec::from_iter(names),
        remove: Vec::new(),
        clear: true,
        is_confirmed,
    };
    cluster.read_barrier().await;
    let preview = recipients::preview(cluster, domain, &change).await?;
    ensure_same_source(cluster, record).await?;
    let Changed {
        added,
        removed,
        kept,
        ..
    } = preview;
    // No person reviews this change, so even a short list must not lose most of its names.
    if removed > kept && !is_confirmed {
        return Err(Error::conflict(format!(
            "the source lacks {removed} of the list's {} names; if they have really gone, their removal must be confirmed",
            removed + kept
        )));
    }
    if added + removed + preview.confirmed == 0 {
        return Ok(preview);
    }
    recipients::change(cluster, person, domain, change).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(url: &str) -> Source {
        Source {
            url: url.to_owned(),
            ..Source::default()
        }
    }

    #[test]
    fn a_source_that_cannot_work_or_would_show_its_secret_is_refused() {
        for url in [
            "https://a.example/list.csv?key=1",
            "ldap://dc.a.example/dc=a,dc=example",
            "LDAPS://[2a00::1]:3269/ou=Our People,dc=a??sub?(mail=*)",
        ] {
            assert_eq!(check(&source(url)), Ok(()), "{url}");
        }
        for url in [
            "",
            "a.example/list",
            "http://a.example/list",
            "https://ann:secret@a.example/",
            "https://a.example:25/",
            "https://127.0.0.1/",
            "ldap://[::1]/dc=a",
            "file:///etc/passwd",
            "ldapi:///",
            "ldap:///dc=a",
            "ldap://ann:secret@a.example/dc=a",
            "ldap://a.example/dc=a???(mail=*",
            "ldap://a.example/dc=a????x-bindpw=secret",
            &format!(
                "ldap://a.example/dc=a???{}(a=b){}",
                "(!".repeat(500),
                ")".repeat(500)
            ),
        ] {
            assert!(check(&source(url)).is_err(), "{url}");
        }
        let plain = |private| Source {
            plain: true,
            private,
            ..source("ldap://a.example/dc=a")
        };
        assert!(check(&plain(false)).is_err() && check(&plain(true)).is_ok());
    }

    #[test]
    fn a_token_url_is_checked_like_the_source() {
        const TOKEN: &str = "https://login.example/tenant/token";
        for (url, token_url, is_good) in [
            ("https://a.example/list", TOKEN, true),
            ("https://graph.microsoft.com/v1.0/", TOKEN, true),
            ("https://graph.microsoft.com/v1.0/users", TOKEN, false),
            ("ldaps://a.example/dc=a", TOKEN, false),
            ("https://a.example/list", "http://login.example/", false),
            ("https://a.example/list", "https://127.0.0.1/", false),
            ("https://a.example/list", "https://login.example:25/", false),
        ] {
            let source = Source {
                user: "client".to_owned(),
                secret: "secret".to_owned(),
                token_url: token_url.to_owned(),
                ..source(url)
            };
            assert_eq!(check(&source).is_ok(), is_good, "{url} {token_url}");
        }
    }

    #[test]
    fn people_do_not_see_the_path_of_a_url() {
        for url in ["https://a.example/secret", "https://a.example?secret"] {
            assert_eq!(shown_url(&source(url)), "https://a.example/…");
        }
        assert_eq!(
            shown_url(&source("ldap://a.example/dc=a")),
            "ldap://a.example/dc=a"
        );
    }
}
