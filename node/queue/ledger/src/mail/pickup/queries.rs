//! Who may ask for delivery, and the current receive session.

use std::net::SocketAddr;

use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::mail::domain::host;
use crate::row::unreadable;
use crate::{KvError, KvRead, PickupAcl, row, tables, wire};

/// The clients that may request the delivery of the domain's queued mail. Any client by default.
pub fn pickup_acl(kv: &dyn KvRead, domain: &Domain) -> Result<PickupAcl, KvError> {
    let parent = host::parent_domain(kv, domain)?;
    let key = tables::pickup_acl(parent.as_ref().unwrap_or(domain));
    let row: Option<proto::PickupAclRow> = row::get(kv, &key)?;
    row.and_then(|row| row.pickup_acl)
        .map_or(Ok(PickupAcl::Anybody), |pickup_acl| {
            PickupAcl::from_proto(&pickup_acl).map_err(|error| unreadable(&key, error))
        })
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiveSession {
    pub session: [u8; 16],
    pub account: String,
    pub to: SocketAddr,
    /// The node with the customer's own connection, if mail goes over it.
    pub over: Option<NodeId>,
    pub since: Timestamp,
    /// The session ends at this time, unless it is extended.
    pub until: Timestamp,
}

/// The last receive session for the domain. It may have ended.
pub fn receive_session(
    kv: &dyn KvRead,
    domain: &Domain,
) -> Result<Option<ReceiveSession>, KvError> {
    let key = tables::receive_session(domain);
    let Some(row) = row::get::<proto::ReceiveSessionRow>(kv, &key)? else {
        return Ok(None);
    };
    let unreadable = |error| unreadable(&key, error);
    Ok(Some(ReceiveSession {
        session: wire::exactly("session", &row.session).map_err(unreadable)?,
        account: row.account,
        to: wire::socket(&row.address, row.port).map_err(unreadable)?,
        over: (row.over != 0).then_some(NodeId(row.over)),
        since: Timestamp(row.since_ms),
        until: Timestamp(row.until_ms),
    }))
}
