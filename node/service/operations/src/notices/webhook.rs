//! Sends a notice as an HTTP request, signed as <https://www.standardwebhooks.com> says.
//!
//! Customers choose the URL. So it obeys the rules for primaries: no private address and no node of this cluster,
//! unless an operator allows that. Each redirect is checked again.

use std::time::{Duration, SystemTime};

use axum::body::{Body, Bytes};
use axum::http::{Request, Response, StatusCode, Uri, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use hmac::{Hmac, KeyInit, Mac};
use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_context::Cluster;
use holdfast_ledger::Command;
use holdfast_ledger::customers::notice::{Event, EventKind, Target, TargetKind};
use holdfast_mail::{Domain, Timestamp};
use holdfast_net::dns::Resolver;
use holdfast_net::tls::Trust;
use holdfast_transport::http_client::{
    Certificates, Client, Error, REDIRECTS_MAX, Scope, UrlOrigin, redirected,
};
use holdfast_transport::primary::own_nodes::OwnNodes;
use serde_json::{Value, json};
use sha2::Sha256;

use super::text::Text;
use super::{event_id, event_type, message};
use crate::audit::{commit, deadline};
use crate::provider::brand::{self, Brand};

const SECRET_PREFIX: &str = "whsec_";

/// The specification recommends 15 to 30 seconds.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(15);

/// A longer Retry-After is cut to this time. News of an outage is of no use days later.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(4 * 3600);

pub(super) fn new_secret() -> String {
    format!(
        "{SECRET_PREFIX}{}",
        STANDARD.encode(holdfast_system::random::<32>())
    )
}

/// The URL's origin. Fails if webhooks must not use its port.
pub(super) fn checked_origin(url: &Uri, is_private: bool) -> Result<UrlOrigin<'_>, String> {
    let place = UrlOrigin::from_url(url).map_err(|error| error.to_string())?;
    // Other services, such as SMTP, could interpret an HTTP request as commands.
    if !is_private && !matches!(place.port, 80 | 443 | 1024..) {
        return Err(format!(
            "port {} is not for webhooks; use 443, 80, or one from 1024 on",
            place.port
        ));
    }
    Ok(place)
}

/// Sends one request about `events`, which is not empty.
pub fn send<'a>(
    cluster: &'a Cluster,
    resolver: &'a Resolver,
    owner: Option<&'a Domain>,
    target: &'a Target,
    events: &'a [Event],
    portal: Option<&'a str>,
    brand: &'a Brand,
) -> BoxFuture<'a, (Outcome, String)> {
    Box::pin(async move {
        let nodes = OwnNodes::at(cluster, resolver, holdfast_smtp::PORT).await;
        let client = Client {
            resolver,
            scope: if target.private {
                Scope::Any
            } else {
                Scope::PublicExcept(&nodes)
            },
            certificates: Certificates::Trusted(Trust::Roots),
            time_max: REQUEST_TIME_MAX,
            answer_max: 0,
        };
        let text = match Text::for_target(cluster, owner, target, events, portal).await {
            Ok(text) => text,
            Err(error) => return (Outcome::Deferred, error.to_string()),
        };
        let payload = Payload::new(target.kind(), events, text, brand);
        let answer = post(&client, target, &payload).await;
        if let Ok(answer) = &answer {
            record_backoff(cluster, owner, target, answer).await;
        }
        match answer.map(|it| it.status()) {
            Ok(status) if status.is_success() => (Outcome::Delivered, status.to_string()),
            Ok(status @ StatusCode::GONE) => (Outcome::Dropped, status.to_string()),
            // A server with an allowlist answers 403 to a node that is not on it.
            Ok(status @ StatusCode::FORBIDDEN) => (Outcome::RefusedNode, status.to_string()),
            Ok(status) => (Outcome::Deferred, status.to_string()),
            Err(Failure::Request(
                why @ (Error::NoAddress(..) | Error::NotPublic(_) | Error::Connection(..)),
            )) => (Outcome::Unreached, why.to_string()),
            Err(Failure::Request(why @ Error::Late)) => (Outcome::InDoubt, why.to_string()),
            Err(why) => (Outcome::Deferred, why.to_string()),
        }
    })
}

