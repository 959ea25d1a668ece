//! Customers' domains.

use std::time::Duration;

use holdfast_cluster::now;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{
    Command, NETWORKS_MAX, PickupAcl, PolicyChange, Primary, Probation, Refusal, Route, names,
};
use holdfast_mail::{Domain, Network};
use holdfast_proto::admin as wire;
use holdfast_smtp::PORT;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Admin, broken, pages, plans, refused, route};
use crate::cluster::Cluster;
use crate::domains::explain;
use crate::domains::explain::{BY_MX, REFUSED_MAX, primary_text};
use crate::notation;

/// Rows read from the state at a time.
const PAGE: usize = 256;

/// The domain that is named, under the name that the state has it.
pub(super) fn parse(cluster: &Cluster, text: &str) -> Result<Domain, Status> {
    let domain = Domain::parse(text)
        .ok()
        .filter(|domain| !domain.is_literal());
    let domain = domain.ok_or_else(|| {
        Status::invalid_argument(format!("{text:?} is not a domain name such as example.org"))
    })?;
    names::stored(&cluster.view(), &domain).map_err(broken)
}

/// Reads `host:port`, with an IPv6 address in brackets. The default port is 25. Postfix's `smtp:[host]:port` is
/// allowed too.
fn parse_primary(text: &str) -> Result<Primary, Status> {
    let wrong = || {
        Status::invalid_argument(format!(
            "{text:?} is not a server, such as mail.example.org, mail.example.org:25 or [2001:db8::1]:25"
        ))
    };
    let text = text.trim().trim_start_matches("smtp:");
    let unbracketed = text.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let text = &match unbracketed {
        // In Postfix, brackets mean that no MX record is looked up.
        Some((host, port)) if host.parse::<std::net::Ipv6Addr>().is_err() => {
            format!("{host}{port}")
        }
        _ => text.to_owned(),
    };
    // A single word is more likely a typing error than a server.
    if !text.contains(['.', ':']) {
        return Err(wrong());
    }
    let text = &notation::with_port(text, PORT);
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let port: u16 = port
        .parse()
        .ok()
        .filter(|port| *port != 0)
        .ok_or_else(wrong)?;
    let literal = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let host = match literal {
        Some(inside) => inside
            .parse::<std::net::Ipv6Addr>()
            .map_err(|_| wrong())?
            .to_string(),
        None => Domain::parse(host)
            .ok()
            .filter(|_| !host.contains('['))
            .ok_or_else(wrong)?
            .to_string(),
    };
    Ok(Primary { host, port })
}

fn to_wire(cluster: &Cluster, record: &DomainRecord) -> Result<wire::Domain, Status> {
    let view = cluster.view();
    let counts = query::counts(&view, &record.name).map_err(broken)?;
    let policy = query::policy(&view, &record.name).map_err(broken)?;
    let subscription = query::subscription(&view, &record.name).map_err(broken)?;
    let (plan, extra_steps) = subscription.unwrap_or_default();
    let refused = query::refused(&view, &record.name, REFUSED_MAX).map_err(broken)?;
    let primary = explain::primary_of(&view, record).map_err(broken)?;
    Ok(wire::Domain {
        now_ms: now().0,
        says: explain::sentences(&view, record).map_err(broken)?,
        name: record.name.own_name().to_string(),
        primary,
        held_messages: counts.messages,
        held_bytes: counts.bytes,
        created_at_ms: record.created_at.0,
        refused_messages: refused.len() as u64,
        policy: Some(policy.complete()),
        route: Some(route::to_wire(
            &query::route(&view, &record.name).map_err(broken)?,
        )),
        plan,
        extra_steps,
        own: Some(query::own_policy(&view, &record.name).map_err(broken)?),
        askers: Some(pickup_acl_to_wire(
            &query::pickup_acl(&view, &record.name).map_err(broken)?,
        )),
    })
}

fn pickup_acl_to_wire(pickup_acl: &PickupAcl) -> holdfast_proto::ledger::PickupAcl {
    match pickup_acl {
        PickupAcl::Anybody => holdfast_proto::ledger::PickupAcl {
            anybody: true,
            networks: Vec::new(),
        },
        PickupAcl::Networks(networks) => holdfast_proto::ledger::PickupAcl {
            anybody: false,
            networks: networks.iter().map(ToString::to_string).collect(),
        },
    }
}

