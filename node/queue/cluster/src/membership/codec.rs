//! Converts members to and from the wire format.

use holdfast_cluster_proto as wire;
use holdfast_ledger::Member;
use holdfast_mail::NodeId;

pub(crate) fn member_to_wire(member: &Member) -> wire::Member {
    wire::Member {
        id: member.id.0,
        name: member.name.clone(),
        region: member.region.clone(),
        cluster_address: member.cluster_address.clone(),
        smtp_name: member.smtp_name.clone(),
        smtp_address: member.smtp_address.clone(),
    }
}

pub(crate) fn member_from_wire(member: &wire::Member) -> Member {
    Member {
        id: NodeId(member.id),
        name: member.name.clone(),
        region: member.region.clone(),
        cluster_address: member.cluster_address.clone(),
        smtp_name: member.smtp_name.clone(),
        smtp_address: member.smtp_address.clone(),
    }
}
