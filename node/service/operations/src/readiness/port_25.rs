//! Whether each node gets out on port 25, which many hosters block, and reaches its relay.
//!
//! Any SMTP reply from port 25 shows that the port is open. Silence shows less, because the server may be down. So all
//! nodes try the same few servers, and their results are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::trial::Outcome;
use holdfast_cluster_proto::{Envelope, OutboundReply, OutboundRequest, Trial};
use holdfast_context::Cluster;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{ClientInfo, KvError, KvRead, Primary, query};
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::readable::count;
use holdfast_mail::{Domain, NodeId};
use holdfast_smtp::PORT;
use holdfast_transport::primary::dial::literal;
use holdfast_transport::primary::outbound;
use holdfast_transport::primary::relay::Relay;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::Destination;
use tokio::time::timeout;

use super::Subject::{self, Port25};
use super::mx_hosts::addresses_of;
use super::setup::{self, BRING_BACK};
use super::{Finding, Node};

/// Domains whose primaries are looked up, and primaries that are then tried.
const CANDIDATES_MAX: usize = 20;
const SERVERS_MAX: usize = 5;

/// So many different servers are hardly down at once.
const SILENT_SERVERS_MIN: usize = 3;

const DNS_TIME_MAX: Duration = Duration::from_secs(5);

const NAME_A_SERVER: &str =
    "name a mail server on the internet: holdfast doctor --cluster --server HOST";

struct TryOutbound;