pub(super) async fn set(
    admin: &Admin,
    request: wire::DomainSetRequest,
) -> Result<wire::Domain, Status> {
    let cluster = admin.cluster()?;
    let domain = parse(&cluster, &request.name)?;
    let mut change = request.policy.unwrap_or_default();
    // Without this field, nodes of an older version understand the command.
    if change.at_host == Some(false)
        && !query::policy(&cluster.view(), &domain)
            .map_err(broken)?
            .at_host
    {
        change.at_host = None;
    }
    let change = (change != PolicyChange::default()).then_some(change);
    let known = query::domain(&cluster.view(), &domain).map_err(broken)?;
    let subscribe = plans::subscription(&cluster.view(), &domain, &request)?;
    if request.primary.is_empty() {
        // Only the policy changes.
        let record = known.ok_or_else(|| refused(&Refusal::UnknownDomain))?;
        if let Some(change) = change.filter(|_| !request.dry_run) {
            admin.propose(Command::SetPolicy { domain, change }).await?;
        }
        if let Some(command) = subscribe.filter(|_| !request.dry_run) {
            admin.propose(command).await?;
        }
        return Ok(wire::Domain {
            name: request.name,
            primary: explain::primary_of(&cluster.view(), &record).map_err(broken)?,
            ..wire::Domain::default()
        });
    }
    let by_mx = request.primary == BY_MX;
    let primary = if by_mx {
        let host = domain.to_string();
        Primary { host, port: PORT }
    } else {
        parse_primary(&request.primary)?
    };
    let text = match by_mx {
        true => BY_MX.to_owned(),
        false => primary_text(&primary),
    };
    // A primary that is a node of this cluster would make mail go round in a loop.
    let named = (!by_mx).then_some(&primary);
    if cluster.leads_to_us(&domain, named).await {
        return Err(Status::invalid_argument(match by_mx {
            true => format!(
                "the MX records of {domain} name no server before our nodes: mail would go round in a \
                 loop. Give the customer's own server the smallest number"
            ),
            false => format!(
                "{text} is a node of this cluster: mail would go round in a loop. Name the customer's own server"
            ),
        }));
    }
    if request.dry_run {
        return match known {
            Some(_) if request.must_be_new => Err(refused(&Refusal::DomainExists)),
            None if request.must_exist => Err(refused(&Refusal::UnknownDomain)),
            _ => Ok(wire::Domain {
                name: domain.to_string(),
                primary: text,
                ..wire::Domain::default()
            }),
        };
    }
    let (must_be_new, must_exist) = (request.must_be_new, request.must_exist);
    admin
        .propose(Command::SetDomain {
            domain: domain.clone(),
            primary,
            must_be_new,
            must_exist,
        })
        .await?;
    let route = query::route(&cluster.view(), &domain).map_err(broken)?;
    if route.by_mx != by_mx {
        let domain = domain.clone();
        let route = Route { by_mx, ..route };
        admin.propose(Command::SetRoute { domain, route }).await?;
    }
    if let Some(change) = change {
        let domain = domain.clone();
        admin.propose(Command::SetPolicy { domain, change }).await?;
    }
    if let Some(command) = subscribe {
        admin.propose(command).await?;
    }
    // This node may apply the commands a moment later. The answer says what was committed.
    Ok(wire::Domain {
        name: domain.to_string(),
        primary: text,
        ..wire::Domain::default()
    })
}

/// Sets the clients that may ask for a domain's queued mail.
pub(super) async fn set_pickup_acl(
    admin: &Admin,
    request: wire::AskersSetRequest,
) -> Result<wire::Empty, Status> {
    let domain = parse(&admin.cluster()?, &request.domain)?;
    if request.networks.len() > NETWORKS_MAX {
        return Err(Status::invalid_argument(format!(
            "at most {NETWORKS_MAX} networks may ask for one domain"
        )));
    }
    let pickup_acl = if request.anybody {
        PickupAcl::Anybody
    } else {
        let network = |text: &String| {
            Network::parse(text).map_err(|why| Status::invalid_argument(format!("{text:?}: {why}")))
        };
        let networks = request.networks.iter().map(network);
        PickupAcl::Networks(networks.collect::<Result<_, _>>()?)
    };
    admin
        .propose(Command::SetPickupAcl { domain, pickup_acl })
        .await?;
    Ok(wire::Empty {})
}

