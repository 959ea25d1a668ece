//! OfferAuthority, TrustAuthority and RetireAuthority: replace the cluster's certificate authority while it runs.
//!
//! No node presents a certificate of the new authority before every member trusts it. The old authority stays until
//! every member presents a certificate of the new one. So a node that is down or cut off in between can still
//! connect to all others when it comes back.

use holdfast_mail::NodeId;
use holdfast_proto::ledger as proto;

use crate::{Kv, KvError, Refusal, Reply, Tx, query, refuse, row, tables};

pub(crate) fn offer(tx: &mut Tx<'_>, offer: proto::OfferAuthority) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, tables::CLUSTER)? {
        return refuse(Refusal::TryAgain);
    }
    if let Some(rotation) = row::get::<proto::RotationRow>(tx.kv, tables::ROTATION)? {
        // The proposal was repeated.
        if rotation.offer.as_ref() == Some(&offer) {
            return Ok(Reply::Done);
        }
        return refuse(Refusal::RotationUnderWay);
    }
    let rotation = proto::RotationRow {
        offer: Some(offer),
        since_ms: tx.now.0,
    };
    row::put(tx.kv, tables::ROTATION, &rotation);
    Ok(Reply::Done)
}

pub(crate) fn trust(
    kv: &mut dyn Kv,
    node: NodeId,
    authority: &[u8; 32],
    used: bool,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    if offered(kv)?.is_none_or(|offer| offer.authority[..] != authority[..]) {
        return refuse(Refusal::NoRotation);
    }
    // A node must not use the new authority before all trust it, because others could not connect to it.
    if used && !query::all_trust(kv)? {
        return refuse(Refusal::TryAgain);
    }
    row::put(kv, &tables::trusting(node), &proto::TrustRow { used });
    Ok(Reply::Done)
}

pub(crate) fn retire(kv: &mut dyn Kv, authority: &[u8; 32]) -> Result<Reply, KvError> {
    let cluster: Option<proto::ClusterRow> = row::get(kv, tables::CLUSTER)?;
    let Some(cluster) = cluster else {
        return refuse(Refusal::TryAgain);
    };
    let Some(offer) = offered(kv)? else {
        // The proposal was repeated.
        return if cluster.authority[..] == authority[..] {
            Ok(Reply::Done)
        } else {
            refuse(Refusal::NoRotation)
        };
    };
    if offer.authority[..] != authority[..] {
        return refuse(Refusal::NoRotation);
    }
    for member in query::members(kv)? {
        let trust: Option<proto::TrustRow> = row::get(kv, &tables::trusting(member.id))?;
        if trust.is_none_or(|trust| !trust.used) {
            return refuse(Refusal::AuthorityInUse);
        }
    }
    let cluster = proto::ClusterRow {
        id: cluster.id,
        ca_certificate: offer.certificate,
        ca_key: offer.key,
        authority: offer.authority,
    };
    row::put(kv, tables::CLUSTER, &cluster);
    kv.delete(tables::ROTATION);
    row::delete_all(kv, tables::TRUSTING)?;
    Ok(Reply::Done)
}

fn offered(kv: &dyn Kv) -> Result<Option<proto::OfferAuthority>, KvError> {
    let rotation: Option<proto::RotationRow> = row::get(kv, tables::ROTATION)?;
    Ok(rotation.and_then(|rotation| rotation.offer))
}