impl PeerRequest for TryOutbound {
    type Message = OutboundRequest;
    type Reply = OutboundReply;
    const METHOD: &'static str = "Outbound";
    const TIME_MAX: Duration = outbound::TIME_MAX.saturating_add(Duration::from_secs(3));

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

pub(super) fn answer_others(cluster: &Cluster) {
    cluster.answer::<TryOutbound, _>(|cluster, _: NodeId, asked| async move {
        try_here(&cluster, asked).await
    });
}

async fn try_here(cluster: &Cluster, asked: OutboundRequest) -> Result<OutboundReply, String> {
    crate::is_no_rehearsal(cluster).map_err(|error| error.why)?;
    let port = u16::try_from(asked.port).map_err(|error| error.to_string())?;
    let is_named = asked.is_named;
    let hosts = asked.hosts.into_iter().take(SERVERS_MAX);
    let servers = join_all(hosts.map(|host| outbound::try_server(cluster, host, port, is_named)));
    let relay = async {
        let relay = Relay::from_courier(&setup::config(cluster)?.courier)?;
        Some(outbound::try_relay(cluster, relay).await)
    };
    let (servers, relay) = tokio::join!(servers, relay);
    Ok(OutboundReply { servers, relay })
}

pub(super) async fn check(
    cluster: &Cluster,
    nodes: &[Node],
    server: Option<&Primary>,
) -> Vec<Finding> {
    let (hosts, port) = match server {
        Some(server) => (vec![server.host.clone()], server.port),
        None => match sample(cluster).await {
            Ok(hosts) => (hosts, PORT),
            Err(error) => return vec![Port25.not_tried("", error.to_string())],
        },
    };
    let asked = OutboundRequest {
        envelope: None,
        hosts,
        port: port.into(),
        is_named: server.is_some(),
    };
    let replies = join_all(nodes.iter().map(|node| ask(cluster, node, asked.clone()))).await;
    let all: Vec<&OutboundReply> = replies.iter().flatten().collect();
    let has_relay = all.iter().any(|it| it.relay.is_some());
    let is_needed_by_domains = !has_relay || domains_need_port_25(cluster).await;
    let mut findings = Vec::new();
    for (node, reply) in nodes.iter().zip(&replies) {
        let name = &node.member.name;
        match reply {
            Ok(reply) => {
                findings.push(if reply.relay.is_some() && !is_needed_by_domains {
                    let unneeded = "it has a relay, and no primary is on port 25 of the internet";
                    Port25.good(
                        name,
                        format!("{name} needs no outgoing port 25: {unneeded}"),
                    )
                } else {
                    judge(name, &asked, reply, &all)
                });
                findings.extend(reply.relay.iter().map(|it| judge_relay(name, it)));
            }
            Err(why) => {
                let why = format!("{name} has not tried: {why}");
                findings.push(Port25.not_tried(name, &why).to_try(BRING_BACK));
                if has_relay || has_relay_remark(cluster, name) {
                    findings.push(Subject::Relay.not_tried(name, why).to_try(BRING_BACK));
                }
            }
        }
    }
    findings
}

fn has_relay_remark(cluster: &Cluster, node: &str) -> bool {
    let stored = holdfast_ledger::members::readiness::stored(&cluster.view());
    let mut remarks = stored.into_iter().flat_map(|it| it.remarks);
    remarks.any(|it| it.subject == Subject::Relay.word() && it.of == node)
}

async fn ask(
    cluster: &Cluster,
    node: &Node,
    asked: OutboundRequest,
) -> Result<OutboundReply, String> {
    match &node.setup {
        Err(why) => Err(why.clone()),
        Ok(_) if node.member.id == cluster.me().id => try_here(cluster, asked).await,
        Ok(_) => {
            cluster
                .ask_unless_silent::<TryOutbound>(node.member.id, asked)
                .await
        }
    }
}

/// Whether a domain's mail may go to port 25 of a public address. In doubt it may.
async fn domains_need_port_25(cluster: &Cluster) -> bool {
    let Ok(Some(hosts)) = cluster.read_long(primaries_on_port_25).await else {
        return true;
    };
    let may_be_public = async |host: &String| match literal(host) {
        Some(ip) => is_public(ip),
        None => {
            let found = addresses_of(cluster.resolver(), host).await;
            found.known.is_empty() || found.known.into_iter().any(is_public)
        }
    };
    join_all(hosts.iter().map(may_be_public))
        .await
        .contains(&true)
}

/// `None`: they are too many to look up, or the DNS chooses them for each message.
fn primaries_on_port_25(view: &dyn KvRead) -> Result<Option<BTreeSet<String>>, KvError> {
    let mut hosts = BTreeSet::new();
    for record in query::all_domains(view) {
        let record = record?;
        let route = query::route(view, &record.name)?;
        if record.primary.port == PORT && record.name.as_str() != DRILL_DOMAIN {
            hosts.insert(record.primary.host);
        }
        if route.by_mx || route.direct || hosts.len() > CANDIDATES_MAX {
            return Ok(None);
        }
    }
    Ok(Some(hosts))
}

/// A few primaries on port 25, with different public addresses.
pub(super) async fn sample(cluster: &Cluster) -> Result<Vec<String>, KvError> {
    let domains = cluster.read_long(candidates).await?;
    let looks = domains.into_iter().map(|domain| async move {
        let destination = Destination {
            cluster: cluster.clone(),
            resolver: Arc::new(cluster.resolver().clone()),
            domain,
            reversed: ReversedConnections::default(),
            relay: None,
        };
        let target = timeout(DNS_TIME_MAX, destination.hosts())
            .await
            .ok()?
            .ok()?;
        target.hosts.into_iter().next()
    });
    let mut seen = BTreeSet::new();
    let mut hosts = Vec::new();
    for host in join_all(looks).await.into_iter().flatten() {
        let public = host.addresses.known.into_iter().filter(|ip| is_public(*ip));
        if public.min().is_some_and(|ip| seen.insert(ip)) {
            hosts.push(host.name);
        }
    }
    hosts.truncate(SERVERS_MAX);
    Ok(hosts)
}

/// Domains with different primaries that should greet on port 25. Those that are surely public and up come first.
fn candidates(view: &dyn KvRead) -> Result<Vec<Domain>, KvError> {
    let mut by_host = BTreeMap::new();
    for record in query::domains(view, None, usize::MAX)? {
        let (domain, Primary { host, port }) = (record.name, record.primary);
        let route = query::route(view, &domain)?;
        let policy = query::policy(view, &domain)?;
        let is_outside = route.by_mx || port == PORT && literal(&host).is_none_or(is_public);
        // A server that expects the PROXY header is silent without it.
        let greets = !policy.signed_in_only && route.client_info != ClientInfo::Proxy;
        if is_outside && greets && policy.stop.is_none() && domain.as_str() != DRILL_DOMAIN {
            let is_down = query::reach(view, &domain)?.is_none_or(|it| it.down.is_some());
            let host = if route.by_mx {
                domain.to_string()
            } else {
                host
            };
            by_host
                .entry(host)
                .or_insert(((route.private, is_down), domain));
        }
    }
    let mut ranked = Vec::from_iter(by_host.into_values());
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.truncate(CANDIDATES_MAX);
    Ok(ranked.into_iter().map(|(_, domain)| domain).collect())
}

/// `own` is the reply of the node `name`, and `all` has those of all nodes.
fn judge(
    name: &str,
    asked: &OutboundRequest,
    own: &OutboundReply,
    all: &[&OutboundReply],
) -> Finding {
    let not_tried = |why: String| Port25.not_tried(name, why).to_try(NAME_A_SERVER);
    let has_answered = |it: &&Trial| it.outcome() == Outcome::Answered;
    // A hoster may let its own relay through and nothing else, so the relay counts only if there is no other server.
    let relay = own
        .relay
        .as_ref()
        .filter(|it| it.is_public_port_25 && own.servers.is_empty());
    if let Some(server) = own.servers.iter().chain(relay).find(has_answered) {
        let whose = relay.map_or("", |_| "its relay ");
        let reaches = format!(
            "{name} reaches {whose}{} on port {}",
            server.host, asked.port
        );
        return if asked.port != u32::from(PORT) {
            not_tried(format!("{reaches}, which shows nothing about port 25"))
        } else if server.is_public_port_25 {
            Port25.good(name, reaches)
        } else {
            Port25.good(name, format!("{reaches}, within a private network"))
        };
    }
    let silent = own
        .servers
        .iter()
        .filter(|it| it.outcome() == Outcome::Failed);
    let silent: Vec<&Trial> = silent.collect();
    let Some(first) = silent.first() else {
        return not_tried(match own.servers.first() {
            Some(server) => format!("{name} has not tried {}: {}", server.host, server.why),
            None => format!("{name} knows no primary on port 25 with a public address"),
        });
    };
    let servers = if asked.is_named {
        "the server that was named".to_owned()
    } else {
        format!("{} of customers", count(silent.len() as u64, "server"))
    };
    let found = format!(
        "{name} gets no answer on port {} from {servers}: {}",
        asked.port, first.why
    );
    let fix = format!(
        "ask the hosting provider, and set the firewall of {name}, to allow outgoing connections to port 25"
    );
    let mut reached = all.iter().flat_map(|it| &it.servers).filter(has_answered);
    if asked.port != u32::from(PORT) {
        not_tried(found)
    } else if reached.any(|server| silent.iter().any(|it| it.host == server.host)) {
        let fix = format!("{fix}; if they do, the server's firewall lacks this node");
        Port25.fault(name, format!("{found}; another node gets one"), fix)
    } else if asked.is_named || silent.len() >= SILENT_SERVERS_MIN {
        Port25.fault(name, found, format!("{fix}; if they do, {NAME_A_SERVER}"))
    } else {
        not_tried(format!(
            "{found}; either the port is blocked, or no server is up"
        ))
    }
}

fn judge_relay(name: &str, relay: &Trial) -> Finding {
    let Trial { host, why, .. } = relay;
    if relay.outcome() == Outcome::Answered {
        return Subject::Relay.good(name, format!("{name} gets a session with its relay {host}"));
    }
    Subject::Relay.fault(
        name,
        format!("{name} cannot connect to its relay {host}: {why}"),
        format!("check the relay, the firewall of {name}, and courier.relay_via with its login in that node's configuration file"),
    )
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain};
    use holdfast_ledger::{Command, level};