/// Records a Retry-After or a 410. If that fails, the receiver's next answer repeats it.
async fn record_backoff(
    cluster: &Cluster,
    owner: Option<&Domain>,
    target: &Target,
    answer: &Response<Bytes>,
) {
    let wait = answer
        .headers()
        .get(header::RETRY_AFTER)
        .filter(|_| !answer.status().is_success());
    let wait = wait.and_then(|it| retry_after(it.to_str().ok()?, SystemTime::now()));
    let is_gone = answer.status() == StatusCode::GONE;
    if is_gone || wait.is_some() {
        let not_before = cluster.time().plus(wait.unwrap_or_default());
        let command = Command::HeedTarget {
            domain: owner.cloned(),
            target: target.id,
            not_before,
            is_gone,
        };
        if let Err(error) = commit(cluster, command, deadline()).await {
            tracing::debug!(%error, "the answer of a webhook was not recorded");
        }
    }
}

/// RFC 9110 section 10.2.3.
fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let wait = match value.trim().parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(value)
            .ok()?
            .duration_since(now)
            .ok()?,
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

/// Why a notice has got no answer.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Request(#[from] Error),
    #[error("{0}")]
    Url(String),
}

async fn post(
    client: &Client<'_>,
    target: &Target,
    payload: &Payload,
) -> Result<Response<Bytes>, Failure> {
    let unusable = |why: &str| Failure::Url(why.to_owned());
    let mut url: Uri = target
        .address
        .parse()
        .map_err(|_| unusable("the URL is not valid"))?;
    for _ in 0..=REDIRECTS_MAX {
        checked_origin(&url, target.private).map_err(Failure::Url)?;
        let request = payload.request(&url, &target.secret, holdfast_system::now());
        let answer = client.send(request.map_err(Failure::Url)?).await?;
        // Other redirects turn the request into a GET, which would lose the notice.
        if !matches!(
            answer.status(),
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
        ) {
            return Ok(answer);
        }
        let location = answer
            .headers()
            .get(header::LOCATION)
            .and_then(|it| it.to_str().ok());
        url = location
            .and_then(|it| redirected(&url, it))
            .ok_or_else(|| unusable("it redirects to no usable URL"))?;
    }
    Err(unusable("it redirects too often"))
}

struct Payload {
    id: String,
    headers: Vec<(&'static str, String)>,
    body: String,
}

impl Payload {
    fn new(kind: TargetKind, events: &[Event], mut text: Text, brand: &Brand) -> Self {
        let event = &events[0];
        text.paragraphs.extend(brand::signature(brand));
        let as_json = || vec![("content-type", "application/json".to_owned())];
        let (headers, body) = match kind {
            TargetKind::Text => {
                let kind = ("content-type", "text/plain; charset=utf-8".to_owned());
                let title = ("title", message::encoded(&text.subject));
                (
                    vec![kind, title],
                    format!("{}\n\n{}\n", text.subject, text.body()),
                )
            }
            TargetKind::Teams => (as_json(), card(&text).to_string()),
            TargetKind::Chat => {
                let text = format!("{}\n{}", text.subject, text.body().replace("\n\n", "\n"));
                (as_json(), json!({"text": escape_chat(&text)}).to_string())
            }
            _ => {
                let timestamp = Timestamp(event.at_ms).rfc3339();
                let body = json!({"type": event_type(event), "timestamp": timestamp, "data": data(event, &text)});
                (as_json(), body.to_string())
            }
        };
        // A receiver drops a request whose id it knows, and a summary may have grown since its last attempt.
        let id = match events.len() {
            1 => event_id(event),
            number => format!("{}_{number}", event_id(event)),
        };
        Self { id, headers, body }
    }

