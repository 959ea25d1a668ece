//! Extracts the client's IP address and cookies from a request, and sets cookies.

use std::net::IpAddr;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::AppendHeaders;

use super::Problem;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Client(pub IpAddr);

impl Client {
    pub(crate) fn from_parts(parts: &Parts) -> Result<Self, Problem> {
        let client = parts.extensions.get::<Self>().copied();
        client.ok_or_else(|| Problem::Unable("the connection has no address".to_owned()))
    }
}

impl<S: Sync> FromRequestParts<S> for Client {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Self::from_parts(parts)
    }
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(';'))
        .filter_map(|pair| pair.trim().split_once('='))
        .find_map(|(name, value)| (name == wanted).then_some(value))
}

pub(crate) type SetCookie = AppendHeaders<[(HeaderName, String); 1]>;

/// A `life` of zero deletes the cookie.
pub(crate) fn set_cookie(name: &str, value: &str, life: Duration) -> SetCookie {
    let seconds = life.as_secs();
    let cookie =
        format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={seconds}");
    AppendHeaders([(header::SET_COOKIE, cookie)])
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn a_session_is_found_among_other_cookies() {
        let mut headers = HeaderMap::new();
        assert_eq!(cookie(&headers, "__Host-holdfast"), None);
        let text = "a=b; __Host-holdfast=abc-_; holdfast=no";
        headers.insert(header::COOKIE, HeaderValue::from_static(text));
        assert_eq!(cookie(&headers, "__Host-holdfast"), Some("abc-_"));
    }
}