    use super::*;

    /// A sign for each server: it answers (`+`), is silent (`-`), or was not tried (`?`). After a slash, the relay.
    fn reply(signs: &str) -> OutboundReply {
        let trial = |(number, sign): (usize, char)| Trial {
            host: format!("customer{number}.example"),
            outcome: i32::from(match sign {
                '+' => Outcome::Answered,
                '-' => Outcome::Failed,
                _ => Outcome::NotTried,
            }),
            why: String::new(),
            is_public_port_25: true,
            is_ipv6: false,
        };
        let (servers, relay) = signs.split_once('/').unwrap_or((signs, ""));
        OutboundReply {
            servers: servers.char_indices().map(trial).collect(),
            relay: relay.char_indices().map(trial).next(),
        }
    }

    #[test]
    fn a_server_that_is_down_is_told_from_a_blocked_port() {
        for (named_port, own, other, verdict) in [
            (None, "--+", "---", "good"),
            (None, "", "", "not_tried"),
            (None, "--", "--", "not_tried"),
            (None, "-?", "-+", "not_tried"),
            (None, "-", "+", "fault"),
            (None, "---", "---", "fault"),
            (None, "/+", "", "good"),
            (None, "---/+", "---/+", "fault"),
            (Some(25), "+", "-", "good"),
            (Some(25), "-", "-", "fault"),
            (Some(25), "?", "?", "not_tried"),
            (Some(587), "+", "+", "not_tried"),
            (Some(587), "-", "+", "not_tried"),
        ] {
            let asked = OutboundRequest {
                port: named_port.unwrap_or(25),
                is_named: named_port.is_some(),
                ..OutboundRequest::default()
            };
            let finding = judge("n1", &asked, &reply(own), &[&reply(own), &reply(other)]);
            assert_eq!(finding.verdict.word(), verdict, "{own} {other}: {finding}");
            if verdict == "fault" {
                assert!(!finding.to_string().contains(".example"), "{finding}");
            }
        }
    }

    #[test]
    fn the_sample_is_bounded_and_has_only_primaries_that_can_show_something() {
        let mut ledger = TestState::at_level(level::NEWEST);
        let add = |ledger: &mut TestState, name: &str, host: &str, port| {
            ledger.enter(Command::SetDomain {
                domain: domain(name),
                primary: Primary {
                    host: host.into(),
                    port,
                },
                must_be_new: true,
                must_exist: false,
            });
        };
        add(&mut ledger, "private.example", "10.0.0.1", 25);
        add(&mut ledger, "port.example", "192.0.2.1", 2525);
        add(&mut ledger, "up.example", "z.example", 25);
        add(&mut ledger, "with-up.example", "z.example", 25);
        ledger.observe("up.example", true);
        assert_eq!(candidates(&ledger.kv).unwrap(), [domain("up.example")]);
        let on_port_25 = primaries_on_port_25(&ledger.kv).unwrap().unwrap();
        assert_eq!(Vec::from_iter(on_port_25), ["10.0.0.1", "z.example"]);
        for name in (0..50).map(|number| format!("d{number}.example")) {
            add(&mut ledger, &name, &name, 25);
        }
        assert_eq!(primaries_on_port_25(&ledger.kv).unwrap(), None);
        let sample = candidates(&ledger.kv).unwrap();
        assert_eq!(
            (sample.len(), sample[0].as_str()),
            (CANDIDATES_MAX, "up.example")
        );
    }
}
