//! A stand-in for Microsoft Graph and its token endpoint, after Microsoft's reference of version 1.0.
//!
//! It sends only the selected properties. Each collection begins with an empty page, and further pages have two
//! objects. Every fifth request gets 429 or 503, and a token ends after four pages.

use std::collections::HashMap;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::Certificate;
use super::https::{self, Answer, Service, parameter};

const TOKEN_PATH: &str = "/tenant/oauth2/v2.0/token";

/// It stops listening when it is dropped.
pub struct Graph(Arc<Mutex<Tenant>>);

#[derive(Default)]
struct Tenant {
    origin: String,
    secret: &'static str,
    collections: HashMap<String, Value>,
    /// Each valid header Authorization, and the pages that it can still get.
    tokens: HashMap<String, usize>,
    requests: usize,
    throttled_until: Option<Instant>,
}

impl Graph {
    /// The client's ID and secret.
    pub const CLIENT: (&'static str, &'static str) = ("backup-mx", "s3cret+of/the=client");

    pub fn start(certificate: &Certificate) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let tenant = Arc::new(Mutex::new(Tenant {
            origin: format!("https://{}", listener.local_addr().expect("an address")),
            secret: Self::CLIENT.1,
            ..Tenant::default()
        }));
        https::start(listener, certificate, Arc::downgrade(&tenant));
        Self(tenant)
    }

    pub fn url(&self) -> String {
        format!("{}/v1.0", self.0.lock().origin)
    }

    pub fn token_url(&self) -> String {
        format!("{}{TOKEN_PATH}", self.0.lock().origin)
    }

    /// The former secret expires.
    pub fn renew_secret(&self, secret: &'static str) {
        self.0.lock().secret = secret;
    }

    /// Sets the array of a collection, such as `users`. With `null`, the client lacks the permission.
    pub fn has(&self, collection: &str, objects: Value) {
        let path = format!("/v1.0/{collection}");
        self.0.lock().collections.insert(path, objects);
    }
}

impl Service for Tenant {
    fn answer(&mut self, target: &str, login: &str, form: &str) -> Answer {
        match target {
            TOKEN_PATH => self.issue_token(form),
            _ => self.page(target, login),
        }
    }
}

impl Tenant {
    fn issue_token(&mut self, form: &str) -> Answer {
        let scope = format!("{}/.default", self.origin);
        for (name, value, error) in [
            ("grant_type", "client_credentials", "unsupported_grant_type"),
            ("client_id", Graph::CLIENT.0, "invalid_client"),
            ("client_secret", self.secret, "invalid_client"),
            ("scope", scope.as_str(), "invalid_scope"),
        ] {
            let escape =
                |text: String, sign: u8| text.replace(char::from(sign), &format!("%{sign:02X}"));
            if parameter(form, name) != ":/+=".bytes().fold(value.to_owned(), escape) {
                return ("400 Bad Request", json!({"error": error}));
            }
        }
        let token = format!("token-{}", self.tokens.len());
        self.tokens.insert(format!("Bearer {token}"), 4);
        (
            "200 OK",
            json!({"token_type": "Bearer", "expires_in": 3599, "access_token": token}),
        )
    }

    fn page(&mut self, target: &str, login: &str) -> Answer {
        let error =
            |code: &str| json!({"error": {"code": code, "message": "The request has failed."}});
        let Some(pages_left) = self.tokens.get_mut(login).filter(|it| **it > 0) else {
            return ("401 Unauthorized", error("InvalidAuthenticationToken"));
        };
        let now = Instant::now();
        self.requests += 1;
        if self.requests.is_multiple_of(5) {
            self.throttled_until = Some(now + Duration::from_millis(50));
        }
        if self.throttled_until.is_some_and(|it| now < it) {
            return if self.requests.is_multiple_of(2) {
                (
                    "429 Too Many Requests\r\nretry-after: 0.05",
                    error("TooManyRequests"),
                )
            } else {
                (
                    "503 Service Unavailable\r\nretry-after: 0.05",
                    error("serviceNotAvailable"),
                )
            };
        }
        *pages_left -= 1;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let Some(all) = self.collections.get(path).and_then(Value::as_array) else {
            return ("403 Forbidden", error("Authorization_RequestDenied"));
        };
        let select = parameter(query, "$select");
        let skipped = parameter(query, "$skiptoken").parse::<usize>();
        let (start, end) = skipped.map_or((0, 0), |it| (it, it + 2));
        let selected = |object: &Value| {
            Value::from_iter(select.split(',').map(|name| (name, object[name].clone())))
        };
        let objects = Vec::from_iter(all.iter().take(end).skip(start).map(selected));
        let mut page =
            json!({"@odata.context": format!("{}/v1.0/$metadata", self.origin), "value": objects});
        if end < all.len() {
            page["@odata.nextLink"] =
                format!("{}{path}?$select={select}&$skiptoken={end}", self.origin).into();
        }
        ("200 OK", page)
    }
}