/// The record of a domain that is named.
pub(super) fn record(cluster: &Cluster, name: &str) -> Result<DomainRecord, Status> {
    let record = query::domain(&cluster.view(), &parse(cluster, name)?).map_err(broken)?;
    record.ok_or_else(|| refused(&Refusal::UnknownDomain))
}

pub(super) fn get(admin: &Admin, name: &str) -> Result<wire::Domain, Status> {
    let cluster = admin.cluster()?;
    to_wire(&cluster, &record(&cluster, name)?)
}

pub(super) async fn remove(
    admin: &Admin,
    request: wire::DomainName,
) -> Result<wire::Empty, Status> {
    let domain = parse(&admin.cluster()?, &request.name)?;
    if request.dry_run {
        let known = get(admin, &request.name)?;
        return if known.held_messages > 0 {
            Err(refused(&Refusal::DomainHasMail))
        } else {
            Ok(wire::Empty {})
        };
    }
    admin.propose(Command::RemoveDomain { domain }).await?;
    Ok(wire::Empty {})
}

pub(super) async fn restart_probation(
    admin: &Admin,
    request: &wire::DomainName,
) -> Result<wire::Domain, Status> {
    let cluster = admin.cluster()?;
    let record = record(&cluster, &request.name)?;
    let domain = record.name.clone();
    let policy = query::policy(&cluster.view(), &domain).map_err(broken)?;
    if policy.probation == Probation::For(Duration::ZERO) {
        return Err(Status::failed_precondition(format!(
            "the domain has no probation, so every refusal counts\nfix: holdfast domain set {domain} --probation 10m"
        )));
    }
    if !request.dry_run {
        admin.propose(Command::RestartProbation { domain }).await?;
    }
    to_wire(&cluster, &record)
}

pub(super) fn list(admin: &Admin) -> Result<wire::DomainList, Status> {
    let domains = pages::whole(reader(admin.cluster()?))?;
    Ok(wire::DomainList { domains })
}

pub(super) fn in_pages(
    admin: &Admin,
) -> Result<mpsc::Receiver<Result<wire::DomainList, Status>>, Status> {
    let page = |domains| wire::DomainList { domains };
    Ok(pages::send(reader(admin.cluster()?), page))
}

/// Reads the next domains at each call, by name.
fn reader(cluster: Cluster) -> impl FnMut() -> Result<Vec<wire::Domain>, Status> {
    let mut after: Option<Domain> = None;
    move || {
        // Each page has its own view, so that a slow reader keeps no old state alive.
        let page = query::domains(&cluster.view(), after.as_ref(), PAGE).map_err(broken)?;
        after = page.last().map(|record| record.name.clone());
        page.iter()
            .map(|record| to_wire(&cluster, record))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_is_a_host_and_a_port() {
        for text in ["mail.example.org:25", "127.0.0.1:2600", "[2001:db8::1]:25"] {
            assert_eq!(primary_text(&parse_primary(text).unwrap()), text);
        }
        for (text, full) in [
            ("mail.example.org", "mail.example.org:25"),
            ("[mail.example.org]", "mail.example.org:25"),
            ("[mail.example.org]:2525", "mail.example.org:2525"),
            ("smtp:[mail.example.org]:25", "mail.example.org:25"),
            ("192.0.2.25", "192.0.2.25:25"),
            ("smtp:[192.0.2.25]:2525", "192.0.2.25:2525"),
            ("2001:db8::1", "[2001:db8::1]:25"),
            ("[2001:db8::1]", "[2001:db8::1]:25"),
        ] {
            assert_eq!(primary_text(&parse_primary(text).unwrap()), full, "{text}");
        }
        for text in [
            "",
            "nonsense",
            "mail.example.org:0",
            ":25",
            "a b:25",
            "[::1:25",
            "2001:db8::1:25",
            "2001:db8::1:25:99999",
        ] {
            assert!(parse_primary(text).is_err(), "{text}");
        }
    }
}
