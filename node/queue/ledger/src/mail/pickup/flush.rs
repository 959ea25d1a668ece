//! Flush: a client reports that a primary is back. SetPickupAcl: the clients that may do so.
//!
//! Flush changes no row. If its effect is lost, the mail waits until the next probe finds the primary.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use crate::{
    Effect, Kv, KvError, NETWORKS_MAX, PickupAcl, Refusal, Reply, Tx, query, refuse, row, tables,
};

pub(crate) fn flush(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    let counts: Option<proto::CountsRow> = row::get(tx.kv, &tables::counts(domain))?;
    // An external domain exists only by its mail, and a host by its parent domain.
    if counts.is_none()
        && !row::exists(tx.kv, &tables::domain(domain))?
        && query::parent_domain(tx.kv, domain)?.is_none()
    {
        return refuse(Refusal::UnknownDomain);
    }
    if let Some(stop) = query::may_leave(tx.kv, domain, query::now(tx.kv)?)?.stop() {
        return refuse(stop.refusal());
    }
    tx.effects.push(Effect::FlushRequested {
        domain: domain.clone(),
    });
    Ok(Reply::Flushed {
        messages: counts.unwrap_or_default().pending,
    })
}

pub(crate) fn set_pickup_acl(
    kv: &mut dyn Kv,
    domain: &Domain,
    pickup_acl: &PickupAcl,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if matches!(pickup_acl, PickupAcl::Networks(networks) if networks.len() > NETWORKS_MAX) {
        return refuse(Refusal::Malformed);
    }
    let row = proto::PickupAclRow {
        pickup_acl: Some(pickup_acl.to_proto()),
    };
    row::put(kv, &tables::pickup_acl(domain), &row);
    Ok(Reply::Done)
}
