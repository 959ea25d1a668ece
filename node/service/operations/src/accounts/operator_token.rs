//! Operators' tokens, with which a billing system manages all customers. They belong to no account.

use std::net::IpAddr;

use holdfast_ledger::{KvRead, OperatorToken, query};
use holdfast_mail::{Network, Timestamp};

use super::{TokenError, token};
use crate::Error;

/// The names of the scopes. The constants below are indices into this array.
pub const SCOPES: [&str; 11] = [
    "read",
    "domains",
    "plans",
    "accounts",
    "sign-in",
    "erase",
    "private",
    "notices",
    "recipients",
    "tls",
    "signing",
];
pub const READ: usize = 0;
pub const DOMAINS: usize = 1;
pub const PLANS: usize = 2;
pub const ACCOUNTS: usize = 3;
pub const SIGN_IN: usize = 4;
pub const ERASE: usize = 5;
/// Allows private addresses for primaries and sources. A token that passes on customers' input must not have it.
pub const PRIVATE: usize = 6;
pub const NOTICES: usize = 7;
pub const RECIPIENTS: usize = 8;
pub const TLS: usize = 9;
pub const SIGNING: usize = 10;

/// Gives the token its id and secret, and returns its text.
pub fn draw(token: &mut OperatorToken) -> Result<String, Error> {
    let (text, id, secret_hash) = token::draw()?;
    (token.id, token.secret_hash) = (id.to_vec().into(), secret_hash.to_vec().into());
    Ok(text)
}

pub fn has_scope(token: &OperatorToken, scope: usize) -> bool {
    token.scopes.iter().any(|name| name == SCOPES[scope])
}

/// The token with this text, if a client at `from` may use it for `scope`.
pub fn bearer(
    view: &dyn KvRead,
    text: &str,
    scope: usize,
    from: IpAddr,
    now: Timestamp,
) -> Result<OperatorToken, TokenError> {
    let (id, secret) = token::parse(text).ok_or(TokenError::Unknown)?;
    let all = query::operator_tokens(view).map_err(|error| {
        tracing::error!("the tokens cannot be read: {error}");
        TokenError::Unreadable
    })?;
    // The comparison of the hashes takes constant time.
    let is_match =
        |it: &OperatorToken| it.id[..] == id && blake3::hash(&secret) == it.secret_hash[..];
    let is_valid = |it: &OperatorToken| it.expires_at_ms == 0 || now.0 < it.expires_at_ms;
    let token = all
        .into_iter()
        .find(is_match)
        .filter(is_valid)
        .ok_or(TokenError::Unknown)?;
    let has_client =
        |text: &String| Network::parse(text).is_ok_and(|it| it.contains(from.to_canonical()));
    if !token.networks.is_empty() && !token.networks.iter().any(has_client) {
        return Err(TokenError::Network);
    }
    if has_scope(&token, scope) {
        Ok(token)
    } else {
        Err(TokenError::OperatorScope(SCOPES[scope]))
    }
}
