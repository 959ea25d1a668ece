//! What all pages use: their frame, their errors, and numbers as text.

use std::borrow::Cow;
use std::time::Duration;

use askama::Template;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use holdfast_ledger::KvError;
use holdfast_mail::Timestamp;
use holdfast_mail::address::to_unicode;
use holdfast_system::compute::Busy;

use crate::accounts::NotSignedIn;
pub(super) use crate::number_text::{count, count_is, grouped};
use crate::portal::request::SignedIn;

const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = include_str!("live.js");

/// For files whose address changes with their content.
const FOR_EVER: &str = "public, max-age=31536000, immutable";

/// The frame around a page.
pub(super) struct Frame {
    /// The name of the account. Empty: the client is not signed in.
    pub(super) who: String,
    /// The session's key for forms.
    pub(super) key: String,
    /// The domain that the page is about. Empty: none.
    pub(super) domain: String,
    /// The name of the open tab.
    pub(super) tab: &'static str,
    /// Changes with the style and the script.
    pub(super) version: String,
}

impl Frame {
    /// The domain with its international letters.
    pub(super) fn domain_name(&self) -> Cow<'_, str> {
        to_unicode(&self.domain)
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
            key: String::new(),
            domain: String::new(),
            tab: "",
            version: version(),
        }
    }
}

fn version() -> String {
    let hash = blake3::hash([STYLE, SCRIPT].concat().as_bytes());
    hash.to_hex().chars().take(12).collect()
}

pub(super) fn render(template: &impl Template) -> Result<Response, Problem> {
    let text = template
        .render()
        .map_err(|error| Problem::Unable(error.to_string()))?;
    Ok(Html(text).into_response())
}

#[derive(Template)]
#[template(path = "problem.html")]
struct ProblemPage {
    frame: Frame,
    title: &'static str,
    text: String,
}

/// Why a request has no normal answer.
#[derive(Debug)]
pub(super) enum Problem {
    NotSignedIn,
    NotFound,
    /// The form is from another site, or from a session that has ended.
    ForeignForm,
    /// The account makes too many changes.
    TooOften,
    /// The request's address has an invalid value.
    BadQuery(String),
    /// The change is not possible.
    Wrong(String),
    /// The request is correct, but cannot be served now.
    Unable(String),
}

impl From<KvError> for Problem {
    fn from(error: KvError) -> Self {
        tracing::error!("{error}");
        Self::Unable("this node cannot read its state".to_owned())
    }
}

impl From<Busy> for Problem {
    fn from(busy: Busy) -> Self {
        Self::Unable(busy.to_string())
    }
}

impl From<NotSignedIn> for Problem {
    fn from(error: NotSignedIn) -> Self {
        match error {
            NotSignedIn::Unable(why) => Self::Unable(why),
            NotSignedIn::TooOften => Self::TooOften,
            // The session is valid. The form also asks for the current password and code.
            NotSignedIn::Wrong => Self::Wrong(
                "the current password or code is wrong, or there were too many attempts. After too many attempts, wait \
                 15 minutes"
                    .to_owned(),
            ),
        }
    }
}

impl Problem {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::NotSignedIn => StatusCode::UNAUTHORIZED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::ForeignForm => StatusCode::FORBIDDEN,
            Self::TooOften => StatusCode::TOO_MANY_REQUESTS,
            Self::BadQuery(_) | Self::Wrong(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Unable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    pub(super) fn text(&self) -> String {
        match self {
            Self::NotSignedIn => "You are not signed in.".to_owned(),
            Self::NotFound => {
                "This address does not exist, or your account may not see it.".to_owned()
            }
            Self::ForeignForm => "Nothing was changed: the form has expired, or is from another site. Go back, reload \
                                  the page and try again."
                .to_owned(),
            Self::TooOften => {
                "Nothing was changed: there were too many requests. Wait a minute and try again."
                    .to_owned()
            }
            Self::BadQuery(why) => format!("{why}."),
            // Refusals of the ledger also say that nothing was changed.
            Self::Wrong(why) => {
                let why = why.replacen("; nothing was changed", "", 1);
                format!("Nothing was changed: {why}.")
            }
            Self::Unable(why) => {
                format!("This is not possible now: {why}. All mail is safe. Try again in a moment.")
            }
        }
    }
}

/// Adds when to try again.
pub(super) fn with_retry(mut response: Response) -> Response {
    let seconds = match response.status() {
        StatusCode::TOO_MANY_REQUESTS => "60",
        StatusCode::SERVICE_UNAVAILABLE => "5",
        _ => return response,
    };
    let headers = response.headers_mut();
    let retry_after = headers.entry(header::RETRY_AFTER);
    retry_after.or_insert(HeaderValue::from_static(seconds));
    response
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        if matches!(self, Self::NotSignedIn) {
            return Redirect::to("/sign-in").into_response();
        }
        let page = ProblemPage {
            frame: Frame::anonymous(),
            title: match self {
                Self::NotFound => "Page not found",
                Self::Unable(_) => "Not possible now",
                _ => "That did not work",
            },
            text: self.text(),
        };
        match page.render() {
            Ok(text) => with_retry((self.status(), Html(text)).into_response()),
            Err(_) => (self.status(), page.text).into_response(),
        }
    }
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

/// A time that a customer has typed, or a program has sent. Without an offset, it is in UTC.
pub(super) fn moment(text: &str) -> Result<Timestamp, String> {
    let in_utc = || {
        let time = text.parse::<jiff::civil::DateTime>().ok()?;
        jiff::tz::TimeZone::UTC.to_timestamp(time).ok()
    };
    let at = text.parse::<jiff::Timestamp>().ok().or_else(in_utc);
    let ms = at.and_then(|at| u64::try_from(at.as_millisecond()).ok());
    let wrong = || format!("{text:?} is not a time such as 2027-01-15T08:00:00Z");
    ms.map(Timestamp).ok_or_else(wrong)
}

/// `7 days`, `4 hours`: the time of a setting.
pub(super) fn duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 1.. if seconds.is_multiple_of(86_400) => count(seconds / 86_400, "day"),
        seconds @ 1.. if seconds.is_multiple_of(3600) => count(seconds / 3600, "hour"),
        _ => span(time),
    }
}

