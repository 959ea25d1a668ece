//! Authenticates an account's requests: every page needs a session, and every form also the session's CSRF token.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use holdfast_cluster::now;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{Command, KvError, KvRead, Reply};
use holdfast_operations::Person;
use holdfast_operations::accounts::{Session, SessionKey};
use holdfast_operations::audit::{commit, deadline};

use crate::domain_status::lookup::domain_of;
use crate::inbox::{Visitor, sessions};
pub(crate) use crate::web::Fields;
use crate::web::cost::{Party, Payer};
use crate::web::{ANONYMOUS, Client, Problem, cookie};
use crate::{Portal, api};

/// With the prefix `__Host-`, browsers accept the cookie only over TLS, and only for this host.
pub(crate) const COOKIE: &str = "__Host-holdfast";

/// A client with a valid session.
pub(crate) struct SignedIn {
    pub(crate) session: Session,
    pub(crate) client: Client,
}

/// A posted form with a valid session and CSRF token.
pub(crate) struct Posted {
    pub(crate) who: SignedIn,
    pub(crate) fields: Fields,
}

impl FromRequestParts<Arc<Portal>> for SignedIn {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Problem> {
        Self::from_session(portal, parts)
    }
}

impl FromRequestParts<Arc<Portal>> for Posted {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Problem> {
        let who = SignedIn::from_session(portal, parts)?;
        let fields = Fields::from_request_parts(parts, portal).await?;
        if !SessionKey::is_form_key(&who.session, fields.get("key")) {
            return Err(Problem::ForeignForm);
        }
        Ok(Self { who, fields })
    }
}

/// Who is charged for a request. `None`: the request has no valid credential of the kind that `payer` names.
pub(crate) fn party(portal: &Portal, payer: Payer, parts: &Parts) -> Option<Party> {
    let (account, person) = match payer {
        Payer::Account => {
            let name = SignedIn::from_session(portal, parts)
                .ok()?
                .session
                .account
                .name;
            (name.clone(), name)
        }
        Payer::Token => {
            let name = api::account_of(portal, parts)?.name;
            (name.clone(), format!("token of {name}"))
        }
        Payer::Link => {
            let Some(visitor) = Visitor::of_session(portal, parts).ok()? else {
                // A form is read even if the link has expired, so that the page can show the unsent text.
                let person = format!("former {}", sessions(portal, parts).ok()?.first()?.address);
                return Some(Party {
                    customer: ANONYMOUS.to_owned(),
                    person,
                });
            };
            (visitor.maker.name.clone(), visitor.person().who)
        }
        Payer::Provider => {
            let person = api::provider_of(portal, parts)?;
            return Some(Party {
                customer: person.clone(),
                person,
            });
        }
        Payer::Anyone => return None,
    };
    let customer = customer_of(&portal.cluster.view(), &account).ok()??;
    Some(Party { customer, person })
}

/// A customer is named after its first domain, so that several accounts of one domain share their limits.
fn customer_of(view: &dyn KvRead, account: &str) -> Result<Option<String>, KvError> {
    if let Some(domain) = query::domain_of_account(account) {
        return Ok(Some(format!("owner of {domain}")));
    }
    let Some(sponsor) = query::customer(view, account)? else {
        return Ok(None);
    };
    let first = query::account(view, &sponsor)?.and_then(|it| it.domains.into_iter().min());
    Ok(Some(
        first.map_or(sponsor, |domain| format!("owner of {domain}")),
    ))
}

impl SignedIn {
    fn from_session(portal: &Portal, parts: &Parts) -> Result<Self, Problem> {
        let client = Client::from_parts(parts)?;
        let text = cookie(&parts.headers, COOKIE).ok_or(Problem::NotSignedIn)?;
        let session = portal.session_key()?.read(&portal.cluster, text, now())?;
        let session = session.ok_or(Problem::NotSignedIn)?;
        Ok(Self { session, client })
    }

    pub(crate) fn person(&self) -> Person {
        Person {
            who: self.session.account.name.clone(),
            from: self.client.0.to_string(),
        }
    }

    /// For a change that acts with all rights of the account. A domain's issuer must not reach other domains through it.
    pub(crate) fn needs_all_domains(&self) -> Result<(), Problem> {
        if self.session.is_narrowed {
            let why = "this can concern other domains of your account; sign out, and sign in with your password";
            return Err(Problem::Wrong(why.to_owned()));
        }
        Ok(())
    }

    /// The domain, if the account has it. Otherwise the answer is the same whether the domain exists or not.
    pub(crate) fn domain(&self, portal: &Portal, name: &str) -> Result<DomainRecord, Problem> {
        domain_of(portal, &self.session.account.domains, name)
    }
}

impl Portal {
    /// Proposes a command, with the person's name for the audit.
    pub(crate) async fn change(&self, person: &Person, command: Command) -> Result<Reply, Problem> {
        Ok(person.propose(&self.cluster, command).await?)
    }

    /// Proposes a command that is too frequent for the audit. The caller records it in the node's history.
    pub(crate) async fn change_unaudited(&self, command: Command) -> Result<Reply, Problem> {
        Ok(commit(&self.cluster, command, deadline()).await?)
    }
}
