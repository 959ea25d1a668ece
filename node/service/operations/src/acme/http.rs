//! HTTPS requests to a certificate authority.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::Request;
use axum::http::uri::Scheme;
use holdfast_net::dns::Resolver;
use holdfast_net::tls::Authorities;
use holdfast_transport::http_client::{self, Certificates, Scope};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};

/// The time for one request and its answer. Authorities need seconds to sign.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);

/// Bytes of an answer. The longest is a chain of certificates, and the ledger accepts 64 KiB of it.
const ANSWER_BYTES_MAX: usize = 128 << 10;

#[derive(Clone)]
pub(super) struct Client {
    pub(super) resolver: Arc<Resolver>,
    /// The trust anchors for the ACME server's TLS certificate.
    pub(super) authorities: Authorities,
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            let uri = request.uri().clone();
            let failed = |why: &dyn std::fmt::Display| Error::Other(format!("{uri}: {why}").into());
            if uri.scheme() != Some(&Scheme::HTTPS) {
                return Err(failed(&"the URL does not begin with https:"));
            }
            let client = http_client::Client {
                resolver: &client.resolver,
                scope: Scope::Any,
                certificates: Certificates::SignedBy(client.authorities),
                time_max: REQUEST_TIME_MAX,
                answer_max: ANSWER_BYTES_MAX,
            };
            let answer = client.send(request.map(Body::new)).await;
            let answer = answer.map_err(|why| failed(&why))?;
            let (parts, body) = answer.into_parts();
            Ok(BytesResponse {
                parts,
                body: Box::new(body),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::{dns, http};
    use holdfast_net::{authority, operator_identity, tls};

    use super::*;

    /// The result of a request, if the client trusts the server's certificate, or does not.
    async fn asked(answer: String, is_trusted: bool) -> Result<Vec<u8>, String> {
        let key = authority::server_key().unwrap();
        let request = authority::request_for(&["localhost".to_owned()], &key).unwrap();
        let ca = authority::Authority::create([1; 16]).unwrap();
        let certificate = ca.sign_server(&request, "localhost").unwrap();
        let chain = operator_identity::block("CERTIFICATE", &certificate);
        let identity = tls::Identity::parse(&chain, &key).unwrap();
        let (address, serving) = http::answer_once(identity, answer);
        let port = address.port();
        let stranger = authority::Authority::create([2; 16]).unwrap();
        let trusted = if is_trusted { &ca } else { &stranger };
        let pem = operator_identity::block("CERTIFICATE", &trusted.certificate);
        let client = Client {
            resolver: Arc::new(dns::silent()),
            authorities: Authorities::parse(&pem).unwrap(),
        };
        let request = Request::get(format!("https://localhost:{port}/dir?a=b"));
        let answered = client.request(request.body(BodyWrapper::default()).unwrap());
        let answered = answered.await.map_err(|error| error.to_string());
        let heard = serving.await.unwrap();
        assert!(
            !is_trusted || heard.starts_with("GET /dir?a=b HTTP/1.1\r\n"),
            "{heard}"
        );
        assert!(
            !is_trusted || heard.contains(&format!("host: localhost:{port}\r\n")),
            "{heard}"
        );
        let body = answered?.body.into_bytes().await.unwrap();
        Ok(body.to_vec())
    }

    #[tokio::test]
    async fn an_authority_is_asked_under_its_certificate_and_its_answer_has_a_bound() {
        let answer = |length: usize| http::answer("200 OK", &"x".repeat(length));
        assert_eq!(asked(answer(3), true).await, Ok(b"xxx".to_vec()));
        let long = asked(answer(ANSWER_BYTES_MAX + 1), true).await.unwrap_err();
        assert!(long.contains("too long"), "{long}");
        let stranger = asked(answer(3), false).await.unwrap_err();
        assert!(stranger.contains("certificate"), "{stranger}");
    }

    #[tokio::test]
    async fn an_authority_without_tls_is_not_asked() {
        let client = Client {
            resolver: Arc::new(dns::silent()),
            authorities: Authorities::parse(&operator_identity::block(
                "CERTIFICATE",
                &authority::Authority::create([1; 16]).unwrap().certificate,
            ))
            .unwrap(),
        };
        let request = Request::get("http://localhost/").body(BodyWrapper::default());
        let said = client.request(request.unwrap()).await.err().unwrap();
        assert!(said.to_string().contains("begin with https:"), "{said}");
    }
}
