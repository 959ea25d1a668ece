//! Routers that require a [`Cost`] for each route.

use aide::axum::ApiRouter;
use aide::axum::routing::ApiMethodRouter;
use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::MethodRouter;

use super::cost::{Cost, charge};
use super::outcome;

/// The routes of pages. Each method of a path is added separately, with its own cost. Each POST ends as
/// [`outcome`] describes.
pub(crate) struct Routes<S>(Router<S>);

impl<S: Clone + Send + Sync + 'static> Routes<S> {
    pub(crate) fn new() -> Self {
        Self(Router::new())
    }

    pub(crate) fn route(self, path: &str, method: MethodRouter<S>, cost: Cost) -> Self {
        let method = method.route_layer(from_fn(outcome::enforce));
        Self(
            self.0
                .route(path, method.route_layer(from_fn_with_state(cost, charge))),
        )
    }

    pub(crate) fn nest(self, path: &str, routes: Self) -> Self {
        Self(self.0.nest(path, routes.0))
    }

    pub(crate) fn merge(self, routes: Self) -> Self {
        Self(self.0.merge(routes.0))
    }

    pub(crate) fn into_router(self) -> Router<S> {
        self.0
    }
}

/// The routes of the API, which also collect their OpenAPI descriptions.
pub(crate) struct ApiRoutes<S>(ApiRouter<S>);

impl<S: Clone + Send + Sync + 'static> ApiRoutes<S> {
    pub(crate) fn new() -> Self {
        Self(ApiRouter::new())
    }

    pub(crate) fn route(self, path: &str, method: ApiMethodRouter<S>, cost: Cost) -> Self {
        Self(
            self.0
                .api_route(path, method.route_layer(from_fn_with_state(cost, charge))),
        )
    }

    pub(crate) fn nest(self, path: &str, routes: Self) -> Self {
        Self(self.0.nest(path, routes.0))
    }

    pub(crate) fn merge(self, routes: Self) -> Self {
        Self(self.0.merge(routes.0))
    }

    /// `describe` makes the document.
    pub(crate) fn finish(self, describe: impl FnOnce(ApiRouter<S>) -> Router<S>) -> Routes<S> {
        Routes(describe(self.0))
    }
}
