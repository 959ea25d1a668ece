//! What the customers' pages and the inboxes share: the frame, the error page, the style and the script.

pub(crate) mod brand;

use std::borrow::Cow;

use askama::Template;
use axum::extract::Request;
use axum::http::{Method, header};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Redirect, Response};
use holdfast_mail::Domain;
use holdfast_mail::address::to_unicode;
pub(super) use holdfast_mail::readable::{bytes, count, count_is, grouped, span_in_words};
use holdfast_operations::provider::brand::{Brand, contact_link, name};

use crate::customer::navigation::{self, Tab};
use crate::customer::session::SignedIn;
use crate::web::FOR_EVER;
pub(super) use crate::web::time::moment;
pub(super) use crate::web::{Problem, html, render, with_retry};

const STYLE: &str = concat!(
    include_str!("style.css"),
    include_str!("../inbox/mail.css"),
    include_str!("../domain_status/protection/protection.css"),
    include_str!("../web/chart/chart.css")
);
const SCRIPT: &str = concat!(
    include_str!("../web/time/time.js"),
    include_str!("../web/outcome/outcome.js"),
    include_str!("../web/update.js"),
    include_str!("live.js"),
    include_str!("../inbox/mail.js"),
    include_str!("../inbox/drafts.js")
);

const MESSAGE_NOT_SHOWN: &str = "This inbox does not show this message now. It may be no longer kept, or your \
                                 administrator may have put it on hold. Mail on hold returns when it is released.";

/// The header, navigation and footer around a page.
#[derive(Default)]
pub(super) struct Frame {
    /// The name of the account. Empty: the client is not signed in.
    pub(super) who: String,
    /// The page is for a person in an inbox, and `who` is the address.
    pub(super) is_inbox: bool,
    /// The address and link of each inbox to which the browser is signed in. Empty: there is at most one.
    pub(super) inboxes: Vec<(String, String)>,
    /// The parameter `as` for links. Empty: the inbox is the browser's first.
    pub(super) as_inbox: String,
    /// The session's CSRF token, which each form posts.
    pub(super) key: String,
    /// The domain that the page is about. Empty: none.
    pub(super) domain: String,
    /// The name of the open tab, as in `customer/navigation.rs`.
    pub(super) tab: &'static str,
    /// A hash of style and script. It is part of their URLs, so browsers can cache them for ever.
    pub(super) version: String,
    pub(super) brand: Brand,
}

impl Frame {
    /// The domain in Unicode.
    pub(super) fn domain_name(&self) -> Cow<'_, str> {
        to_unicode(&self.domain)
    }

    /// A link to `path` that stays in the same inbox.
    pub(super) fn link(&self, path: impl AsRef<str>) -> String {
        with_parameter(path.as_ref(), "as", &self.as_inbox)
    }

    pub(super) fn provider(&self) -> &str {
        name(&self.brand)
    }

    pub(super) fn contact_link(&self) -> Option<String> {
        contact_link(&self.brand)
    }

    pub(super) fn main_tabs(&self) -> &'static [Tab] {
        navigation::MAIN_TABS
    }

    pub(super) fn settings_tabs(&self) -> &'static [(&'static str, &'static [Tab])] {
        navigation::SETTINGS_TABS
    }

    /// The open tab, if it is on the second level.
    pub(super) fn settings_tab(&self) -> Option<&'static Tab> {
        navigation::settings_tab(self.tab)
    }

    pub(super) fn new(who: &SignedIn, domain: &str, tab: &'static str) -> Self {
        Self {
            who: who.session.account.name.clone(),
            key: who.session.form_key.clone(),
            domain: domain.to_owned(),
            tab,
            ..Self::anonymous()
        }
    }

    pub(crate) fn of_inbox_sign_in() -> Self {
        Self {
            is_inbox: true,
            ..Self::anonymous()
        }
    }

    pub(super) fn anonymous() -> Self {
        Self {
            version: version(),
            brand: brand::current(),
            ..Self::default()
        }
    }
}

