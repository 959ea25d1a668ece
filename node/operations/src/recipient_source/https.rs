//! A list of recipients at a URL, in any form that a person could upload, and in one page or several.

use std::collections::HashSet;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Request, Response, StatusCode, Uri, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_ledger::Source;
use holdfast_mail::Domain;
use holdfast_member::http_client::{
    Certificates, Client, Error, Place, REDIRECTS_MAX, Scope, redirected,
};
use holdfast_net::dns::Resolver;
use holdfast_worker::lists::{Fetched, Onward, Part};
use url::form_urlencoded;

use super::{FETCH_TIME_MAX, List, check_host, identity, trust};

/// Octets of a list: 100,000 addresses of 80 octets. Many lists are in memory at a time.
const LIST_OCTETS_MAX: usize = 8 << 20;

/// 100,000 people in pages of 50, with 2,500 octets about each.
const PAGES_MAX: usize = 2_000;
const ALL_PAGES_OCTETS_MAX: usize = 256 << 20;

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
) -> Result<List, String> {
    let client = Client {
        resolver,
        scope,
        certificates: match identity(source)? {
            Some(own) => Certificates::Mutual(trust(source), Arc::new(own)),
            None => Certificates::Trusted(trust(source)),
        },
        time_max: FETCH_TIME_MAX,
        answer_max: LIST_OCTETS_MAX,
    };
    let (mut list, mut next, mut titles, mut room) =
        (List::default(), url(source)?, None, ALL_PAGES_OCTETS_MAX);
    let mut seen = HashSet::new();
    while seen.len() < PAGES_MAX && seen.insert(next.clone()) {
        let (url, answer) = get(&client, source, next).await?;
        room = room
            .checked_sub(answer.body().len())
            .ok_or("the pages of the list have more than 256 MiB")?;
        let part = match &titles {
            // A server that does not count ahead ends with an empty page.
            Some(_) if answer.body().trim_ascii().is_empty() => Part::default(),
            _ => read(answer.body(), domain, titles.clone().unwrap_or_default()).await?,
        };
        titles.get_or_insert_with(|| part.titles.clone());
        let link = match (list.add(part, domain)?, next_link(answer.headers())) {
            (_, Some(link)) | (Some(Onward::Link(link)), None) => link,
            (Some(Onward::Token(token)), None) => {
                with_token(&url, &String::from_utf8_lossy(&token))
            }
            (None, None) if list.names.is_empty() => {
                return Err(format!(
                    "the answer has no recipient of {}",
                    domain.to_unicode()
                ));
            }
            (None, None) => return Ok(list),
        };
        let Some(following) = redirected(&url, &link).filter(|it| is_same_server(it, &url)) else {
            list.left_out = Some("its next page is not on the same server".to_owned());
            return Ok(list);
        };
        next = following;
    }
    list.left_out = Some(format!(
        "its pages lead in a circle, or are more than {PAGES_MAX}"
    ));
    Ok(list)
}

/// Follows redirects. Returns the URL that has answered too.
async fn get(
    client: &Client<'_>,
    source: &Source,
    mut url: Uri,
) -> Result<(Uri, Response<Bytes>), String> {
    let first = self::url(source)?;
    for _ in 0..=REDIRECTS_MAX {
        place(source, &url)?;
        let mut request = Request::get(&url);
        if let Some(login) = authorization(source).filter(|_| is_same_server(&url, &first)) {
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
        if answer.status() == StatusCode::OK {
            return Ok((url, answer));
        }
        if !answer.status().is_redirection() {
            return Err(format!("the source answers {}", answer.status()));
        }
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

async fn read(page: &[u8], domain: &Domain, titles: String) -> Result<Part, String> {
    if is_page(page) {
        return Err("the source answers with a web page, not a list".to_owned());
    }
    let job = Fetched {
        domain: domain.to_string(),
        names_max: holdfast_ledger::RECIPIENTS_MAX,
        titles,
    };
    let done = holdfast_worker::run(domain.as_str(), job, &[page]).await;
    done.map_err(|why| format!("the list was not read: {why}"))?
        .answer
}

fn is_same_server(one: &Uri, other: &Uri) -> bool {
    let server = |url| {
        Place::of(url)
            .ok()
            .map(|it| (it.host.to_ascii_lowercase(), it.port))
    };
    server(one) == server(other)
}

/// RFC 8288 section 3.
fn next_link(fields: &HeaderMap) -> Option<String> {
    let values = fields
        .get_all(header::LINK)
        .iter()
        .filter_map(|it| it.to_str().ok());
    values
        .flat_map(|it| it.split('<').skip(1))
        .find_map(|link| {
            let (target, parameters) = link.split_once('>')?;
            let mut parameters = parameters.split(';').filter_map(|it| it.split_once('='));
            let (_, relations) =
                parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("rel"))?;
            relations
                .split([' ', '"', ','])
                .any(|it| it.eq_ignore_ascii_case("next"))
                .then(|| target.to_owned())
        })
}

/// The query for the next page.
fn with_token(url: &Uri, token: &str) -> String {
    const NAME: &str = "pageToken";
    let others = form_urlencoded::parse(url.query().unwrap_or_default().as_bytes())
        .filter(|(name, _)| name != NAME);
    let mut query = form_urlencoded::Serializer::new(String::new());
    format!(
        "?{}",
        query.extend_pairs(others).append_pair(NAME, token).finish()
    )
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
    fn the_next_page_is_found_among_other_links() {
        for (field, next) in [
            (
                r#"<?page=1>; rel="first", <?page=3&a=b,c>; title=x; REL="next last""#,
                Some("?page=3&a=b,c"),
            ),
            ("</2>;rel=next,</9>;rel=last", Some("/2")),
            (r#"</style.css>; rel=preload; title="next""#, None),
        ] {
            let fields = HeaderMap::from_iter([(header::LINK, field.parse().unwrap())]);
            assert_eq!(next_link(&fields).as_deref(), next, "{field}");
        }
        let url = "https://a.example/users?pageToken=1&customer=my"
            .parse()
            .unwrap();
        assert_eq!(with_token(&url, "a+b"), "?customer=my&pageToken=a%2Bb");
    }

    #[test]
    fn a_page_that_comes_with_200_is_no_list() {
        assert!(is_page(b"\n<!DOCTYPE html><p>Write to webmaster@a.example"));
        assert!(is_page(
            b"<br />\n<b>Warning</b>: no database\nann@a.example"
        ));
        assert!(!is_page(b"Bruno <bruno@a.example>\nH <html@a.example>\n"));
    }
}
