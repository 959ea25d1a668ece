//! Updates of an open overview page, as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use futures::Stream;
use tokio::time::interval;

use crate::customer::overview;
use crate::customer::session::SignedIn;
use crate::domain_status::lookup::domain_of;
use crate::page::{Frame, Problem};
use crate::{Portal, until_stopping};

/// How often the state is checked for changes. A person would not notice a shorter time.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The keep-alive stops proxies from closing an idle connection, and lets the node notice a broken one.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(5);

pub(crate) async fn stream(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, Problem> {
    who.domain(&portal, &name)?;
    let ticks = interval(CHECK_EVERY);
    let begin = (portal, who, name, ticks, String::new());
    let events =
        futures::stream::unfold(begin, |(portal, who, name, mut ticks, shown)| async move {
            let mut stopping = portal.stopping.clone();
            loop {
                tokio::select! {
                    _ = ticks.tick() => {}
                    // The browser connects again, to another node.
                    () = until_stopping(&mut stopping) => return None,
                }
                // The session may have ended, and the account may have lost the domain.
                let now = holdfast_cluster::now();
                let key = portal.session_key().ok()?;
                let session = key.read(&portal.cluster, &who.session.text, now);
                let Ok(Some(session)) = session else {
                    return None;
                };
                let part = domain_of(&portal, &session.account.domains, &name).and_then(|record| {
                    let frame = Frame::new(&who, record.name.as_str(), "overview");
                    overview::parts(&portal, &frame, &record)
                });
                let Ok(part) = part else { return None };
                if part != shown {
                    // Do not rename the event: a page from an older node can be open during an upgrade.
                    let event = Event::default().event("picture").data(&part);
                    return Some((Ok(event), (portal, who, name, ticks, part)));
                }
            }
        });
    Ok(Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_EVERY)))
}
