//! Work on the cluster itself: draining a node, the settings that all nodes share, and the rehearsal of a restore.

pub mod drain;
pub mod name_use;
pub(crate) mod rehearsal;
pub mod shared_settings;

use holdfast_context::Cluster;
use holdfast_mail::NodeId;

use crate::Error;

/// The member with this name or number.
pub fn find_node(cluster: &Cluster, text: &str) -> Result<NodeId, Error> {
    let members = cluster.members();
    members
        .iter()
        .find(|member| member.name == text || member.id.to_string() == text)
        .map(|member| member.id)
        .ok_or_else(|| {
            let names: Vec<&str> = members.iter().map(|m| m.name.as_str()).collect();
            Error::not_found(format!(
                "no node {text}; the members are {}",
                names.join(", ")
            ))
        })
}
