//! Says what it means for a company when an account is removed, or may no longer read a domain's mail.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{Account, account_name};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;

use crate::domains::state::{Audience, Kind};

/// What an account answers for, before it is changed.
pub struct Departure {
    name: String,
    before: Option<Account>,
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
        let before = query::account(view, &name)?;
        if let Some(account) = &before {
            for domain in account.domains.clone() {
                if query::reading_refusal(view, &domain, account)?.is_none() {
                    let has_issuer = query::issuer(view, &domain)?.is_some();
                    domains.push(Duties { domain, has_issuer });
                }
            }
        }
        Ok(Self {
            name,
            before,
            domains,
        })
    }

    /// The rights that have ended, and a paragraph for each domain with inboxes whose mail the account has stopped reading.
    pub fn effects(
        self,
        cluster: &Cluster,
        audience: Audience,
    ) -> BoxFuture<'_, Result<Vec<String>, KvError>> {
        Box::pin(async move {
            let (addresses, now) = (cluster.service().private_addresses, cluster.time());
            let read = cluster.read_long(move |view| {
                let account = query::account(view, &self.name)?;
                let both = self.before.as_ref().zip(account.as_ref());
                let both = both.filter(|_| audience == Audience::Operator);
                let mut paragraphs = both.map_or_else(Vec::new, |(old, new)| lost_rights(old, new));
                for Duties { domain, has_issuer } in &self.domains {
                    if let Some(account) = &account
                        && query::reading_refusal(view, domain, account)?.is_none()
                    {
                        continue;
                    }
                    let mut says = vec![format!(
                        "{}: the sign-in links that {} created are revoked.",
                        domain.to_unicode(),
                        self.name
                    )];
                    if query::automatic_links(view, domain)?.after.is_some() {
                        says.push("Automatic sign-in links stay on.".to_owned());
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

fn lost_rights(old: &Account, new: &Account) -> Vec<String> {
    let names = |domains: Vec<&Domain>, between| {
        Vec::from_iter(domains.iter().map(|it| it.to_unicode())).join(between)
    };
    let has =
        |account: &Account| Vec::from_iter(account.domains.iter().chain(&account.ordered).cloned());
    let (had, has, name) = (has(old), has(new), &new.name);
    let lost = Vec::from_iter(had.iter().filter(|it| !has.contains(it)));
    let mut says = Vec::new();
    if !lost.is_empty() {
        says.push(format!(
            "{name} no longer has {}, because --domain replaces the list. To undo that: holdfast account set {name} --domain {}",
            names(lost.clone(), ", "),
            names(has.iter().chain(lost).collect(), ",")
        ));
    }
    if old.may_read && !new.may_read {
        says.push(format!(
            "{name} can no longer read mail, create sign-in links for inboxes, or fetch mail."
        ));
    }
    says
}
