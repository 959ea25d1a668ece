//! Checks that the node's listen addresses can be bound, and that its names resolve.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_config::Config;
use holdfast_net::dns::{Memory, Resolver};
use holdfast_net::listen::lacks_ipv6;
use holdfast_net::node_finder::NodeFinder;
use holdfast_operations::readiness::{self, Finding, Subject};

use super::{Check, output_of};

/// A name server that is silent for this long counts as down.
const RESOLVER_TIME_MAX: Duration = Duration::from_secs(3);

/// The time limit for the lookup of the node's name, with its retries.
const DNS_TIME_MAX: Duration = Duration::from_secs(10);

/// All listen addresses with their names. A listener's socket unit, if it has one, is `holdfast-NAME.socket`.
fn listeners(config: &Config) -> Vec<(&'static str, SocketAddr)> {
    let all = [
        ("smtp", &config.smtp.listen),
        ("cluster", &config.cluster.listen),
        ("portal", &config.portal.listen),
        ("finger", &config.finger.listen),
        ("atrn", &config.atrn.listen),
        ("acme", &config.acme.listen),
        ("submission", &config.submission.listen),
        ("submissions", &config.submission.listen_tls),
        ("metrics", &config.metrics.listen),
        ("admin", &config.admin.listen),
        ("console", &config.console.listen),
    ];
    let each = all.into_iter();
    each.flat_map(|(of, listen)| listen.iter().map(move |at| (of, *at)))
        .collect()
}

/// The process that is expected to listen on a port now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortOwner {
    Node,
    /// A systemd socket unit, until the node starts.
    Unit,
    None,
    /// This user cannot ask whether the node runs.
    Unknown,
}

/// Checks every address to listen on. `running` is `None` if this user cannot ask the node. In the rehearsal of a
/// restore, the node does not listen for finger and ATRN.
pub(super) fn ports(config: &Config, running: Option<bool>, is_rehearsal: bool) -> Vec<Check> {
    let bound = holdfast_net::listen::try_bind;
    let owner = |of: &str| {
        let unit = format!("holdfast-{of}.socket");
        let active = || output_of("systemctl", &["is-active", &unit]).is_some();
        match running {
            Some(true) => PortOwner::Node,
            None => PortOwner::Unknown,
            Some(false) if active() => PortOwner::Unit,
            Some(false) => PortOwner::None,
        }
    };
    listeners(config)
        .into_iter()
        .filter(|(of, _)| !(is_rehearsal && ["finger", "atrn"].contains(of)))
        .filter(|(_, at)| !bound(*at).is_err_and(|error| lacks_ipv6(*at, &error)))
        .map(|(of, at)| judge_port(of, at, bound(at), owner(of)))
        .collect()
}

fn judge_port(of: &str, at: SocketAddr, bound: io::Result<()>, owner: PortOwner) -> Check {
    let kind = bound.as_ref().map_err(io::Error::kind);
    match (kind, owner) {
        (Ok(()), PortOwner::Node) => Check::fault(
            "port",
            format!("{of}: the node runs, but does not listen on {at}"),
            "the configuration file has changed since the node started: restart the node",
        ),
        (Ok(()), _) => Check::ok("port", format!("{of}: {at} is free")),
        (Err(io::ErrorKind::AddrInUse), PortOwner::Node) => {
            Check::ok("port", format!("{of}: the node listens on {at}"))
        }
        (Err(io::ErrorKind::AddrInUse), PortOwner::Unit) => {
            Check::ok("port", format!("{of}: systemd keeps {at} for the node"))
        }
        (Err(io::ErrorKind::AddrInUse), PortOwner::Unknown) => Check::ok(
            "port",
            format!("{of}: {at} is in use, probably by the node"),
        ),
        (Err(io::ErrorKind::AddrInUse), PortOwner::None) => Check::fault(
            "port",
            format!("{of}: another program uses {at}, and the node does not run"),
            format!("find the program: ss -ltnp 'sport = :{}'", at.port()),
        ),
        (Err(io::ErrorKind::PermissionDenied), _) => Check::warn(
            "port",
            format!("{of}: this user cannot check {at}"),
            "run this as root (systemd gives the node its ports)",
        ),
        (Err(io::ErrorKind::AddrNotAvailable), _) => Check::fault(
            "port",
            format!("{of}: {at} is not an address of this machine"),
            "use an address that `ip address` shows, or 0.0.0.0 or [::]",
        ),
        (Err(_), _) => Check::fault(
            "port",
            format!("{of}: {at} cannot be used: {}", error_text(bound)),
            "use an address that `ip address` shows",
        ),
    }
}

fn error_text(outcome: io::Result<()>) -> String {
    outcome.err().map_or_else(String::new, |e| e.to_string())
}

