//! RCPT: which recipients are accepted, and why the others are rejected.

use holdfast_ledger::migration::mail::names;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, WhileUp};
use holdfast_mail::{Address, Domain, Recipient};
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::Session;

use super::{Transaction, large_user, quota_exceeded};
use crate::postmaster;
use crate::submission::{self, NoRoom};

/// The total size of a message's recipients and ORCPT parameters, which bounds a session's memory. A hundred recipients
/// of any length always fit (RFC 5321 section 4.5.3.1.8).
const RECIPIENT_BYTES_MAX: usize = 256 << 10;

impl Transaction<'_> {
    pub(super) async fn rcpt(&mut self, mut recipient: Recipient, session: &Session) -> Reply {
        let is_own_postmaster = postmaster::is_here(&recipient.address, &self.options.name);
        if is_own_postmaster {
            match postmaster::mailbox(&self.shared.cluster.view(), self.options) {
                Ok(Some(mailbox)) => recipient.address = mailbox,
                Ok(None) => {
                    let text = "the postmaster's mailbox is not set up yet; please try again later";
                    return self.reject("no_domain", Reply::new(450, 2, 1, text));
                }
                Err(error) => return self.unreadable_domains(&error),
            }
        }
        let Some(domain) = recipient.address.domain() else {
            let text = "the address has no domain";
            return self.reject("no_domain", Reply::new(550, 1, 1, text));
        };
        let (domain, accepting) = {
            let view = self.shared.cluster.view();
            // If the state cannot be read, the next query reports that.
            let domain = names::stored(&view, domain).unwrap_or_else(|_| domain.clone());
            let accepting = query::accepting_domain(&view, &domain);
            (domain, accepting)
        };
        let checked = (self.authorized.as_ref())
            .map(|it| it.check_recipient(&self.shared.cluster.view(), &recipient.address));
        let counts = match checked.unwrap_or(Ok(false)) {
            Ok(counts) => counts,
            Err(why) => return self.reject_submission(&why),
        };
        let before = self.recipients.len();
        let reply = match accepting {
            Ok(Some(record)) => {
                self.rcpt_here(recipient, is_own_postmaster, &domain, &record, session)
                    .await
            }
            Ok(None) => self.rcpt_elsewhere(recipient, &domain),
            Err(error) => self.unreadable_domains(&error),
        };
        if let Some(authorized) = &mut self.authorized
            && counts
            && self.recipients.len() > before
        {
            authorized.count_recipient();
        }
        reply
    }

    /// A recipient in a domain of the cluster, or in a host below it. `record` is the domain's.
    async fn rcpt_here(
        &mut self,
        recipient: Recipient,
        is_own_postmaster: bool,
        domain: &Domain,
        record: &DomainRecord,
        session: &Session,
    ) -> Reply {
        let address = &recipient.address;
        if !is_own_postmaster && let Some(rejection) = self.blocked(&record.name) {
            return rejection;
        }
        // The ledger would defer the whole message of a domain that is being erased, also for other customers.
        let is_erasing = query::is_erasing(&self.shared.cluster.view(), &record.name);
        if self.is_suspended(&record.name) || is_erasing.unwrap_or(false) {
            let text = format!(
                "this server takes no mail for {domain} at present; please try again later"
            );
            return self.reject("suspended", Reply::new(451, 7, 1, text));
        }
        if names_another_host(address) {
            let text = format!(
                "{address} names another host; only the mail server of {domain} can route it"
            );
            return self.reject("relay", Reply::new(451, 7, 1, text));
        }
        // Any sender can invent host names, and the number of hosts with queued mail is limited.
        if record.name != *domain && Box::pin(self.shared.verification.is_no_host(domain)).await {
            let text = format!("there is no host {domain}");
            return self.reject("no_host", Reply::new(550, 1, 2, text));
        }
        if let Some(rejection) = self.admit(address, domain, is_own_postmaster).await {
            return rejection;
        }
        let policy = query::policy(&self.shared.cluster.view(), domain);
        let while_up = policy.ok().map(|policy| policy.while_up);
        if let Some(rejection) = self.filter_client(address, domain).await {
            return self.reject("filter", rejection);
        }
        if while_up == Some(WhileUp::Pass) || self.primary.is_some() {
            let refusal = Box::pin(self.primary_refusal(&recipient, record, domain, session));
            if let Some(refusal) = refusal.await {
                return self.reject("primary", refusal);
            }
        }
        // Mail that is passed through is not queued, so it needs no space in the quota.
        if !self.is_passed_to(domain) {
            if let Some((reason, rejection)) = self.room_rejection(record, domain).await {
                return self.reject(reason, rejection);
            }
            // A message for several domains is queued.
            self.close_primary_session();
        }
        self.add(recipient)
    }

    /// A recipient in another domain. Only a customer who has logged in may send mail there (RFC 6409 section 6.1).
    fn rcpt_elsewhere(&mut self, recipient: Recipient, domain: &Domain) -> Reply {
        if self.account.is_some() {
            // RFC 6761 section 6.4: these names never exist. Drills use one of them.
            if is_invalid(domain) {
                let text = format!("there is no domain {domain}");
                return self.reject("no_domain", Reply::new(550, 1, 2, text));
            }
            return self.add(recipient);
        }
        // The domain is ordered, and its MX records may be published before its ownership is proven.
        if !matches!(query::order(&self.shared.cluster.view(), domain), Ok(None)) {
            let text =
                format!("this server takes no mail for {domain} yet; please try again later");
            return self.reject("unproven", Reply::new(451, 7, 1, text));
        }
        // The zone may list this node all the same: the domain was mistyped, or added after a restored backup. Postfix
        // has the same reply (`defer_unauth_destination`).
        let text =
            format!("relaying denied: {domain} is not a domain that this server is a backup for");
        self.reject("relay", Reply::new(454, 7, 1, text))
    }

    pub(super) fn unreadable_domains(&mut self, error: &KvError) -> Reply {
        tracing::error!("{error}");
        let text = "the list of domains cannot be read; please try again";
        self.reject("state", Reply::new(451, 3, 0, text))
    }

    fn add(&mut self, recipient: Recipient) -> Reply {
        let orcpt = recipient.orcpt.as_ref().map_or(0, String::len);
        let bytes = self.recipient_bytes + recipient.address.as_str().len() + orcpt;
        if bytes > RECIPIENT_BYTES_MAX {
            let text =
                "too many recipients in one message; please send it to the others separately";
            return self.reject("too_many_recipients", Reply::new(452, 5, 3, text));
        }
        self.recipient_bytes = bytes;
        self.recipients.push(recipient);
        Reply::new(250, 1, 5, "Ok")
    }

    pub(super) fn is_suspended(&self, domain: &Domain) -> bool {
        query::policy(&self.shared.cluster.view(), domain)
            .is_ok_and(|policy| policy.suspended.is_some())
    }

    /// The rejection if the domain has no room for a message of the size in MAIL.
    async fn room_rejection(
        &self,
        record: &DomainRecord,
        domain: &Domain,
    ) -> Option<(&'static str, Reply)> {
        let size = self.mail.as_ref().and_then(|mail| mail.size).unwrap_or(1);
        let no_room = submission::no_room(
            &self.shared.cluster,
            self.authorized.as_ref(),
            &record.name,
            domain,
            size,
        );
        Some(match no_room.await? {
            NoRoom::LargeUser => ("disk_low", large_user()),
            NoRoom::Quota { for_good } => {
                // The next attempt may be passed through.
                let is_up = self.passes_through(record, domain).is_some();
                ("quota", quota_exceeded(for_good && !is_up))
            }
        })
    }
}

/// Whether the domain is one of those that never exist (RFC 6761 section 6.4).
pub fn is_invalid(domain: &Domain) -> bool {
    domain.as_str() == "invalid" || domain.as_str().ends_with(".invalid")
}

/// Whether the local part has the name of a host, as in `joe%other.example`, `other.example!joe` and
/// `"joe@other.example"`. Such an address asks the primary to relay the message. The primary may trust this server more
/// than the sender, and so be an open relay. Postfix refuses these addresses too (`allow_untrusted_routing`). `100%`
/// and `a!b` have no host name and are accepted.
pub fn names_another_host(address: &Address) -> bool {
    let local = address.local().trim_matches('"');
    let (path, user) = local.rsplit_once('!').unwrap_or(("", local));
    let before = path.split(['!', '%', '@']);
    let after = user.split(['%', '@']).skip(1);
    let is_host = |name: &str| {
        Domain::parse(name).is_ok_and(|name| name.is_literal() || name.as_str().contains('.'))
    };
    before.chain(after).any(is_host)
}
