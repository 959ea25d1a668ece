//! `holdfast domain pickup-acl`: the clients that may ask for delivery with ETRN, finger or ATRN.

use holdfast_admin_proto::PickupAclSetRequest;
use holdfast_proto::ledger::PickupAcl;
use serde_json::json;

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::Output;

pub(super) async fn run(
    client: &mut Client,
    name: &str,
    who: &[String],
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("the clients that may ask for {name} were not changed");
    let request = request(name, who);
    client::answer(&failed, client.askers_set(request)).await?;
    let value = json!({"name": name, "who": who});
    let who = who.join(", ");
    let text = format!("Clients that may ask for delivery of {name}: {who}.");
    output.result("domain-askers/v1", &value, &text)
}

/// `who`: `anybody`, `nobody`, or networks.
pub(super) fn request(name: &str, who: &[String]) -> PickupAclSetRequest {
    PickupAclSetRequest {
        domain: name.to_owned(),
        anybody: who == ["anybody"],
        networks: match who {
            [word] if word == "anybody" || word == "nobody" => Vec::new(),
            networks => networks.to_vec(),
        },
    }
}

/// The list as a file for `domain apply` has it.
pub(super) fn words(pickup_acl: &PickupAcl) -> Vec<String> {
    match (pickup_acl.anybody, &pickup_acl.networks[..]) {
        (true, _) => vec!["anybody".to_owned()],
        (false, []) => vec!["nobody".to_owned()],
        (false, networks) => networks.to_vec(),
    }
}
