//! Errors of the API: `{"error": "…", "code": "…"}`, a sentence for people and a fixed word for programs.

use axum::Json;
use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use holdfast_operations::accounts::TokenError;
use schemars::JsonSchema;
use serde::Serialize;

use crate::page::{Problem, with_retry};

/// An error text of axum can quote the request. It is cut at this length.
const TEXT_BYTES_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    pub(crate) text: String,
    /// Tells causes with the same status apart.
    pub(crate) reason: Option<&'static str>,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, text: String) -> Self {
        let reason = None;
        Self {
            status,
            text,
            reason,
        }
    }

    pub(crate) fn conflict(reason: &'static str, text: &str) -> Self {
        Self {
            reason: Some(reason),
            ..Self::new(
                StatusCode::CONFLICT,
                format!("Nothing was changed: {text}."),
            )
        }
    }
}

/// The request failed.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Error {
    /// A sentence for people.
    error: String,
    /// A fixed word for programs, such as `not_found` or `conflict`.
    code: &'static str,
    /// In answers to billing systems: `unknown_domain`, `unknown_plan`, `unknown_account`, `other_owner`, `not_proven`,
    /// `has_mail`, `plan_in_use` or `erasing`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
}

impl From<TokenError> for Failure {
    fn from(error: TokenError) -> Self {
        let status = match error {
            TokenError::Unknown => StatusCode::UNAUTHORIZED,
            TokenError::Scope | TokenError::OperatorScope(_) | TokenError::Network => {
                StatusCode::FORBIDDEN
            }
            TokenError::Unreadable => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::new(problem.status(), problem.text())
    }
}

impl From<holdfast_ledger::KvError> for Failure {
    fn from(error: holdfast_ledger::KvError) -> Self {
        Problem::from(error).into()
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let body = Error {
            error: self.text,
            code: error_code(self.status),
            reason: self.reason,
        };
        with_retry((self.status, Json(body)).into_response())
    }
}

fn error_code(status: StatusCode) -> &'static str {
    match status {
        StatusCode::UNAUTHORIZED => "unauthorized",
        StatusCode::FORBIDDEN => "forbidden",
        StatusCode::NOT_FOUND => "not_found",
        StatusCode::METHOD_NOT_ALLOWED => "method_not_allowed",
        StatusCode::CONFLICT => "conflict",
        StatusCode::PAYLOAD_TOO_LARGE => "too_large",
        StatusCode::UNSUPPORTED_MEDIA_TYPE => "unsupported_media_type",
        StatusCode::UNPROCESSABLE_ENTITY => "invalid",
        StatusCode::TOO_MANY_REQUESTS => "too_many_requests",
        StatusCode::SERVICE_UNAVAILABLE => "unavailable",
        status if status.is_client_error() => "bad_request",
        _ => "failed",
    }
}

/// Middleware that converts every error below `/api` to JSON, including the errors of axum.
pub(crate) async fn as_json(request: Request<Body>, next: Next) -> Response {
    let path = request.uri().path();
    let is_api = path == "/api" || path.starts_with("/api/");
    let has_query = request.uri().query().is_some();
    let response = next.run(request).await;
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_kind = |wanted: &str| {
        kind.and_then(|kind| kind.to_str().ok())
            .is_some_and(|kind| kind.starts_with(wanted))
    };
    let is_error = response.status().is_client_error() || response.status().is_server_error();
    if !is_api || !is_error || is_kind("application/json") {
        return response;
    }
    let is_sentence = is_kind("text/plain");
    let (parts, body) = response.into_parts();
    let status = match parts.status {
        // The framework answers 400 to an unreadable value in the query, and handlers answer 422 to an unknown one.
        StatusCode::BAD_REQUEST if has_query => StatusCode::UNPROCESSABLE_ENTITY,
        status => status,
    };
    let text = match body.into_data_stream().next().await {
        Some(Ok(text)) if is_sentence && !text.is_empty() => {
            String::from_utf8_lossy(&text[..text.len().min(TEXT_BYTES_MAX)]).into_owned()
        }
        _ if status == StatusCode::METHOD_NOT_ALLOWED => {
            "This address does not support the method. The Allow header lists the methods that it supports."
                .to_owned()
        }
        _ if status == StatusCode::NOT_FOUND => Problem::NotFound.text(),
        _ => format!("The request failed: {status}."),
    };
    let mut answer = Failure::new(status, text).into_response();
    for name in [header::ALLOW, header::RETRY_AFTER] {
        if let Some(value) = parts.headers.get(&name) {
            answer.headers_mut().insert(name, value.clone());
        }
    }
    answer
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::to_bytes;
    use axum::extract::Query;
    use axum::middleware::from_fn;
    use axum::routing::get;
    use tower::ServiceExt;

    use super::*;

    #[derive(serde::Deserialize)]
    struct TestQuery {
        #[serde(rename = "limit")]
        _limit: Option<u8>,
    }

    #[tokio::test]
    async fn every_error_below_api_is_json_with_its_word() {
        let router = Router::new()
            .route("/api/v1/list", get(async |_: Query<TestQuery>| "all"))
            .route("/api/v1/busy", get(async || Problem::TooOften))
            .route("/page", get(async || Problem::NotFound))
            .layer(from_fn(as_json))
            .layer(from_fn(crate::page::show_problem));
        for (method, path, status, word) in [
            ("GET", "/api/v1/list?limit=abc", 422, "invalid"),
            ("POST", "/api/v1/list", 405, "method_not_allowed"),
            ("GET", "/api/v1/", 404, "not_found"),
            ("GET", "/api", 404, "not_found"),
            ("GET", "/api/v1/busy", 429, "too_many_requests"),
        ] {
            let request = Request::builder().method(method).uri(path);
            let request = request.body(Body::empty()).unwrap();
            let answer = router.clone().oneshot(request).await.unwrap();
            assert_eq!(answer.status(), status, "{path}");
            assert_eq!(
                answer.headers().contains_key(header::RETRY_AFTER),
                status == 429
            );
            assert_eq!(answer.headers().contains_key(header::ALLOW), status == 405);
            let body = to_bytes(answer.into_body(), TEXT_BYTES_MAX).await.unwrap();
            let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
            assert_eq!(body["code"], word, "{path}");
            assert_eq!(body["error"] == Problem::TooOften.text(), status == 429);
            assert!(
                body["error"].as_str().is_some_and(|text| text.len() > 10),
                "{body}"
            );
        }
        for (path, is_page) in [("/api/v1/list", false), ("/page", true)] {
            let request = Request::get(path).body(Body::empty()).unwrap();
            let answer = router.clone().oneshot(request).await.unwrap();
            let kind = answer.headers()[header::CONTENT_TYPE]
                .to_str()
                .unwrap()
                .to_owned();
            assert_eq!(kind.starts_with("text/html"), is_page, "{path}: {kind}");
        }
    }
}
