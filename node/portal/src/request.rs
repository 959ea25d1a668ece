//! Checks who sends a request: every page needs a session, and every form also the session's key.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use holdfast_cluster::{ProposeError, now};
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{Command, Reply};
use holdfast_mail::Domain;
use holdfast_node::accounts::{Session, SessionKey};
use holdfast_node::audit::Person;
use holdfast_node::domains::recipients::{self, Changed};
use holdfast_node::web::{Client, Problem, cookie};
use tokio::time::Instant;

use super::Portal;
pub(super) use holdfast_node::web::{BODY_TIME_MAX, Fields, whole};

/// With the prefix `__Host-`, browsers accept the cookie only over TLS, and only for this host.
pub(super) const COOKIE: &str = "__Host-holdfast";

/// How long a change may wait for a quorum.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(15);

/// A client with a valid session.
pub(super) struct SignedIn {
    pub(super) session: Session,
    pub(super) client: Client,
}

/// A form of a signed-in client.
pub(super) struct Posted {
    pub(super) who: SignedIn,
    pub(super) fields: Fields,
}

impl FromRequestParts<Arc<Portal>> for SignedIn {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Problem> {
        let client = Client::from_request_parts(parts, portal).await?;
        let text = cookie(&parts.headers, COOKIE).ok_or(Problem::NotSignedIn)?;
        let session = portal.session_key()?.read(&portal.cluster, text, now())?;
        let session = session.ok_or(Problem::NotSignedIn)?;
        Ok(Self { session, client })
    }
}

impl FromRequest<Arc<Portal>> for Posted {
    type Rejection = Problem;

    async fn from_request(request: Request, portal: &Arc<Portal>) -> Result<Self, Problem> {
        let (mut parts, body) = request.into_parts();
        let who = SignedIn::from_request_parts(&mut parts, portal).await?;
        let fields = Fields::read(Request::from_parts(parts, body), BODY_TIME_MAX).await?;
        if !SessionKey::is_form_key(&who.session, fields.get("key")) {
            return Err(Problem::ForeignForm);
        }
        portal.may_change(&who.session.account.name)?;
        Ok(Self { who, fields })
    }
}

impl SignedIn {
    pub(super) fn person(&self) -> Person {
        Person {
            who: self.session.account.name.clone(),
            from: self.client.0.to_string(),
        }
    }

    /// The domain, if the account has it. Otherwise the answer is the same whether the domain exists or not.
    pub(super) fn domain(&self, portal: &Portal, name: &str) -> Result<DomainRecord, Problem> {
        domain_of(portal, &self.session.account.domains, name)
    }
}

pub(super) fn domain_of(
    portal: &Portal,
    domains: &[Domain],
    name: &str,
) -> Result<DomainRecord, Problem> {
    let name = Domain::parse(name).map_err(|_| Problem::NotFound)?;
    let domain = domains.iter().find(|domain| domain.own_name() == name);
    let domain = domain.ok_or(Problem::NotFound)?;
    query::domain(&portal.cluster.view(), domain)?.ok_or(Problem::NotFound)
}

impl Portal {
    /// Proposes a command, with the person's name for the audit.
    pub(super) async fn change(&self, person: &Person, command: Command) -> Result<Reply, Problem> {
        let until = Instant::now() + CHANGE_TIME_MAX;
        done(person.propose(&self.cluster, command, until).await)
    }

    /// Proposes a command that is in the history instead, because it comes too often for the audit.
    pub(super) async fn change_unaudited(&self, command: Command) -> Result<Reply, Problem> {
        let reply = done(
            self.cluster
                .propose(command, Instant::now() + CHANGE_TIME_MAX)
                .await,
        )?;
        self.cluster.read_barrier().await;
        Ok(reply)
    }

    /// Changes the list of a domain's recipients.
    pub(super) async fn change_recipients(
        &self,
        person: &Person,
        domain: &Domain,
        change: recipients::Change,
    ) -> Result<Changed, Problem> {
        let until = Instant::now() + CHANGE_TIME_MAX;
        Ok(recipients::change(&self.cluster, person, domain, change, until).await?)
    }
}

fn done(outcome: Result<Reply, ProposeError>) -> Result<Reply, Problem> {
    match outcome {
        Ok(Reply::Refused(refusal)) => Err(Problem::Wrong(refusal.to_string())),
        Ok(reply) => Ok(reply),
        Err(error) => Err(Problem::Unable(error.to_string())),
    }
}
