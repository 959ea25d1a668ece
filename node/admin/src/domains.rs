//! Customers' domains.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{
    Command, NETWORKS_MAX, PickupAcl, PolicyChange, Primary, Probation, Refusal, Route, level,
    names,
};
use holdfast_mail::{Domain, Network};
use holdfast_net::ip_scope::is_public;
use holdfast_proto::admin as wire;
use holdfast_smtp::PORT;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Admin, broken, lifetime, orders, pages, plans, refused, route, source};
use crate::cluster::Cluster;
use crate::domains::explain;
use crate::domains::explain::{BY_MX, REFUSED_MAX, primary_text};
use crate::domains::lifetime::{Scope, Shortened};
use crate::domains::state::{Audience, Colour, DomainState, Kind, PROTECTED, States};
use crate::notation;
use crate::primary::dial::literal;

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
pub(crate) fn parse_primary(text: &str) -> Result<Primary, Status> {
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

pub(super) fn state_to_wire(domain: &Domain, state: &DomainState) -> wire::DomainState {
    let problems = state.problems.iter().map(|it| wire::Problem {
        word: it.kind.word().to_owned(),
        since_ms: it.since.map_or(0, |since| since.0),
        what: it.kind.what(now()),
        fix: it.kind.fix(domain, Audience::Operator),
    });
    wire::DomainState {
        word: state.word().to_owned(),
        colour: state.colour().word().to_owned(),
        problems: problems.collect(),
    }
}

fn to_wire(
    cluster: &Cluster,
    record: &DomainRecord,
    state: &DomainState,
) -> Result<wire::Domain, Status> {
    let view = cluster.view();
    let counts = query::counts(&view, &record.name).map_err(broken)?;
    let policy = query::policy(&view, &record.name).map_err(broken)?;
    let subscription = query::subscription(&view, &record.name).map_err(broken)?;
    let (plan, extra_steps) = subscription.unwrap_or_default();
    let refused = query::refused(&view, &record.name, REFUSED_MAX).map_err(broken)?;
    let primary = explain::primary_of(&view, record).map_err(broken)?;
    let shortened = Shortened::running(&view, &record.name, now()).map_err(broken)?;
    let loss = query::loss(&view, &record.name).map_err(broken)?;
    let used = query::quota_used(&view, &record.name).map_err(broken)?;
    Ok(wire::Domain {
        shortened: shortened.as_ref().map(lifetime::to_wire),
        state: Some(state_to_wire(&record.name, state)),
        lost_names: loss.map_or(0, |loss| loss.names),
        quota_used_messages: used.messages,
        quota_used_bytes: used.bytes,
        now_ms: now().0,
        says: explain::sentences(&view, record, Audience::Operator).map_err(broken)?,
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
        warning: String::new(),
        reference: record.reference.clone(),
        proof: None,
        suspended_since_ms: policy.suspended.map_or(0, |since| since.0),
        paused_until_ms: policy.pause.map_or(0, |pause| pause.until.0),
        source: query::source(&view, &record.name)
            .map_err(broken)?
            .as_ref()
            .map(source::record_to_wire),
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
    if let Some(order) = query::order(&cluster.view(), &domain).map_err(broken)? {
        return orders::change(admin, order, request).await;
    }
    let known = query::domain(&cluster.view(), &domain).map_err(broken)?;
    let subscribe = plans::subscription(&cluster.view(), &domain, &request)?;
    let (name, primary, mut commands) = if request.primary.is_empty() {
        let record = known.as_ref();
        let record = record.ok_or_else(|| refused(&Refusal::UnknownDomain))?;
        let primary = explain::primary_of(&cluster.view(), record).map_err(broken)?;
        (request.name.clone(), primary, Vec::new())
    } else {
        let (primary, commands) = set_primary(&cluster, &domain, &request).await?;
        (domain.to_string(), primary, commands)
    };
    // In a real run, the ledger decides.
    match known.filter(|_| request.dry_run) {
        Some(_) if request.must_be_new => return Err(refused(&Refusal::DomainExists)),
        None if request.dry_run && request.must_exist => {
            return Err(refused(&Refusal::UnknownDomain));
        }
        _ => {}
    }
    let warning = primary_warning(&cluster, &request).await;
    commands.extend(set_policy(&cluster, &domain, request.policy)?);
    commands.extend(subscribe);
    let change = lifetime::Change {
        scope: Scope::Domain(domain),
        commands,
        expire_now: request.expire_now,
        dry_run: request.dry_run,
    };
    // This node may apply the commands a moment later. The answer says what was committed.
    Ok(wire::Domain {
        name,
        primary,
        shortened: lifetime::make(admin, change).await?,
        warning: warning.unwrap_or_default(),
        ..wire::Domain::default()
    })
}

/// A primary without an address is allowed, because a domain may be set up before its records.
async fn primary_warning(cluster: &Cluster, request: &wire::DomainSetRequest) -> Option<String> {
    if !request.look_up_primary || request.primary == BY_MX {
        return None;
    }
    let Primary { host, .. } = parse_primary(&request.primary).ok()?;
    cluster.has_no_address(&host).await.then(|| {
        format!(
            "{host} has no address in the DNS, so mail stays queued. If the name is wrong: holdfast domain set {} \
             --primary HOST",
            request.name
        )
    })
}

/// The primary that an operator has typed, and whether it is found by MX records.
pub(super) async fn checked_primary(
    cluster: &Cluster,
    domain: &Domain,
    text: &str,
) -> Result<(Primary, bool), Status> {
    let by_mx = text == BY_MX;
    let primary = if by_mx {
        let host = domain.to_string();
        Primary { host, port: PORT }
    } else {
        parse_primary(text)?
    };
    // A primary that is a node of this cluster would make mail go round in a loop.
    let named = (!by_mx).then_some(&primary);
    if cluster.leads_to_us(domain, named).await {
        return Err(Status::invalid_argument(if by_mx {
            format!(
                "the MX records of {domain} name no server before our nodes, present or former: mail would go \
                 round in a loop, or to a stranger. Give the customer's own server the smallest number"
            )
        } else {
            format!(
                "{} is a node of this cluster: mail would go round in a loop. Name the customer's own server",
                primary_text(&primary)
            )
        }));
    }
    Ok((primary, by_mx))
}

/// Whether a primary is a private address. A name that leads to one is refused when a node connects.
pub fn is_private_primary(text: &str) -> bool {
    parse_primary(text).is_ok_and(|primary| literal(&primary.host).is_some_and(|ip| !is_public(ip)))
}

/// The primary as operators type it, and the commands that set it.
async fn set_primary(
    cluster: &Cluster,
    domain: &Domain,
    request: &wire::DomainSetRequest,
) -> Result<(String, Vec<Command>), Status> {
    let (primary, by_mx) = checked_primary(cluster, domain, &request.primary).await?;
    let text = if by_mx {
        BY_MX.to_owned()
    } else {
        primary_text(&primary)
    };
    let route = if request.must_be_new {
        Route::default()
    } else {
        if !request.dry_run {
            // The whole route is written, so it must be the newest.
            cluster.read_barrier().await;
        }
        query::route(&cluster.view(), domain).map_err(broken)?
    };
    let mut commands = vec![Command::SetDomain {
        domain: domain.clone(),
        primary,
        must_be_new: request.must_be_new,
        must_exist: request.must_exist,
    }];
    if route.by_mx != by_mx {
        let (domain, route) = (domain.clone(), Route { by_mx, ..route });
        commands.push(Command::SetRoute { domain, route });
    }
    Ok((text, commands))
}

/// The command that changes the domain's settings, if any are named.
fn set_policy(
    cluster: &Cluster,
    domain: &Domain,
    named: Option<PolicyChange>,
) -> Result<Option<Command>, Status> {
    let mut change = named.unwrap_or_default();
    let old = query::policy(&cluster.view(), domain).map_err(broken)?;
    // Without the fields that change nothing, nodes of an older version understand the command.
    change.at_host.take_if(|at_host| !*at_host && !old.at_host);
    if cluster.level() < level::MX_NAMES {
        change.first_mx.take_if(|first_mx| !*first_mx);
    }
    if cluster.level() < level::SELF_SERVICE {
        change.server_change_ms.take_if(|wait| *wait == 0);
    }
    if cluster.level() < level::EVENTS {
        let old = old.complete().notify_after_ms;
        change.notify_after_ms.take_if(|new| Some(*new) == old);
    }
    if cluster.level() < level::FATES {
        let old = old.complete();
        for (new, old) in [
            (&mut change.keep_finished_ms, old.keep_finished_ms),
            (&mut change.keep_delivered_ms, old.keep_delivered_ms),
        ] {
            new.take_if(|new| Some(*new) == old);
        }
    }
    let domain = domain.clone();
    Ok((change != PolicyChange::default()).then_some(Command::SetPolicy { domain, change }))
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

/// Like [`record`]. But a node that has just started catches up before it says that there is no such domain.
pub(super) async fn current_record(cluster: &Cluster, name: &str) -> Result<DomainRecord, Status> {
    if let Ok(record) = record(cluster, name) {
        return Ok(record);
    }
    cluster.read_barrier().await;
    record(cluster, name)
}

/// The record of a domain that is named.
pub(super) fn record(cluster: &Cluster, name: &str) -> Result<DomainRecord, Status> {
    let (domain, view) = (parse(cluster, name)?, cluster.view());
    if query::order(&view, &domain).map_err(broken)?.is_some() {
        return Err(refused(&Refusal::NotProven));
    }
    query::domain(&view, &domain)
        .map_err(broken)?
        .ok_or_else(|| refused(&Refusal::UnknownDomain))
}

pub(super) async fn get(admin: &Admin, name: &str) -> Result<wire::Domain, Status> {
    let cluster = admin.cluster()?;
    let (domain, view) = (parse(&cluster, name)?, cluster.view());
    if let Some(order) = query::order(&view, &domain).map_err(broken)? {
        return orders::to_wire(&view, &order);
    }
    drop(view);
    show(cluster.clone(), current_record(&cluster, name).await?).await
}

pub(super) async fn suspend(
    admin: &Admin,
    request: wire::DomainSuspendRequest,
) -> Result<wire::Domain, Status> {
    let (domain, suspended) = (parse(&admin.cluster()?, &request.name)?, request.suspended);
    admin
        .propose(Command::Suspend { domain, suspended })
        .await?;
    get(admin, &request.name).await
}

/// On a thread of its own, because a running grace has the domain's whole queue read.
async fn show(cluster: Cluster, record: DomainRecord) -> Result<wire::Domain, Status> {
    let shown = holdfast_system::blocking(move || {
        let state = States::new(&cluster.view(), &cluster.service(), now()).of(&record.name);
        to_wire(&cluster, &record, &state.map_err(broken)?)
    })
    .await;
    shown.map_err(|error| Status::internal(error.to_string()))?
}

pub(super) async fn restart_probation(
    admin: &Admin,
    request: &wire::DomainName,
) -> Result<wire::Domain, Status> {
    let cluster = admin.cluster()?;
    let record = current_record(&cluster, &request.name).await?;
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
    show(cluster, record).await
}

pub(super) fn list(admin: &Admin) -> Result<wire::DomainList, Status> {
    let domains = pages::whole(reader(admin.cluster()?, Listing::default()))?;
    Ok(wire::DomainList { domains })
}

/// The domains of a list.
#[derive(Default)]
pub struct Listing {
    pub filter: wire::DomainFilter,
    /// An export has no orders, because its import would add them without a proof.
    pub has_orders: bool,
    pub after: Option<Domain>,
}

pub fn in_pages(
    admin: &Admin,
    listing: Listing,
) -> Result<mpsc::Receiver<Result<wire::DomainList, Status>>, Status> {
    let (cluster, filter) = (admin.cluster()?, &listing.filter);
    let words = Kind::WORDS.map(|(word, _)| word);
    let words = [&Colour::ALL.map(Colour::word)[..], &[PROTECTED], &words].concat();
    if !filter.state.is_empty() && !words.contains(&filter.state.as_str()) {
        let (state, words) = (&filter.state, words.join(", "));
        return Err(Status::invalid_argument(format!(
            "{state:?} is not a state; there are {words}"
        )));
    }
    if let Some(plan) = filter.plan.as_ref().filter(|plan| !plan.is_empty()) {
        let known = query::plan(&cluster.view(), plan).map_err(broken)?;
        known.ok_or_else(|| refused(&Refusal::UnknownPlan))?;
    }
    let page = |domains| wire::DomainList { domains };
    Ok(pages::send(reader(cluster, listing), page))
}

/// Reads the next domains at each call, by name.
fn reader(
    cluster: Cluster,
    mut listing: Listing,
) -> impl FnMut() -> Result<Vec<wire::Domain>, Status> {
    move || {
        // Each page has its own view, so that a slow reader keeps no old state alive.
        let (view, service, mut found) = (cluster.view(), cluster.service(), BTreeMap::new());
        let (mut states, filter) = (States::new(&view, &service, now()), &listing.filter);
        let has_plan = |plan: &str| filter.plan.as_ref().is_none_or(|wanted| wanted == plan);
        let has_state =
            |state: &DomainState| filter.state.is_empty() || state.matches(&filter.state);
        while found.is_empty() {
            let after = listing.after.as_ref();
            let records = query::domains(&view, after, PAGE).map_err(broken)?;
            let orders = query::orders(&view, after, if listing.has_orders { PAGE } else { 0 })
                .map_err(broken)?;
            // Up to this name, both tables were read.
            let names = records
                .iter()
                .map(|it| &it.name)
                .chain(orders.iter().map(|it| &it.name));
            let names: BTreeMap<&str, &Domain> = names.map(|name| (name.as_str(), name)).collect();
            let Some((&last, &name)) = names.iter().take(PAGE).next_back() else {
                break;
            };
            listing.after = Some(name.clone());
            for record in records.iter().filter(|it| it.name.as_str() <= last) {
                if filter.plan.is_some() {
                    let subscription = query::subscription(&view, &record.name).map_err(broken)?;
                    if !has_plan(&subscription.unwrap_or_default().0) {
                        continue;
                    }
                }
                let state = states.of(&record.name).map_err(broken)?;
                if has_state(&state) {
                    found.insert(record.name.to_string(), to_wire(&cluster, record, &state)?);
                }
            }
            for order in orders.iter().filter(|it| it.name.as_str() <= last) {
                if has_plan(&order.terms.plan) && has_state(&DomainState::of_order(order)) {
                    found.insert(order.name.to_string(), orders::to_wire(&view, order)?);
                }
            }
        }
        Ok(found.into_values().collect())
    }
}

pub(super) fn outages(admin: &Admin, name: &str) -> Result<wire::OutageList, Status> {
    let cluster = admin.cluster()?;
    if cluster.level() < level::EVENTS {
        return Err(refused(&Refusal::NotFinalized));
    }
    let all = query::outages(&cluster.view(), &record(&cluster, name)?.name).map_err(broken)?;
    let outages = all.into_iter().rev().map(|it| wire::Outage {
        since_ms: it.since.0,
        until_ms: it.until.map_or(0, |until| until.0),
        down_ms: it.downtime(now()).as_millis() as u64,
        returns: it.returns,
        messages: it.messages(),
        delivered: it.delivered,
        bounced: it.bounced,
        dropped: it.dropped,
        waiting: it.waiting,
        why: it.why,
    });
    Ok(wire::OutageList {
        outages: outages.collect(),
    })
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
