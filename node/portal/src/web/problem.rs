//! Why a request has no normal answer. Each site shows it in its own frame.

use askama::Template;
use axum::Extension;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use holdfast_cluster::membership::Behind;
use holdfast_ledger::{KvError, Refusal};
use holdfast_system::compute::Busy;

use crate::accounts::NotSignedIn;
use crate::domains::recipients::NotChanged;
use crate::mail_action;
use crate::notices::targets;
use crate::pickup::receive_session::NotThere;
use crate::self_service;

/// Why a request has no normal answer.
#[derive(Clone, Debug)]
pub enum Problem {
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

impl From<mail_action::Error> for Problem {
    fn from(error: mail_action::Error) -> Self {
        use mail_action::Error;
        match error {
            Error::NeedsUpgrade => Self::Wrong(
                "finished mail is kept when your operator has finished the upgrade of this service"
                    .to_owned(),
            ),
            Error::WrongState(_) | Error::Refused(_) => Self::Wrong(error.to_string()),
            Error::Propose(error) => Self::Unable(error.to_string()),
            Error::Unreadable(error) => error.into(),
        }
    }
}

impl From<targets::Error> for Problem {
    fn from(error: targets::Error) -> Self {
        use targets::Error;
        match error {
            Error::Refused(Refusal::UnknownTarget) => Self::NotFound,
            Error::Wrong(_) | Error::Refused(_) => Self::Wrong(error.to_string()),
            Error::Propose(error) => Self::Unable(error.to_string()),
            Error::Unreadable(error) => error.into(),
        }
    }
}

impl From<self_service::Error> for Problem {
    fn from(error: self_service::Error) -> Self {
        use self_service::Error;
        match error {
            Error::Refused(Refusal::UnknownAccount) => Self::NotFound,
            Error::Wrong(_) | Error::Refused(_) => Self::Wrong(error.to_string()),
            Error::Propose(error) => Self::Unable(error.to_string()),
            Error::Unreadable(error) => error.into(),
        }
    }
}

impl From<NotThere> for Problem {
    fn from(why: NotThere) -> Self {
        match why {
            NotThere::Refused(refusal) => Self::Wrong(refusal.to_string()),
            NotThere::Unable(why) => Self::Unable(why),
        }
    }
}

impl From<NotChanged> for Problem {
    fn from(why: NotChanged) -> Self {
        match why {
            NotChanged::Propose(error) => Self::Unable(error.to_string()),
            NotChanged::Refused(_) | NotChanged::WouldLose { .. } => Self::Wrong(why.to_string()),
        }
    }
}

/// Plain text. A site finds the problem in the response's extensions, and shows it in its own frame instead.
impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let (status, text) = (self.status(), self.text());
        with_retry((status, Extension(self), text).into_response())
    }
}

impl Problem {
    pub fn status(&self) -> StatusCode {
        match self {
            Self::NotSignedIn => StatusCode::UNAUTHORIZED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::ForeignForm => StatusCode::FORBIDDEN,
            Self::TooOften => StatusCode::TOO_MANY_REQUESTS,
            Self::BadQuery(_) | Self::Wrong(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Unable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    pub fn text(&self) -> String {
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
pub fn with_retry(mut response: Response) -> Response {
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

pub fn render(template: &impl Template) -> Result<Response, Problem> {
    let text = template
        .render()
        .map_err(|error| Problem::Unable(error.to_string()))?;
    Ok(Html(text).into_response())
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
}