/// Checks forward and reverse DNS of `smtp.name`, and that `cluster.address` resolves.
pub(super) async fn names(config: &Config, is_cut_off: bool) -> Vec<Check> {
    let resolver = match Resolver::new(&config.dns.servers, Memory::None) {
        Ok(resolver) => resolver,
        Err(error) => {
            let fix = "set name servers in /etc/resolv.conf, or in dns.servers";
            return vec![Check::fault("dns", error.to_string(), fix)];
        }
    };
    // Without a name server every lookup would fail, so report only that.
    if !resolver.answers(RESOLVER_TIME_MAX).await {
        let servers = config.dns.servers.iter().map(ToString::to_string);
        let servers: Vec<String> = servers.collect();
        let (who, fix) = if servers.is_empty() {
            (
                "the name servers of this machine do not answer".to_owned(),
                "see /etc/resolv.conf, or set others in dns.servers",
            )
        } else {
            (
                format!("no name server answers at {}", servers.join(", ")),
                "correct dns.servers, or remove the line to use those in /etc/resolv.conf",
            )
        };
        return vec![Check::fault("dns", who, fix)];
    }
    let name = &config.smtp.name;
    let (findings, addresses) = tokio::join!(
        readiness::names::of_node(&resolver, name),
        tokio::time::timeout(DNS_TIME_MAX, resolver.addresses(name)),
    );
    let has_address = matches!(addresses, Ok(Ok(_)));
    let mut checks = Vec::from_iter(findings.into_iter().map(|it| name_check(it, has_address)));

    let finder = NodeFinder::new(&config.dns.servers);
    let found = finder.find(&config.cluster.address).await;
    checks.push(judge_address(
        config,
        found.map_err(|e| e.to_string()),
        is_cut_off,
    ));
    checks
}

/// `found`: what `cluster.address` resolves to. `is_cut_off`: the node is one of several members, and has no quorum.
fn judge_address(
    config: &Config,
    found: Result<Vec<SocketAddr>, String>,
    is_cut_off: bool,
) -> Check {
    let address = &config.cluster.address;
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    let is_always_local =
        host.eq_ignore_ascii_case("localhost") || address.parse::<SocketAddr>().is_ok();
    let is_local = |all: &[SocketAddr]| all.iter().all(|at| at.ip().is_loopback());
    let has_listener = |at: &SocketAddr| {
        config
            .cluster
            .listen
            .iter()
            .any(|it| it.is_ipv4() == at.is_ipv4())
    };
    match found {
        Ok(found) if !found.iter().any(has_listener) => Check::fault(
            "dns",
            format!("{address} has only addresses of a family that cluster.listen does not have"),
            "remove cluster.listen, so that the node listens on IPv4 and IPv6",
        ),
        // A node whose SMTP port is on loopback too belongs to a sandbox.
        Ok(found) if is_local(&found) && is_local(&config.smtp.listen) => Check::ok(
            "dns",
            format!("only nodes on this machine can find this node at {address}"),
        ),
        Ok(found) if is_local(&found) && is_always_local => Check::fault(
            "dns",
            format!("on another machine, {address} is that machine and not this node"),
            "set cluster.address to a name or address at which the other nodes reach this machine",
        ),
        // Debian gives the machine's own name such an address in /etc/hosts.
        Ok(found) if is_local(&found) => Check::warn(
            "dns",
            format!(
                "here {host} has a loopback address, so it is not known whether the other nodes find it"
            ),
            format!(
                "on another machine, check that {host} resolves to this one: getent hosts {host}"
            ),
        ),
        Ok(_) if is_cut_off => Check::warn(
            "dns",
            format!(
                "this node has no quorum, so the other nodes may not know that it is at {address}"
            ),
            "if the cluster.address of several nodes has changed at once, point the old names at the new \
             machines, in the DNS or in /etc/hosts",
        ),
        Ok(_) => Check::ok(
            "dns",
            format!("this machine finds an address for {address}"),
        ),
        Err(error) => Check::fault(
            "dns",
            format!("the other nodes cannot find this node at {address}: {error}"),
            format!(
                "add an address for {host} to the DNS or to /etc/hosts, or change cluster.address"
            ),
        ),
    }
}

