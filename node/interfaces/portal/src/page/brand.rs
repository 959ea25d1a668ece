//! Serves the provider's colours and logo, and makes the brand available to every page.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdfast_operations::provider::brand::{self, Brand, Branding};

use super::cached_file;
use crate::Portal;
use crate::web::Problem;

tokio::task_local! {
    /// The brand for this request. Error pages are rendered without access to the replicated state.
    static BRAND: Brand;
}

pub(crate) async fn with_brand(
    State(portal): State<Arc<Portal>>,
    request: Request,
    next: Next,
) -> Response {
    // The handler reports a state that cannot be read.
    let brand = holdfast_ledger::query::brand(&portal.cluster.view()).unwrap_or_default();
    BRAND.scope(brand, next.run(request)).await
}

pub(crate) fn current() -> Brand {
    BRAND.try_with(Clone::clone).unwrap_or_default()
}

pub(crate) async fn style() -> impl IntoResponse {
    let text = brand::colours(&current()).map_or_else(String::new, |[light, dark]| {
        format!(
            ":root {{ --brand: {light}; }}\n\
             @media (prefers-color-scheme: dark) {{ :root {{ --brand: {dark}; --brand-ink: #000000; }} }}\n"
        )
    });
    cached_file("text/css; charset=utf-8", text)
}

pub(crate) async fn logo(State(portal): State<Arc<Portal>>) -> Result<Response, Problem> {
    let Branding { brand, logo } = Branding::read(&portal.cluster.view())?;
    if logo.is_empty() {
        return Err(Problem::NotFound);
    }
    Ok(cached_file(&brand.logo_type, logo))
}
