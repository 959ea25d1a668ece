//! What all pages use: their frame, the page of an error, the style and the script.

pub(crate) mod brand;

use std::borrow::Cow;

use askama::Template;
use axum::extract::Request;
use axum::http::{Method, header};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Redirect, Response};
use holdfast_mail::Domain;
use holdfast_mail::address::to_unicode;
pub(super) use holdfast_mail::readable::{
    bytes, count, count_is, for_customers, grouped, span_in_words,
};
use holdfast_operations::provider::brand::{Brand, contact_link, name};

use crate::customer::navigation::{self, Tab};
use crate::customer::session::SignedIn;
use crate::web::FOR_EVER;
pub(super) use crate::web::text::{day, moment};
pub(super) use crate::web::{Problem, render, with_retry};

const STYLE: &str = concat!(include_str!("style.css"), include_str!("../inbox/mail.css"));
const SCRIPT: &str = concat!(include_str!("live.js"), include_str!("../inbox/mail.js"));

/// The frame around a page.
pub(super) struct Frame {
    /// The name of the account. Empty: the client is not signed in.
    pub(super) who: String,
    /// The page is for a person in an inbox, and `who` is the address.
    pub(super) is_inbox: bool,
    /// The inboxes that the browser has, each with its link. Empty: it has one at most.
    pub(super) inboxes: Vec<(String, String)>,
    /// Names the inbox in a link. Empty: it is the browser's first.
    pub(super) whose: String,
    /// The session's key for forms.
    pub(super) key: String,
    /// The domain that the page is about. Empty: none.
    pub(super) domain: String,
    /// The name of the open tab, as in `customer/navigation.rs`.
    pub(super) tab: &'static str,
    /// Changes with the style and the script.
    pub(super) version: String,
    pub(super) brand: Brand,
}

impl Frame {
    /// The domain with its international letters.
    pub(super) fn domain_name(&self) -> Cow<'_, str> {
        to_unicode(&self.domain)
    }

    /// The address of a page for the same person.
    pub(super) fn link(&self, path: impl AsRef<str>) -> String {
        with_parameter(path.as_ref(), "as", &self.whose)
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

    pub(super) fn of(who: &SignedIn, domain: &str, tab: &'static str) -> Self {
        Self {
            who: who.session.account.name.clone(),
            key: who.session.form_key.clone(),
            domain: domain.to_owned(),
            tab,
            ..Self::anonymous()
        }
    }

    pub(super) fn anonymous() -> Self {
        Self {
            who: String::new(),
            is_inbox: false,
            inboxes: Vec::new(),
            whose: String::new(),
            key: String::new(),
            domain: String::new(),
            tab: "",
            version: version(),
            brand: brand::current(),
        }
    }
}

/// An empty value adds nothing.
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
    /// The address to go on at, and its name.
    onward: (String, String),
    /// A form has led here, and the browser still has what was typed.
    is_of_form: bool,
}

/// The page of a problem.
pub(super) fn of_problem(problem: Problem) -> Response {
    of_problem_at(problem, "/", false)
}

/// A person with an inbox has no domains, and an account wants to stay in its domain.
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

fn of_problem_at(problem: Problem, path: &str, is_of_form: bool) -> Response {
    if matches!(problem, Problem::NotSignedIn) {
        return Redirect::to("/sign-in").into_response();
    }
    let page = ProblemPage {
        frame: Frame {
            is_inbox: path.starts_with("/inbox"),
            ..Frame::anonymous()
        },
        onward: onward(&problem, path),
        is_of_form,
        title: match problem {
            Problem::NotFound => "Page not found",
            Problem::Unable(_) => "Not possible now",
            _ => "That did not work",
        },
        text: for_customers(&problem.text()),
    };
    match page.render() {
        Ok(text) => with_retry((problem.status(), Html(text)).into_response()),
        Err(_) => problem.into_response(),
    }
}

/// Turns the [`Problem`] that a handler has answered into its page. Headers that were added to it stay.
pub(super) async fn show_problem(request: Request, next: Next) -> Response {
    let (path, is_of_form) = (
        request.uri().path().to_owned(),
        request.method() == Method::POST,
    );
    let mut response = next.run(request).await;
    let Some(problem) = response.extensions_mut().remove::<Problem>() else {
        return response;
    };
    let mut headers = std::mem::take(response.headers_mut());
    headers.remove(header::CONTENT_TYPE);
    headers.remove(header::CONTENT_LENGTH);
    let mut page = of_problem_at(problem, &path, is_of_form);
    page.headers_mut().extend(headers);
    page
}

pub(super) async fn not_found() -> Problem {
    Problem::NotFound
}

pub(super) async fn style() -> impl IntoResponse {
    (
        [
            (header::CONTENT_TYPE, "text/css; charset=utf-8"),
            (header::CACHE_CONTROL, FOR_EVER),
        ],
        STYLE,
    )
}

pub(super) async fn script() -> impl IntoResponse {
    (
        [
            (header::CONTENT_TYPE, "text/javascript; charset=utf-8"),
            (header::CACHE_CONTROL, FOR_EVER),
        ],
        SCRIPT,
    )
}
