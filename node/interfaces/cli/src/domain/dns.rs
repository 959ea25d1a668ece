//! `holdfast domain dns` prints the DNS records that a domain needs. `domain check` checks its DNS and its primary.

use holdfast_admin_proto::DomainZoneRequest;
use serde_json::json;

use crate::client::{self, Client};
use crate::doctor;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

pub(super) async fn zone(
    client: &mut Client,
    name: &str,
    hosts: Option<u32>,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("the zone lines of {name} are not known");
    let request = DomainZoneRequest {
        name: name.to_owned(),
        hosts: hosts.unwrap_or(0),
    };
    let zone = client::answer(&failed, client.domain_zone(request)).await?;
    let records = Vec::from_iter(zone.text.lines().filter(|line| !line.starts_with(';')));
    let value = json!({"name": name, "records": records});
    output.result("domain-dns/v1", &value, zone.text.trim_end())
}

/// Prints what the zone lacks after a domain was added or its plan was changed, and the next step. The change is made, so no
/// error fails the command.
pub(super) async fn print_changes(
    client: &mut Client,
    name: &str,
    output: Output,
) -> Result<(), Failure> {
    let request = DomainZoneRequest {
        name: name.to_owned(),
        hosts: 0,
    };
    let zone = client::answer("", client.domain_zone(request)).await;
    match zone.ok().and_then(|zone| zone.changes).as_deref() {
        None => output.remark(&format!(
            "Next, publish the records of: holdfast domain dns {name}"
        )),
        Some("") => output.remark(&format!(
            "Its MX records name the nodes already. Next: holdfast domain check {name}"
        )),
        Some(changes) => {
            output.line(format!("\nPublish this in its DNS zone:\n\n{changes}"))?;
            output.remark(&format!("Then: holdfast domain check {name}"));
        }
    }
    Ok(())
}

/// The name of a finding's severity (`Finding::weight`).
pub(super) fn word(weight: u32) -> &'static str {
    match weight {
        0 => "fault",
        1 => "warning",
        _ => "good",
    }
}

pub(super) async fn check(
    client: &mut Client,
    name: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let failed = format!("{name} was not checked");
    let asked = client::by_name(name);
    // This call has no time limit, because the nodes wait for DNS servers that may not answer.
    let asked = client.domain_check(asked);
    let found = client::untimed(&failed, asked.await)?;
    // No finding at all means that no node has checked the domain.
    let is_good =
        !found.findings.is_empty() && found.findings.iter().all(|finding| finding.weight > 0);
    let nodes = |nodes: &[String]| nodes.join(", ");
    if output.is_json() {
        let findings: Vec<_> = found
            .findings
            .iter()
            .map(|f| json!({"weight": word(f.weight), "what": f.what, "fix": f.fix, "nodes": f.nodes}))
            .collect();
        let silent: Vec<_> = found
            .silent
            .iter()
            .map(|silent| json!({"node": silent.node, "why": silent.why}))
            .collect();
        let value = json!({"name": name, "good": is_good, "findings": findings, "silent": silent});
        output.json("domain-check/v1", &value)?;
    } else {
        for finding in &found.findings {
            let what = output::plain(&finding.what);
            output.line(format!(
                "{:<8} {what}  [{}]",
                word(finding.weight),
                nodes(&finding.nodes)
            ))?;
            if !finding.fix.is_empty() {
                output.line(format!("         -> {}", output::plain(&finding.fix)))?;
            }
        }
        for silent in &found.silent {
            output.line(format!(
                "unknown  {} did not look: {}",
                silent.node, silent.why
            ))?;
        }
    }
    if is_good {
        output.remark(doctor::WHAT_IS_LEFT);
    }
    Ok(Exit::of_check(is_good))
}
