//! Fetches recipients over LDAP: every address of the domain that a person, a group or an alias has.
//!
//! The source is an LDAP URL (RFC 4516). Results come in pages (RFC 2696), because Active Directory sends no more than
//! 1,000 at once. Referrals are not followed, but reported as a gap in the list.

mod request;

use std::time::Duration;

use holdfast_decoder::Failed;
use holdfast_decoder::lists::{Directory, DirectoryOfPeople};
use holdfast_ledger::Source;
use holdfast_mail::Domain;
use holdfast_net::TcpConnection;
use holdfast_net::dns::Resolver;
use holdfast_net::tls;
use holdfast_recipient_files::directory;
use holdfast_recipient_files::paging::{Gap, List};
use holdfast_transport::http_client::{Addresses, Scope};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::time::timeout;

use super::budget::{ANSWER_TIME_MAX, Budget};
use super::{
    ENTRIES_MAX, FetchKind, check_ip_literal, check_length, ended_before_answer, identity, trust,
};
use request::Search;

const TIMED_OUT: &str = "the directory does not answer in time";

/// The time for TLS and the login at one address. After it, the next address is tried.
const GREETING_TIME_MAX: Duration = Duration::from_secs(12);

/// LDAP messages are passed to a decoder in batches of about this size.
const BATCH_BYTES: usize = 256 << 10;

pub(super) fn check(source: &Source) -> Result<(), String> {
    let search = Search::from_url(&source.url, FetchKind::Recipients)?;
    let needs_tls = !source.key.is_empty()
        || !source.authority.is_empty()
        || !source.client_certificate.is_empty();
    if source.plain && (!source.private || search.is_ldaps || needs_tls) {
        return Err(
            "only an ldap:// source in a private network, without a key or a certificate, can go without TLS"
                .to_owned(),
        );
    }
    if !source.private && !matches!(search.port, 389 | 636 | 1024..) {
        return Err(format!(
            "port {} is not for LDAP; use 389, 636, or one from 1024 on",
            search.port
        ));
    }
    check_ip_literal(source, &search.host)
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub(super) async fn fetch(
    resolver: &Resolver,
    scope: Scope<'_>,
    source: &Source,
    domain: &Domain,
    wanted: FetchKind,
    budget: &mut Budget,
) -> Result<List, String> {
    let mut list = List::default();
    let deadline = budget.deadline;
    let searching = search_host(resolver, scope, source, domain, wanted, budget, &mut list);
    match deadline.limit(searching).await {
        Ok(searched) => searched?,
        Err(too_slow) => list.gap = Some(too_slow),
    }
    Ok(list)
}

/// Tries each IP address of the host until a search succeeds. The error is that of the first one that connected.
async fn search_host(
    resolver: &Resolver,
    scope: Scope<'_>,
    source: &Source,
    domain: &Domain,
    wanted: FetchKind,
    budget: &mut Budget,
    list: &mut List,
) -> Result<(), String> {
    let search = Search::from_url(&source.url, wanted)?;
    let addresses = Addresses::resolve(resolver, scope, &search.host, search.port).await;
    let mut addresses = addresses.map_err(|error| error.to_string())?;
    let mut first_error = None;
    loop {
        let (address, stream) = match addresses.connect_next().await {
            Ok(connected) => connected,
            Err(error) => return Err(first_error.unwrap_or_else(|| error.to_string())),
        };
        let found = match timeout(GREETING_TIME_MAX, bind(stream, source, &search, domain)).await {
            Ok(Ok(stream)) => names(stream, &search, domain, budget, list).await,
            Ok(Err(why)) => Err(why),
            Err(_) => Err(TIMED_OUT.to_owned()),
        };
        match found {
            Ok(()) => return Ok(()),
            Err(why) => first_error = first_error.or(Some(format!("{address}: {why}"))),
        }
    }
}

async fn bind(
    mut stream: TcpConnection,
    source: &Source,
    search: &Search,
    domain: &Domain,
) -> Result<Box<dyn Stream>, String> {
    let login = request::bind(2, &source.user, &source.secret);
    if source.plain {
        ask(&mut stream, login, domain, "the login").await?;
        return Ok(Box::new(BufReader::new(stream)));
    }
    if !search.is_ldaps {
        // The stream has no buffer yet, so no bytes from before the handshake can be read after it.
        ask(&mut stream, request::start_tls(1), domain, "StartTLS").await?;
    }
    let identity = identity(source)?;
    let secured = tls::client_as(identity.as_ref(), stream, &search.host, trust(source)).await;
    let mut stream = BufReader::new(secured.map_err(|error| error.to_string())?);
    let is_sent = send(&mut stream, &login).await.is_ok();
    if !is_sent || stream.fill_buf().await.unwrap_or_default().is_empty() {
        return Err(ended_before_answer(source));
    }
    read_result(&mut stream, domain, "the login").await?;
    Ok(Box::new(stream))
}

/// Sends a request whose answer is a single result message.
async fn ask(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: Vec<u8>,
    domain: &Domain,
    what: &str,
) -> Result<(), String> {
    send(stream, &request).await?;
    read_result(stream, domain, what).await
}

async fn read_result(
    stream: &mut (impl AsyncRead + Unpin),
    domain: &Domain,
    what: &str,
) -> Result<(), String> {
    let mut message = Vec::new();
    read_message(stream, &mut message).await?;
    let end = decode(&message, domain, what).await?.end;
    end.map(drop).ok_or_else(|| directory::MALFORMED.to_owned())
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), request: &[u8]) -> Result<(), String> {
    stream.write_all(request).await.map_err(broken)?;
    stream.flush().await.map_err(broken)
}

