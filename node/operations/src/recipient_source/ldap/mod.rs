//! The recipients in a directory: every address of the domain that an entry has, be it a person, a group or an alias.
//!
//! The source is an LDAP URL (RFC 4516). Results come in pages (RFC 2696), because Active Directory sends no more than
//! 1,000 at once. References to other servers are not followed.

mod reply;
mod request;

use std::collections::BTreeSet;

use holdfast_ledger::{RECIPIENTS_MAX, Source};
use holdfast_mail::Domain;
use holdfast_member::http_client::{Addresses, Scope};
use holdfast_net::dns::Resolver;
use holdfast_net::tls;
use holdfast_recipient_files::EVERYONE;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};

use super::{check_host, trust};
use crate::domains::recipients;
use reply::Reply;
use request::Search;

/// Entries and references of one search. A directory also has entries without mail.
const ENTRIES_MAX: usize = 10 * RECIPIENTS_MAX;

pub(super) fn check(source: &Source) -> Result<(), String> {
    let search = Search::of(&source.url)?;
    if source.plain && (!source.private || search.is_ldaps || !source.key.is_empty()) {
        return Err(
            "only an ldap:// source in a private network, without a pinned key, can go without TLS"
                .to_owned(),
        );
    }
    if !source.private && !matches!(search.port, 389 | 636 | 1024..) {
        return Err(format!(
            "port {} is not for LDAP; use 389, 636, or one from 1024 on",
            search.port
        ));
    }
    check_host(source, &search.host)
}

pub(super) async fn fetch(
    resolver: &Resolver,
    scope: Scope<'_>,
    source: &Source,
    domain: &Domain,
) -> Result<BTreeSet<String>, String> {
    let search = Search::of(&source.url)?;
    let connected = async {
        Addresses::of(resolver, scope, &search.host, search.port)
            .await?
            .connect_next()
            .await
    };
    let (address, mut stream) = connected.await.map_err(|error| error.to_string())?;
    if source.plain {
        return names(BufReader::new(stream), source, &search, domain).await;
    }
    if !search.is_ldaps {
        // Without a buffer, so that nothing that came before TLS is read after it.
        ask(&mut stream, request::start_tls(1), "StartTLS").await?;
    }
    let stream = tls::client(stream, &search.host, trust(source)).await;
    let stream = stream.map_err(|error| format!("{address}: {error}"))?;
    names(BufReader::new(stream), source, &search, domain).await
}

/// One request that has only a result.
async fn ask(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: Vec<u8>,
    what: &str,
) -> Result<(), String> {
    send(stream, &request).await?;
    match Reply::parse(&reply::read(stream).await?)? {
        Reply::Done(result) => result.success(what).map(drop),
        _ => Err(reply::MALFORMED.to_owned()),
    }
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), request: &[u8]) -> Result<(), String> {
    stream.write_all(request).await.map_err(reply::broken)?;
    stream.flush().await.map_err(reply::broken)
}

async fn names(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    source: &Source,
    search: &Search,
    domain: &Domain,
) -> Result<BTreeSet<String>, String> {
    ask(
        &mut stream,
        request::bind(2, &source.user, &source.secret),
        "the login",
    )
    .await?;
    let (mut names, mut id) = (BTreeSet::new(), 3);
    send(&mut stream, &search.page(id, &[])).await?;
    for _ in 0..ENTRIES_MAX {
        match Reply::parse(&reply::read(&mut stream).await?)? {
            Reply::Entry(values) => {
                names.extend(values.iter().filter_map(|value| name(value, domain)))
            }
            Reply::Reference => {}
            Reply::Done(result) => match result.success("the search")? {
                [] if names.is_empty() => {
                    return Err(format!(
                        "the directory shows no address of {domain}; check the base DN and the login"
                    ));
                }
                [] => return Ok(names),
                cookie => {
                    id += 1;
                    send(&mut stream, &search.page(id, cookie)).await?;
                }
            },
        }
        if names.len() > RECIPIENTS_MAX {
            return Err(format!(
                "the directory has more than {RECIPIENTS_MAX} addresses of {domain}"
            ));
        }
        tokio::task::consume_budget().await;
    }
    Err(format!(
        "the directory has more than {ENTRIES_MAX} entries; add a filter to the URL"
    ))
}

/// The local part in a value. Active Directory writes the kind of an address before it, as in `SMTP:` and `sip:`.
fn name(value: &[u8], domain: &Domain) -> Option<String> {
    let value = std::str::from_utf8(value).ok()?.trim();
    let address = match value.split_once(':') {
        Some((kind, address)) => kind.eq_ignore_ascii_case("smtp").then_some(address)?,
        None => value,
    };
    match address.strip_prefix('@') {
        Some(name) => (Domain::parse(name).ok()? == domain.own_name()).then(|| EVERYONE.to_owned()),
        None => Some(recipients::parse(address, domain).ok()?.to_lowercase()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mail_addresses_of_the_domain_count() {
        let domain = Domain::parse("a.example").unwrap();
        for (value, found) in [
            ("Ann.Lee@A.example", Some("ann.lee")),
            ("SMTP:ann@a.example", Some("ann")),
            ("smtp:sales@a.example", Some("sales")),
            ("sales", Some("sales")),
            ("@a.example", Some("*")),
            ("@b.example", None),
            ("sip:ann@a.example", None),
            ("X500:/o=A/cn=ann", None),
            ("ann@b.example", None),
            ("", None),
        ] {
            assert_eq!(name(value.as_bytes(), &domain).as_deref(), found, "{value}");
        }
    }
}
