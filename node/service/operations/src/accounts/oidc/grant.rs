//! The two grants of OAuth 2 that a node uses: an authorization code with PKCE, and client credentials.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_transport::http_client;
use oauth2::basic::{
    BasicErrorResponse, BasicErrorResponseType, BasicRevocationErrorResponse,
    BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, ExtraTokenFields,
    PkceCodeChallenge, RedirectUrl, RequestTokenError, Scope, StandardRevocableToken,
    StandardTokenResponse, TokenResponse as _, TokenUrl,
};
use url::Url;

use super::discovery::Metadata;
use super::http::{Http, OauthHttp, secure_url};
use super::identity::Vendor;
use super::{Failure, Pending, Prompt, Registration, Unfit};

const HINT_BYTES_MAX: usize = 254;

/// It tells the reader of an issuer's log what the failed request is.
const CHECK_CODE: &str = "daily-check-of-the-backup-mail-service";

/// The errors with which an issuer refuses a client. The last two are Google's.
const CLIENT_ERRORS: [&str; 4] = [
    "invalid_client",
    "unauthorized_client",
    "deleted_client",
    "disabled_client",
];

type Client = oauth2::Client<
    BasicErrorResponse,
    Granted,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;
type Granted = StandardTokenResponse<IdTokenField, BasicTokenType>;
type NotGranted = RequestTokenError<Failure, BasicErrorResponse>;
type Granting<'a> = BoxFuture<'a, Result<Granted, NotGranted>>;

#[derive(Debug, serde::Deserialize, serde::Serialize)]
struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

pub(super) struct Tokens {
    /// Not verified yet.
    pub(super) id: String,
    pub(super) access: String,
}

pub struct AccessToken {
    pub secret: String,
    pub lasts: Option<Duration>,
}

fn client(id: &str, secret: &str) -> Client {
    Client::new(ClientId::new(id.to_owned()))
        .set_client_secret(ClientSecret::new(secret.to_owned()))
}

fn registered(at: &Registration) -> Result<Client, Failure> {
    let redirect_uri = RedirectUrl::new(at.redirect_uri.clone()).map_err(Failure::internal)?;
    Ok(client(&at.client_id, &at.client_secret).set_redirect_uri(redirect_uri))
}

pub(super) fn authorization_url(
    metadata: &Metadata,
    at: &Registration,
    state: String,
    pending: &Pending,
    prompt: Prompt<'_>,
) -> Result<String, Failure> {
    let client =
        registered(at)?.set_auth_uri(AuthUrl::from_url(metadata.authorization_endpoint.clone()));
    let mut request = client
        .authorize_url(|| CsrfToken::new(state))
        .add_scopes(["openid", "email", "profile"].map(|it| Scope::new(it.to_owned())))
        .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(
            &pending.verifier(),
        ))
        .add_extra_param("nonce", pending.nonce());
    if let Prompt::Again { hint } = prompt
        && (1..=HINT_BYTES_MAX).contains(&hint.len())
    {
        request = request.add_extra_param("login_hint", hint.to_owned());
    }
    if Vendor::at(&at.url) == Vendor::Google {
        // Many browsers are signed in to a private account, which Google would use without a question.
        request = request.add_extra_param("prompt", "select_account");
    } else if matches!(prompt, Prompt::Again { .. }) {
        request = request.add_extra_param("prompt", "login");
    }
    Ok(request.url().0.into())
}

pub(super) async fn redeem(
    http: &dyn Http,
    metadata: &Metadata,
    at: &Registration,
    pending: &Pending,
    code: &str,
) -> Result<Tokens, Failure> {
    let http = OauthHttp(http);
    let client = registered(at)?
        .set_auth_type(metadata.auth_type.clone())
        .set_token_uri(TokenUrl::from_url(metadata.token_endpoint.clone()));
    let request = client
        .exchange_code(AuthorizationCode::new(code.to_owned()))
        .set_pkce_verifier(pending.verifier());
    let granting: Granting<'_> = Box::pin(request.request_async(&http));
    let granted = granting
        .await
        .map_err(|error| failure(error, &at.client_secret))?;
    let id = granted.extra_fields().id_token.clone();
    Ok(Tokens {
        id: id.ok_or_else(|| {
            Failure::setup("the service sends no ID token: allow the scope openid")
        })?,
        access: granted.access_token().secret().clone(),
    })
}

