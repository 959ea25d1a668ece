//! Draws what protects a domain, for the portal and the console: its MX hosts in order, and its server's outages.

mod mx_chain;
mod outage_strip;

use holdfast_context::Cluster;
use holdfast_ledger::query::DomainRecord;
use holdfast_ledger::{KvError, KvRead};
use holdfast_operations::domains::state::{Audience, DomainState, outages};

pub(crate) use mx_chain::MxChain;
pub(crate) use outage_strip::OutageStrip;

pub(crate) struct Protection {
    pub(crate) chain: MxChain,
    /// `None`: the customer fetches the mail, so the server is not watched, or a new domain's server does not answer yet.
    pub(crate) strip: Option<OutageStrip>,
}

impl Protection {
    pub(crate) fn read(
        cluster: &Cluster,
        view: &dyn KvRead,
        record: &DomainRecord,
        state: &DomainState,
        audience: Audience,
    ) -> Result<Self, KvError> {
        let now = cluster.ledger_now();
        let chain = MxChain::read(cluster, view, record, &state.mx, audience, now)?;
        let has_history = chain.is_watched() && !outages::awaits_server(view, record)?;
        let strip = has_history.then(|| OutageStrip::read(view, record, now));
        Ok(Self {
            strip: strip.transpose()?,
            chain,
        })
    }
}
