//! Says what it means for a company when an account is removed, or may no longer read a domain's mail.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::account_name;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;

use crate::domains::state::{Audience, Kind};

/// What an account answers for, before it is changed.
pub struct Departure {
    name: String,
    domains: Vec<Duties>,
}

struct Duties {
    domain: Domain,
    has_issuer: bool,
}

impl Departure {
    pub fn before(view: &dyn KvRead, name: &str) -> Result<Self, KvError> {
        let name = account_name(name);
        let mut domains = Vec::new();
        if let Some(account) = query::account(view, &name)? {
            for domain in account.domains.clone() {
                if query::reading_refusal(view, &domain, &account)?.is_none() {
                    let has_issuer = query::issuer(view, &domain)?.is_some();
                    domains.push(Duties { domain, has_issuer });
                }
            }
        }
        Ok(Self { name, domains })
    }

    /// A paragraph for each domain with inboxes whose mail the account has stopped reading.
    pub fn effects(
        self,
        cluster: &Cluster,
        audience: Audience,
    ) -> BoxFuture<'_, Result<Vec<String>, KvError>> {
        Box::pin(async move {
            let (addresses, now) = (cluster.service().private_addresses, cluster.time());
            let read = cluster.read_long(move |view| {
                let account = query::account(view, &self.name)?;
                let mut paragraphs = Vec::new();
                for Duties { domain, has_issuer } in &self.domains {
                    if let Some(account) = &account
                        && query::reading_refusal(view, domain, account)?.is_none()
                    {
                        continue;
                    }
                    let mut says = vec![format!(
                        "{}: the links to inboxes that {} has made have ended.",
                        domain.to_unicode(),
                        self.name
                    )];
                    if query::automatic_links(view, domain)?.after.is_some() {
                        says.push("Automatic links stay on.".to_owned());
                    }
                    if query::people_feeder(view, domain)?.is_some() {
                        says.push("The directory still updates the people.".to_owned());
                    }
                    if *has_issuer && query::issuer(view, domain)?.is_none() {
                        says.push(
                            "Single sign-on is off, until another account sets it up.".to_owned(),
                        );
                    }
                    let people = addresses.counts(view, domain)?.waiting;
                    if people > 0 {
                        let problem = Kind::AddressesWait { people };
                        says.extend([problem.what(now).to_string(), problem.fix(domain, audience)]);
                    }
                    paragraphs.push(says.join(" "));
                }
                Ok(paragraphs)
            });
            read.await
        })
    }
}
