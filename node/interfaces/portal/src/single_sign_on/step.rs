//! The small pages between the beginning and the end of a sign-in. Portal and console show them in their own frames.

use askama::Template;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use holdfast_ledger::KvError;
use holdfast_operations::accounts::linked::Refused;
use holdfast_operations::accounts::oidc::Failure;

use crate::web::{Problem, Shown, render, with_retry};

pub(crate) struct Step {
    pub(crate) title: &'static str,
    /// Empty: nothing is wrong.
    pub(crate) problem: String,
    pub(crate) content: Content,
    status: StatusCode,
}

pub(crate) enum Content {
    /// Asks for the company's domain. It has what was typed.
    Domain(String),
    /// Goes on to this URL. Our content security policy lets no form lead to another site, also not by a redirect.
    Forward(String),
    /// Asks for the second factor. It has the ticket.
    Code(String),
    /// It has the technical reason, and the path at which to begin again.
    Ended(String, &'static str),
}

/// Why a request opens no session.
pub(crate) enum Halt {
    At(Step),
    Problem(Problem),
}

impl Step {
    pub(crate) fn from_content(content: Content) -> Self {
        Self {
            title: match content {
                Content::Domain(_) | Content::Forward(_) => "Sign in with your company account",
                Content::Code(_) => "Enter your code",
                Content::Ended(..) => "You are not signed in",
            },
            problem: String::new(),
            content,
            status: StatusCode::OK,
        }
    }

    pub(super) fn with_problem(self, status: StatusCode, problem: &str) -> Self {
        Self {
            problem: problem.to_owned(),
            status,
            ..self
        }
    }

    /// An employee may have taken the administrators' way.
    pub(super) fn has_opened_no_account(&self) -> bool {
        matches!(self.content, Content::Ended(_, "/sign-in"))
    }

    /// `page` shows this step.
    pub(crate) fn answer(&self, page: &impl Template) -> Result<Response, Problem> {
        let mut response = render(page)?;
        *response.status_mut() = self.status;
        if let Content::Forward(url) = &self.content {
            let refresh =
                HeaderValue::from_str(&format!("0; url={url}")).map_err(Problem::unable)?;
            response.headers_mut().insert(header::REFRESH, refresh);
        }
        Ok(Shown::Step.page(with_retry(response)))
    }
}

impl Halt {
    pub(crate) fn ended(status: StatusCode, problem: &str, detail: String) -> Self {
        Self::At(
            Step::from_content(Content::Ended(detail, "/sign-in")).with_problem(status, problem),
        )
    }

    /// The person begins again at `path`.
    pub(super) fn back_to(mut self, path: &'static str) -> Self {
        if let Self::At(step) = &mut self
            && let Content::Ended(_, back) = &mut step.content
        {
            *back = path;
        }
        self
    }

    /// The person is signed in, and wanted to link the account on the page at `path`.
    pub(crate) fn of_linking(mut self, path: &'static str) -> Self {
        if let Self::At(step) = &mut self {
            step.title = "Your account was not linked";
        }
        self.back_to(path)
    }
}

impl From<Problem> for Halt {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<KvError> for Halt {
    fn from(error: KvError) -> Self {
        Self::Problem(error.into())
    }
}

/// Whether the cause is in the issuer or its settings, and not in what the person did.
pub(super) fn is_fault(failure: &Failure) -> bool {
    !matches!(
        failure,
        Failure::ForeignState
            | Failure::Late
            | Failure::Changed
            | Failure::Denied(_)
            | Failure::Busy
            | Failure::Code(_)
            | Failure::Internal
    )
}

impl From<Failure> for Halt {
    fn from(failure: Failure) -> Self {
        let status = if failure.is_temporary() {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::FORBIDDEN
        };
        let mut problem = failure.to_string();
        if is_fault(&failure) {
            problem.push_str(" Please tell your administrator.");
        }
        Self::ended(status, &problem, failure.detail())
    }
}

impl From<Refused> for Halt {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::Other(error) => Self::Problem(error.into()),
            Refused::Unvouched(why) => Self::ended(
                StatusCode::FORBIDDEN,
                &why.to_string(),
                why.fix().to_owned(),
            ),
            other => Self::ended(StatusCode::FORBIDDEN, &other.to_string(), String::new()),
        }
    }
}
