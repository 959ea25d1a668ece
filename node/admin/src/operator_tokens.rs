//! The tokens for the provisioning API.

use holdfast_cluster::now;
use holdfast_ledger::{
    Command, NETWORKS_MAX, OperatorToken, PERSON_NAME_OCTETS_MAX, is_person_name, query,
};
use holdfast_mail::Network;
use holdfast_proto::admin as wire;
use tonic::Status;

use super::{Admin, broken};
use crate::accounts::operator_token::{self, SCOPES};

pub(super) async fn add(
    admin: &Admin,
    request: wire::OperatorTokenAddRequest,
) -> Result<wire::TokenAddReply, Status> {
    let wrong = |why: String| Err(Status::invalid_argument(why));
    if !is_person_name(&request.name) {
        return wrong(format!(
            "a token's name has up to {PERSON_NAME_OCTETS_MAX} lower-case letters, digits and hyphens"
        ));
    }
    if let Some(other) = request
        .scopes
        .iter()
        .find(|scope| !SCOPES.contains(&scope.as_str()))
    {
        return wrong(format!("{other:?} is not one of {}", SCOPES.join(", ")));
    }
    if request.networks.len() > NETWORKS_MAX {
        return wrong(format!("a token has at most {NETWORKS_MAX} networks"));
    }
    let network = |text: &String| match Network::parse(text) {
        Ok(network) => Ok(network.to_string()),
        Err(why) => Err(Status::invalid_argument(format!("{text:?}: {why}"))),
    };
    let scopes = SCOPES.iter().map(|scope| (*scope).to_owned());
    let mut token = OperatorToken {
        name: request.name.clone(),
        scopes: scopes
            .filter(|scope| request.scopes.contains(scope))
            .collect(),
        networks: request
            .networks
            .iter()
            .map(network)
            .collect::<Result<_, _>>()?,
        expires_at_ms: if request.valid_ms == 0 {
            0
        } else {
            now().0.saturating_add(request.valid_ms)
        },
        ..OperatorToken::default()
    };
    let text = operator_token::draw(&mut token).map_err(Status::internal)?;
    admin.propose(Command::AddOperatorToken { token }).await?;
    Ok(wire::TokenAddReply {
        token: text,
        id: request.name,
    })
}

pub(super) async fn remove(admin: &Admin, name: String) -> Result<wire::Empty, Status> {
    admin.propose(Command::RemoveOperatorToken { name }).await?;
    Ok(wire::Empty {})
}

pub(super) fn list(admin: &Admin) -> Result<wire::OperatorTokenList, Status> {
    let all = query::operator_tokens(&admin.cluster()?.view()).map_err(broken)?;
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
