//! Grant and Revoke: the operators with remote access to the API.

use holdfast_proto::ledger as proto;

use super::is_person_name;
use crate::{
    GRANTS_MAX, Kv, KvError, NETWORKS_MAX, OPERATOR_TOKENS_MAX, OperatorToken, Refusal, Reply,
    query, refuse, row, tables,
};

/// If the name already has access, its old certificate becomes invalid.
pub(crate) fn grant(
    kv: &mut dyn Kv,
    name: &str,
    grant: &proto::GrantRow,
) -> Result<Reply, KvError> {
    if !is_person_name(name) {
        return refuse(Refusal::Malformed);
    }
    let key = tables::grant(name);
    let full = kv.scan(tables::GRANTS, &[], GRANTS_MAX)?.len() == GRANTS_MAX;
    if full && !row::exists(kv, &key)? {
        return refuse(Refusal::TooManyGranted);
    }
    row::put(kv, &key, grant);
    Ok(Reply::Done)
}

pub(crate) fn revoke(kv: &mut dyn Kv, name: &str) -> Result<Reply, KvError> {
    let key = tables::grant(name);
    if !row::exists(kv, &key)? {
        return refuse(Refusal::NotGranted);
    }
    kv.delete(&key);
    Ok(Reply::Done)
}

pub(crate) fn add_token(kv: &mut dyn Kv, token: &OperatorToken) -> Result<Reply, KvError> {
    let has_secret = token.id.len() == 16 && token.secret_hash.len() == 32;
    if !is_person_name(&token.name) || !has_secret || token.networks.len() > NETWORKS_MAX {
        return refuse(Refusal::Malformed);
    }
    let all = query::operator_tokens(kv)?;
    match all.iter().find(|known| known.name == token.name) {
        Some(known) if known == token => return Ok(Reply::Done),
        Some(_) => return refuse(Refusal::TokenExists),
        None if all.len() >= OPERATOR_TOKENS_MAX => return refuse(Refusal::TooManyOperatorTokens),
        None => row::put(kv, &tables::operator_token(&token.name), token),
    }
    Ok(Reply::Done)
}

pub(crate) fn remove_token(kv: &mut dyn Kv, name: &str) -> Result<Reply, KvError> {
    let key = tables::operator_token(name);
    if !row::exists(kv, &key)? {
        return refuse(Refusal::UnknownToken);
    }
    kv.delete(&key);
    Ok(Reply::Done)
}
