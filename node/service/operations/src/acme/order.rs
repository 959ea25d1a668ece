//! One order, from the account to the certificate (RFC 8555 section 7).

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::members::acme::{ACME_NAMES_MAX, AcmeChange, AcmeIssued};
use holdfast_ledger::query;
use holdfast_net::dns::Resolver;
use holdfast_net::tls::{Authorities, Identity};
use holdfast_net::{authority, tls};
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, RetryPolicy,
};

use super::{Plan, enter, key};
use crate::acme::http::Client;

/// How often, and how long, the state of an order is checked. Authorities check all names within a minute or two.
const POLL: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_secs(1))
    .backoff(1.5)
    .timeout(Duration::from_secs(180));

/// The problem type for an account that the authority does not know (RFC 8555 section 6.7).
const NO_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// Why an order gave no certificate.
pub(super) struct Failure {
    pub(super) why: String,
    /// The names that the authority could not check. Empty: it has named none.
    pub(super) blamed: Vec<String>,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        let blamed = Vec::new();
        Self { why, blamed }
    }
}

/// The account at the authority, for the orders of one attempt.
pub(super) struct Session<'a> {
    cluster: &'a Cluster,
    plan: &'a Plan,
    client: Client,
    account: Account,
}

impl<'a> Session<'a> {
    /// Uses the stored account, or creates one.
    pub(super) async fn open(
        cluster: &'a Cluster,
        resolver: &Arc<Resolver>,
        plan: &'a Plan,
    ) -> Result<Self, String> {
        let directory = &plan.acme.directory;
        let authorities = if directory.authorities.is_empty() {
            Authorities::of_machine().map_err(|error| error.to_string())?
        } else {
            Authorities::parse(&directory.authorities).map_err(|error| error.to_string())?
        };
        let client = Client {
            resolver: resolver.clone(),
            authorities,
        };
        let account = match &plan.acme.credentials {
            Some(credentials) => {
                let credentials = serde_json::from_slice(credentials)
                    .map_err(|error| format!("the account cannot be read: {error}"))?;
                Account::builder_with_http(Box::new(client.clone()))
                    .from_credentials(credentials)
                    .await
                    .map_err(|error| format!("the directory cannot be read: {error}"))?
            }
            None => register(cluster, &client, plan).await?,
        };
        Ok(Self {
            cluster,
            plan,
            client,
            account,
        })
    }

    pub(super) async fn order(&mut self, names: &[String]) -> Result<AcmeIssued, Failure> {
        if names.len() > ACME_NAMES_MAX {
            return Err(format!("a certificate has at most {ACME_NAMES_MAX} names").into());
        }
        let mut order = self.begin(names).await?;
        if let Err(why) = answer_challenges(self.cluster, &mut order).await {
            return Err(failed_names(&mut order).await.unwrap_or_else(|| why.into()));
        }
        let key = key_for(self.cluster, self.plan)?;
        let explain = |error: Error| format!("the authority issued no certificate: {error}");
        let request = authority::request_for(names, &key).map_err(|error| error.to_string())?;
        order.finalize_csr(&request).await.map_err(explain)?;
        let chain = order.poll_certificate(&POLL).await.map_err(explain)?;
        // A certificate that no node can use must not replace the old one.
        Identity::parse(&chain, &key)
            .and_then(tls::smtp_server)
            .map_err(|error| format!("the nodes cannot use the issued certificate: {error}"))?;
        Ok(AcmeIssued {
            directory: self.plan.acme.directory.url.clone(),
            chain,
            key,
            names: names.to_vec(),
        })
    }

    /// Begins an order (RFC 8555 section 7.4).
    async fn begin(&mut self, names: &[String]) -> Result<Order, String> {
        let names: Vec<_> = names.iter().cloned().map(Identifier::Dns).collect();
        let wanted = NewOrder::new(&names);
        let explain = |error: Error| format!("the authority accepted no order: {error}");
        match self.account.new_order(&wanted).await {
            Err(Error::Api(problem)) if problem.r#type.as_deref() == Some(NO_ACCOUNT) => {}
            begun => return begun.map_err(explain),
        }
        tracing::warn!("the authority does not know the account any more; creating a new one");
        self.account = register(self.cluster, &self.client, self.plan).await?;
        self.account.new_order(&wanted).await.map_err(explain)
    }
}

fn key_for(cluster: &Cluster, plan: &Plan) -> Result<String, String> {
    let ordered = query::ordered(&cluster.view()).map_err(|error| error.to_string())?;
    let issued = ordered.map(|(issued, _)| issued);
    key::for_order(&plan.acme, issued.as_ref(), now()).map_err(|error| error.to_string())
}

/// Creates an account (RFC 8555 section 7.3). An operator has agreed to the authority's terms.
async fn register(cluster: &Cluster, client: &Client, plan: &Plan) -> Result<Account, String> {
    let directory = &plan.acme.directory;
    let contact: Vec<&str> = directory.contacts.iter().map(String::as_str).collect();
    let wanted = NewAccount {
        contact: &contact,
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let (account, credentials) = Account::builder_with_http(Box::new(client.clone()))
        .create(&wanted, directory.url.clone(), None)
        .await
        .map_err(|error| format!("the authority created no account: {error}"))?;
    let credentials = serde_json::to_vec(&credentials).map_err(|error| error.to_string())?;
    let directory = directory.url.clone();
    let account_of = AcmeChange::Account {
        directory,
        credentials,
    };
    enter(cluster, account_of).await?;
    Ok(account)
}

/// Proves that every name leads to a node of this cluster (RFC 8555 sections 7.5 and 8.3).
async fn answer_challenges(cluster: &Cluster, order: &mut Order) -> Result<(), String> {
    let explain = |error: Error| format!("the authority sent no challenge for a name: {error}");
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.map_err(explain)?;
        match authorization.status {
            AuthorizationStatus::Valid => continue,
            AuthorizationStatus::Pending => {}
            other => return Err(format!("the authority says that a name is {other:?}")),
        }
        let mut challenge = authorization
            .challenge(ChallengeType::Http01)
            .ok_or("the authority does not offer the challenge http-01")?;
        let answer = AcmeChange::Answer {
            token: challenge.token.clone(),
            key_authorization: challenge.key_authorization().as_str().to_owned(),
        };
        enter(cluster, answer).await?;
        // The authority may still be checking this name for the order before.
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await.map_err(explain)?;
        }
    }
    let status = order.poll_ready(&POLL).await;
    match status.map_err(|error| format!("the authority could not check every name: {error}"))? {
        OrderStatus::Ready | OrderStatus::Valid => Ok(()),
        other => Err(format!("the authority says that the order is {other:?}")),
    }
}

/// The names that the authority could not reach, with its reasons.
async fn failed_names(order: &mut Order) -> Option<Failure> {
    let mut blamed = Vec::new();
    let mut reasons = Vec::new();
    // The authorizations have the reasons only after a refresh.
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        if authorization.refresh().await.is_err() {
            continue;
        }
        let name = authorization.identifier().to_string();
        let mut challenges = authorization.challenges.iter();
        if let Some(fault) = challenges.find_map(|challenge| challenge.error.as_ref()) {
            reasons.push(format!("{name}: {fault}"));
            blamed.push(name);
        }
    }
    let why = format!(
        "the authority could not check every name. Each name must lead to a node with acme.listen on port 80. {}",
        reasons.join("; ")
    );
    (!blamed.is_empty()).then_some(Failure { why, blamed })
}
