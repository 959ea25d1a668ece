//! Fetches a domain's MTA-STS policy (RFC 8461 section 3.3). `cache.rs` keeps the policies for deliveries.
//!
//! The domain's owner decides where the name leads. So the fetch uses only port 443 of public addresses, needs a valid
//! certificate, and is limited in time and size.

mod cache;

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use futures::future::BoxFuture;
use holdfast_mail::Domain;
use holdfast_mail::checkup::Sts;
use holdfast_mail::routing::sts::{POLICY_BYTES_MAX, Policy, policy_id};
use holdfast_net::dns::{Resolver, ascii};
use holdfast_net::tls::Trust;

use crate::http_client::{Certificates, Client, Scope};
pub(crate) use cache::Policies;

/// How long the fetch may take. Section 3.3 suggests a minute, but a check or a delivery has other parts too.
const FETCH_TIME_MAX: Duration = Duration::from_secs(15);

/// Fetches the policy as a sender would, without the cache. `private` allows a private address for its host.
pub fn look<'a>(resolver: &'a Resolver, domain: &'a Domain, private: bool) -> BoxFuture<'a, Sts> {
    Box::pin(async move {
        match current_id(resolver, domain).await {
            Ok(Some(_)) => {}
            Ok(None) => return Sts::None,
            Err(why) => return Sts::Unknown(why.to_string()),
        }
        let fetched = policy(resolver, domain, private).await;
        fetched.map_or_else(Sts::Unusable, Sts::Policy)
    })
}

/// The id in the domain's record. `None`: it has no record that senders accept, so it has no policy (section 3.1).
async fn current_id(resolver: &Resolver, domain: &Domain) -> io::Result<Option<String>> {
    let texts = resolver.texts(&format!("_mta-sts.{domain}")).await?;
    Ok(policy_id(&texts).map(str::to_owned))
}

async fn policy(resolver: &Resolver, domain: &Domain, private: bool) -> Result<Policy, String> {
    let host = ascii(&format!("mta-sts.{domain}"));
    let scope = if private { Scope::Any } else { Scope::Public };
    let text = fetch(resolver, &host, scope, Trust::Roots).await?;
    Policy::parse(&text).map_err(|why| why.to_string())
}

async fn fetch(
    resolver: &Resolver,
    host: &str,
    scope: Scope<'_>,
    trust: Trust,
) -> Result<String, String> {
    let wrong = |error: &dyn std::fmt::Display| format!("https://{host}: {error}");
    let client = Client {
        resolver,
        scope,
        certificates: Certificates::Trusted(trust),
        time_max: FETCH_TIME_MAX,
        answer_max: POLICY_BYTES_MAX,
    };
    let request =
        Request::get(format!("https://{host}/.well-known/mta-sts.txt")).body(Body::empty());
    let response = client.send(request.map_err(|error| wrong(&error))?).await;
    let response = response.map_err(|error| wrong(&error))?;
    // "HTTP 3xx redirects MUST NOT be followed": a redirect may come from a server without this name.
    if response.status() != StatusCode::OK {
        return Err(wrong(&format!("answered {}", response.status())));
    }
    let kind = response.headers().get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !kind.to_ascii_lowercase().starts_with("text/plain") {
        return Err(wrong(&format!("the policy is {kind:?} and not text/plain")));
    }
    String::from_utf8(response.into_body().into()).map_err(|_| wrong(&"the policy is not text"))
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::http::{answer, answer_once};
    use holdfast_net::tls;

    use super::*;

    const HOST: &str = "mta-sts.a.example";

    /// Fetches the policy from a test server that gives this answer.
    async fn fetched(answer: String, is_trusted: bool) -> Result<String, String> {
        let identity = tls::Identity::self_signed(HOST).unwrap();
        let key = identity.key().unwrap();
        let (address, serving) = answer_once(identity, answer);
        let trust = if is_trusted {
            Trust::Key(key)
        } else {
            Trust::Roots
        };
        let resolver = holdfast_fixtures::dns::silent();
        let fetched = fetch(&resolver, &address.to_string(), Scope::Any, trust).await;
        let asked = serving.await.unwrap();
        assert!(!is_trusted || asked.starts_with("GET /.well-known/mta-sts.txt HTTP/1.1\r\n"));
        fetched
    }

    #[tokio::test]
    async fn a_policy_is_plain_text_from_whom_the_name_leads_to_and_no_further() {
        let plain = "200 OK\r\ncontent-type: text/plain; charset=utf-8";
        let text = "version: STSv1\r\n";
        assert_eq!(fetched(answer(plain, text), true).await.unwrap(), text);
        for (answer, why) in [
            (
                answer("301 Moved\r\nlocation: https://elsewhere.example/", ""),
                "answered 301",
            ),
            (
                answer("200 OK\r\ncontent-type: text/html", text),
                "not text/plain",
            ),
            (answer(plain, &"x".repeat(POLICY_BYTES_MAX + 1)), "too long"),
        ] {
            let said = fetched(answer, true).await.unwrap_err();
            assert!(said.contains(why), "{said}");
        }
        let said = fetched(answer(plain, text), false).await.unwrap_err();
        assert!(!said.contains("version"), "{said}");
    }
}
