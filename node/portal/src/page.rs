//! What all pages use: their frame, the page of an error, the style and the script.

use std::borrow::Cow;

use askama::Template;
use axum::http::header;
use axum::response::{Html, IntoResponse, Redirect, Response};
use holdfast_mail::address::to_unicode;
pub(super) use holdfast_mail::readable::{bytes, count, count_is, grouped, span_in_words};
use holdfast_operations::brand::{self, Brand};

use crate::navigation::{self, Tab};
use crate::request::SignedIn;
use crate::web::FOR_EVER;
pub(super) use crate::web::text::{day, moment};
pub(super) use crate::web::{Problem, render, with_retry};

const STYLE: &str = concat!(include_str!("style.css"), include_str!("mail.css"));
const SCRIPT: &str = concat!(include_str!("live.js"), include_str!("mail.js"));

/// The frame around a page.
pub(super) struct Frame {
    /// The name of the account. Empty: the client is not signed in.
    pub(super) who: String,
    /// The page is for a person in an inbox, and `who` is the address.
    pub(super) is_inbox: bool,
    /// The session's key for forms.
    pub(super) key: String,
    /// The domain that the page is about. Empty: none.
    pub(super) domain: String,
    /// The name of the open tab, as in `navigation.rs`.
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

    pub(super) fn provider(&self) -> &str {
        brand::name(&self.brand)
    }

    pub(super) fn contact_link(&self) -> Option<String> {
        brand::contact_link(&self.brand)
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
            key: String::new(),
            domain: String::new(),
            tab: "",
            version: version(),
            brand: super::brand::current(),
        }
    }
}

fn version() -> String {
    let hash = blake3::hash([STYLE, SCRIPT].concat().as_bytes());
    hash.to_hex().chars().take(12).collect()
}

#[derive(Template)]
#[template(path = "problem.html")]
struct ProblemPage {
    frame: Frame,
    title: &'static str,
    text: String,
}

/// The page of a problem.
pub(super) fn of_problem(problem: Problem) -> Response {
    if matches!(problem, Problem::NotSignedIn) {
        return Redirect::to("/sign-in").into_response();
    }
    let page = ProblemPage {
        frame: Frame::anonymous(),
        title: match problem {
            Problem::NotFound => "Page not found",
            Problem::Unable(_) => "Not possible now",
            _ => "That did not work",
        },
        text: problem.text(),
    };
    match page.render() {
        Ok(text) => with_retry((problem.status(), Html(text)).into_response()),
        Err(_) => problem.into_response(),
    }
}

/// Turns the [`Problem`] that a handler has answered into its page. Headers that were added to it stay.
pub(super) async fn show_problem(mut response: Response) -> Response {
    let Some(problem) = response.extensions_mut().remove::<Problem>() else {
        return response;
    };
    let mut headers = std::mem::take(response.headers_mut());
    headers.remove(header::CONTENT_TYPE);
    headers.remove(header::CONTENT_LENGTH);
    let mut page = of_problem(problem);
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
