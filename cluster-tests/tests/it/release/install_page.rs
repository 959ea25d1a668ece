//! Follows `ops/manual/guides/install.md` on three rented machines. The test types each line of "Set up a cluster" where the page
//! says, pastes the lines that the first machine prints, and publishes the records that `domain add` prints.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Network, RentedAddresses, SENDERS_ADDRESS, Server, have_address, in_its_own_world, run_outside,
    wait_without_failing,
};
use holdfast_cluster_tests::story::{Mailbox, Zone};

use super::firewalls;

use holdfast_cluster_tests::story::package;

/// The endings of the page's headings, and the machines that each names.
const PLACES: [(&str, &[usize]); 6] = [
    ("on each machine", &[0, 1, 2]),
    ("on the first machine", &[0]),
    ("on the second machine", &[1]),
    ("on the third machine", &[2]),
    ("(on any node)", &[ANY]),
    ("from outside", &[OUTSIDE]),
];
pub(super) const ANY: usize = 2;
/// A host that is no node.
const OUTSIDE: usize = usize::MAX;

/// The name server, and the primary of example.org.
pub(super) const DNS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 53));
const PRIMARY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 25));
/// The resolver of the machine [`ANY`]. It answers from that machine's `/etc/hosts`, as systemd-resolved does.
const LOCAL_RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 54));

#[test]
#[ignore = "needs systemd; needs root"]
fn ten_commands_protect_a_domain_deliver_a_message_and_pass_a_drill() {
    in_its_own_world(|| {
        let _network = Network::new(3);
        let (mut internet, servers) = Internet::with_three_machines();
        internet.primary.come_up();
        servers[ANY].use_reno();
        let commands = follow(&servers, DNS, |records| internet.publish(records));
        assert_the_node_uses_bbr_if_it_is_offered(&servers[ANY]);
        assert!(commands <= 10, "{commands} commands");

        wait_until_it_says(&servers[ANY], "holdfast domain list", " protected");
        assert_eq!(internet.primary.wait_for(1)[0].subject(), "test");
        let status = enter(&servers[ANY], "holdfast status");
        let healthy = "Healthy. The cluster can lose 1 node, or 1 region.";
        assert!(status.starts_with(healthy), "{status}");
        let logs: String = servers.iter().map(package::log).collect();
        for what in ["accepted", "delivered"] {
            let mut lines = logs
                .lines()
                .filter(|it| it.contains(&format!("mail: {what} ")));
            let named = r#"from="<bob@sender.example>" to="<postmaster@example.org>""#;
            assert!(lines.any(|it| it.contains(named)), "{what}:\n{logs}");
        }
        assert_each_list_has_the_addresses_that_mail_leaves_from(&servers);

        firewalls::restart_with_a_test_clock(&servers);
        wait_until_it_says(&servers[ANY], "holdfast status", "Healthy");
        send_message(
            DNS,
            "swaks --server mx3.holdfast.example --to postmaster@example.org",
        );
        internet.primary.wait_for(2);
        firewalls::close_each_port(&servers, &internet.primary);
    });
}

fn assert_each_list_has_the_addresses_that_mail_leaves_from(servers: &[Server]) {
    for server in [&servers[0], &servers[ANY]] {
        for command in ["cluster dns", "domain setup example.org --for postfix"] {
            let said = package::said(&server.run(&format!("holdfast {command}")));
            let words = said.split([' ', '\n', '"']);
            let words = Vec::from_iter(words.map(|it| it.replace("ip4:", "").replace("ip6:", "")));
            for it in (1..=3).map(RentedAddresses::of) {
                for address in [
                    it.ipv4.to_string(),
                    it.source.to_string(),
                    it.ipv6.to_string(),
                ] {
                    assert!(words.contains(&address), "{address}:\n{said}");
                }
            }
            assert!(!said.contains("127.0.1.1"), "{said}");
        }
    }
}

/// Types the page, and returns the number of its commands. `publish` gets the records for the domain's zone.
pub(super) fn follow(servers: &[Server], dns: IpAddr, mut publish: impl FnMut(&str)) -> usize {
    let mut to_paste = Vec::new();
    let mut commands = 0;
    for (machines, line) in lines("install.md", "Set up a cluster") {
        for machine in machines {
            commands += 1;
            if *machine == OUTSIDE {
                send_message(dns, &line);
                continue;
            }
            if line.starts_with("holdfast domain add") {
                assert_the_joins_logged_no_warning(servers);
            }
            let typed = if let Some((start, options)) = line.split_once("TOKEN") {
                let pasted: String = to_paste.remove(0);
                assert!(pasted.starts_with(start), "{pasted}");
                pasted + options
            } else if line == "holdfast drill run" {
                format!("{line} --duration 20s")
            } else {
                line.clone()
            };
            let said = enter(&servers[*machine], &typed);
            to_paste.extend(lines_to_paste(&said));
            if let Some((_, records)) = said.split_once("in its DNS zone:\n") {
                publish(records);
            }
        }
    }
    commands
}

pub(super) fn lines_to_paste(said: &str) -> Vec<String> {
    let lines = said.lines().map(str::trim);
    Vec::from_iter(
        lines
            .filter(|it| it.starts_with("holdfast setup "))
            .map(str::to_owned),
    )
}