/// Appends a query parameter, unless its value is empty.
pub(super) fn with_parameter(path: &str, name: &str, value: &str) -> String {
    if value.is_empty() {
        return path.to_owned();
    }
    let value = String::from_iter(url::form_urlencoded::byte_serialize(value.as_bytes()));
    format!(
        "{path}{}{name}={value}",
        if path.contains('?') { '&' } else { '?' }
    )
}

fn version() -> String {
    let hash = blake3::hash([STYLE, SCRIPT].concat().as_bytes());
    hash.to_hex().chars().take(12).collect()
}

#[derive(Template)]
#[template(path = "page/problem.html")]
struct ProblemPage {
    frame: Frame,
    title: &'static str,
    text: String,
    /// The path and text of the link that leads away from the error.
    onward: (String, String),
    /// A form has led here, and the browser still has what was typed.
    is_of_form: bool,
    /// The page that signs out. It works even when no other does.
    sign_out: Option<&'static str>,
}

pub(super) fn of_problem(problem: Problem) -> Response {
    of_problem_at(problem, "/", false, false)
}

/// The link on an error page: back to the inbox, to the domain, or to the list of domains.
fn onward(problem: &Problem, path: &str) -> (String, String) {
    let mut steps = path.split('/').skip(1);
    match (
        steps.next(),
        steps.next().and_then(|it| Domain::parse(it).ok()),
    ) {
        (Some("inbox"), _) => ("/inbox".to_owned(), "Your inbox".to_owned()),
        (Some("d"), Some(domain)) if !matches!(problem, Problem::NotFound) => {
            (format!("/d/{domain}"), "Overview".to_owned())
        }
        _ => ("/".to_owned(), "Your domains".to_owned()),
    }
}

fn of_problem_at(problem: Problem, path: &str, is_of_form: bool, has_cookie: bool) -> Response {
    if matches!(problem, Problem::NotSignedIn) {
        return Redirect::to("/sign-in").into_response();
    }
    let is_inbox = path.starts_with("/inbox");
    let sign_out = if is_inbox {
        "/inbox/leave"
    } else {
        "/sign-out"
    };
    let page = ProblemPage {
        frame: Frame {
            is_inbox,
            ..Frame::anonymous()
        },
        onward: onward(&problem, path),
        is_of_form,
        sign_out: (has_cookie && matches!(problem, Problem::Unable(_))).then_some(sign_out),
        title: match problem {
            Problem::NotFound => "Page not found",
            Problem::Unable(_) => "Not possible now",
            _ => "That did not work",
        },
        text: match problem {
            // The sentence is the same for every id, so it reveals nothing about another inbox.
            Problem::NotFound if path.starts_with("/inbox/mail/") => MESSAGE_NOT_SHOWN.to_owned(),
            _ => problem.text(),
        },
    };
    match html(&page) {
        Ok(text) => with_retry((problem.status(), Html(text)).into_response()),
        Err(_) => problem.into_response(),
    }
}

/// Middleware that renders a handler's [`Problem`] as an error page. It keeps the response's other headers.
pub(super) async fn show_problem(request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let is_of_form = request.method() == Method::POST;
    let has_cookie = request.headers().contains_key(header::COOKIE);
    let mut response = next.run(request).await;
    let Some(problem) = response.extensions_mut().remove::<Problem>() else {
        return response;
    };
    let mut headers = std::mem::take(response.headers_mut());
    headers.remove(header::CONTENT_TYPE);
    headers.remove(header::CONTENT_LENGTH);
    let mut page = of_problem_at(problem, &path, is_of_form, has_cookie);
    page.headers_mut().extend(headers);
    page
}

pub(super) async fn not_found() -> Problem {
    Problem::NotFound
}

pub(super) async fn style() -> impl IntoResponse {
    cached_file("text/css; charset=utf-8", STYLE)
}

pub(super) async fn script() -> impl IntoResponse {
    cached_file("text/javascript; charset=utf-8", SCRIPT)
}

fn cached_file(media_type: &str, content: impl IntoResponse) -> Response {
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (header::CACHE_CONTROL, FOR_EVER),
    ];
    (headers, content).into_response()
}
