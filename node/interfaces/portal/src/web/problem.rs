//! The errors of requests. Each site shows them in its own frame.

use askama::Template;
use axum::Extension;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use holdfast_cluster::membership::Behind;
use holdfast_decoder::Failed;
use holdfast_ledger::{KvError, Refusal};
use holdfast_operations::accounts::NotSignedIn;
use holdfast_operations::mail_action::ActionError;
use holdfast_operations::{Error, Fix, Kind};
use holdfast_system::compute::Busy;

#[derive(Clone, Debug)]
pub(crate) enum Problem {
    NotSignedIn,
    NotFound,
    /// The form is from another site, or from a session that has ended.
    ForeignForm,
    /// A rate limit is reached.
    TooOften,
    /// The request's URL has an invalid value.
    BadQuery(String),
    /// The change is not possible. The text is shown after "Nothing was changed: ", so it should not repeat that.
    Wrong(String),
    /// The request is correct, but cannot be served now.
    Unable(String),
    /// A status and the whole text, for example for an action that has changed only a part of the mail.
    Unfinished(StatusCode, String),
}

impl From<KvError> for Problem {
    fn from(error: KvError) -> Self {
        tracing::error!("{error}");
        Self::Unable("this server cannot read its state".to_owned())
    }
}

impl From<Behind> for Problem {
    fn from(behind: Behind) -> Self {
        Self::Unable(behind.to_string())
    }
}

impl From<Busy> for Problem {
    fn from(busy: Busy) -> Self {
        Self::Unable(busy.to_string())
    }
}

impl From<Failed> for Problem {
    fn from(failed: Failed) -> Self {
        match failed {
            Failed::TooCostly => Self::Wrong("it takes too much memory or time to read".to_owned()),
            Failed::Busy => Self::Unable(failed.to_string()),
            Failed::Broken(error) => {
                tracing::error!("a decoder process has failed: {error}");
                Self::Unable("this server cannot decode it".to_owned())
            }
        }
    }
}

impl From<NotSignedIn> for Problem {
    fn from(error: NotSignedIn) -> Self {
        match error {
            NotSignedIn::Unable(why) => Self::unavailable(why),
            NotSignedIn::TooOften => Self::TooOften,
            // The session is valid. The form also asks for the current password and code.
            NotSignedIn::Wrong => Self::Wrong(
                "the current password or code is wrong, the code was used before, or there were too many attempts. \
                 After too many attempts, wait 15 minutes"
                    .to_owned(),
            ),
        }
    }
}

/// For the portal's pages and the customers' API.
impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match (error.kind, error.reason) {
            (_, Some(Refusal::UnknownTarget | Refusal::UnknownAccount)) => Self::NotFound,
            (
                Kind::Wrong
                | Kind::NotFound
                | Kind::Exists
                | Kind::Conflict
                | Kind::NotFetched
                | Kind::TooOften,
                _,
            ) => Self::Wrong(text_for_customers(&error)),
            (Kind::Unavailable | Kind::InDoubt | Kind::Unfinished | Kind::Broken, _) => {
                Self::Unable(error.for_customers().to_owned())
            }
            (Kind::Unreadable, _) => KvError(error.why).into(),
        }
    }
}

impl From<ActionError> for Problem {
    fn from(error: ActionError) -> Self {
        let changed = error.changed_in_words();
        let cause = Self::from(error.cause);
        match (changed, &cause) {
            (Some(changed), Self::Wrong(why) | Self::Unable(why)) => {
                let text = format!(
                    "Only a part is done: {changed}, because {why}. Repeat the action to finish it."
                );
                Self::Unfinished(cause.status(), text)
            }
            _ => cause,
        }
    }
}

fn text_for_customers(error: &Error) -> String {
    let fix = match (&error.fix, error.reason) {
        (Some(Fix::Advice(fix)), _) => fix,
        (Some(Fix::AllowPrivate), _) => "only your provider can allow that",
        (_, Some(Refusal::AccountLocked)) => "wait, or ask your provider to unlock it",
        (_, Some(Refusal::TooManyRecipients)) => {
            "accept mail for all recipients instead, or validate recipients by asking your server"
        }
        _ => return error.for_customers().to_owned(),
    };
    format!("{}; {fix}", error.for_customers())
}

/// Plain text. A site finds the problem in the response's extensions, and shows it in its own frame instead.
impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = self.status();
        let text = self.text();
        with_retry((status, Extension(self), text).into_response())
    }
}

impl Problem {
    pub(crate) fn damaged_form() -> Self {
        Self::Wrong("the form is incomplete or damaged".to_owned())
    }

    pub(crate) fn stale_page() -> Self {
        Self::Wrong("the page was out of date. Check it, and try again".to_owned())
    }

    pub(super) fn busy() -> Self {
        Self::Unable("many large requests are being answered at the moment".to_owned())
    }

    /// For a reason in the operators' words. Only the log has it.
    pub(crate) fn unavailable(why: impl std::fmt::Display) -> Self {
        Error::unavailable(why.to_string())
            .with(Fix::TryAgain)
            .into()
    }

    pub(crate) fn unable(error: impl std::fmt::Display) -> Self {
        Self::Unable(error.to_string())
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::NotSignedIn => StatusCode::UNAUTHORIZED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::ForeignForm => StatusCode::FORBIDDEN,
            Self::TooOften => StatusCode::TOO_MANY_REQUESTS,
            Self::BadQuery(_) | Self::Wrong(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Unable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unfinished(status, _) => *status,
        }
    }

    pub(crate) fn text(&self) -> String {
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
            Self::Unfinished(_, text) => text.clone(),
            Self::Wrong(why) => format!("Nothing was changed: {why}."),
            Self::Unable(why) => {
                format!("This is not possible now: {why}. All mail is safe. Try again in a moment.")
            }
        }
    }
}

/// Adds `Retry-After` to a 429 or 503.
pub(crate) fn with_retry(mut response: Response) -> Response {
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

pub(crate) fn render(template: &impl Template) -> Result<Response, Problem> {
    Ok(Html(html(template)?).into_response())
}

/// A page, or a part of one.
pub(crate) fn html(template: &impl Template) -> Result<String, Problem> {
    template.render().map_err(Problem::unable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_that_stops_says_how_much_it_has_changed() {
        let busy = Error::unavailable("n2 is not the leader").with(Fix::TryAgain);
        for (cause, status) in [(busy, 503), (Refusal::PurgeFirst.into(), 422)] {
            let problem = Problem::from(ActionError { changed: 12, cause });
            let text = problem.text();
            assert_eq!(problem.status(), status);
            assert!(text.contains("at least 12 messages"), "{text}");
            assert!(!text.contains("Nothing") && !text.contains("n2"), "{text}");
        }
    }

    #[test]
    fn an_error_says_once_that_nothing_was_changed() {
        for (problem, text) in [
            (
                Problem::from(NotSignedIn::Wrong),
                "Nothing was changed: the current password or code is wrong, the code was used before, or there were too \
                 many attempts. After too many attempts, wait 15 minutes.",
            ),
            (
                Problem::from(NotSignedIn::TooOften),
                "Nothing was changed: there were too many requests. Wait a minute and try again.",
            ),
            (
                Problem::from(Error::from(Refusal::TooManyTargets)),
                "Nothing was changed: the list of targets is full (10); remove one first.",
            ),
        ] {
            assert_eq!(problem.text(), text);
        }
    }
}
