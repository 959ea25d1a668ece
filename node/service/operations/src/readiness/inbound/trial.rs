//! Tries port 25 of another node, at the addresses of its MX name.
//!
//! A failure may have its cause at this end: many hosters block outgoing port 25, and many NAT routers and load balancers
//! do not pass traffic from inside to their own public addresses (hairpinning). So a port counts as closed only if both
//! are ruled out.

use std::net::IpAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::address_trial::Outcome;
use holdfast_cluster_proto::{AddressTrial, Envelope, GreetingReply, GreetingRequest, trial};
use holdfast_context::Cluster;
use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_net::connect;
use holdfast_net::dns::{Addresses, ascii};
use holdfast_smtp::PORT;
use holdfast_transport::primary::outbound::{self, Banner};
use tokio::time::{Instant, timeout_at};

use crate::readiness::mx_hosts::{addresses_of, as_senders_see};
use crate::readiness::port_25;

/// The search for a witness ends so long after the request came.
const WITNESS_TIME_MAX: Duration = Duration::from_secs(28);

const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) struct ReadGreeting;

impl PeerRequest for ReadGreeting {
    type Message = GreetingRequest;
    type Reply = GreetingReply;
    const METHOD: &'static str = "Greeting";
    const TIME_MAX: Duration = WITNESS_TIME_MAX.saturating_add(Duration::from_secs(3));

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

pub(super) fn answer_others(cluster: &Cluster) {
    cluster.answer::<ReadGreeting, _>(|cluster, from: NodeId, asked| async move {
        let addresses = try_node(&cluster, from, asked.witness).await?;
        Ok(GreetingReply { addresses })
    });
}

async fn try_node(
    cluster: &Cluster,
    node: NodeId,
    named_witness: String,
) -> Result<Vec<AddressTrial>, String> {
    let deadline = Instant::now() + WITNESS_TIME_MAX;
    crate::is_no_rehearsal(cluster).map_err(|error| error.why)?;
    let target = cluster.members().into_iter().find(|it| it.id == node);
    let target = target.ok_or("it does not know the node yet")?;
    let (banners, unknown) = read_banners(cluster, &target).await;
    let mut witnesses = Witnesses::among(&banners);
    if let Some(why) = unknown.filter(|_| witnesses.0.is_empty()) {
        return Err(why);
    }
    let paths = banners.iter().map(async |(ip, banner)| match banner {
        Banner::Missing(_) => doubt_about_path(cluster, &target, *ip).await,
        _ => None,
    });
    let doubts = join_all(paths).await;
    let failed = banners.iter().zip(&doubts);
    let failed = failed
        .filter(|((_, banner), doubt)| matches!(banner, Banner::Missing(_)) && doubt.is_none());
    let failed = Vec::from_iter(failed.map(|((ip, _), _)| *ip));
    let search = witnesses.search(cluster, node, named_witness, &failed);
    let _is_late = timeout_at(deadline, search).await;
    let trials = banners.into_iter().zip(doubts);
    Ok(Vec::from_iter(trials.map(|((ip, banner), doubt)| {
        let doubt = doubt
            .or((!witnesses.vouch_for(ip)).then_some("it reaches no other host's port 25 either"));
        as_trial(ip, banner, doubt)
    })))
}

/// `doubt`: why a missing banner proves nothing.
fn as_trial(ip: IpAddr, banner: Banner, doubt: Option<&str>) -> AddressTrial {
    let (outcome, why) = match (banner, doubt) {
        (Banner::Ours, _) => (Outcome::Greeted, String::new()),
        (Banner::Other(reply), _) => (Outcome::OtherReply, reply),
        (Banner::Missing(why), None) => (Outcome::Closed, why),
        (Banner::Missing(why), Some(doubt)) => {
            (Outcome::Inconclusive, format!("{why}, but {doubt}"))
        }
    };
    AddressTrial {
        address: ip.to_string(),
        outcome: outcome.into(),
        why,
    }
}

/// The banner at each address of the node's MX name, and why addresses may be missing.
async fn read_banners(cluster: &Cluster, node: &Member) -> (Vec<(IpAddr, Banner)>, Option<String>) {
    let name = &ascii(&node.smtp_name);
    let Addresses { mut known, missing } = addresses_of(cluster.resolver(), name).await;
    // Such an address leads to this machine.
    known.retain(|ip| !ip.is_loopback() && !ip.is_unspecified());
    let unknown = match missing {
        Some(why) => Some(format!("it cannot look up {name}: {why}")),
        None => known
            .is_empty()
            .then(|| format!("it finds no address for {name}")),
    };
    let read = async |ip| (ip, outbound::read_banner(cluster, name, ip).await);
    (join_all(known.into_iter().map(read)).await, unknown)
}

/// Why this node may be unable to reach the address at any port. The target's cluster port shows that it can.
async fn doubt_about_path(cluster: &Cluster, target: &Member, ip: IpAddr) -> Option<&'static str> {
    let Some(source) = connect::source_address(ip) else {
        return Some("it has no route to that address");
    };
    let name = &ascii(&cluster.me().smtp_name);
    let own = addresses_of(cluster.resolver(), name).await;
    let own = as_senders_see(cluster, name, own).await.known;
    let doubt = why_hairpinning_may_be_needed(source, &own, ip)?;
    let port = target.cluster_address.rsplit_once(':');
    if let Some(port) = port.and_then(|(_, port)| port.parse().ok())
        && connect::tcp((ip, port).into(), CONNECT_TIME_MAX)
            .await
            .is_ok()
    {
        return None;
    }
    Some(doubt)
}

