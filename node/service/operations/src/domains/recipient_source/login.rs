//! The header Authorization for an HTTPS source: a password, a fixed token, or a token from OAuth 2's client credentials.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_ledger::Source;
use holdfast_transport::http_client::Client;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::graph;
use crate::accounts::oidc::{AccessToken, client_token};

const TOKEN_ANSWER_BYTES_MAX: usize = 64 << 10;

/// The login of one fetch. Its token is not stored.
pub(super) struct Login<'a> {
    source: &'a Source,
    /// The token, and the time of the request for it.
    token: Mutex<Option<(AccessToken, Instant)>>,
}

impl<'a> Login<'a> {
    pub(super) fn new(source: &'a Source) -> Self {
        Self {
            source,
            token: Mutex::new(None),
        }
    }

    pub(super) async fn header(&self, client: &Client<'_>) -> Result<Option<String>, String> {
        let Source {
            user,
            secret,
            token_url,
            ..
        } = self.source;
        Ok(if !token_url.is_empty() {
            let token = self.access_token(client).await?;
            Some(format!("Bearer {token}"))
        } else if secret.is_empty() {
            None
        } else if user.is_empty() {
            Some(format!("Bearer {secret}"))
        } else {
            Some(format!(
                "Basic {}",
                STANDARD.encode(format!("{user}:{secret}"))
            ))
        })
    }

    /// Returns whether there was a token, so that the next request has a new one.
    pub(super) async fn forget_token(&self) -> bool {
        self.token.lock().await.take().is_some()
    }

    /// Renews the token after half of its lifetime.
    async fn access_token(&self, client: &Client<'_>) -> Result<String, String> {
        let mut kept = self.token.lock().await;
        if let Some((token, asked_at)) = &*kept
            && token.lasts.is_none_or(|it| asked_at.elapsed() < it / 2)
        {
            return Ok(token.secret.clone());
        }
        let source = self.source;
        let scope = match graph::origin(source) {
            Some(origin) if source.scope.is_empty() => format!("{origin}/.default"),
            _ => source.scope.clone(),
        };
        let client = Client {
            certificates: client.certificates.clone(),
            answer_max: TOKEN_ANSWER_BYTES_MAX,
            ..*client
        };
        let asked_at = Instant::now();
        let token = client_token(
            &client,
            &source.token_url,
            &source.user,
            &source.secret,
            &scope,
        )
        .await
        .map_err(|failure| format!("the token URL gave no token: {}", failure.detail()))?;
        let secret = token.secret.clone();
        *kept = Some((token, asked_at));
        Ok(secret)
    }
}
