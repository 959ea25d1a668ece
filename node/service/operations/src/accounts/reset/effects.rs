//! Lists what a password reset has ended, and what a thief may have left behind. The ledger does the ending
//! (`ledger/src/customers/account/access.rs`).

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{Account, account_name};
use holdfast_ledger::customers::colleague;
use holdfast_ledger::customers::inbox::LinkState;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::readable::{count, some_of};
use holdfast_mail::{Domain, Timestamp};

/// The private addresses that the account has entered within this time before the reset are named.
const RECENT: Duration = Duration::from_secs(30 * 24 * 3600);

const NAMED_MAX: usize = 10;

#[derive(Default)]
pub struct ResetEffects {
    /// Sentences about the whole account.
    pub of_account: Vec<String>,
    /// Only the domains about which there is something to say.
    pub domains: Vec<DomainEffects>,
}

pub struct DomainEffects {
    pub domain: Domain,
    pub says: String,
    /// Links have ended during an outage or a pause, and their users have no new one yet.
    pub needs_links: bool,
}

impl ResetEffects {
    /// Reads the effects of the account's last password reset.
    pub fn read<'a>(cluster: &'a Cluster, name: &str) -> BoxFuture<'a, Result<Self, KvError>> {
        let (name, now) = (account_name(name), cluster.time());
        Box::pin(
            cluster.read_long(move |view| match query::account(view, &name)? {
                Some(account) => Self::of_account(view, &account, now),
                None => Ok(Self::default()),
            }),
        )
    }

    fn of_account(view: &dyn KvRead, account: &Account, now: Timestamp) -> Result<Self, KvError> {
        let mut effects = Self::default();
        let Some(reset_at) = account.reset_at else {
            let kept = "Its tokens and sign-in links still work. A reset ends them only after the upgrade is finalized.";
            let has_access = account.role.is_none();
            effects
                .of_account
                .extend(has_access.then(|| kept.to_owned()));
            return Ok(effects);
        };
        for (label, scopes) in &account.ended_tokens {
            let scopes = Vec::from_iter(scopes.names()).join(", ");
            let says = match label.as_str() {
                "" => format!("A token without a label has ended ({scopes})."),
                _ => format!("The token \"{label}\" has ended ({scopes})."),
            };
            effects.of_account.push(says);
        }
        for domain in &account.domains {
            let found = DomainEffects::read(view, domain, account, reset_at, now)?;
            effects.domains.extend(found);
        }
        Ok(effects)
    }

    pub fn into_sentences(self) -> Vec<String> {
        let of_domains = self.domains.into_iter().map(|it| it.says);
        self.of_account.into_iter().chain(of_domains).collect()
    }
}

impl DomainEffects {
    fn read(
        view: &dyn KvRead,
        domain: &Domain,
        account: &Account,
        reset_at: Timestamp,
        now: Timestamp,
    ) -> Result<Option<Self>, KvError> {
        let (mut ended, mut entered) = (Vec::new(), Vec::new());
        let mut lacks_links = false;
        for inbox in query::each_inbox(view, domain) {
            let inbox = inbox?;
            let mut has_ended_link = false;
            for key in inbox
                .keys
                .iter()
                .filter(|it| it.is_ended_by_reset_of(account))
            {
                has_ended_link |= reset_at < query::key_end(view, domain, key)?;
            }
            if has_ended_link {
                lacks_links |=
                    query::link_state(view, domain, &inbox, now)? == LinkState::NotMailed;
                ended.push(inbox.name.clone());
            }
            let private = inbox.private.as_ref().filter(|_| !inbox.is_from_source);
            let since = private
                .filter(|it| it.account == account.name)
                .map(|it| Timestamp(it.since_ms));
            if since.is_some_and(|at| at <= reset_at && reset_at.since(at) < RECENT) {
                entered.push(inbox.name);
            }
        }
        let colleagues = colleague::colleagues(view, domain)?.into_iter();
        let invited = colleagues.filter(|it| it.invited_by == account.name && it.since <= reset_at);
        let invited = Vec::from_iter(invited.map(|it| it.name));
        let lists = [
            (
                format!(
                    "The sign-in links of {} have ended",
                    count(ended.len() as u64, "user")
                ),
                &ended,
            ),
            (
                "The colleagues that the account has invited stay".to_owned(),
                &invited,
            ),
            (
                "The private addresses that the account has entered in the last 30 days stay"
                    .to_owned(),
                &entered,
            ),
        ];
        let lists = lists.iter().filter(|(_, names)| !names.is_empty());
        let says = Vec::from_iter(
            lists.map(|(what, names)| format!("{what}: {}.", some_of(names, NAMED_MAX))),
        );
        let needs_links = lacks_links && query::is_away(view, domain)?;
        Ok((!says.is_empty()).then(|| Self {
            says: format!("{}: {}", domain.to_unicode(), says.join(" ")),
            domain: domain.clone(),
            needs_links,
        }))
    }
}
