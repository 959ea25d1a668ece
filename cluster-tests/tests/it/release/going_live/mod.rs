//! From three empty machines to a cluster that is ready. The test types each line of `ops/manual/guides/install.md` and
//! `ops/manual/guides/going-live.md`, and does what they say in words. It changes only the authority, and shortens two waits:
//! the drill, and the minute before a page.

mod faults;
mod world;

use std::net::Ipv4Addr;
use std::sync::LazyLock;
use std::time::Instant;

use holdfast_cluster_tests::harness::{DNS, in_its_own_world, wait_for, wait_while_moving};
use holdfast_cluster_tests::story::{Hook, Prometheus, curl, send};

use super::install_page::{self, enter, wait_for_a_spare, wait_until_it_says};
use holdfast_cluster_tests::story::package;
use world::{ONCALL, RECEIVER, World};

const PORTAL: &str = "https://portal.holdfast.example";

#[test]
#[ignore = "needs systemd; needs root"]
fn two_pages_make_a_cluster_that_has_tried_everything_and_pages_when_it_is_gone() {
    in_its_own_world(|| {
        note("install.md");
        let mut world = World::new();
        world.primary.start();
        install_page::follow(&world.servers, DNS.ip(), |records| {
            panic!("the zone has them: {records}")
        });
        faults::wait_until_named(&world, "fault", &["spf", "postmaster", "notices"], "");
        faults::wait_until_named(&world, "advice", &["certificate", "quota", "backup"], "");
        assert!(!has_remarks(&world), "a person's check is not stored");
        the_receiver_refuses_mail_without_spf();

        let files = |world: &World| {
            Vec::from_iter(
                world
                    .servers
                    .iter()
                    .map(|it| it.must(&format!("cat {}", package::FILE))),
            )
        };
        let files_before = files(&world);
        let mut page = Page(install_page::lines(
            "going-live.md",
            "Make the cluster ready",
        ));
        assert!(page.0.len() <= 6, "{:?}", page.0);
        let records = page.type_through(&world, "cluster dns");
        world.publish(&records);
        world.servers.iter().for_each(|it| it.open_port(80));
        page.type_through(&world, "acme use");
        let ordered = "the certificate that the cluster has ordered is valid";
        let said = wait_until_it_says(world.any(), "holdfast doctor", ordered);
        assert!(!said.contains("self-signed"), "{said}");
        page.type_through(&world, "notify confirm");
        wait_until_it_says(world.any(), "holdfast doctor --cluster", "\nReady: ");
        page.type_through(&world, "doctor --cluster");
        assert_eq!(files(&world), files_before);

        open_the_portal_and_the_metrics(&world);
        enter(world.any(), &format!("holdfast notify test {ONCALL}"));
        the_links_of_the_notice_open_at_each_node(&world);
        let mut page = Page(install_page::lines("going-live.md", "Follow the advice"));
        page.type_through(&world, "drill schedule");
        faults::wait_until_all_is_good(&world);
        a_bounce_arrives(&world);
        assert_eq!(world.primary.wait_for(1)[0].subject(), "test");

        let pager = Hook::at(Ipv4Addr::LOCALHOST.into());
        let prometheus = monitor(&pager);
        faults::each_is_named_until_it_is_mended(&mut world);

        prometheus.wait_for_series(3, "holdfast_raft_has_quorum == 1");
        prometheus.wait_for_series(0, "ALERTS{severity='critical'}");
        let last_seen_well = Instant::now();
        page.type_through(&world, "systemctl stop");
        a_page_goes_out(&pager, last_seen_well);
        page.type_through(&world, "systemctl start");
        prometheus.wait_for_series(0, "ALERTS{alertname='HoldfastClusterDown'}");
        assert!(page.0.is_empty(), "not typed: {:?}", page.0);
    });
}

/// Says how far the story is, for the reader of a failure.
fn note(step: &str) {
    static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);
    eprintln!("{:5.1} s  {step}", BEGUN.elapsed().as_secs_f64());
}

