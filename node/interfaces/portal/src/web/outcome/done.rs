//! The redirect after a form. Its confirmation travels in a cookie, which the next page deletes. So a reload or a
//! shared link shows nothing, and no link can make a page say anything.
//!
//! The cookie can hold a new secret. It has the protections of the session's cookie, and a much shorter life.

use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::web::{cookie, set_cookie};

/// With the prefix `__Host-`, no other host can set the cookie.
const COOKIE: &str = "__Host-holdfast-done";

/// The browser follows the redirect at once.
const COOKIE_TIME: Duration = Duration::from_secs(60);

/// A browser stores 4,096 bytes of a cookie, and Base64 adds a third.
const CONTENT_BYTES_MAX: usize = 2_900;

const REPLY_BYTES_MAX: usize = 1_000;

/// The answer to a form that was accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) struct Done {
    url: String,
    /// Empty: the page speaks for itself.
    pub(crate) text: String,
    pub(crate) is_warning: bool,
    pub(crate) reply: String,
    carried: String,
}

impl Done {
    pub(crate) fn at(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            text: String::new(),
            is_warning: false,
            reply: String::new(),
            carried: String::new(),
        }
    }

    /// `text` says what has happened, in the past tense, so that it stays true.
    pub(crate) fn saying(self, text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..self
        }
    }

    /// For a result that is not all that the user wanted.
    pub(crate) fn warning(self, text: impl Into<String>) -> Self {
        Self {
            is_warning: true,
            ..self.saying(text)
        }
    }

    /// Adds another server's own words, which the page shows folded.
    pub(crate) fn with_reply(self, reply: &str) -> Self {
        Self {
            reply: shortened(reply, REPLY_BYTES_MAX),
            ..self
        }
    }

    /// Gives the next page a short text to show once, such as a new token. It gets it from [`super::carried`].
    pub(crate) fn carrying(self, text: impl Into<String>) -> Self {
        Self {
            carried: text.into(),
            ..self
        }
    }

    pub(super) fn into_carried(self) -> Option<String> {
        Some(self.carried).filter(|text| !text.is_empty())
    }

    /// The confirmation for this request. A script that updates a page in another tab does not get it.
    pub(super) fn awaited_by(request: &Request) -> Option<Self> {
        let done = Self::decode(cookie(request.headers(), COOKIE)?)?;
        let purpose = request.headers().get("sec-fetch-dest");
        let is_for_reader = purpose.is_none_or(|it| it == "document");
        (is_for_reader && done.url == request.uri().path()).then_some(done)
    }

    fn encode(&self) -> String {
        let path = self.url.split(['?', '#']).next().unwrap_or_default();
        let taken = path.len() + self.reply.len() + self.carried.len();
        let text = shortened(&self.text, CONTENT_BYTES_MAX.saturating_sub(taken));
        let tone = if self.is_warning { "warning" } else { "" };
        let parts = [path, tone, &text, &self.reply, &self.carried];
        parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".")
    }

    fn decode(value: &str) -> Option<Self> {
        let mut parts = value.split('.');
        let mut next = || String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok();
        Some(Self {
            url: next()?,
            is_warning: !next()?.is_empty(),
            text: next()?,
            reply: next()?,
            carried: next()?,
        })
    }
}

impl IntoResponse for Done {
    fn into_response(self) -> Response {
        let redirect = Redirect::to(&self.url).into_response();
        if self.text.is_empty() && self.carried.is_empty() {
            return redirect;
        }
        (set_cookie(COOKIE, &self.encode(), COOKIE_TIME), redirect).into_response()
    }
}

fn shortened(text: &str, bytes: usize) -> String {
    if text.len() <= bytes {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(bytes)])
}

/// Deletes the cookie, unless the page was not shown and the user will reload it.
pub(super) fn forget(page: Response) -> Response {
    if !super::is_page(&page) {
        return page;
    }
    (set_cookie(COOKIE, "", Duration::ZERO), page).into_response()
}
