//! The recipients in a directory: every address of the domain that an entry has, be it a person, a group or an alias.
//!
//! The source is an LDAP URL (RFC 4516). Results come in pages (RFC 2696), because Active Directory sends no more than
//! 1,000 at once. References to other servers are not followed.

mod request;

use std::collections::BTreeSet;

use holdfast_ledger::{RECIPIENTS_MAX, Source};
use holdfast_mail::Domain;
use holdfast_member::http_client::{Addresses, Scope};
use holdfast_net::dns::Resolver;
use holdfast_net::tls;
use holdfast_recipient_files::directory;
use holdfast_worker::lists::Directory;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};

use super::{check_host, trust};
use request::Search;

/// Entries and references of one search. A directory also has entries without mail.
const ENTRIES_MAX: usize = 10 * RECIPIENTS_MAX;

/// Messages go to a worker when they are so long together, octets.
const BATCH_OCTETS: usize = 256 << 10;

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
        ask(&mut stream, request::start_tls(1), domain, "StartTLS").await?;
    }
    let stream = tls::client(stream, &search.host, trust(source)).await;
    let stream = stream.map_err(|error| format!("{address}: {error}"))?;
    names(BufReader::new(stream), source, &search, domain).await
}

/// One request that has only a result.
async fn ask(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: Vec<u8>,
    domain: &Domain,
    what: &str,
) -> Result<(), String> {
    send(stream, &request).await?;
    let mut message = Vec::new();
    read_message(stream, &mut message).await?;
    let (_, end) = decode(&message, domain, what).await?;
    end.map(drop).ok_or_else(|| directory::MALFORMED.to_owned())
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), request: &[u8]) -> Result<(), String> {
    stream.write_all(request).await.map_err(broken)?;
    stream.flush().await.map_err(broken)
}

fn broken(error: std::io::Error) -> String {
    format!("the connection to the directory ended: {error}")
}

/// Adds the next message to `batch`. Returns whether more follow it.
async fn read_message(
    stream: &mut (impl AsyncRead + Unpin),
    batch: &mut Vec<u8>,
) -> Result<bool, String> {
    let mut first = [0; 2];
    stream.read_exact(&mut first).await.map_err(broken)?;
    let mut head = first.to_vec();
    head.resize(
        2 + directory::rest_of_head(first).ok_or(directory::MALFORMED)?,
        0,
    );
    stream.read_exact(&mut head[2..]).await.map_err(broken)?;
    let length = directory::content_length(&head)?;
    batch.append(&mut head);
    let content = batch.len();
    batch.resize(content + length, 0);
    stream
        .read_exact(&mut batch[content..])
        .await
        .map_err(broken)?;
    Ok(directory::goes_on(&batch[content..]))
}

async fn decode(
    batch: &[u8],
    domain: &Domain,
    what: &str,
) -> Result<(Vec<String>, Option<Vec<u8>>), String> {
    let job = Directory {
        domain: domain.to_string(),
        what: what.to_owned(),
    };
    let done = holdfast_worker::run(domain.as_str(), job, &[batch]).await;
    done.map_err(|why| format!("the directory's answer was not read: {why}"))?
        .answer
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
        domain,
        "the login",
    )
    .await?;
    let (mut names, mut id, mut batch) = (BTreeSet::new(), 3, Vec::new());
    send(&mut stream, &search.page(id, &[])).await?;
    for _ in 0..ENTRIES_MAX {
        tokio::task::consume_budget().await;
        if read_message(&mut stream, &mut batch).await? && batch.len() < BATCH_OCTETS {
            continue;
        }
        let (found, end) = decode(&std::mem::take(&mut batch), domain, "the search").await?;
        names.extend(found);
        if names.len() > RECIPIENTS_MAX {
            return Err(format!(
                "the directory has more than {RECIPIENTS_MAX} addresses of {domain}"
            ));
        }
        match end.as_deref() {
            None => {}
            Some([]) if names.is_empty() => {
                return Err(format!(
                    "the directory shows no address of {domain}; check the base DN and the login"
                ));
            }
            Some([]) => return Ok(names),
            Some(cookie) => {
                id += 1;
                send(&mut stream, &search.page(id, cookie)).await?;
            }
        }
    }
    Err(format!(
        "the directory has more than {ENTRIES_MAX} entries; add a filter to the URL"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_message_is_refused_before_it_is_read() {
        let read = async |mut octets: &[u8]| {
            read_message(&mut octets, &mut Vec::new())
                .await
                .unwrap_err()
        };
        assert!(
            read(&[0x30, 0x84, 0x7f, 0, 0, 0])
                .await
                .contains("larger than")
        );
        assert_eq!(read(b"220 mail.a.example").await, directory::MALFORMED);
    }
}