/// The lines that are not typed yet, each with its machines.
struct Page(Vec<(&'static [usize], String)>);

impl Page {
    /// Types all lines up to the next one with these words, and returns its output.
    fn type_through(&mut self, world: &World, words: &str) -> String {
        let last = self.0.iter().position(|(_, line)| line.contains(words));
        let mut said = String::new();
        for (machines, line) in self.0.drain(..=last.expect(words)) {
            note(&line);
            let typed = Vec::from_iter(line.split(' ').map(|word| filled_in(world, word)));
            for machine in machines {
                said = enter(&world.servers[*machine], &typed.join(" "));
            }
        }
        said
    }
}

fn filled_in(world: &World, word: &str) -> String {
    match word {
        "CODE" => word_after(&world.mail_with("Your code: ").text(), "Your code: "),
        "--agree" => format!("--agree --directory {}", world.acme_directory()),
        _ => word.to_owned(),
    }
}

fn word_after(text: &str, label: &str) -> String {
    let (_, rest) = text.split_once(label).expect(text);
    rest.split_whitespace().next().expect(text).to_owned()
}

/// As the guides about customers and monitoring say.
fn open_the_portal_and_the_metrics(world: &World) {
    let file = package::FILE;
    enter(
        world.any(),
        &format!("holdfast cluster settings --portal-url {PORTAL}"),
    );
    for server in &world.servers {
        let address = server.address();
        server.must(&format!("sed -i s/127.0.0.1:9400/{address}:9400/ {file}"));
        server.must("systemctl enable holdfast-portal.socket && systemctl restart holdfast");
        for port in [443, 9400] {
            server.open_port(port);
        }
    }
    wait_for_a_spare(world.any());
    let order = format!("holdfast cluster acme use {}", filled_in(world, "--agree"));
    enter(world.any(), &order);
}

/// Asks another node than the doctor does.
fn has_remarks(world: &World) -> bool {
    let ran = world.servers[0].run("holdfast events --json");
    assert!(matches!(ran.status.code(), Some(0 | 3)), "{ran:?}");
    package::said(&ran).contains("\"not_ready\"")
}

fn the_receiver_refuses_mail_without_spf() {
    let answer = send(
        (RECEIVER, 25).into(),
        "no-reply@mx1.holdfast.example",
        ONCALL,
        "early",
    );
    assert!(answer.text.starts_with("550 5.7.26 "), "{answer:?}");
}

fn the_links_of_the_notice_open_at_each_node(world: &World) {
    let notice = world.mail_with("This is a test").text();
    let root = world.root.path().to_str().expect("a path");
    for (label, title) in [
        ("Notices arrive here.", "Sign in"),
        ("To stop these notices:", ONCALL),
    ] {
        let link = word_after(&notice, label);
        assert!(link.starts_with(PORTAL), "{notice}");
        for server in &world.servers {
            let node = format!("::{}:", server.address());
            // A node shows a new certificate after some seconds.
            let shown = wait_while_moving(&link, || {
                curl(&["--cacert", root, "--connect-to", &node, &link])
            });
            assert!(shown.contains(title), "{link}: {shown}");
        }
    }
}

fn a_bounce_arrives(world: &World) {
    note("a bounce");
    let (node, ghost) = (world.any(), "ghost@example.org");
    world.primary.stop();
    let answer = send((node.address(), 25).into(), ONCALL, ghost, "misspelt");
    world.primary.start();
    assert_eq!(answer.code, 250, "{answer:?}");
    enter(node, "holdfast mail deliver --domain example.org");
    wait_until_it_says(node, "holdfast mail list --refused", ghost);
    // The refusal would count by itself only after the primary's probation.
    enter(node, "holdfast mail bounce --domain example.org --yes");
    let bounce = world.mail_with("Action: failed");
    assert_eq!(bounce.field("Return-Path"), "<>");
    assert!(bounce.text().contains(ghost), "{bounce:?}");
}

/// The pager stands where the Alertmanager would.
fn monitor(pager: &Hook) -> Prometheus {
    Prometheus::start(|file| {
        file.replace(
            "localhost:9093",
            pager.url("").trim_start_matches("http://"),
        )
        .replace("_interval: 15s", "_interval: 2s")
        .replace("for: 1m", "for: 2s")
    })
}

fn a_page_goes_out(pager: &Hook, since: Instant) {
    const PATH: &str = "/api/v2/alerts";
    let alert = wait_for("a page", || {
        let requests = pager.requests(PATH).into_iter().filter(|it| it.at > since);
        let mut alerts = requests
            .filter_map(|it| it.json().as_array().cloned())
            .flatten();
        alerts.find(|it| {
            it["labels"]["alertname"] == "HoldfastClusterDown" && it["labels"]["cluster"] == "main"
        })
    });
    assert_eq!(alert["labels"]["severity"], "critical", "{alert}");
}
