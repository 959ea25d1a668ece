//! Whether a company's people would get into their inboxes in an outage now.

use holdfast_ledger::customers::inbox::{AddressConsent, Reading};
use holdfast_ledger::issuer::UNUSED_AFTER;
use holdfast_ledger::{KvError, Policy, query};
use holdfast_mail::Domain;

use super::{DomainState, Kind, States};

impl States<'_> {
    /// Adds what has stopped working since the company prepared it.
    pub(super) fn preparation(
        &self,
        domain: &Domain,
        policy: &Policy,
        state: &mut DomainState,
    ) -> Result<(), KvError> {
        let view = self.view;
        if policy.inboxes != Reading::On || policy.cancelled.is_some() {
            return Ok(());
        }
        let people = self.service.private_addresses.counts(view, domain)?.waiting;
        if people > 0 {
            state.add(None, Kind::AddressesWait { people });
        }
        // If the whole source fails, that is the one problem.
        let source = query::source(view, domain)?.filter(|it| it.fault(self.now).is_none());
        if let Some(feed) = source.and_then(|it| it.people)
            && !feed.error.is_empty()
            && query::people_feeder(view, domain)?.is_some()
        {
            state.add(None, Kind::FeedFailed { why: feed.error });
        }
        if let Some(issuer) = query::issuer(view, domain)? {
            if let Some((since, why)) = issuer.failure() {
                let why = why.to_owned();
                state.add(Some(since), Kind::IssuerFailed { why });
            } else if self.now.since(issuer.used_at()) >= UNUSED_AFTER {
                state.add(Some(issuer.used_at()), Kind::IssuerUnused);
            }
        }
        Ok(())
    }

    /// How many people have a way in, by a link to a confirmed address or by the company's sign-in, and how many there are. `None`: no
    /// one has, or one of the two ways has stopped working.
    pub fn prepared_people(&self, domain: &Domain) -> Result<Option<(u64, u64)>, KvError> {
        let view = self.view;
        if query::policy(view, domain)?.inboxes != Reading::On {
            return Ok(None);
        }
        let addresses = self.service.private_addresses.counts(view, domain)?;
        let issuer = query::issuer(view, domain)?;
        if addresses.waiting > 0
            || issuer.as_ref().is_some_and(|it| it.failure().is_some())
            || addresses.confirmed == 0 && issuer.is_none()
        {
            return Ok(None);
        }
        for inbox in query::each_inbox(view, domain) {
            let inbox = inbox?;
            let has_way = issuer.is_some()
                || inbox.consent().is_some_and(AddressConsent::gets_links)
                    && inbox.bounce().is_none();
            if has_way && !inbox.is_disabled && !inbox.is_revoked {
                let (all, _) = query::people_size(view, domain)?;
                return Ok(Some((
                    if issuer.is_some() {
                        all
                    } else {
                        addresses.confirmed
                    },
                    all,
                )));
            }
        }
        Ok(None)
    }
}