/// Shows the client's secret at the token endpoint, in a request that can get no token for a person. An issuer checks
/// the client before the grant (RFC 6749 section 4.1.3), so any other error means that it knows the client.
pub(super) async fn check_client(
    http: &dyn Http,
    metadata: &Metadata,
    at: &Registration,
) -> Result<(), Unfit> {
    let (url, auth_type) = (&metadata.token_endpoint, metadata.auth_type.clone());
    let granted = if Vendor::at(&at.url) == Vendor::Entra {
        // Entra refuses a made-up code before it looks at the secret. The application is its own audience here.
        let scope = format!("{}/.default", at.client_id);
        by_credentials(
            http,
            url,
            (&at.client_id, &at.client_secret),
            &scope,
            auth_type,
        )
        .await
    } else {
        let http = OauthHttp(http);
        let client = registered(at)?
            .set_auth_type(auth_type)
            .set_token_uri(TokenUrl::from_url(url.clone()));
        let request = client.exchange_code(AuthorizationCode::new(CHECK_CODE.to_owned()));
        let granting: Granting<'_> = Box::pin(request.request_async(&http));
        granting.await
    };
    match granted {
        Ok(_) => Ok(()),
        Err(RequestTokenError::ServerResponse(answer))
            if !CLIENT_ERRORS.contains(&answer.error().as_ref()) =>
        {
            Ok(())
        }
        Err(error) => Err(Unfit {
            is_refused: matches!(error, RequestTokenError::ServerResponse(_)),
            why: failure(error, &at.client_secret).detail(),
        }),
    }
}

/// Gets a token by client credentials (RFC 6749 section 4.4). `scope` may be empty.
pub async fn client_token(
    client: &http_client::Client<'_>,
    token_url: &str,
    client_id: &str,
    secret: &str,
    scope: &str,
) -> Result<AccessToken, Failure> {
    let url = secure_url("the token's URL", token_url)?;
    let credentials = (client_id, secret);
    let mut granted = by_credentials(client, &url, credentials, scope, AuthType::RequestBody).await;
    // No metadata says where this server expects the secret.
    if !matches!(granted, Ok(_) | Err(RequestTokenError::Request(_))) {
        granted = by_credentials(client, &url, credentials, scope, AuthType::BasicAuth)
            .await
            .or(granted);
    }
    let granted = granted.map_err(|error| failure(error, secret))?;
    Ok(AccessToken {
        secret: granted.access_token().secret().clone(),
        lasts: granted.expires_in(),
    })
}

async fn by_credentials(
    http: &dyn Http,
    url: &Url,
    (id, secret): (&str, &str),
    scope: &str,
    auth_type: AuthType,
) -> Result<Granted, NotGranted> {
    let http = OauthHttp(http);
    let client = client(id, secret)
        .set_auth_type(auth_type)
        .set_token_uri(TokenUrl::from_url(url.clone()));
    let scope = (!scope.is_empty()).then(|| Scope::new(scope.to_owned()));
    let request = client.exchange_client_credentials().add_scopes(scope);
    let granting: Granting<'_> = Box::pin(request.request_async(&http));
    granting.await
}

fn failure(error: NotGranted, secret: &str) -> Failure {
    match error {
        RequestTokenError::Request(failure) => failure,
        RequestTokenError::ServerResponse(answer) => {
            // A server may quote the request, and a stranger can read this text.
            let description = answer.error_description().filter(|it| !quotes(it, secret));
            let text = match description {
                Some(description) => format!("{}: {description}", answer.error()),
                None => answer.error().to_string(),
            };
            match answer.error() {
                BasicErrorResponseType::InvalidGrant => Failure::Code(text),
                BasicErrorResponseType::InvalidClient => Failure::Setup(format!(
                    "the client ID or its secret is wrong, or the secret has expired ({text})"
                )),
                BasicErrorResponseType::UnauthorizedClient => Failure::Setup(format!(
                    "check the client ID, its secret, and the grants that the client may use ({text})"
                )),
                _ => Failure::Setup(text),
            }
        }
        // The body may have a token, so it is not quoted.
        RequestTokenError::Parse(..) | RequestTokenError::Other(_) => {
            Failure::setup("the token endpoint does not answer as OAuth 2 requires")
        }
    }
}

fn quotes(text: &str, secret: &str) -> bool {
    let encoded = String::from_iter(url::form_urlencoded::byte_serialize(secret.as_bytes()));
    text.contains(secret) || text.contains(&encoded)
}