    fn request(&self, url: &Uri, secret: &str, now: Timestamp) -> Result<Request<Body>, String> {
        let seconds = now.0 / 1000;
        let signature =
            signature(secret, &self.id, seconds, &self.body).ok_or("its secret is not valid")?;
        let mut request = Request::post(url)
            .header("webhook-id", &self.id)
            .header("webhook-timestamp", seconds)
            .header("webhook-signature", signature);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        request
            .body(self.body.clone().into())
            .map_err(|error| error.to_string())
    }
}

fn signature(secret: &str, id: &str, seconds: u64, body: &str) -> Option<String> {
    let key = STANDARD.decode(secret.strip_prefix(SECRET_PREFIX)?).ok()?;
    let mut mac = Hmac::<Sha256>::new_from_slice(&key).ok()?;
    mac.update(format!("{id}.{seconds}.{body}").as_bytes());
    Some(format!(
        "v1,{}",
        STANDARD.encode(mac.finalize().into_bytes())
    ))
}

/// An Adaptive Card, as the workflows of Microsoft Teams post it. A `TextRun` has no Markdown, so texts stay texts.
fn card(text: &Text) -> Value {
    let block = |text: &String, weight| json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text, "weight": weight}]});
    let body = [block(&text.subject, "Bolder")]
        .into_iter()
        .chain(text.paragraphs.iter().map(|it| block(it, "Default")));
    let actions = text
        .link
        .iter()
        .map(|url| json!({"type": "Action.OpenUrl", "title": "Open", "url": url}));
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": Vec::from_iter(body),
                "actions": Vec::from_iter(actions),
            },
        }],
    })
}

/// Escapes a text for a chat, so that a quoted SMTP reply cannot mention a whole channel or disguise a link.
fn escape_chat(text: &str) -> String {
    let text = text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    text.replace('@', "@\u{200b}").replace("](", "]\u{200b}(")
}

