//! Fetches a list of recipients over HTTPS, in any format that a person could upload, and in one page or several.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode, Uri, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use holdfast_decoder::lists::{Fetched, PageOfPeople};
use holdfast_ledger::Source;
use holdfast_mail::Domain;
use holdfast_net::dns::Resolver;
use holdfast_recipient_files::paging::{Field, Form, List};
use holdfast_transport::http_client::{
    Certificates, Client, Error, REDIRECTS_MAX, Scope, UrlOrigin, redirected,
};
use tokio::time::{Instant, sleep, timeout};

use super::budget::{ANSWER_TIME_MAX, Budget};
use super::follow::{self, Answer, Server, is_same_server};
use super::{Wanted, check_ip_literal, ended_before_answer, identity, trust};

/// Octets of a list: 100,000 addresses of 80 octets. Many lists are in memory at a time.
const LIST_OCTETS_MAX: usize = 8 << 20;

/// How often one page is asked for again after 429.
const RETRIES_MAX: usize = 3;

pub(super) fn check(source: &Source) -> Result<(), String> {
    if source.plain {
        return Err("only LDAP can go without TLS".to_owned());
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
    match UrlOrigin::of(url) {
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
    wanted: Wanted,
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
        answer_max: LIST_OCTETS_MAX,
    };
    let site = Site {
        client,
        source,
        domain,
        wanted,
    };
    follow::all_pages(&site, url(source)?, domain, source.whole, budget).await
}

struct Site<'a> {
    client: Client<'a>,
    source: &'a Source,
    domain: &'a Domain,
    wanted: Wanted,
}

impl Server for Site<'_> {
    async fn page(
        &self,
        url: Uri,
        first: Option<&Form>,
        budget: &mut Budget,
    ) -> Result<Answer, String> {
        let (url, answer) = get(&self.client, self.source, url).await?;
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
        if self.wanted == Wanted::People {
            let domain = self.domain.to_string();
            entries = holdfast_decoder::run(customer, PageOfPeople { domain }, &[&body])
                .await
                .map_err(unread)?
                .answer?;
        }
        Ok(Answer {
            url,
            octets: body.len(),
            page,
            entries,
        })
    }
}

/// Sends a GET, follows redirects, and retries after 429. Returns the final URL and its response.
async fn get(
    client: &Client<'_>,
    source: &Source,
    mut url: Uri,
) -> Result<(Uri, Response<Body>), String> {
    let first = self::url(source)?;
    let (mut redirects, mut retries) = (0, 0);
    while redirects <= REDIRECTS_MAX {
        check_url(source, &url)?;
        let mut request = Request::get(&url);
        if let Some(login) = authorization(source).filter(|_| is_same_server(&url, &first)) {
            request = request.header(header::AUTHORIZATION, login.into_bytes());
        }
        let request = request
            .body(Body::empty())
            .map_err(|error| error.to_string())?;
        let answer = client.open(request).await.map_err(|error| match error {
            Error::Http(error) if !error.is_parse() => ended_before_answer(source),
            other => other.to_string(),
        })?;
        if answer.status() == StatusCode::OK {
            return Ok((url, answer));
        }
        if let Some(delay) =
            retry_after(answer.status(), answer.headers()).filter(|_| retries < RETRIES_MAX)
        {
            drop(answer);
            retries += 1;
            sleep(delay).await;
            continue;
        }
        if !answer.status().is_redirection() {
            return Err(format!("the source answers {}", answer.status()));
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

/// The Retry-After of a 429, if it is short. Hundreds of pages in a row meet the rate limit of many servers.
fn retry_after(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    let delay = Duration::from_secs(seconds.parse().ok()?);
    (status == StatusCode::TOO_MANY_REQUESTS && delay <= ANSWER_TIME_MAX).then_some(delay)
}

/// Reads the body. The time spent waiting for memory does not count against the server's timeout.
async fn receive(body: Body, budget: &mut Budget) -> Result<Vec<u8>, String> {
    let mut pieces = body.into_data_stream();
    let mut octets = Vec::new();
    let mut time_left = ANSWER_TIME_MAX;
    loop {
        let begun = Instant::now();
        match timeout(time_left, pieces.next()).await {
            Ok(None) => return Ok(octets),
            Ok(Some(Ok(piece))) if octets.len() + piece.len() <= LIST_OCTETS_MAX => {
                octets.extend_from_slice(&piece)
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
        budget.reserve_octets(octets.len()).await;
    }
}

fn authorization(source: &Source) -> Option<String> {
    match (source.user.as_str(), source.secret.as_str()) {
        (_, "") => None,
        ("", token) => Some(format!("Bearer {token}")),
        (user, secret) => Some(format!(
            "Basic {}",
            STANDARD.encode(format!("{user}:{secret}"))
        )),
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
        for (octets, why) in [(1, "in time"), (1 << 20, "8 MiB")] {
            let pieces = futures::stream::repeat(()).then(move |()| async move {
                sleep(Duration::from_secs(1)).await;
                std::io::Result::Ok(vec![b'a'; octets])
            });
            let received = receive(Body::from_stream(pieces), &mut Budget::new()).await;
            assert!(received.unwrap_err().contains(why));
        }
    }

    #[test]
    fn a_server_with_a_rate_limit_is_waited_for_but_not_for_an_hour() {
        let delay = |seconds: u16| {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, seconds.into())]);
            retry_after(StatusCode::TOO_MANY_REQUESTS, &headers)
        };
        assert_eq!(
            [delay(5), delay(3600)],
            [Some(Duration::from_secs(5)), None]
        );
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
