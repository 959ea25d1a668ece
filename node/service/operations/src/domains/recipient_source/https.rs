//! Fetches a list of recipients over HTTPS, in any format that a person could upload, and in one page or several.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode, Uri, header};
use futures::StreamExt as _;
use holdfast_decoder::lists::{Fetched, GraphPage, PageOfPeople};
use holdfast_ledger::Source;
use holdfast_mail::Domain;
use holdfast_net::dns::Resolver;
use holdfast_recipient_files::graph::Collection;
use holdfast_recipient_files::paging::{Field, Form, List};
use holdfast_transport::http_client::{
    Certificates, Client, Error, REDIRECTS_MAX, Scope, UrlOrigin, redirected,
};
use tokio::time::{Instant, sleep, timeout};

use super::budget::{ANSWER_TIME_MAX, Budget};
use super::follow::{self, Answer, Server, is_same_server};
use super::graph::{self, Tenant};
use super::login::Login;
use super::{FetchKind, check_ip_literal, ended_before_answer, identity, trust};

/// Bytes of a list: 100,000 addresses of 80 bytes. Many lists are in memory at a time.
const LIST_BYTES_MAX: usize = 8 << 20;

/// How often one page is asked for again after 429, and how long these waits may be together.
const RETRIES_MAX: usize = 8;
const WAITS_MAX: Duration = Duration::from_secs(5 * 60);

/// The waits after a 429 without a number in Retry-After.
const BACKOFF_SECONDS: [f64; 3] = [1.0, 2.0, 4.0];

pub(super) fn check(source: &Source) -> Result<(), String> {
    if source.plain {
        return Err("only LDAP can go without TLS".to_owned());
    }
    if !source.token_url.is_empty() {
        let token_url = source.token_url.parse::<Uri>().ok();
        let token_url = token_url
            .filter(|url| UrlOrigin::from_url(url).is_ok_and(|it| it.is_secure))
            .ok_or("a token URL begins with https://, and has a host and no login")?;
        check_url(source, &token_url).map_err(|why| format!("the token URL: {why}"))?;
        graph::check(source)?;
    }
    check_url(source, &url(source)?)
}

fn url(source: &Source) -> Result<Uri, String> {
    source
        .url
        .parse()
        .map_err(|_| "the source is not a URL".to_owned())
}

fn check_url(source: &Source, url: &Uri) -> Result<(), String> {
    match UrlOrigin::from_url(url) {
        Ok(place) if place.is_secure && (source.private || matches!(place.port, 443 | 1024..)) => {
            check_ip_literal(source, place.host)
        }
        Ok(place) if place.is_secure => Err(format!(
            "port {} is not for lists; use 443, or one from 1024 on",
            place.port
        )),
        _ => Err(
            "a source begins with https://, ldaps:// or ldap://, and has a host and no login"
                .to_owned(),
        ),
    }
}

pub(super) async fn fetch(
    resolver: &Resolver,
    scope: Scope<'_>,
    source: &Source,
    domain: &Domain,
    wanted: FetchKind,
    budget: &mut Budget,
) -> Result<List, String> {
    let client = Client {
        resolver,
        scope,
        certificates: match identity(source)? {
            Some(own) => Certificates::Mutual(trust(source), Arc::new(own)),
            None => Certificates::Trusted(trust(source)),
        },
        time_max: ANSWER_TIME_MAX,
        answer_max: LIST_BYTES_MAX,
    };
    let site = Site {
        client,
        login: Login::new(source),
        source,
        domain,
        wanted,
    };
    match graph::origin(source) {
        Some(origin) => graph::all_pages(&site, &origin, domain, wanted, budget).await,
        None => follow::all_pages(&site, url(source)?, domain, source.whole, budget).await,
    }
}

struct Site<'a> {
    client: Client<'a>,
    login: Login<'a>,
    source: &'a Source,
    domain: &'a Domain,
    wanted: FetchKind,
}