fn data(event: &Event, text: &Text) -> Value {
    let time = |ms| json!((ms != 0).then(|| Timestamp(ms).rfc3339()));
    let mut data = json!({
        "domain": Some(&event.domain).filter(|name| !name.is_empty()),
        "since": time(event.since_ms),
        "subject": text.subject,
        "text": text.paragraphs.join("\n"),
        "link": text.link,
    });
    let [queued, undelivered] = [("queued", event.queued), ("undelivered", event.undelivered)]
        .map(|(name, n)| (name, json!(n)));
    let reason = ("reason", json!(event.reason));
    let refused = ("refused", json!(event.refused));
    let own = match event.kind() {
        kind @ (EventKind::ServerDown | EventKind::ServerBack | EventKind::BacklogDelivered) => {
            let mut fields = vec![
                ("outage", json!(event.outage.to_string())),
                ("until", time(event.until_ms)),
                ("delivered", json!(event.delivered)),
                queued,
                undelivered,
                reason,
            ];
            if kind == EventKind::BacklogDelivered {
                let unknown = event.unknown.iter();
                let unknown = unknown.map(|it| json!({"name": it.name, "messages": it.messages}));
                fields.extend([refused, ("unknown_mailboxes", unknown.collect())]);
                fields.push(("reply", json!(event.reply)));
            }
            fields
        }
        EventKind::QuotaHigh | EventKind::QuotaFull => {
            vec![("percent", json!(event.percent)), queued]
        }
        EventKind::MailExpiring => vec![
            ("expiring", json!(event.queued)),
            ("first_expires", time(event.until_ms)),
        ],
        EventKind::MailUndelivered => vec![undelivered, ("expired", json!(event.expired))],
        EventKind::ServerRefuses => vec![
            queued,
            reason,
            refused,
            ("refused_senders", json!(event.refused_senders)),
            ("accepted_senders", json!(event.accepted_senders)),
        ],
        EventKind::DeliveryStalled => vec![queued, reason],
        EventKind::Unprotected
        | EventKind::ServerMoved
        | EventKind::FirstMxChanged
        | EventKind::DomainSkipped
        | EventKind::SourceFailed
        | EventKind::ListOutdated
        | EventKind::FeedFailed
        | EventKind::IssuerFailed => vec![reason],
        EventKind::FeedSilent => vec![("server", json!(event.reason))],
        EventKind::AddressesWait => vec![("people", json!(event.people))],
        EventKind::DeliveryPaused | EventKind::PauseReminder | EventKind::DeliveryResumed => {
            vec![("until", time(event.until_ms)), queued]
        }
        EventKind::ServerChangeRequested
        | EventKind::ServerChangeCancelled
        | EventKind::ServerChanged => vec![
            ("server", json!(super::text::server(event))),
            ("account", json!(event.account)),
            ("takes_effect", time(event.until_ms)),
            reason,
        ],
        EventKind::IssuerChosen => vec![
            ("issuer", json!(event.reason)),
            ("account", json!(event.account)),
        ],
        EventKind::IssuerRemoved => vec![("issuer", json!(event.reason))],
        EventKind::ColleagueJoined => vec![("account", json!(event.account))],
        EventKind::TokensEnded => vec![
            ("account", json!(event.account)),
            ("tokens", json!(event.reason)),
        ],
        EventKind::AlarmRaised
        | EventKind::AlarmReminder
        | EventKind::AlarmCleared
        | EventKind::IssuerUnused
        | EventKind::Protected
        | EventKind::Test
        | EventKind::Confirm
        | EventKind::Unspecified => Vec::new(),
    };
    for (name, value) in own {
        data[name] = value;
    }
    data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_host_a_web_port_and_no_login() {
        let is_good =
            |url: &str, is_private| checked_origin(&url.parse().unwrap(), is_private).is_ok();
        for url in ["https://hooks.example/a?b", "http://[2001:db8::1]:8080"] {
            assert!(is_good(url, false), "{url}");
        }
        for url in [
            "ftp://a.example/",
            "/a",
            "https://ann:secret@a.example/",
            "http://a.example:25/",
            "http://a.example:99999/",
        ] {
            assert!(!is_good(url, false), "{url}");
        }
        assert!(is_good("http://a.example:81/", true));
    }

    #[test]
    fn a_redirect_keeps_tls() {
        let from: Uri = "https://a.example/hook".parse().unwrap();
        let to = |location| redirected(&from, location).map(|it| it.to_string());
        assert_eq!(to("/new?a").as_deref(), Some("https://a.example/new?a"));
        assert_eq!(
            to("https://b.example/").as_deref(),
            Some("https://b.example/")
        );
        assert_eq!(to("http://a.example/hook"), None);
        for (location, path) in [
            ("list", "a.example/list"),
            ("../b#c", "a.example/b"),
            ("//b.example/c", "b.example/c"),
        ] {
            assert_eq!(to(location), Some(format!("https://{path}")));
        }
    }

    #[test]
    fn a_receiver_names_a_wait_in_seconds_or_as_a_date() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
        for (value, seconds) in [
            ("120", Some(120)),
            ("Sun, 06 Nov 1994 08:50:37 GMT", Some(60)),
            ("9999999", Some(14_400)),
            ("soon", None),
        ] {
            assert_eq!(
                retry_after(value, now),
                seconds.map(Duration::from_secs),
                "{value}"
            );
        }
    }

    #[test]
    fn a_servers_answer_stays_text_in_a_chat() {
        let event = Event {
            kind: EventKind::ServerDown.into(),
            reason: "554 <!channel> @all [pay](https://a.example)".to_owned(),
            ..Event::default()
        };
        let events = [event];
        let text = Text::from_events(&events, None);
        let body = Payload::new(TargetKind::Chat, &events, text, &Brand::default()).body;
        assert!(
            body.contains("&lt;!channel&gt;") && !body.contains("@all") && !body.contains("]("),
            "{body}"
        );
    }
}
