//! What all pages use: their frame, the page of an error, the style and the script.

use std::sync::LazyLock;
use std::time::Duration;

use askama::Template;
use axum::Extension;
use axum::http::{StatusCode, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use holdfast_cluster::now;
use holdfast_ledger::{KvError, Role};
use holdfast_mail::own_sentences::without_error_numbers;
use holdfast_mail::readable::span_in_words;
use holdfast_mail::{Advised, Timestamp};
use holdfast_operations::{Error, Kind};
use holdfast_reports::plain;

use super::session::SignedIn;
use crate::web::{self, FOR_EVER, Problem, Refused, time, with_retry};

const STYLE: &str = concat!(
    include_str!("console.css"),
    include_str!("../domain_status/protection/protection.css"),
    include_str!("../web/chart/chart.css")
);
const SCRIPT: &str = concat!(
    include_str!("../web/time/time.js"),
    include_str!("../web/outcome/outcome.js"),
    include_str!("../web/update.js"),
    include_str!("console.js")
);

/// The URL path of each section of the console, its name, and the SVG path of its icon.
pub(super) const SECTIONS: [(&str, &str, &str); 8] = [
    (
        "/",
        "Overview",
        "M4 4h7v7H4zM14 4h6v4h-6zM14 11h6v9h-6zM4 14h7v6H4z",
    ),
    ("/problems", "Problems", "M12 4 3 20h18zM12 10v4M12 17v.2"),
    (
        "/domains",
        "Domains",
        "M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0h18M12 3c-5 5-5 13 0 18 5-5 5-13 0-18",
    ),
    (
        "/trace",
        "Trace",
        "M4 10.5a6.5 6.5 0 1 0 13 0 6.5 6.5 0 1 0-13 0M15.5 15.5 20 20",
    ),
    (
        "/senders",
        "Senders",
        "M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0M5.6 5.6l12.8 12.8",
    ),
    (
        "/accounts",
        "Accounts",
        "M8 8a4 4 0 1 0 8 0 4 4 0 1 0-8 0M4 21c1-8 15-8 16 0",
    ),
    ("/drills", "Drills", "M3 12h4l3-7 4 14 3-7h4"),
    (
        "/runbooks",
        "Runbooks",
        "M6 3h13v18H6zM10 8h5M10 12h5M4 7h2M4 17h2",
    ),
];

pub(super) type Answer = Result<Response, Refusal>;

/// The frame around the pages of a signed-in operator.
pub(super) struct Frame {
    pub(super) who: String,
    pub(super) may_operate: bool,
    pub(super) may_act: bool,
    pub(super) has_issuer: bool,
    pub(super) role: &'static str,
    /// The session's CSRF token.
    pub(super) key: String,
    /// The node that answers.
    pub(super) node: String,
    /// When the page was made.
    pub(super) at: time::Time,
    /// The URL path of the page's entry in [`SECTIONS`].
    pub(super) section: &'static str,
}

impl Frame {
    pub(super) fn new(who: &SignedIn, section: &'static str) -> Self {
        Self {
            who: who.session.account.name.clone(),
            may_operate: who.may_operate().is_ok(),
            may_act: who.may_act().is_ok(),
            has_issuer: who.has_issuer,
            role: match who.session.account.role {
                Some(Role::Admin) => "Admin",
                Some(Role::Operator) => "Operator",
                Some(Role::Viewer) | None => "Viewer",
            },
            key: who.session.form_key.clone(),
            node: who.node.clone(),
            at: time::clock(now()),
            section,
        }
    }
}

/// A hash of the style and the script for their URLs, so that browsers may cache both for ever.
pub(super) fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        let hash = blake3::hash([STYLE, SCRIPT].concat().as_bytes());
        hash.to_hex().chars().take(12).collect()
    });
    &VERSION
}

pub(super) fn render(template: &impl Template) -> Answer {
    Ok(web::render(template)?)
}

