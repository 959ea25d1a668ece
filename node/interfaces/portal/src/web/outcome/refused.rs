//! Shows a form again after an error. The router renders the form's page as for a GET, so no handler needs code for it.

use std::sync::{Arc, OnceLock};

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};

use super::refill::{PAGE_FIELD, PostedForm};
use super::{OUTCOME, Outcome, call, is_page, parent};
use crate::web::{Fields, Problem, with_retry};

/// A longer page is not refilled. The user gets the error alone, and the browser's Back has what was typed.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// The headers of the error that also apply to the page that shows it.
const KEPT_HEADERS: [header::HeaderName; 2] = [header::SET_COOKIE, header::RETRY_AFTER];

/// The answer to a form that was not accepted. As an extension, it marks a site's own error page.
#[derive(Clone, Debug)]
pub(crate) struct Refused {
    status: StatusCode,
    text: String,
}

impl Refused {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { status, text }
    }

    fn from_response(response: &Response) -> Option<Self> {
        if let Some(refused) = response.extensions().get::<Self>() {
            return Some(refused.clone());
        }
        let problem = response.extensions().get::<Problem>()?;
        let text = match problem {
            Problem::NotSignedIn => return None,
            Problem::NotFound => {
                "Nothing was changed: what the page showed no longer exists.".to_owned()
            }
            Problem::ForeignForm => {
                "Nothing was changed: the page was from an earlier sign-in. Please try again."
                    .to_owned()
            }
            other => other.text(),
        };
        Some(Self::new(problem.status(), text))
    }
}

/// If the form's page cannot be shown, the site's error page has the text.
impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let problem = Problem::Unfinished(self.status, self.text.clone());
        (Extension(self), problem).into_response()
    }
}

/// Takes a refused form from its route to [`answer_post`], past the layers that turn the error into a page.
#[derive(Clone, Default)]
pub(super) struct RefusalSlot(Arc<OnceLock<(Refused, Fields)>>);

impl RefusalSlot {
    pub(super) fn note(&self, response: &Response, typed: Fields) {
        if let Some(refused) = Refused::from_response(response) {
            self.0.get_or_init(|| (refused, typed));
        }
    }
}

/// Marks the request for a page that shows a refused form again.
pub(super) struct Repetition(PostedForm);

impl Repetition {
    pub(super) async fn refill(&self, response: Response) -> Result<Response, Problem> {
        if !is_page(&response) {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let html = to_bytes(body, PAGE_BYTES_MAX).await;
        let html = html.map_err(Problem::unable)?;
        let html = self.0.refill(&String::from_utf8_lossy(&html));
        head.headers.remove(header::CONTENT_LENGTH);
        let html = html.ok_or(Problem::NotFound)?;
        Ok(Response::from_parts(head, html.into()))
    }
}

pub(super) async fn answer_post(router: Router, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let slot = RefusalSlot::default();
    let mut request = Request::from_parts(head.clone(), body);
    request.extensions_mut().insert(slot.clone());
    let error = call(router.clone(), request).await;
    let Some((refused, typed)) = slot.0.get() else {
        return error;
    };
    // Without this header, a form with a wrong CSRF token may be another site's, which must not fill in ours.
    if refused.status == StatusCode::FORBIDDEN && !head.headers.contains_key("sec-fetch-site") {
        return error;
    }
    for url in possible_pages(&head, typed) {
        let page = request_page(router.clone(), &head, url, refused, typed).await;
        if is_page(&page) {
            return in_place_of(error, refused.status, page);
        }
        if !page.status().is_client_error() {
            break;
        }
    }
    error
}

/// The URL that the form came from, and its parent in case that page is gone or the URL only accepts forms.
fn possible_pages(head: &Parts, typed: &Fields) -> Vec<Uri> {
    let named = typed.get(PAGE_FIELD).parse::<Uri>().ok();
    let named = named.filter(|url| url.authority().is_none());
    let url = named
        .or_else(|| referrer(head))
        .unwrap_or_else(|| head.uri.clone());
    let above = parent(url.path()).parse().ok();
    [url].into_iter().chain(above).collect()
}

/// The path and query of the referring page, if it is on this site.
fn referrer(head: &Parts) -> Option<Uri> {
    let url = Uri::try_from(head.headers.get(header::REFERER)?.as_bytes()).ok()?;
    let is_own = head.headers.get(header::HOST)? == url.authority()?.as_str();
    let rest = url.path_and_query().filter(|_| is_own)?;
    Some(rest.clone().into())
}

async fn request_page(
    router: Router,
    post: &Parts,
    url: Uri,
    refused: &Refused,
    typed: &Fields,
) -> Response {
    let form = PostedForm {
        action: post.uri.path().to_owned(),
        page: url.to_string(),
        fields: typed.clone(),
    };
    let outcome = Outcome::Refused {
        text: refused.text.clone(),
        page: url.to_string(),
    };
    let mut head = post.clone();
    (head.method, head.uri) = (Method::GET, url);
    head.headers.remove(header::CONTENT_LENGTH);
    head.extensions.insert(Arc::new(Repetition(form)));
    let request = Request::from_parts(head, Body::empty());
    OUTCOME.scope(outcome, call(router, request)).await
}

fn in_place_of(error: Response, status: StatusCode, mut page: Response) -> Response {
    *page.status_mut() = status;
    for name in KEPT_HEADERS {
        for value in error.headers().get_all(&name) {
            page.headers_mut().append(&name, value.clone());
        }
    }
    with_retry(page)
}