impl Server for Site<'_> {
    async fn page(
        &self,
        url: Uri,
        first: Option<&Form>,
        budget: &mut Budget,
    ) -> Result<Answer, String> {
        let (url, answer) = get(self, url).await?;
        let headers = answer.headers().iter().map(|(name, value)| Field {
            name: name.to_string(),
            value: String::from_utf8_lossy(value.as_bytes()).into_owned(),
        });
        let job = Fetched {
            domain: self.domain.to_string(),
            names_max: holdfast_ledger::RECIPIENTS_MAX,
            headers: headers.collect(),
            first: first.cloned(),
        };
        let body = receive(answer.into_body(), budget).await?;
        if is_html(&body) {
            return Err("the source answers with a web page, not a list".to_owned());
        }
        let customer = self.domain.as_str();
        let unread = |why| format!("the list was not read: {why}");
        let page = holdfast_decoder::run(customer, job, &[&body])
            .await
            .map_err(unread)?
            .answer?;
        let mut entries = String::new();
        if self.wanted == FetchKind::People {
            let domain = self.domain.to_string();
            entries = holdfast_decoder::run(customer, PageOfPeople { domain }, &[&body])
                .await
                .map_err(unread)?
                .answer?;
        }
        Ok(Answer {
            url,
            bytes: body.len(),
            page,
            entries,
        })
    }
}

impl Tenant for Site<'_> {
    async fn collection_page(
        &self,
        url: Uri,
        collection: Collection,
        budget: &mut Budget,
    ) -> Result<graph::Answer, String> {
        let (_, answer) = get(self, url).await?;
        let body = receive(answer.into_body(), budget).await?;
        let job = GraphPage {
            domain: self.domain.to_string(),
            names_max: holdfast_ledger::RECIPIENTS_MAX,
            collection,
        };
        let (page, entries) = holdfast_decoder::run(self.domain.as_str(), job, &[&body])
            .await
            .map_err(|why| format!("the list was not read: {why}"))?
            .answer?;
        Ok(graph::Answer {
            bytes: body.len(),
            page,
            entries,
        })
    }
}

/// Sends a GET, follows redirects, retries after 429 and 503, and renews a refused token once. Returns the final URL and its
/// response.
async fn get(site: &Site<'_>, mut url: Uri) -> Result<(Uri, Response<Body>), String> {
    let (client, source) = (&site.client, site.source);
    let first = self::url(source)?;
    let mut redirects = 0;
    let mut waits = Vec::new();
    let mut is_renewed = false;
    while redirects <= REDIRECTS_MAX {
        check_url(source, &url)?;
        let mut request = Request::get(&url);
        if is_same_server(&url, &first)
            && let Some(login) = site.login.header(client).await?
        {
            request = request.header(header::AUTHORIZATION, login.into_bytes());
        }
        let request = request
            .body(Body::empty())
            .map_err(|error| error.to_string())?;
        let answer = client.open(request).await.map_err(|error| match error {
            Error::Http(error) if !error.is_parse() => ended_before_answer(source),
            other => other.to_string(),
        })?;
        let status = answer.status();
        if status == StatusCode::OK {
            return Ok((url, answer));
        }
        // A server that is down answers 503 too, and the next server should be asked soon.
        let is_busy = status == StatusCode::SERVICE_UNAVAILABLE
            && (answer.headers().contains_key(header::RETRY_AFTER)
                || graph::origin(source).is_some());
        if (status == StatusCode::TOO_MANY_REQUESTS || is_busy)
            && let Some(delay) = next_wait(answer.headers(), &waits)
        {
            drop(answer);
            waits.push(delay);
            sleep(delay).await;
            continue;
        }
        if status == StatusCode::UNAUTHORIZED && !is_renewed && site.login.forget_token().await {
            is_renewed = true;
            continue;
        }
        if status == StatusCode::FORBIDDEN && graph::origin(source).is_some() {
            return Err(format!(
                "the source answers {status}; the application needs the permission Directory.Read.All"
            ));
        }
        if !status.is_redirection() {
            return Err(format!("the source answers {status}"));
        }
        redirects += 1;
        let location = answer
            .headers()
            .get(header::LOCATION)
            .and_then(|it| it.to_str().ok());
        url = location
            .and_then(|it| redirected(&url, it))
            .ok_or("the source redirects to no usable URL")?;
    }
    Err("the source redirects too often".to_owned())
}

