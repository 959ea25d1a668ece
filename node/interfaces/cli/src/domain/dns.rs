//! `holdfast domain dns` prints the DNS records that a domain needs. `domain check` checks its DNS and its primary.

use std::collections::HashSet;

use holdfast_admin_proto::{DomainCheckReply, DomainZoneRequest};
use holdfast_mail::address::to_unicode;
use holdfast_operations::domains::by_primary::PrimarySelector;
use serde_json::json;

use super::selection::{self, BulkRun, NameOrPrimary};
use crate::client::{self, Client};
use crate::doctor;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

/// Each check connects to the server from every node, and servers limit the connections of one client.
const CHECKS_AT_A_TIME: usize = 4;

/// The zones of one server's domains usually share their name servers too.
const ZONES_AT_A_TIME: usize = 16;

pub(super) async fn zone(
    client: Client,
    which: &NameOrPrimary,
    hosts: Option<u32>,
    output: Output,
) -> Result<(), Failure> {
    let Some(primary) = &which.primary else {
        let text = zone_text(client, which.name().to_owned(), hosts).await?;
        return print_zone(which.name(), text.trim_end(), output);
    };
    let failed = "the zone lines are not known";
    let names = selection::names(&client, primary, failed, selection::is_proven).await?;
    let work = |name| zone_text(client.clone(), name, hosts);
    let show = |name: &str, text: String| {
        print_zone(
            name,
            &format!("; ---- {name}\n{}\n", text.trim_end()),
            output,
        )
    };
    let run = BulkRun::of("printed", names, ZONES_AT_A_TIME, work, show).await?;
    run.finish()
}

async fn zone_text(
    mut client: Client,
    name: String,
    hosts: Option<u32>,
) -> Result<String, Failure> {
    let failed = format!("the zone lines of {name} are not known");
    let hosts = hosts.unwrap_or(0);
    let asked = client.domain_zone(DomainZoneRequest { name, hosts });
    Ok(client::answer(&failed, asked).await?.text)
}

fn print_zone(name: &str, text: &str, output: Output) -> Result<(), Failure> {
    let records = Vec::from_iter(text.lines().filter(|line| !line.starts_with(';')));
    let value = json!({"name": name, "records": records});
    output.result("domain-dns/v1", &value, text)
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
    client: Client,
    which: &NameOrPrimary,
    output: Output,
) -> Result<Exit, Failure> {
    let is_good = match &which.primary {
        Some(primary) => check_server(&client, primary, output).await?,
        None => {
            let found = findings(client, which.name().to_owned()).await?;
            print_findings(which.name(), &found, output)?;
            is_good(&found)
        }
    };
    if is_good {
        output.remark(doctor::WHAT_IS_LEFT);
    }
    Ok(Exit::of_check(is_good))
}

/// Checks all domains of a server, and returns whether none has a fault. The text leaves out what is good, and what it
/// has already said about another domain.
async fn check_server(
    client: &Client,
    primary: &PrimarySelector,
    output: Output,
) -> Result<bool, Failure> {
    let failed = "no domain was checked";
    let names = selection::names(client, primary, failed, selection::is_proven).await?;
    let all = output::count(names.len() as u64, "domain");
    let mut faulty = 0;
    let mut printed = HashSet::new();
    let work = |name| findings(client.clone(), name);
    let show = |name: &str, mut found: DomainCheckReply| {
        let is_good = is_good(&found);
        faulty += u64::from(!is_good);
        if !output.is_json() {
            let verdict = if is_good { "no fault" } else { "not in order" };
            found.findings.retain(|finding| finding.weight < 2);
            let all = found.findings.len();
            (found.findings).retain(|it| printed.insert((it.what.clone(), it.nodes.clone())));
            let repeated = match (all - found.findings.len()) as u64 {
                0 => String::new(),
                number => format!(" (also {} from above)", output::count(number, "finding")),
            };
            output.line(format!("{}: {verdict}{repeated}", to_unicode(name)))?;
        }
        print_findings(name, &found, output)
    };
    let run = BulkRun::of("checked", names, CHECKS_AT_A_TIME, work, show).await?;
    run.finish()?;
    output.remark(&format!("{all} checked, {faulty} not in order."));
    Ok(faulty == 0)
}

async fn findings(mut client: Client, name: String) -> Result<DomainCheckReply, Failure> {
    // This call has no time limit, because the nodes wait for DNS servers that may not answer.
    let found = client.domain_check(client::by_name(&name)).await;
    client::untimed(&format!("{name} was not checked"), found)
}

/// No finding at all means that no node has checked the domain.
fn is_good(found: &DomainCheckReply) -> bool {
    !found.findings.is_empty() && found.findings.iter().all(|finding| finding.weight > 0)
}

fn print_findings(name: &str, found: &DomainCheckReply, output: Output) -> Result<(), Failure> {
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
        let value =
            json!({"name": name, "good": is_good(found), "findings": findings, "silent": silent});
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
    Ok(())
}
