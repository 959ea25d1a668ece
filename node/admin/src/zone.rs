//! A domain's DNS: what it should say, and what all nodes find that it says.

use holdfast_mail::checkup::{Finding, Weight};
use holdfast_proto::admin as wire;
use tonic::Status;

use super::members::find_node;
use super::{Admin, broken, domains};
use crate::domain_check;
use crate::domains::restored;

pub(super) async fn lines(
    admin: &Admin,
    request: &wire::DomainZoneRequest,
) -> Result<wire::DomainZoneReply, Status> {
    let cluster = admin.cluster()?;
    let record = domains::current_record(&cluster, &request.name).await?;
    let advice = restored::advice(&cluster, &record, request.hosts)
        .await
        .map_err(broken)?;
    let text = match advice {
        Some(advice) => advice.text,
        None => format!(
            "; {}\n; when all nodes are back: holdfast cluster nodes-back\n",
            restored::WHY
        ),
    };
    Ok(wire::DomainZoneReply { text })
}

pub(super) async fn check(admin: &Admin, name: &str) -> Result<wire::DomainCheckReply, Status> {
    let cluster = admin.cluster()?;
    let record = domains::current_record(&cluster, name).await?;
    let found = restored::check(&cluster, &record).await.map_err(broken)?;
    let silent = found.silent.into_iter();
    Ok(wire::DomainCheckReply {
        findings: found.findings.into_iter().map(finding_to_wire).collect(),
        silent: silent
            .map(|(node, why)| wire::Silent { node, why })
            .collect(),
    })
}

pub(super) fn finding_to_wire((finding, nodes): (Finding, Vec<String>)) -> wire::Finding {
    wire::Finding {
        weight: match finding.weight {
            Weight::Fault => 0,
            Weight::Warning => 1,
            Weight::Good => 2,
        },
        what: finding.what,
        fix: finding.fix,
        nodes,
    }
}

pub(super) async fn name_use(admin: &Admin, node: &str) -> Result<wire::NameUse, Status> {
    let cluster = admin.cluster()?;
    let id = find_node(&cluster, node)?;
    let member = cluster.members().into_iter().find(|member| member.id == id);
    let member = member.ok_or_else(|| Status::not_found(format!("{node} has left")))?;
    let found = domain_check::name_use::of(&cluster, &member).await;
    found.map_err(broken)
}
