//! Follows `ops/manual/guides/install.md` on three new machines. The test types each line of "Set up a cluster" where the page
//! says, pastes the lines that the first machine prints, and publishes the records that `domain add` prints.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Network, Server, have_address, in_its_own_world, wait_without_failing,
};
use holdfast_cluster_tests::story::{Mailbox, Zone, send};

use holdfast_cluster_tests::story::package;

/// The endings of the page's headings, and the machines that each names.
const PLACES: [(&str, &[usize]); 5] = [
    ("on each machine", &[0, 1, 2]),
    ("on the first machine", &[0]),
    ("on the second machine", &[1]),
    ("on the third machine", &[2]),
    ("on any machine", &[ANY]),
];
pub(super) const ANY: usize = 2;

/// What the test does in place of commands that need the Internet.
type StandIn = fn(&Server, &str);
const STAND_INS: [(&str, StandIn); 2] =
    [("apt install ", install_package), ("swaks ", send_message)];

/// The name server, and the primary of example.org.
const DNS: [u8; 4] = [192, 0, 2, 53];
const PRIMARY: [u8; 4] = [192, 0, 2, 25];

#[test]
#[ignore = "needs systemd; needs root"]
fn ten_commands_protect_a_domain_deliver_a_message_and_pass_a_drill() {
    in_its_own_world(|| {
        let _network = Network::new(3);
        let servers: Vec<_> = (1..=3).map(Server::boot_in_network).collect();
        let mut internet = Internet::around(&servers);
        internet.primary.come_up();
        servers[ANY].use_reno();
        let commands = follow(&servers, |records| internet.publish(records));
        assert_the_node_uses_bbr_if_it_is_offered(&servers[ANY]);
        assert!(commands <= 10, "{commands} commands");

        wait_until_it_says(&servers[ANY], "holdfast domain list", " protected");
        assert_eq!(internet.primary.wait_for(1)[0].subject(), "test");
        let status = enter(&servers[ANY], "holdfast status");
        let honest = "Healthy. The cluster can lose 1 node. No region is set for mx1, mx2, mx3";
        assert!(status.starts_with(honest), "{status}");
        let logs: String = servers.iter().map(package::log).collect();
        for what in ["accepted", "delivered"] {
            let mut lines = logs
                .lines()
                .filter(|it| it.contains(&format!("mail: {what} ")));
            let named = r#"from="<bob@sender.example>" to="<postmaster@example.org>""#;
            assert!(lines.any(|it| it.contains(named)), "{what}:\n{logs}");
        }
    });
}

/// Types the page, and returns the number of its commands. `publish` gets the records for the domain's zone.
pub(super) fn follow(servers: &[Server], mut publish: impl FnMut(&str)) -> usize {
    let mut to_paste = Vec::new();
    let mut commands = 0;
    for (machines, line) in lines("install.md", "Set up a cluster") {
        for machine in machines {
            commands += 1;
            if line.starts_with("holdfast domain add") {
                assert_the_joins_logged_no_warning(servers);
            }
            let typed = if let Some(start) = line.strip_suffix("TOKEN") {
                let pasted: String = to_paste.remove(0);
                assert!(pasted.starts_with(start), "{pasted}");
                pasted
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
    let stand_in = STAND_INS
        .into_iter()
        .find(|(command, _)| line.starts_with(command));
    if let Some((_, stand_in)) = stand_in {
        stand_in(server, line);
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

fn install_package(server: &Server, _line: &str) {
    package::install(server);
}

/// Sends a message from outside the machines, as swaks(1) does.
fn send_message(server: &Server, line: &str) {
    let value = |option: &str| {
        let mut words = line.split_whitespace().skip_while(|word| *word != option);
        words.nth(1).expect(line)
    };
    let found = server.must(&format!("getent hosts {}", value("--server")));
    let address = found.split_whitespace().next().unwrap_or_default();
    let address: IpAddr = address.parse().expect("an address");
    let answer = send(
        (address, 25).into(),
        "bob@sender.example",
        value("--to"),
        "test",
    );
    assert_eq!(answer.code, 250, "{}", answer.text);
    assert!(answer.text.contains(" of 3 nodes"), "{}", answer.text);
}

/// A name server that knows the machines, and the primary of example.org, which is down at first.
pub(super) struct Internet {
    pub(super) primary: Mailbox,
    zone: Zone,
    records: String,
}

impl Internet {
    pub(super) fn around(servers: &[Server]) -> Self {
        have_address(DNS.into());
        have_address(PRIMARY.into());
        let mut records = format!(
            "example.org. MX 10 mail.example.org.\nmail.example.org. A {}\n",
            IpAddr::from(PRIMARY)
        );
        for (number, server) in (1..).zip(servers) {
            records += &format!("mx{number}.holdfast.example. A {}\n", server.address());
            let dns = IpAddr::from(DNS);
            server.must(&format!(
                "rm -f /etc/resolv.conf; echo nameserver {dns} >/etc/resolv.conf"
            ));
        }
        let zone = Zone::at((DNS, 53).into(), Duration::ZERO);
        zone.says(&records);
        let primary = Mailbox::at((PRIMARY, 25).into());
        Self {
            primary,
            zone,
            records,
        }
    }

    pub(super) fn publish(&mut self, records: &str) {
        self.records += records;
        self.zone.says(&self.records);
    }
}