/// The wait after a 429 or a 503, unless the page has had enough `waits`. Hundreds of pages in a row meet the rate limit of many
/// servers. Microsoft Graph sends fractions of seconds.
fn next_wait(headers: &HeaderMap, waits: &[Duration]) -> Option<Duration> {
    let asked = headers
        .get(header::RETRY_AFTER)
        .and_then(|it| it.to_str().ok()?.parse::<f64>().ok());
    let seconds = asked.or(BACKOFF_SECONDS.get(waits.len()).copied())?;
    let delay = Duration::try_from_secs_f64(seconds).ok()?;
    let time_left = WAITS_MAX.saturating_sub(waits.iter().sum());
    (waits.len() < RETRIES_MAX && delay <= time_left).then_some(delay)
}

/// Reads the body. The time spent waiting for memory does not count against the server's timeout.
async fn receive(body: Body, budget: &mut Budget) -> Result<Vec<u8>, String> {
    let mut pieces = body.into_data_stream();
    let mut bytes = Vec::new();
    let mut time_left = ANSWER_TIME_MAX;
    loop {
        let begun = Instant::now();
        match timeout(time_left, pieces.next()).await {
            Ok(None) => return Ok(bytes),
            Ok(Some(Ok(piece))) if bytes.len() + piece.len() <= LIST_BYTES_MAX => {
                bytes.extend_from_slice(&piece)
            }
            Ok(Some(_)) => {
                return Err(
                    "the list is larger than 8 MiB, or its end is not certain; send Content-Length"
                        .to_owned(),
                );
            }
            Err(_) => return Err(Error::Late.to_string()),
        }
        time_left = time_left.saturating_sub(begun.elapsed());
        budget.reserve_bytes(bytes.len()).await;
    }
}

/// Whether the body is a web page. An error page or a sign-in page often contains an address of the domain.
/// Content-Type does not tell, because scripts label any text `text/html`.
fn is_html(file: &[u8]) -> bool {
    let begin = String::from_utf8_lossy(&file[..file.len().min(1024)]).to_ascii_lowercase();
    ["<!doctype html", "<html", "<body", "<br", "<h1"]
        .iter()
        .any(|tag| {
            begin
                .match_indices(tag)
                .any(|(at, _)| begin[at + tag.len()..].starts_with(['>', ' ', '/', '\r', '\n']))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_never_ends_is_given_up_by_its_time_or_its_size() {
        for (bytes, why) in [(1, "in time"), (1 << 20, "8 MiB")] {
            let pieces = futures::stream::repeat(()).then(move |()| async move {
                sleep(Duration::from_secs(1)).await;
                std::io::Result::Ok(vec![b'a'; bytes])
            });
            let received = receive(Body::from_stream(pieces), &mut Budget::new()).await;
            assert!(received.unwrap_err().contains(why));
        }
    }

    #[test]
    fn a_server_with_a_rate_limit_is_waited_for_but_not_for_an_hour() {
        for (asked, expected) in [
            ("2.5", &[2.5; 8][..]),
            ("120", &[120.0; 2][..]),
            ("", &BACKOFF_SECONDS[..]),
            ("3600", &[][..]),
            ("-1", &[][..]),
        ] {
            let headers: HeaderMap =
                HeaderMap::from_iter([(header::RETRY_AFTER, asked.parse().unwrap())]);
            let mut waits = Vec::new();
            while let Some(delay) = next_wait(&headers, &waits) {
                waits.push(delay);
            }
            let seconds = Vec::from_iter(waits.iter().map(Duration::as_secs_f64));
            assert_eq!(seconds, expected, "{asked}");
        }
    }

    #[test]
    fn a_page_that_comes_with_200_is_no_list() {
        assert!(is_html(b"\n<!DOCTYPE html><p>Write to webmaster@a.example"));
        assert!(is_html(
            b"<br />\n<b>Warning</b>: no database\nann@a.example"
        ));
        assert!(!is_html(b"Bruno <bruno@a.example>\nH <html@a.example>\n"));
    }
}