/// `source` is where this node's connection to `ip` comes from, and `own` are the addresses of its MX name.
fn why_hairpinning_may_be_needed(
    source: IpAddr,
    own: &[IpAddr],
    ip: IpAddr,
) -> Option<&'static str> {
    if !is_public(source) || !is_public(ip) {
        Some("it is behind NAT, and does not reach the cluster port at that address either")
    } else {
        let shared =
            "it has that address too, and a load balancer may not pass traffic from its backends";
        own.contains(&ip).then_some(shared)
    }
}

/// The places at which this node has just got a reply from port 25.
struct Witnesses(Vec<Witness>);

#[derive(Clone, Copy)]
struct Witness {
    is_public: bool,
    is_ipv6: bool,
}

impl Witnesses {
    fn among(banners: &[(IpAddr, Banner)]) -> Self {
        let answered = banners
            .iter()
            .filter(|(_, it)| !matches!(it, Banner::Missing(_)));
        Self(Vec::from_iter(answered.map(|(ip, _)| Witness {
            is_public: is_public(*ip),
            is_ipv6: ip.is_ipv6(),
        })))
    }

    /// A private host shows nothing about the hoster's firewall. A hoster may block only IPv4. Few primaries have IPv6, so
    /// any witness counts for that family: a dead IPv6 address beside an IPv4 address is only a warning.
    fn vouch_for(&self, ip: IpAddr) -> bool {
        let vouches =
            |it: &Witness| (it.is_public || !is_public(ip)) && (!it.is_ipv6 || ip.is_ipv6());
        self.0.iter().any(vouches)
    }

    fn vouch_for_all(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().all(|ip| self.vouch_for(*ip))
    }

    /// Tries the remaining nodes, and customers' primaries only if that is not enough.
    async fn search(
        &mut self,
        cluster: &Cluster,
        target: NodeId,
        named: String,
        failed: &[IpAddr],
    ) {
        if self.vouch_for_all(failed) {
            return;
        }
        let mut nodes = cluster.members();
        nodes.retain(|it| ![target, cluster.me().id].contains(&it.id));
        let mut tries =
            FuturesUnordered::from_iter(nodes.iter().map(|it| read_banners(cluster, it)));
        while let Some((banners, _)) = tries.next().await {
            self.0.extend(Self::among(&banners).0);
            if self.vouch_for_all(failed) {
                return;
            }
        }
        let is_named = !named.is_empty();
        let servers = if is_named {
            vec![named]
        } else {
            let sample = port_25::sample(cluster).await;
            let sample =
                sample.inspect_err(|error| tracing::error!(%error, "the primaries cannot be read"));
            sample.unwrap_or_default()
        };
        let try_server = |host| outbound::try_server(cluster, host, PORT, is_named);
        let mut tries = FuturesUnordered::from_iter(servers.into_iter().map(try_server));
        while let Some(trial) = tries.next().await {
            self.0.extend(
                (trial.outcome() == trial::Outcome::Answered).then_some(Witness {
                    is_public: trial.is_public_port_25,
                    is_ipv6: trial.is_ipv6,
                }),
            );
            if self.vouch_for_all(failed) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_proves_nothing_behind_nat_or_behind_the_same_load_balancer() {
        for (source, own, failed, is_in_doubt) in [
            ("192.0.2.1", "192.0.2.1", "192.0.2.2", false),
            ("192.0.2.101", "192.0.2.1", "192.0.2.2", false),
            ("10.0.0.1", "192.0.2.1", "192.0.2.2", true),
            ("192.0.2.1", "192.0.2.50", "192.0.2.50", true),
        ] {
            let [source, own, failed] = [source, own, failed].map(|ip| ip.parse().unwrap());
            let doubt = why_hairpinning_may_be_needed(source, &[own], failed);
            assert_eq!(doubt.is_some(), is_in_doubt, "{source} {own} {failed}");
        }
    }

    #[test]
    fn a_witness_counts_only_where_the_hoster_would_have_blocked_it_too() {
        for (reached, failed, vouches) in [
            ("192.0.2.25", "198.51.100.1", true),
            ("192.0.2.25", "2001:db8::1", true),
            ("192.0.2.25", "10.0.0.1", true),
            ("2001:db8::25", "2001:db8::1", true),
            ("2001:db8::25", "198.51.100.1", false),
            ("10.0.0.25", "198.51.100.1", false),
            ("10.0.0.25", "10.0.0.1", true),
        ] {
            let [reached, failed] = [reached, failed].map(|ip| ip.parse().unwrap());
            let after = |banner| Witnesses::among(&[(reached, banner)]).vouch_for(failed);
            assert_eq!(
                after(Banner::Other(String::new())),
                vouches,
                "{reached} {failed}"
            );
            assert!(!after(Banner::Missing(String::new())));
        }
    }
}
