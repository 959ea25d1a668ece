//! A list of recipients at a URL, in any form that a person could upload.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::{Request, StatusCode, Uri, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_ledger::Source;
use holdfast_mail::Domain;
use holdfast_member::http_client::{
    Certificates, Client, Error, Place, REDIRECTS_MAX, Scope, redirected,
};
use holdfast_net::dns::Resolver;
use holdfast_worker::lists::Fetched;

use super::{FETCH_TIME_MAX, check_host, trust};

/// Octets of a list: 100,000 addresses of 80 octets. Many lists are in memory at a time.
const LIST_OCTETS_MAX: usize = 8 << 20;

pub(super) fn check(source: &Source) -> Result<(), String> {
    if source.plain {
        return Err("only LDAP can go without TLS".to_owned());
    }
    place(source, &url(source)?)
}

fn url(source: &Source) -> Result<Uri, String> {
    source
        .url
        .parse()
        .map_err(|_| "the source is not a URL".to_owned())
}

fn place(source: &Source, url: &Uri) -> Result<(), String> {
    match Place::of(url) {
        Ok(place) if place.is_secure && (source.private || matches!(place.port, 443 | 1024..)) => {
            check_host(source, place.host)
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
) -> Result<BTreeSet<String>, String> {
    let client = Client {
        resolver,
        scope,
        certificates: Certificates::Trusted(trust(source)),
        time_max: FETCH_TIME_MAX,
        answer_max: LIST_OCTETS_MAX,
    };
    let first = url(source)?;
    let mut url = first.clone();
    for _ in 0..=REDIRECTS_MAX {
        place(source, &url)?;
        let mut request = Request::get(&url);
        if let Some(login) = authorization(source).filter(|_| url.authority() == first.authority())
        {
            request = request.header(header::AUTHORIZATION, login);
        }
        let request = request
            .body(Body::empty())
            .map_err(|error| error.to_string())?;
        let answer = client.send(request).await.map_err(|error| match error {
            Error::Answer => {
                "the list is larger than 8 MiB, or its end is not certain; send Content-Length"
                    .to_owned()
            }
            error => error.to_string(),
        })?;
        let field = |name| answer.headers().get(name).and_then(|it| it.to_str().ok());
        if answer.status().is_redirection() {
            let next = field(header::LOCATION).and_then(|it| redirected(&url, it));
            url = next.ok_or("the source redirects to no usable URL")?;
        } else if answer.status() != StatusCode::OK {
            return Err(format!("the source answers {}", answer.status()));
        } else if is_page(answer.body()) {
            return Err("the source answers with a web page, not a list".to_owned());
        } else {
            let job = Fetched {
                domain: domain.to_string(),
                names_max: holdfast_ledger::RECIPIENTS_MAX,
            };
            let done = holdfast_worker::run(domain.as_str(), job, &[answer.body()]).await;
            return done
                .map_err(|why| format!("the list was not read: {why}"))?
                .answer;
        }
    }
    Err("the source redirects too often".to_owned())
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

/// A page for errors or for signing in often has an address of the domain. Scripts call any text `text/html`.
fn is_page(file: &[u8]) -> bool {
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

    #[test]
    fn a_page_that_comes_with_200_is_no_list() {
        assert!(is_page(b"\n<!DOCTYPE html><p>Write to webmaster@a.example"));
        assert!(is_page(
            b"<br />\n<b>Warning</b>: no database\nann@a.example"
        ));
        assert!(!is_page(b"Bruno <bruno@a.example>\nH <html@a.example>\n"));
    }
}
