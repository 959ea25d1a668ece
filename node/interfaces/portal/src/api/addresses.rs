//! The route that lists the IP addresses from which the nodes deliver.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use holdfast_operations::domains::setup::node_addresses::Published;
use schemars::JsonSchema;
use serde::Serialize;

use super::Bearer;
use crate::Portal;

#[derive(Serialize, JsonSchema)]
pub(super) struct Addresses {
    /// The name of their SPF record.
    name: String,
    addresses: Vec<String>,
    nodes: Vec<Node>,
}

#[derive(Serialize, JsonSchema)]
struct Node {
    host: String,
    addresses: Vec<String>,
    /// Why addresses may be missing.
    missing: Option<String>,
}

pub(super) async fn show(State(portal): State<Arc<Portal>>, _: Bearer) -> Json<Addresses> {
    let published = Published::look_up(&portal.cluster).await;
    let nodes = published.nodes.iter().map(|node| Node {
        host: node.host.clone(),
        addresses: node.addresses.iter().map(ToString::to_string).collect(),
        missing: node.missing.clone(),
    });
    Json(Addresses {
        addresses: published
            .addresses()
            .iter()
            .map(ToString::to_string)
            .collect(),
        nodes: nodes.collect(),
        name: published.name,
    })
}
