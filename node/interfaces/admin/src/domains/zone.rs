//! `holdfast domain zone` and `domain check`: the recommended DNS records, and the findings of all nodes.

use holdfast_admin_proto as wire;
use holdfast_mail::checkup::{Finding, Weight};
use holdfast_operations::Error;
use holdfast_operations::domains::check::zone::Advice;
use holdfast_operations::domains::names;
use holdfast_operations::domains::setup::restored;
use holdfast_operations::maintenance::name_use::{NameUse, Zones};

use crate::Call;
use crate::members::find_node;

pub(crate) async fn lines(
    call: &Call,
    request: &wire::DomainZoneRequest,
) -> Result<wire::DomainZoneReply, Error> {
    let cluster = call.cluster()?;
    let record = names::current_record(&cluster, &request.name).await?;
    let advice = restored::advice(&cluster, &record, request.hosts).await?;
    let changes = advice.as_ref().map(Advice::changes);
    let text = match advice {
        Some(advice) => advice.text,
        None => format!(
            "; {}\n; when all nodes are back: holdfast cluster nodes-back\n",
            restored::WHY
        ),
    };
    Ok(wire::DomainZoneReply { text, changes })
}

pub(crate) async fn check(call: &Call, name: &str) -> Result<wire::DomainCheckReply, Error> {
    let cluster = call.cluster()?;
    let record = names::current_record(&cluster, name).await?;
    let found = restored::check(&cluster, &record).await?;
    let silent = found.silent.into_iter();
    Ok(wire::DomainCheckReply {
        findings: found.findings.into_iter().map(finding_to_wire).collect(),
        silent: silent
            .map(|(node, why)| wire::Silent { node, why })
            .collect(),
    })
}

pub(crate) fn finding_to_wire((finding, nodes): (Finding, Vec<String>)) -> wire::Finding {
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

pub(crate) async fn name_use(call: &Call, node: &str) -> Result<wire::NameUse, Error> {
    let cluster = call.cluster()?;
    let id = find_node(&cluster, node)?;
    let found = NameUse::find(&cluster, id, Zones::LookedUp).await?;
    Ok(wire::NameUse {
        smtp_name: found.smtp_name,
        is_taken_over: found.is_taken_over,
        domains: found.domains,
        alone: found.alone,
        first_alone: found.first_alone,
        unknown: found.unknown,
    })
}
