//! The page that keeps a [`ReceiveSession`] open. Meanwhile the domain's mail goes to the browser's IP address, which
//! suits dynamic addresses. With `at_host` (behind a proxy or NAT), it goes to the configured primary.
//!
//! The receive session lasts as long as the response: a streamed page that shows how many messages are left. When the
//! customer closes the page, or the connection breaks, new mail is queued again within seconds. The page needs no
//! script.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use futures::stream::once;
use holdfast_cluster::{Served, now};
use holdfast_ledger::query;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_operations::accounts::SessionKey;
use holdfast_operations::domains::explain;
use holdfast_operations::pickup::receive_session::{RENEW_EVERY, ReceiveSession};
use tokio::time::{Instant, interval};

use super::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, count_is, html};
use crate::web::Shown;
use crate::{Portal, until_stopping};

/// How often the number of queued messages is checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The streamed lines are inserted before this tag.
const PAGE_END: &str = "</main>";

#[derive(Template)]
#[template(path = "customer/receive.html")]
struct Head {
    frame: Frame,
    /// Where mail goes, in words.
    to: String,
    at_host: bool,
}

pub(crate) async fn receive(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let to = SocketAddr::new(posted.who.client.0.to_canonical(), record.primary.port);
    let view = portal.cluster.view();
    let route = query::route(&view, &record.name)?;
    let at_host = query::policy(&view, &record.name)?.at_host;
    if !at_host && !route.private && !is_public(to.ip()) {
        return Err(Problem::Wrong(format!(
            "you are signed in from {}, and mail is not delivered to private addresses. Sign in directly from the \
             machine that receives the mail, without a proxy. Your provider can also allow private addresses (domain \
             route {1} --private-addresses allow), or have mail delivered to your server's name (domain set {1} \
             --deliver signed-in-host)",
            to.ip(),
            record.name
        )));
    }
    let cluster = portal.cluster.clone();
    let account = &posted.who.session.account.name;
    let session = ReceiveSession::begin(cluster, record.name.clone(), account, to, None);
    let session = session.await?;
    let to = if at_host {
        explain::destination(&view, &record)?
    } else {
        to.to_string()
    };
    drop(view);
    tracing::info!(domain = %record.name, %to, account = session.account, "the customer receives mail");
    let head = Head {
        frame: Frame::new(&posted.who, record.name.as_str(), "overview"),
        to,
        at_host,
    };
    let head = html(&head)?;
    let (head, tail) = head.split_once(PAGE_END).unwrap_or((&head, ""));
    let head = head.to_owned();
    let tail = format!("{PAGE_END}{tail}");
    let pieces = once(async move { head })
        .chain(lines(portal.clone(), session, posted.who, at_host))
        .chain(once(async move { tail }));
    let body = Body::from_stream(pieces.map(|piece| Ok::<_, Infallible>(Bytes::from(piece))));
    // A proxy must pass on each piece at once.
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    Ok(Shown::Step.page((headers, body).into_response()))
}

struct OpenPage {
    portal: Arc<Portal>,
    session: ReceiveSession,
    who: SignedIn,
    at_host: bool,
    ticks: tokio::time::Interval,
    renewed: Instant,
    /// The last number on the page.
    shown: Option<u64>,
    /// A node that stops waits for the end of the session.
    _served: Served,
}

impl OpenPage {
    /// Whether the customer is still signed in, and the account still has the domain.
    fn is_authorized(&self) -> bool {
        let portal = &self.portal;
        let read = |key: &SessionKey| key.read(&portal.cluster, &self.who.session.text, now());
        let session = portal
            .session_key()
            .ok()
            .and_then(|key| read(&key).ok().flatten());
        session.is_some_and(|session| session.account.domains.contains(&self.session.domain))
    }

    /// Whether mail still goes to the address on the page.
    fn is_up_to_date(&self) -> bool {
        let view = self.portal.cluster.view();
        query::policy(&view, &self.session.domain)
            .is_ok_and(|policy| policy.at_host == self.at_host)
    }

    fn queued(&self) -> Option<u64> {
        let portal = &self.portal;
        let record = query::domain(&portal.cluster.view(), &self.session.domain).ok()??;
        query::pending(&portal.cluster.view(), &record.name).ok()
    }
}

/// The lines of the page. The last one says why it ended.
fn lines(
    portal: Arc<Portal>,
    session: ReceiveSession,
    who: SignedIn,
    at_host: bool,
) -> impl futures::Stream<Item = String> {
    let served = portal.cluster.track_session();
    let page = OpenPage {
        portal,
        session,
        who,
        at_host,
        ticks: interval(CHECK_EVERY),
        renewed: Instant::now(),
        shown: None,
        _served: served,
    };
    futures::stream::unfold(Some(page), |page| async move {
        let mut page = page?;
        let mut stopping = page.portal.stopping.clone();
        loop {
            tokio::select! {
                _ = page.ticks.tick() => {}
                () = until_stopping(&mut stopping) => {
                    let text = "This server of ours is shutting down. Sign in again to continue on another one.";
                    return Some((line(text), None));
                }
            }
            if page.renewed.elapsed() >= RENEW_EVERY {
                if !page.is_authorized() {
                    return Some((line("You were signed out. New mail is queued."), None));
                }
                if !page.is_up_to_date() {
                    let text = "Your provider has changed where mail is delivered. New mail is queued. Open this page again.";
                    return Some((line(text), None));
                }
                if let Err(why) = page.session.renew().await {
                    return Some((line(&format!("New mail is queued. {why}")), None));
                }
                page.renewed = Instant::now();
                // Writing something is how the node notices a broken connection.
                return Some(("\n".to_owned(), Some(page)));
            }
            if let Some(queued) = page.queued().filter(|queued| page.shown != Some(*queued)) {
                let text = match queued {
                    0 => "No mail is queued. New mail is delivered at once.".to_owned(),
                    number => format!("{} still queued.", count_is(number, "message")),
                };
                page.shown = Some(queued);
                return Some((line(&text), Some(page)));
            }
        }
    })
    .fuse()
}

fn line(text: &str) -> String {
    let escaped = askama::filters::escape(text, askama::filters::Html)
        .map_or_else(|_| String::new(), |safe| safe.to_string());
    format!("<p class=\"step\">{escaped}</p>\n")
}
