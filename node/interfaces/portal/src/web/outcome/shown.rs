//! The exceptions from the rule that a form ends in a redirect.

use axum::response::Response;

use crate::web::Problem;

/// Why a POST may be answered with a page. It must be harmless to send that POST again.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shown {
    /// A question, a preview or the result of a check. Nothing was changed.
    Question,
    /// Secrets that are shown once, and are too long for [`super::Done::carrying`].
    Secret,
    /// The next step of something that is under way, such as a sign-in.
    Step,
}

impl Shown {
    pub(crate) fn page(self, mut page: Response) -> Response {
        page.extensions_mut().insert(self);
        page
    }
}

/// Rejects a page that answers a POST without a reason.
pub(super) fn check(response: &Response) -> Result<(), Problem> {
    if !super::is_page(response) || response.extensions().get::<Shown>().is_some() {
        return Ok(());
    }
    tracing::error!("a form was answered with a page instead of a redirect; please report this");
    Err(Problem::unable("the form has no proper answer"))
}