/// The service's sandbox must allow that, and the machine's default must stay.
fn assert_the_node_uses_bbr_if_it_is_offered(server: &Server) {
    let offered = fs::read_to_string("/proc/sys/net/ipv4/tcp_allowed_congestion_control");
    let is_offered = offered.is_ok_and(|names| names.contains("bbr"));
    for end in ["sport", "dport"] {
        let sockets = enter(server, &format!("ss -tinH state established {end} = :7400"));
        let has = |algorithm| sockets.contains(algorithm);
        assert!(
            has("bbr") == is_offered && has("reno") != is_offered,
            "{sockets}"
        );
    }
    let default = enter(server, "cat /proc/sys/net/ipv4/tcp_congestion_control");
    assert_eq!(default.trim(), "reno");
}

fn assert_the_joins_logged_no_warning(servers: &[Server]) {
    for log in servers.iter().map(package::log) {
        assert!(!log.contains(" WARN ") && !log.contains(" ERROR "), "{log}");
    }
}

pub(super) fn wait_for_a_spare(server: &Server) {
    wait_until_it_says(
        server,
        "holdfast cluster status",
        "can lose 1 node, or 1 region",
    );
}

/// Types a line until its output has these words. Returns that output.
pub(super) fn wait_until_it_says(server: &Server, line: &str, words: &str) -> String {
    let mut said = String::new();
    let found = wait_without_failing(|| {
        said = package::said(&server.run(line));
        said.contains(words).then_some(()).ok_or(())
    });
    assert!(found.is_some(), "{line} does not say {words:?}:\n{said}");
    said
}

/// The lines to type in a section of the manual, each with the machines of its heading.
pub(super) fn lines(page: &str, section: &str) -> Vec<(&'static [usize], String)> {
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/manual/guides");
    let page = fs::read_to_string(manual.join(page)).expect(page);
    let (_, section) = page
        .split_once(&format!("\n## {section}\n"))
        .expect(section);
    let section = section.split("\n## ").next().unwrap_or_default();
    let mut machines: &'static [usize] = &[];
    let mut lines = Vec::new();
    for line in section.lines() {
        if let Some(heading) = line.strip_prefix("### ") {
            let place = PLACES
                .into_iter()
                .find(|(place, _)| heading.to_lowercase().ends_with(place));
            (_, machines) = place.unwrap_or_else(|| panic!("{heading}: which machines?"));
        } else if let Some(line) = line.strip_prefix("    ") {
            assert!(!machines.is_empty(), "{line}: on which machine?");
            lines.push((machines, line.to_owned()));
        }
    }
    lines
}

/// Types a line, which must succeed. Returns its output.
pub(super) fn enter(server: &Server, line: &str) -> String {
    // The real command needs the Internet.
    if line.starts_with("apt install ") {
        package::install(server);
        return String::new();
    }
    let ran = server.run(line);
    let said = package::said(&ran);
    assert!(
        ran.status.success(),
        "{line}\n{said}{}",
        package::log(server)
    );
    String::from_utf8_lossy(&ran.stdout).into_owned()
}

/// Runs a line with swaks(1) on a host that is no node.
pub(super) fn send_message(dns: IpAddr, line: &str) {
    let ran = run_outside(
        dns,
        &format!("{line} --from bob@sender.example --h-Subject test"),
    );
    let said = package::said(&ran);
    assert!(
        ran.status.success() && said.contains(" of 3 nodes"),
        "{said}"
    );
}

/// Name servers that know the machines, and the primary of example.org, which is down at first.
pub(super) struct Internet {
    pub(super) primary: Mailbox,
    zone: Zone,
    local_resolver: Zone,
    records: String,
}

impl Internet {
    /// The test's network must have three machines.
    pub(super) fn with_three_machines() -> (Self, Vec<Server>) {
        for address in [DNS, LOCAL_RESOLVER, PRIMARY, SENDERS_ADDRESS.into()] {
            have_address(address);
        }
        let mut internet = Self {
            primary: Mailbox::at((PRIMARY, 25).into()),
            zone: Zone::at((DNS, 53).into(), Duration::ZERO),
            local_resolver: Zone::at((LOCAL_RESOLVER, 53).into(), Duration::ZERO),
            records: String::new(),
        };
        internet.publish(&format!(
            "example.org. MX 10 mail.example.org.
             example.net. MX 10 mail.example.org.
             mail.example.org. A {PRIMARY}\n"
        ));
        let machines = (1..).zip([DNS, DNS, LOCAL_RESOLVER]).map(|(number, dns)| {
            internet.publish(&RentedAddresses::of(number).records());
            Server::rent(number, dns)
        });
        let servers = machines.collect();
        (internet, servers)
    }

    pub(super) fn publish(&mut self, records: &str) {
        self.records += records;
        self.zone.says(&self.records);
        let others = self.records.lines();
        let others = others.filter(|line| !line.starts_with("mx3.holdfast.example. A"));
        let local = Vec::from_iter(others.chain(["mx3.holdfast.example. A 127.0.1.1"]));
        self.local_resolver.says(&local.join("\n"));
    }
}
