//! The end of the content: checks the sender, and rejects forged mail where the recipients' domains want that.

use std::collections::BTreeSet;

use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_ledger::{SenderCheck, query};
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{Authentication, Domain, Proof};
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::Session;
use holdfast_transport::sender_check::{self, Arrived, Rejection};

use super::Transaction;
use crate::metrics;

impl Transaction<'_> {
    /// What to do with a message whose sender is forged. The rejection is for all recipients, so all of their domains
    /// must want it. A customer's message is checked only if its From domain is not the account's (`submission/`).
    pub(super) fn wanted_sender_check(&self) -> SenderCheck {
        let cluster = &self.shared.cluster;
        // A client with a private address is a proxy or in the local network, so SPF would judge the wrong host.
        if self.account.is_none() && !is_public(self.client) {
            return SenderCheck::Off;
        }
        let view = cluster.view();
        let domains = self.recipients.iter().filter_map(|to| to.address.domain());
        let domains: BTreeSet<_> = domains.collect();
        // Other servers check a customer's mail themselves.
        let is_external = |domain: &&Domain| query::is_external(&view, domain).unwrap_or(false);
        if self.account.is_some() && domains.iter().all(is_external) {
            return SenderCheck::Off;
        }
        let of = |domain: &Domain| {
            query::policy(&view, domain).map_or(SenderCheck::Mark, |policy| policy.sender_check)
        };
        let mut wanted: Vec<_> = domains.into_iter().map(of).collect();
        wanted.dedup();
        match wanted[..] {
            [all] => all,
            _ => SenderCheck::Mark,
        }
    }

    /// What SPF, DKIM and DMARC say about the sender, or the rejection of a forged message.
    pub(super) async fn authenticate(
        &mut self,
        session: &Session,
    ) -> Result<Option<Authentication>, Reply> {
        let (Some(mail), Some(content), Some(id)) = (&self.mail, &mut self.content, self.message)
        else {
            return Ok(None);
        };
        if !content.is_sender_checked() {
            return Ok(self.account.is_some().then(Authentication::by_login));
        }
        let end = content.header_end.unwrap_or(content.header.len());
        let arrived = Arrived {
            host: self.options.name.clone(),
            client: self.client.to_canonical(),
            helo: session.helo().to_owned(),
            reverse_path: mail.reverse_path.clone(),
            header: content.header[..end].to_vec(),
            body: std::mem::take(&mut content.body_hashes),
            is_repaired: session.is_content_repaired(),
        };
        let checked = Box::pin(sender_check::check(&self.shared.resolver, arrived)).await;
        let is_only_for_list = content.sender_check == SenderCheck::Off;
        if let Ok(checked) = &checked {
            content.sender_proof = checked.by_spf_or_dkim;
        }
        let checked = checked.map_err(|busy| {
            let text = format!("{busy} to check a header of this length; please try again");
            self.reject("limit", Reply::new(451, 3, 2, text))
        })?;
        for (method, result) in checked.results {
            let label = metrics::SenderCheck { method, result };
            self.shared
                .counters
                .sender_checks
                .get_or_create(&label)
                .inc();
        }
        self.shared.cluster.note(TraceEvent {
            text: checked.authentication.results.clone(),
            ..history::about("checked", id)
        });
        if is_only_for_list {
            return Ok(None);
        }
        // Read the setting again: a 5xx needs a current state, and that is checked now, not at DATA.
        let is_wanted = |_: &Rejection| self.wanted_sender_check() == SenderCheck::Refuse;
        let is_forged = checked.authentication.proof == Proof::Forged;
        let is_excluded = (self.deferral_bypass)
            .is_some_and(|bypass| bypass.excludes(checked.fails_enforcing_dmarc, is_forged));
        match checked.rejection.filter(is_wanted) {
            Some(Rejection::Forged(domain)) => {
                let text = format!(
                    "the message does not come from {domain}, whose owner asks to reject such mail (DMARC)"
                );
                Err(self.reject("forged", Reply::new(550, 7, 1, text)))
            }
            Some(Rejection::Unverified(domain)) => {
                let text = format!(
                    "{domain} asks to reject mail that is not proven (DMARC), and this server does not verify its \
                     signature; please deliver to the first mail exchanger"
                );
                Err(self.reject("limit", Reply::new(451, 7, 5, text)))
            }
            // The primary may trust this node, and would not check the sender again.
            None if is_excluded => {
                let text = "the sender fails DMARC or SPF, and the first mail exchanger is up; please deliver there";
                Err(self.reject("primary_is_up", Reply::new(451, 7, 1, text)))
            }
            // The login authenticates the envelope's sender, who is told of failures whatever the From field has.
            None if self.account.is_some() => Ok(Some(Authentication {
                proof: Proof::Authenticated,
                ..checked.authentication
            })),
            None => Ok(Some(checked.authentication)),
        }
    }
}