/// An error page.
#[derive(Debug, Template)]
#[template(path = "console/refusal.html")]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    /// The reason and, if there is one, the fix.
    pub(super) lines: Vec<String>,
    /// The request has no session. A wrong password has the same status.
    needs_sign_in: bool,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, text: impl Into<Advised>) -> Self {
        let Advised { why, fix } = text.into();
        let lines = [why].iter().chain(&fix).map(|it| sentence(it)).collect();
        Self {
            status,
            lines,
            needs_sign_in: false,
        }
    }

    pub(super) fn text(&self) -> String {
        self.lines.join(" ")
    }

    fn title(&self) -> &'static str {
        match self.status {
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::FORBIDDEN => "Not allowed",
            StatusCode::SERVICE_UNAVAILABLE => "Not possible now",
            _ => "That did not work",
        }
    }
}

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Self {
        Self {
            needs_sign_in: matches!(problem, Problem::NotSignedIn),
            ..Self::new(problem.status(), problem.text())
        }
    }
}

impl From<KvError> for Refusal {
    fn from(error: KvError) -> Self {
        Problem::from(error).into()
    }
}

/// The fix may name a command: the console has few forms, and its users also have the command line.
impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        let code = match error.kind {
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Wrong => StatusCode::UNPROCESSABLE_ENTITY,
            Kind::Conflict | Kind::NotFetched => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        let text = match error.reason {
            Some(holdfast_ledger::Refusal::DrillUnderWay) => {
                Advised::new(error.why, "wait for its end, or stop it under Drills")
            }
            _ => error.for_operators(),
        };
        Self::new(code, text)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        if self.needs_sign_in {
            return Redirect::to("/sign-in").into_response();
        }
        let page = match web::html(&self) {
            Ok(text) => with_retry((self.status, Html(text)).into_response()),
            Err(_) => (self.status, self.text()).into_response(),
        };
        (Extension(Refused::new(self.status, self.text())), page).into_response()
    }
}

pub(super) async fn not_found(_who: SignedIn) -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, "The console has no such page.")
}

pub(super) async fn style() -> impl IntoResponse {
    let kind = (header::CONTENT_TYPE, "text/css; charset=utf-8");
    ([kind, (header::CACHE_CONTROL, FOR_EVER)], STYLE)
}

pub(super) async fn script() -> impl IntoResponse {
    let kind = (header::CONTENT_TYPE, "text/javascript; charset=utf-8");
    ([kind, (header::CACHE_CONTROL, FOR_EVER)], SCRIPT)
}

/// `2 h 14 min`: the time since then.
pub(super) fn age(ms: u64) -> String {
    span_in_words(now().since(Timestamp(ms)))
}

pub(super) fn lasting(ms: u64) -> String {
    span_in_words(Duration::from_millis(ms))
}

/// Turns an identifier such as `lost_recipients` into `Lost recipients`.
pub(super) fn label(word: &str) -> String {
    capital(&word.replace(['_', '-'], " "))
}

pub(super) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|it| it.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

/// Adds a capital letter and a full stop. A first word that looks like a name, such as `n2`, stays as it is.
pub(super) fn sentence(text: &str) -> String {
    let first = text.split([' ', ':', ',']).next().unwrap_or_default();
    let text = if first.bytes().all(|letter| letter.is_ascii_alphabetic()) {
        capital(text)
    } else {
        text.to_owned()
    };
    format!("{}.", plain_words(text.trim_end_matches('.')))
}

/// A text that may quote an error of the system, for a place outside the technical details.
pub(super) fn plain_words(text: &str) -> String {
    plain(&without_error_numbers(text))
}

/// Percent-encodes a value for a URL.
pub(super) fn encoded(value: &str) -> String {
    let byte = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    value.bytes().map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_of_an_operation_is_a_sentence_of_its_own() {
        let refusal = Refusal::from(Error::conflict("n2 is drained").operator_fix("repair it"));
        assert_eq!(refusal.status, StatusCode::CONFLICT);
        assert_eq!(refusal.lines, ["n2 is drained.", "Repair it."]);
    }

    #[test]
    fn a_value_cannot_leave_its_place_in_an_address() {
        assert_eq!(encoded("a.b&c=ü #"), "a.b%26c%3D%C3%BC%20%23");
    }
}
