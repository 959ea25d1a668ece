//! What follows a form, on all sites. A handler of a POST ends in one of three ways:
//!
//! | it returns | the browser gets |
//! |---|---|
//! | [`Done`], or a plain redirect | the next page, with the confirmation shown once |
//! | an error, or [`Refused`] | the form's page again, with the error and with what was typed |
//! | [`Shown`] | a page that is harmless to repeat, such as a question |
//!
//! Any other page in answer to a POST is an error, because a reload would repeat the change. No node keeps any state
//! for this. `templates/outcome.html` shows the confirmation or the error.

mod done;
mod refill;
mod refused;
mod shown;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use tower::ServiceExt;

use super::{Fields, Problem};
pub(crate) use done::Done;
pub(crate) use refused::Refused;
use refused::{RefusalSlot, Repetition};
pub(crate) use shown::Shown;

tokio::task_local! {
    static OUTCOME: Outcome;
}

/// What a page says about the form that has led to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done(Done),
    Refused {
        text: String,
        /// The URL of the page, which may differ from the one that the form was posted to.
        page: String,
    },
}

/// The outcome for the page that is being rendered.
pub(crate) fn current() -> Option<Outcome> {
    OUTCOME.try_with(Clone::clone).ok()
}

/// What the form that has led to this page gave to [`Done::carrying`].
pub(crate) fn carried() -> Option<String> {
    match current()? {
        Outcome::Done(done) => done.into_carried(),
        Outcome::Refused { .. } => None,
    }
}

/// Answers a request with a site's router.
pub(super) async fn answer(router: Router, request: Request) -> Response {
    if request.uri().path().starts_with("/api/") {
        return call(router, request).await;
    }
    match *request.method() {
        Method::GET => answer_get(router, request).await,
        Method::POST => refused::answer_post(router, request).await,
        _ => call(router, request).await,
    }
}

async fn answer_get(router: Router, request: Request) -> Response {
    if let Some(done) = Done::awaited_by(&request) {
        let page = OUTCOME.scope(Outcome::Done(done), call(router, request));
        return done::forget(page.await);
    }
    let above = parent(request.uri().path()).to_owned();
    let response = call(router, request).await;
    // The browser's history has the URLs that forms were posted to, and not each of them is a page.
    if response.status() == StatusCode::METHOD_NOT_ALLOWED {
        return super::with_headers(Redirect::to(&above).into_response()).await;
    }
    response
}

async fn call(router: Router, request: Request) -> Response {
    let Ok(response) = router.oneshot(request).await;
    response
}

fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        // A browser takes `//name` for another site.
        Some((above, _)) if !above.is_empty() && !above.starts_with("//") => above,
        _ => "/",
    }
}

fn is_page(response: &Response) -> bool {
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_html = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    is_html && response.status().is_success()
}

/// The middleware of each route. It runs within the route's limits, and so does the work on a page that it refills.
pub(super) async fn enforce(request: Request, next: Next) -> Result<Response, Problem> {
    if let Some(repetition) = request.extensions().get::<Arc<Repetition>>().cloned() {
        return repetition.refill(next.run(request).await).await;
    }
    if request.method() != Method::POST {
        return Ok(next.run(request).await);
    }
    let slot = request.extensions().get::<RefusalSlot>().cloned();
    let typed = request.extensions().get().and_then(Fields::texts);
    let response = next.run(request).await;
    shown::check(&response)?;
    if let (Some(slot), Some(typed)) = (slot, typed) {
        slot.note(&response, typed);
    }
    Ok(response)
}

#[cfg(test)]
mod tests;
