//! Tokens, which programs use instead of a password.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{AccessToken, Account, Scopes};
use holdfast_ledger::query;
use holdfast_mail::Timestamp;
use holdfast_smtp::login::Proof;

use super::cram;
use crate::Error;

/// The beginning of every token, so that tools can find leaked ones.
const PREFIX: &str = "holdfast_";

const ID_BYTES: usize = 16;
const SECRET_BYTES: usize = 32;

/// A new token. Its text is shown once, and is not stored.
pub struct NewToken {
    pub text: String,
    pub token: AccessToken,
}

impl NewToken {
    pub fn draw(
        label: &str,
        scopes: Scopes,
        valid_for: Option<Duration>,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let (text, id, secret_hash) = draw()?;
        Ok(Self {
            token: AccessToken {
                id,
                secret_hash,
                scopes,
                label: label.to_owned(),
                expires_at: valid_for.map(|span| now.plus(span)),
                cram_key: scopes.fetch.then(|| cram::key(&text)),
            },
            text,
        })
    }
}

/// The text of a new token, its id, and the hash of its secret.
pub(super) fn draw() -> Result<(String, [u8; ID_BYTES], [u8; 32]), Error> {
    let mut drawn = [0; ID_BYTES + SECRET_BYTES];
    getrandom::fill(&mut drawn).map_err(Error::broken)?;
    let mut id = [0; ID_BYTES];
    id.copy_from_slice(&drawn[..ID_BYTES]);
    let text = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(drawn));
    Ok((text, id, *blake3::hash(&drawn[ID_BYTES..]).as_bytes()))
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is unknown, has expired, or was removed")]
    Unknown,
    #[error("the token does not have the scope for this; create one that has it")]
    Scope,
    #[error("the token does not have the scope `{0}`; create one that has it")]
    OperatorScope(&'static str),
    #[error("the token is not valid from this address")]
    Network,
    #[error("the tokens cannot be read")]
    Unreadable,
}

/// The account of a token with the `wanted` scopes.
pub fn bearer(
    cluster: &Cluster,
    text: &str,
    wanted: Scopes,
    now: Timestamp,
) -> Result<(Account, AccessToken), TokenError> {
    let (id, secret) = parse(text).ok_or(TokenError::Unknown)?;
    let found = query::access_token(&cluster.view(), &id).map_err(|error| {
        tracing::error!("the tokens cannot be read: {error}");
        TokenError::Unreadable
    })?;
    let (account, token) = found.ok_or(TokenError::Unknown)?;
    // `blake3::Hash` compares in constant time.
    let is_right = blake3::hash(&secret) == token.secret_hash;
    validate(&token, is_right, wanted, now)?;
    Ok((account, token))
}

/// The account's token that the CRAM-MD5 response was made with, if it has the `wanted` scopes.
pub(super) fn proved<'a>(
    account: &'a Account,
    proof: &Proof,
    wanted: Scopes,
    now: Timestamp,
) -> Option<&'a AccessToken> {
    account.tokens.iter().find(|token| {
        let right = |key| cram::is_right(key, &proof.challenge, &proof.digest);
        let is_right = token.cram_key.as_ref().is_some_and(right);
        validate(token, is_right, wanted, now).is_ok()
    })
}

fn validate(
    token: &AccessToken,
    is_right: bool,
    wanted: Scopes,
    now: Timestamp,
) -> Result<(), TokenError> {
    if !is_right || token.expires_at.is_some_and(|at| now >= at) {
        return Err(TokenError::Unknown);
    }
    if token.scopes.include(wanted) {
        Ok(())
    } else {
        Err(TokenError::Scope)
    }
}

pub(super) fn is_token(text: &str) -> bool {
    text.starts_with(PREFIX)
}

pub(super) fn parse(text: &str) -> Option<([u8; ID_BYTES], Vec<u8>)> {
    let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
    let (id, secret) = bytes.split_at_checked(ID_BYTES)?;
    let id = id.try_into().ok()?;
    (secret.len() == SECRET_BYTES).then(|| (id, secret.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_for_its_scopes_and_its_time() {
        let read = Scopes {
            read: true,
            ..Scopes::default()
        };
        let hour = Some(Duration::from_secs(3600));
        let made = NewToken::draw("backup", read, hour, Timestamp(0)).unwrap();
        let (id, secret) = parse(&made.text).unwrap();
        assert_eq!(id, made.token.id);
        assert_eq!(*blake3::hash(&secret).as_bytes(), made.token.secret_hash);
        let validate = |right, wanted, at| validate(&made.token, right, wanted, Timestamp(at));
        assert_eq!(validate(true, read, 0), Ok(()));
        assert_eq!(validate(true, Scopes::ALL, 0), Err(TokenError::Scope));
        assert_eq!(validate(true, read, 3_600_000), Err(TokenError::Unknown));
        assert_eq!(validate(false, read, 0), Err(TokenError::Unknown));
    }

    #[test]
    fn only_a_token_that_fetches_mail_has_a_key_for_it() {
        let fetch = Scopes {
            fetch: true,
            ..Scopes::default()
        };
        let others = Scopes {
            fetch: false,
            ..Scopes::ALL
        };
        let has_key = |scopes| {
            let made = NewToken::draw("", scopes, None, Timestamp(0)).unwrap();
            made.token.cram_key.is_some()
        };
        assert!(has_key(fetch));
        assert!(!has_key(others));
    }

    #[test]
    fn a_damaged_token_is_not_read() {
        let made = NewToken::draw("", Scopes::ALL, None, Timestamp(0)).unwrap();
        for text in [
            "",
            "holdfast_",
            &made.text[1..],
            &made.text[..40],
            "holdfast_!!!",
        ] {
            assert!(parse(text).is_none(), "{text}");
        }
    }
}
