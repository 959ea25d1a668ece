//! Follows `ops/manual/install.md` on three new machines. The test types each line of "Set up a cluster" where the page
//! says, and then finds the page's message in the queue.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Network, Server, have_address, in_its_own_world, wait_without_failing,
};
use holdfast_cluster_tests::story::{Zone, send};

use super::package;

/// The headings of the page, and the machines that each names.
const PLACES: [(&str, &[usize]); 4] = [
    ("On each machine", &[0, 1, 2]),
    ("On the first machine", &[0]),
    ("On the other two machines", &[1, 2]),
    ("On any machine", &[ANY]),
];
pub(super) const ANY: usize = 2;

/// What stands in the lines of the example file that say `change`: the node, its region and its name for customers. The
/// example is the first machine's file.
pub(super) const NAMES: [[&str; 3]; 3] = [
    ["fra1", "eu", "mx1"],
    ["nyc1", "us", "mx2"],
    ["sin1", "ap", "mx3"],
];

/// What the test does in place of commands that need the Internet.
type StandIn = fn(&Server, &str);
const STAND_INS: [(&str, StandIn); 2] =
    [("apt install ", install_package), ("swaks ", send_message)];

/// The name server, and the primary of example.org. No server listens at the primary.
const DNS: [u8; 4] = [192, 0, 2, 53];
const PRIMARY: [u8; 4] = [192, 0, 2, 25];

#[test]
#[ignore = "needs systemd; needs root"]
fn the_page_makes_a_cluster_that_queues_mail() {
    in_its_own_world(|| {
        let _network = Network::new(3);
        let servers: Vec<_> = (1..=3).map(Server::boot_in_network).collect();
        let _zone = publish(&servers);
        follow(&servers);
    });
}

pub(super) fn follow(servers: &[Server]) {
    let lines = lines("install.md", "Set up a cluster");
    let mut tokens: Vec<String> = Vec::new();
    for (machines, line) in &lines {
        for machine in *machines {
            let server = &servers[*machine];
            let typed = if line.contains("TOKEN") {
                line.replace("TOKEN", &tokens.remove(0))
            } else {
                line.clone()
            };
            let said = enter(server, &typed);
            if line == "holdfast cluster invite" {
                tokens.push(said.trim().to_owned());
            } else if line.starts_with("cp ") {
                change_example(server, NAMES[*machine]);
            }
        }
    }

    wait_for_a_spare(&servers[ANY]);
    // The page ends with the list of queued mail.
    let (_, list) = lines.last().expect("lines");
    wait_until_it_says(&servers[ANY], list, "postmaster@example.org");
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
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/manual");
    let page = fs::read_to_string(manual.join(page)).expect(page);
    let (_, section) = page
        .split_once(&format!("\n## {section}\n"))
        .expect(section);
    let section = section.split("\n## ").next().unwrap_or_default();
    let mut machines: &'static [usize] = &[];
    let mut lines = Vec::new();
    for line in section.lines() {
        if let Some(heading) = line.strip_prefix("### ") {
            let place = PLACES.into_iter().find(|(place, _)| *place == heading);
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

/// Changes only the lines that say `change`.
fn change_example(server: &Server, [node, region, exchanger]: [&str; 3]) {
    let file = package::FILE;
    server.must(&format!(
        "sed -i '/# change: /{{s/fra1/{node}/; s/\"eu\"/\"{region}\"/; s/mx1/{exchanger}/}}' {file}"
    ));
}

/// Gives the machines a name server that knows their names.
fn publish(servers: &[Server]) -> Zone {
    have_address(DNS.into());
    have_address(PRIMARY.into());
    let mut records = format!("mail.example.org. A {}\n", IpAddr::from(PRIMARY));
    for (server, [node, _, exchanger]) in servers.iter().zip(NAMES) {
        for name in [node, exchanger] {
            records += &format!("{name}.holdfast.example. A {}\n", server.address());
        }
        let dns = IpAddr::from(DNS);
        server.must(&format!(
            "rm -f /etc/resolv.conf; echo nameserver {dns} >/etc/resolv.conf"
        ));
    }
    let zone = Zone::at((DNS, 53).into(), Duration::from_secs(60));
    zone.says(&records);
    zone
}