/// `2027-01-14`, in UTC.
pub(super) fn day(at: Timestamp) -> String {
    at.rfc3339().chars().take(10).collect()
}

/// `999 B`, `1.2 kB`, `41 MB`.
pub(super) fn bytes(number: u64) -> String {
    const UNITS: [&str; 5] = ["kB", "MB", "GB", "TB", "PB"];
    if number < 1000 {
        return format!("{number} B");
    }
    let mut value = number as f64 / 1000.0;
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    if value < 9.95 {
        format!("{value:.1} {}", UNITS[unit])
    } else {
        format!("{value:.0} {}", UNITS[unit])
    }
}

/// `2 h 14 min`: the two largest units.
pub(super) fn span(span: Duration) -> String {
    let seconds = span.as_secs();
    let units = [(86_400, "d"), (3600, "h"), (60, "min"), (1, "s")];
    let largest = units
        .iter()
        .position(|(size, _)| seconds >= *size)
        .unwrap_or(3);
    let (size, name) = units[largest];
    let whole = format!("{} {name}", seconds / size);
    match units.get(largest + 1) {
        Some((next, next_name)) if seconds % size / next > 0 && largest < 2 => {
            format!("{whole} {} {next_name}", seconds % size / next)
        }
        _ => whole,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_says_once_that_nothing_was_changed() {
        for (problem, text) in [
            (
                Problem::from(NotSignedIn::Wrong),
                "Nothing was changed: the current password or code is wrong, or there were too many attempts. After too \
                 many attempts, wait 15 minutes.",
            ),
            (
                Problem::from(NotSignedIn::TooOften),
                "Nothing was changed: there were too many requests. Wait a minute and try again.",
            ),
            (
                Problem::Wrong(
                    "there is no such plan; nothing was changed; see `plan list`".into(),
                ),
                "Nothing was changed: there is no such plan; see `plan list`.",
            ),
        ] {
            assert_eq!(problem.text(), text);
        }
    }

    #[test]
    fn a_time_is_read_as_a_browser_or_a_program_sends_it() {
        for text in [
            "2027-01-15T08:00",
            "2027-01-15T08:00:00Z",
            "2027-01-15T10:00:00+02:00",
        ] {
            assert_eq!(moment(text), Ok(Timestamp(1_800_000_000_000)), "{text}");
        }
        for text in [
            "",
            "1d",
            "1960-01-01T00:00:00Z",
            "2027-01-15T10:00:00 02:00",
        ] {
            assert!(moment(text).is_err(), "{text}");
        }
    }

    #[test]
    fn numbers_are_easy_to_read() {
        assert_eq!(count(1, "message"), "1 message");
        assert_eq!(count(0, "message"), "0 messages");
        assert_eq!(count(1_234_567, "message"), "1,234,567 messages");
        assert_eq!(count_is(1, "message"), "1 message is");
        assert_eq!(count_is(2, "message"), "2 messages are");
        assert_eq!(duration(Duration::from_secs(30 * 86_400)), "30 days");
        assert_eq!(duration(Duration::from_secs(3600)), "1 hour");
        assert_eq!(day(Timestamp(1_800_000_000_000)), "2027-01-15");
        for (number, text) in [
            (0, "0 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (9_960, "10 kB"),
            (41_000_000, "41 MB"),
            (999_600, "1.0 MB"),
            (u64::MAX, "18447 PB"),
        ] {
            assert_eq!(bytes(number), text);
        }
        for (seconds, text) in [
            (0, "0 s"),
            (59, "59 s"),
            (61, "1 min"),
            (8040, "2 h 14 min"),
            (7200, "2 h"),
            (180_000, "2 d 2 h"),
        ] {
            assert_eq!(span(Duration::from_secs(seconds)), text);
        }
    }
}