/// A node cannot take mail without an address. It can without a PTR record, or if only one family gets an answer.
fn name_check(finding: Finding, has_address: bool) -> Check {
    let fix = match finding.verdict {
        readiness::Verdict::Good => return Check::ok("dns", finding.found),
        readiness::Verdict::Advice { fix } | readiness::Verdict::Fault { fix } => fix,
        readiness::Verdict::NotTried { fix } => fix.unwrap_or_else(|| "try again".to_owned()),
    };
    match finding.subject {
        Subject::Address if !has_address => Check::fault("dns", finding.found, fix),
        _ => Check::warn("dns", finding.found, fix),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::Verdict;
    use super::*;

    #[test]
    fn every_address_is_checked_under_the_name_of_its_unit() {
        let text = r#"
            data_dir = "/var/lib/holdfast"
            name = "n1"
            region = "eu"
            [smtp]
            listen = ["127.0.0.1:1"]
            name = "mx1.example"
            [cluster]
            listen = "127.0.0.1:2"
            address = "127.0.0.1:2"
            [portal]
            listen = "127.0.0.1:3"
            [finger]
            listen = "127.0.0.1:4"
            [atrn]
            listen = "127.0.0.1:5"
            [acme]
            listen = "127.0.0.1:6"
            [submission]
            listen = "127.0.0.1:7"
            listen_tls = "127.0.0.1:8"
            [metrics]
            listen = "127.0.0.1:9"
            [admin]
            listen = "127.0.0.1:10"
        "#;
        let config = Config::parse(text, Path::new("/etc/holdfast/holdfast.toml")).unwrap();
        let listeners = listeners(&config);
        assert_eq!(listeners.len(), 10);
        let units = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../ops/systemd");
        for entry in std::fs::read_dir(units).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let of = name.strip_prefix("holdfast-");
            if let Some(of) = of.and_then(|rest| rest.strip_suffix(".socket")) {
                assert!(listeners.iter().any(|(known, _)| *known == of), "{of}");
            }
        }
    }

    #[test]
    fn a_port_is_free_or_in_use_by_the_node_or_by_another_program() {
        let at = "127.0.0.1:25".parse().unwrap();
        let verdict = |bound: Result<(), io::ErrorKind>, owner| {
            judge_port("smtp", at, bound.map_err(io::Error::from), owner).verdict
        };
        let in_use = Err(io::ErrorKind::AddrInUse);
        assert_eq!(verdict(Ok(()), PortOwner::None), Verdict::Ok);
        assert_eq!(verdict(Ok(()), PortOwner::Node), Verdict::Fault);
        assert_eq!(verdict(in_use, PortOwner::Node), Verdict::Ok);
        assert_eq!(verdict(in_use, PortOwner::Unit), Verdict::Ok);
        assert_eq!(verdict(in_use, PortOwner::None), Verdict::Fault);
        assert_eq!(verdict(in_use, PortOwner::Unknown), Verdict::Ok);
        let denied = Err(io::ErrorKind::PermissionDenied);
        assert_eq!(verdict(denied, PortOwner::None), Verdict::Warn);
    }

    #[test]
    fn a_loopback_address_is_only_for_a_node_that_takes_no_mail_from_outside() {
        let verdict = |listen: &str, found: &str| {
            let text = format!(
                "data_dir = \"/data\"\nname = \"n1\"\nregion = \"eu\"\nsmtp.name = \"mx1.example\"\n\
                 smtp.listen = \"{listen}\"\ncluster.address = \"localhost:7400\""
            );
            let config = Config::parse(&text, Path::new("holdfast.toml")).unwrap();
            judge_address(&config, Ok(vec![found.parse().unwrap()]), false).verdict
        };
        assert_eq!(verdict("0.0.0.0:25", "127.0.0.1:7400"), Verdict::Fault);
        assert_eq!(verdict("127.0.0.1:25", "127.0.0.1:7400"), Verdict::Ok);
        assert_eq!(verdict("0.0.0.0:25", "192.0.2.1:7400"), Verdict::Ok);
    }

    #[test]
    fn a_name_needs_an_address_and_should_have_a_ptr_record() {
        for (finding, verdict) in [
            (Subject::Ptr.good("", ""), Verdict::Ok),
            (Subject::Ptr.fault("", "", ""), Verdict::Warn),
            (Subject::Ptr.not_tried("", ""), Verdict::Warn),
            (Subject::Address.fault("", "", ""), Verdict::Fault),
            (Subject::Address.not_tried("", ""), Verdict::Fault),
        ] {
            assert_eq!(name_check(finding, false).verdict, verdict);
        }
        let one_family = name_check(Subject::Address.not_tried("", ""), true);
        assert_eq!(one_family.verdict, Verdict::Warn);
    }

    #[test]
    fn a_name_in_the_dns_does_not_show_that_the_other_nodes_know_it() {
        let text = "data_dir = \"/data\"\nname = \"n1\"\nregion = \"eu\"\nsmtp.name = \"mx1.example\"\n\
                    cluster.address = \"new.example:7400\"";
        let config = Config::parse(text, Path::new("holdfast.toml")).unwrap();
        let check = judge_address(&config, Ok(vec!["192.0.2.1:7400".parse().unwrap()]), true);
        assert_eq!(check.verdict, Verdict::Warn);
        assert!(check.fix.unwrap().contains("the old names"));
    }
}
