//! The tokens for the provisioning API.

use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_ledger::{
    Command, NETWORKS_MAX, OperatorToken, PERSON_NAME_BYTES_MAX, is_person_name, query,
};
use holdfast_mail::Network;
use holdfast_operations::Error;
use holdfast_operations::accounts::operator_token::{self, SCOPES};

use crate::{Call, domains};

pub(crate) async fn add(
    call: &Call,
    request: wire::OperatorTokenAddRequest,
) -> Result<wire::TokenAddReply, Error> {
    let wrong = |why: String| Err(Error::wrong(why));
    if !is_person_name(&request.name) {
        return wrong(format!(
            "a token's name has up to {PERSON_NAME_BYTES_MAX} lower-case letters, digits and hyphens"
        ));
    }
    let is_unknown = |scope: &&String| !SCOPES.contains(&scope.as_str());
    if let Some(other) = request.scopes.iter().find(is_unknown) {
        return wrong(format!("{other:?} is not one of {}", SCOPES.join(", ")));
    }
    if request.networks.len() > NETWORKS_MAX {
        return wrong(format!("a token has at most {NETWORKS_MAX} networks"));
    }
    let networks = domains::networks(&request.networks)?;
    let scopes = SCOPES.iter().map(|scope| (*scope).to_owned());
    let mut token = OperatorToken {
        name: request.name.clone(),
        scopes: scopes
            .filter(|scope| request.scopes.contains(scope))
            .collect(),
        networks: networks.iter().map(Network::to_string).collect(),
        expires_at_ms: if request.valid_ms == 0 {
            0
        } else {
            now().0.saturating_add(request.valid_ms)
        },
        ..OperatorToken::default()
    };
    let text = operator_token::draw(&mut token)?;
    call.propose(Command::AddOperatorToken { token }).await?;
    Ok(wire::TokenAddReply {
        token: text,
        id: request.name,
    })
}

pub(crate) fn list(call: &Call) -> Result<wire::OperatorTokenList, Error> {
    let all = query::operator_tokens(&call.cluster()?.view())?;
    let shown = all.into_iter().map(|token| wire::OperatorToken {
        name: token.name,
        scopes: token.scopes,
        networks: token.networks,
        expires_at_ms: token.expires_at_ms,
    });
    Ok(wire::OperatorTokenList {
        tokens: shown.collect(),
    })
}
