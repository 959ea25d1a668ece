//! Reads an issuer's endpoints and keys (OpenID Connect Discovery 1.0).

use oauth2::AuthType;
use url::Url;

use super::Failure;
use super::failure::shown;
use super::http::{Http, get_json, secure_url};
use super::id_token::Keys;
use super::identity::{PERSONAL_TENANT, Vendor};

const WELL_KNOWN: &str = "/.well-known/openid-configuration";

pub(super) struct Metadata {
    pub(super) authorization_endpoint: Url,
    pub(super) token_endpoint: Url,
    pub(super) userinfo_endpoint: Option<Url>,
    pub(super) auth_type: AuthType,
    /// The issuer adds `iss` to each answer (RFC 9207).
    pub(super) names_itself: bool,
    pub(super) keys: Keys,
}

/// An issuer's URL, from what a person has typed or pasted.
pub fn issuer_url(typed: &str) -> Result<String, Failure> {
    let typed = typed.trim();
    let text = typed.strip_suffix(WELL_KNOWN).unwrap_or(typed);
    let url = secure_url("the issuer URL", text)?;
    if url.query().is_some() {
        return Err(Failure::setup(
            "the issuer URL must end before the question mark",
        ));
    }
    let tenant = url.path().split('/').nth(1).unwrap_or_default();
    let shared = ["common", "organizations", "consumers", PERSONAL_TENANT];
    if Vendor::at(text) == Vendor::Entra && shared.iter().any(|it| it.eq_ignore_ascii_case(tenant))
    {
        return Err(Failure::setup(
            "this URL is not your company's own. Use https://login.microsoftonline.com/TENANT-ID/v2.0",
        ));
    }
    Ok(text.to_owned())
}

pub(super) async fn fetch(http: &dyn Http, issuer: &str) -> Result<Metadata, Failure> {
    let location = format!("{}{WELL_KNOWN}", issuer_url(issuer)?.trim_end_matches('/'));
    let document = get_json(http, &location, None).await?;
    if document["issuer"] != issuer {
        let named = shown(document["issuer"].as_str().unwrap_or_default());
        return Err(Failure::Setup(format!(
            "the identity provider calls itself \"{named}\", and the issuer URL must be exactly the same, including \
             any trailing slash"
        )));
    }
    let endpoint = |name: &str| secure_url(name, document[name].as_str().unwrap_or_default());
    let keys_url = endpoint("jwks_uri")?;
    let keys = Keys::read(&get_json(http, keys_url.as_str(), None).await?)?;
    let methods = document["token_endpoint_auth_methods_supported"].as_array();
    let has_basic = methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"));
    let has_userinfo = document["userinfo_endpoint"].is_string();
    Ok(Metadata {
        authorization_endpoint: endpoint("authorization_endpoint")?,
        token_endpoint: endpoint("token_endpoint")?,
        userinfo_endpoint: has_userinfo
            .then(|| endpoint("userinfo_endpoint"))
            .transpose()?,
        auth_type: if has_basic {
            AuthType::BasicAuth
        } else {
            AuthType::RequestBody
        },
        names_itself: document["authorization_response_iss_parameter_supported"].as_bool()
            == Some(true),
        keys,
    })
}
