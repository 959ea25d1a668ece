//! Which domains have the same server. A provider has thousands of domains on one, and one session shows whether it is
//! up for all of them.

use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Primary, Route};
use holdfast_mail::Domain;

use holdfast_context::Cluster;

/// The settings that decide how a session is opened. Domains with equal values share a probe.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Server {
    primary: Primary,
    route: Route,
    ping: bool,
    /// The domain, if it cannot share a probe: its MX records or a `ReceiveSession` decide where mail goes.
    only_for: Option<Domain>,
}

impl Server {
    pub(super) fn read(view: &dyn KvRead, record: &DomainRecord) -> Result<Self, KvError> {
        let domain = &record.name;
        let route = query::route(view, domain)?;
        let policy = query::policy(view, domain)?;
        let needs_own_probe =
            route.by_mx || policy.signed_in_only || query::receive_session(view, domain)?.is_some();
        Ok(Self {
            primary: record.primary.clone(),
            route,
            ping: policy.ping,
            only_for: needs_own_probe.then(|| domain.clone()),
        })
    }

    fn find(view: &dyn KvRead, domain: &Domain) -> Result<Option<Self>, KvError> {
        let record = query::domain(view, domain)?;
        record.map(|record| Self::read(view, &record)).transpose()
    }

    /// `None`: the domain has no record, or it cannot be read. Then the domain shares its server with no other.
    pub fn of_domain(cluster: &Cluster, domain: &Domain) -> Option<Self> {
        Self::find(&cluster.view(), domain).unwrap_or_else(|error| {
            tracing::error!(%domain, %error, "the primary cannot be read");
            None
        })
    }

    /// Whether the domain still has this server.
    pub(super) fn is_of(&self, view: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
        Ok(Self::find(view, domain)?.as_ref() == Some(self))
    }
}
