//! Opens the SMTP session for a notification or a notice.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::{Destination, Purpose, Unreachable};
use holdfast_transport::smtp_io::client::Connection;

use super::Context;

#[derive(Debug, thiserror::Error)]
pub(super) enum NoServer {
    #[error(transparent)]
    External(Unreachable),
    #[error(transparent)]
    Customer(Unreachable),
    #[error(transparent)]
    State(#[from] KvError),
}

impl NoServer {
    /// The mail is dropped if waiting does not help.
    pub(super) fn outcome(&self) -> Outcome {
        match self {
            Self::External(why) if why.final_reply().is_some() => Outcome::Dropped,
            Self::External(why) | Self::Customer(why) => match why {
                _ if why.is_same_for_all_nodes() || why.is_rate_limit() => Outcome::Deferred,
                _ if why.refuses_cluster() => Outcome::RefusedNode,
                _ => Outcome::Unreached,
            },
            Self::State(_) => Outcome::Deferred,
        }
    }
}

/// Opens a session with a host that accepts the domain's mail, and not with one that was `tried`.
///
/// The ledger queues notifications to a customer's domain with the domain's mail, unless an older version stored the
/// domain's name in U-labels. Then they come here. They take the customer's route too, because the domain's MX records
/// may name only this cluster.
pub(super) async fn open(
    context: &Context,
    domain: &Domain,
    tried: &[SocketAddr],
) -> Result<Connection, NoServer> {
    let customer = customer(&context.cluster.view(), domain)?;
    let destination = Destination {
        cluster: context.cluster.clone(),
        resolver: Arc::clone(&context.settings.resolver),
        domain: customer.as_ref().unwrap_or(domain).clone(),
        // ATRN connections carry only queued mail.
        reversed: ReversedConnections::default(),
        relay: context.settings.via.clone(),
    };
    let purpose = Purpose {
        tried,
        ..Purpose::own(Duration::MAX)
    };
    match customer {
        Some(_) => destination
            .open_for(purpose)
            .await
            .map_err(NoServer::Customer),
        None => destination
            .open_external(purpose)
            .await
            .map_err(NoServer::External),
    }
}

/// The name of the domain's record, if the domain is a customer's.
pub(super) fn customer(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Domain>, KvError> {
    let stored = names::stored(kv, domain)?;
    Ok((!query::is_external(kv, &stored)?).then_some(stored))
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::local_primary;
    use holdfast_ledger::{Batch, MemoryKv, apply_batch};
    use holdfast_mail::Timestamp;

    use super::*;

    #[test]
    fn a_customer_is_found_by_each_form_of_its_domains_name() {
        let mut kv = MemoryKv::new();
        let stored = Domain::from_stored("grün.test").unwrap();
        let batch = Batch {
            at: Timestamp(1_800_000_000_000),
            commands: vec![local_primary(stored.clone(), 25)],
        };
        apply_batch(&mut kv, 1, &batch, &mut Vec::new()).unwrap();
        let find = |name| customer(&kv, &Domain::parse(name).unwrap()).unwrap();
        assert_eq!(find("grün.test"), Some(stored.clone()));
        assert_eq!(find("xn--grn-ioa.test"), Some(stored));
        assert_eq!(find("sender.example"), None);
    }
}
