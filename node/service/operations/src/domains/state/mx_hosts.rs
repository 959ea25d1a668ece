//! What is known about a domain's MX hosts: where the DNS lists the customer's server, and whether a node accepts mail.

use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, ServerPlace, Zone};
use holdfast_mail::checkup::Leaves;
use holdfast_transport::primary::health;

use super::{Kind, Obstacle, Service};

/// Where the last check of the zone has found the customer's server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerListing {
    First,
    /// The first MX is another server, and always was. That is normal behind a filtering service.
    BehindAnother,
    /// It was the first MX, and another server is now.
    Replaced,
    /// Senders try a node before it, or as often.
    BehindNodes,
    /// The MX records list no server of the customer.
    Missing,
}

impl ServerListing {
    /// `None`: that is not known, or the server need not be the first MX.
    pub fn read(view: &dyn KvRead, record: &DomainRecord) -> Result<Option<Self>, KvError> {
        let policy = query::policy(view, &record.name)?;
        let by_mx = query::route(view, &record.name)?.by_mx;
        if health::leaves(&policy) != Leaves::Delivered || policy.first_mx && !by_mx {
            return Ok(None);
        }
        let zone = query::zone(view, &record.name)?.and_then(|it| it.zone);
        Ok(Some(match zone.unwrap_or_default().server_place() {
            ServerPlace::Missing => Self::Missing,
            ServerPlace::NotBeforeNodes => Self::BehindNodes,
            _ if query::moved_to(view, record)?.is_some() => Self::Replaced,
            ServerPlace::Unspecified => return Ok(None),
            _ if by_mx || query::zone_of_primary(view, record)?.is_some() => Self::First,
            ServerPlace::BeforeNodes => Self::BehindAnother,
        }))
    }

    /// Whether senders come to the nodes although the server is up.
    pub fn is_bypassed(self) -> bool {
        matches!(self, Self::BehindNodes | Self::Missing)
    }
}

/// A fault that `domain check` finds in a zone that does lead senders to the nodes.
pub(super) fn problem(
    view: &dyn KvRead,
    record: &DomainRecord,
    zone: &Zone,
) -> Result<Option<Kind>, KvError> {
    let fault = |why: &str, fix: &str| {
        let (why, fix) = (why.to_owned(), fix.to_owned());
        Some(Kind::DnsFault { why, fix })
    };
    if !zone.fault.is_empty() {
        return Ok(None);
    }
    if !zone.host_fault.is_empty() {
        return Ok(fault(&zone.host_fault, &zone.host_fix));
    }
    // This runs for every domain in a survey, and most zones are right.
    if zone.server_place() == ServerPlace::BeforeNodes {
        return Ok(None);
    }
    Ok(match ServerListing::read(view, record)? {
        Some(ServerListing::Missing) => fault(
            "the MX records list only our nodes, so all mail comes here first",
            "add an MX record for the mail server, with a smaller number than ours",
        ),
        Some(ServerListing::BehindNodes) => fault(
            "the mail server does not come before our nodes, so mail comes here although it is up",
            "give its MX record a smaller number than ours",
        ),
        _ => None,
    })
}

/// Whether a node accepts mail, as far as this node can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostService {
    /// Nothing is known against it.
    Open,
    Closed,
    /// This node is cut off, so the other one may be down or well.
    Unknown,
}

impl HostService {
    /// `host` is a name as in [`Service::live`].
    pub fn judge(service: &Service, host: &str, is_this_node: bool) -> Self {
        match service.obstacle {
            Some(Obstacle::NoQuorum) if !is_this_node => Self::Unknown,
            Some(_) => Self::Closed,
            None if service.live.as_ref().is_some_and(|it| !it.contains(host)) => Self::Closed,
            None => Self::Open,
        }
    }
}