fn broken(error: std::io::Error) -> String {
    match error.kind() {
        // The text of rustls for this is a link to its manual.
        std::io::ErrorKind::UnexpectedEof => "the directory closed the connection".to_owned(),
        _ => format!("the connection to the directory ended: {error}"),
    }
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

async fn decode(batch: &[u8], domain: &Domain, what: &str) -> Result<directory::Batch, String> {
    let job = Directory {
        domain: domain.to_string(),
        what: what.to_owned(),
    };
    let done = holdfast_decoder::run(domain.as_str(), job, &[batch]).await;
    done.map_err(unread)?.answer
}

/// Adds the entries in `batch` to the list.
async fn decode_people(
    batch: &[u8],
    domain: &Domain,
    list: &mut List,
) -> Result<directory::Batch, String> {
    let job = DirectoryOfPeople {
        domain: domain.to_string(),
    };
    let done = holdfast_decoder::run(domain.as_str(), job, &[batch]).await;
    let (part, entries) = done.map_err(unread)?.answer?;
    list.entries.extend(entries.into_bytes());
    Ok(part)
}

fn unread(why: Failed) -> String {
    format!("the directory's answer was not read: {why}")
}

async fn names(
    mut stream: impl Stream,
    search: &Search,
    domain: &Domain,
    budget: &mut Budget,
    list: &mut List,
) -> Result<(), String> {
    *list = List::default();
    let mut id = 3;
    let mut batch = Vec::new();
    send(&mut stream, &search.page(id, &[])).await?;
    for _ in 0..ENTRIES_MAX {
        tokio::task::consume_budget().await;
        let goes_on = timeout(ANSWER_TIME_MAX, read_message(&mut stream, &mut batch)).await;
        if goes_on.map_err(|_| TIMED_OUT)?? && batch.len() < BATCH_BYTES {
            continue;
        }
        let messages = std::mem::take(&mut batch);
        let part = match search.wanted {
            FetchKind::Recipients => decode(&messages, domain, "the search").await?,
            FetchKind::People => decode_people(&messages, domain, list).await?,
        };
        budget.reserve_people(&list.entries).await?;
        list.names.extend(part.names);
        list.gap = list
            .gap
            .take()
            .or(part.elsewhere.map(|url| Gap::Referral { url }));
        check_length(list.names.len(), domain)?;
        budget.reserve_entries(list.names.len()).await;
        let Some(cookie) = part.end else {
            continue;
        };
        if !cookie.is_empty() {
            id += 1;
            send(&mut stream, &search.page(id, &cookie)).await?;
        } else if list.names.is_empty() && list.entries.is_empty() && list.gap.is_none() {
            return Err(format!(
                "the directory shows no address of {domain}; check the base DN and the login"
            ));
        } else {
            return Ok(());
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
        let read =
            async |mut bytes: &[u8]| read_message(&mut bytes, &mut Vec::new()).await.unwrap_err();
        assert!(
            read(&[0x30, 0x84, 0x7f, 0, 0, 0])
                .await
                .contains("larger than")
        );
        assert_eq!(read(b"220 mail.a.example").await, directory::MALFORMED);
    }
}
