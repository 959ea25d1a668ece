//! A stand-in for an issuer of OpenID Connect whose tokens stay valid while a cluster's clock passes years. It needs no
//! browser: a code says itself who has signed in. `programs/issuers.rs` has real issuers.

use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::https::{self, Answer, Service, parameter};
use super::programs::debian::must;
use super::{Certificate, Issuers, Reply, Web};
use crate::harness::have_address;

/// In the year 2100.
const TOKENS_EXPIRE: u64 = 4_102_444_800;

/// It stops listening when it is dropped. The test needs a network of its own.
pub struct LastingIssuer {
    /// The file with the authority of its certificate.
    pub authority: String,
    pub url: String,
    tenant: Arc<Mutex<Tenant>>,
}

struct Tenant {
    url: String,
    secret: String,
    key_file: String,
}

impl LastingIssuer {
    /// Its client is [`Issuers::CLIENT`].
    pub fn start(folder: &Path, secret: &str) -> Self {
        have_address(Issuers::ADDRESS);
        let authority = Certificate::make(folder, "authority.test", None);
        let certificate = Certificate::make(folder, Issuers::HOST, Some(&authority));
        let key_file = format!("{}/tokens.key", folder.display());
        must("openssl", &["genrsa", "-out", &key_file, "2048"]);
        let listener = TcpListener::bind((Issuers::ADDRESS, 0)).expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let url = format!("https://{}:{port}", Issuers::HOST);
        let tenant = Arc::new(Mutex::new(Tenant {
            url: url.clone(),
            secret: secret.to_owned(),
            key_file,
        }));
        https::start(listener, &certificate, Arc::downgrade(&tenant));
        Self {
            authority: authority.file,
            url,
            tenant,
        }
    }

    /// The former secret expires.
    pub fn renew_secret(&self, secret: &str) {
        secret.clone_into(&mut self.tenant.lock().secret);
    }

    /// Ends the sign-in that `begun` has sent to the issuer. `cookies` are the browser's other ones, each with a `;`.
    pub fn sign_in(web: &Web, cookies: &str, begun: &Reply, subject: &str, address: &str) -> Reply {
        let (_, rest) = begun
            .head
            .split_once("/authorize?")
            .unwrap_or_else(|| panic!("{begun:?}"));
        let query = rest.lines().next().unwrap_or_default();
        let claims = json!({"sub": subject, "email": address, "nonce": parameter(query, "nonce")});
        let (code, state) = (encoded(&claims), parameter(query, "state"));
        let domain = address.rsplit('@').next().unwrap_or_default();
        let cookies = format!("{cookies}{}", begun.cookie().expect("a cookie"));
        let browser = web.clone().with_cookie(&cookies);
        browser.get(&format!("/sso/{domain}/return?code={code}&state={state}"))
    }
}

impl Service for Tenant {
    fn answer(&mut self, target: &str, login: &str, form: &str) -> Answer {
        let url = &self.url;
        let body = match target {
            "/keys" => {
                json!({"keys": [{"kty": "RSA", "kid": "1", "e": "AQAB", "n": self.modulus()}]})
            }
            "/token" => return self.token(login, parameter(form, "code")),
            _ => json!({
                "issuer": url,
                "authorization_endpoint": format!("{url}/authorize"),
                "token_endpoint": format!("{url}/token"),
                "jwks_uri": format!("{url}/keys"),
            }),
        };
        ("200 OK", body)
    }
}

impl Tenant {
    fn modulus(&self) -> String {
        let said = must(
            "openssl",
            &["rsa", "-in", &self.key_file, "-noout", "-modulus"],
        );
        let hex = said.trim().trim_start_matches("Modulus=");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
        URL_SAFE_NO_PAD.encode(Vec::from_iter((0..hex.len()).step_by(2).map(byte)))
    }

    fn token(&self, login: &str, code: &str) -> Answer {
        let client = STANDARD.encode(format!("{}:{}", Issuers::CLIENT, self.secret));
        if login != format!("Basic {client}") {
            return ("401 Unauthorized", json!({"error": "invalid_client"}));
        }
        let decoded = URL_SAFE_NO_PAD.decode(code).unwrap_or_default();
        let Ok(mut claims) = serde_json::from_slice::<Value>(&decoded) else {
            return ("400 Bad Request", json!({"error": "invalid_grant"}));
        };
        (claims["iss"], claims["aud"]) = (self.url.clone().into(), Issuers::CLIENT.into());
        (claims["iat"], claims["exp"]) = (0.into(), TOKENS_EXPIRE.into());
        claims["email_verified"] = true.into();
        let text = format!(
            "{}.{}",
            encoded(&json!({"alg": "RS256", "kid": "1"})),
            encoded(&claims)
        );
        let token = format!("{text}.{}", self.signature(&text));
        (
            "200 OK",
            json!({"access_token": "none", "token_type": "Bearer", "id_token": token}),
        )
    }

    fn signature(&self, text: &str) -> String {
        let mut signer = Command::new("openssl")
            .args(["dgst", "-sha256", "-sign", &self.key_file])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("openssl");
        let mut input = signer.stdin.take().expect("a pipe");
        input.write_all(text.as_bytes()).expect("a pipe");
        drop(input);
        URL_SAFE_NO_PAD.encode(signer.wait_with_output().expect("a signature").stdout)
    }
}

fn encoded(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}
