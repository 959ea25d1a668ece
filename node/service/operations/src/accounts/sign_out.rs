//! What a sign-out ends beyond its own browser. The browser always loses its cookie, which needs no quorum.

use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::Command;
use holdfast_ledger::customers::account::AccountChange;
use holdfast_mail::Domain;
use tokio::time::Instant;

use super::Session;
use crate::Person;
use crate::audit::commit;

/// How long a sign-out waits for the other nodes. Its user is about to walk away.
const SIGN_OUT_TIME_MAX: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignedOut {
    /// No node accepts the session any more, nor any other session of its account.
    Everywhere,
    /// A copy of the cookie, and the account's other sessions, may still be valid.
    InThisBrowser,
}

/// Ends all sessions of the account. The issuer of one domain may not end the sessions that have other domains, so a
/// narrowed session ends none.
pub async fn of_account(cluster: &Cluster, person: &Person, session: &Session) -> SignedOut {
    if session.is_narrowed {
        return SignedOut::InThisBrowser;
    }
    let command = Command::OfAccount {
        name: session.account.name.clone(),
        change: AccountChange::SignOut,
    };
    end(cluster, person.gives(command)).await
}

/// Revokes the key with which a browser has opened the inbox `name`.
pub async fn of_inbox(cluster: &Cluster, domain: &Domain, name: &str, hash: [u8; 32]) -> SignedOut {
    let command = Command::RevokeInboxKeys {
        domain: domain.clone(),
        name: name.to_owned(),
        hashes: vec![hash],
    };
    end(cluster, command).await
}

/// For an inbox's key that is not valid at this node. It has ended, unless it is newer than the node's state.
pub fn of_unknown_key(cluster: &Cluster) -> SignedOut {
    if cluster.has_quorum() && cluster.is_current() {
        SignedOut::Everywhere
    } else {
        SignedOut::InThisBrowser
    }
}

async fn end(cluster: &Cluster, command: Command) -> SignedOut {
    if !cluster.has_quorum() {
        return SignedOut::InThisBrowser;
    }
    match commit(cluster, command, Instant::now() + SIGN_OUT_TIME_MAX).await {
        Ok(_) => SignedOut::Everywhere,
        Err(error) => {
            tracing::info!(%error, "a sign-out has ended only its own browser's session");
            SignedOut::InThisBrowser
        }
    }
}
