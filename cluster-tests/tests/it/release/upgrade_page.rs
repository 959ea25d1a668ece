//! Follows `ops/manual/guides/upgrade.md` with apt and two built packages: `HOLDFAST_OLD_DEB` names the last release's, and
//! `HOLDFAST_DEB` the new one. Mail comes in all the time. One domain's primary is down until the end, and the other's is up.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Network, Server, have_address, in_its_own_world, wait_without_failing,
};
use holdfast_cluster_tests::story::{Mailbox, Web, curl, package};
use serde_json::{Value, json};

use super::ansible;
use super::install_page::{Internet, enter, lines_to_paste, wait_for_a_spare, wait_until_it_says};

const OLD: &str = "HOLDFAST_OLD_DEB";
const NEW: &str = "HOLDFAST_DEB";

const CUSTOMER: &str = "ann@example.org";
/// The primary that is up.
const SHOP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 26));

#[test]
#[ignore = "needs systemd; needs root; needs the packages of two releases"]
fn three_nodes_are_upgraded_and_one_goes_back_and_forward_again() {
    in_its_own_world(|| {
        let _network = Network::new(3);
        let (internet, servers) = Internet::with_three_machines();
        set_up_by_hand(&servers);
        serve_customers_during(internet, &servers, || {
            let follow = |section, node: usize, package| {
                let name = format!("mx{}", node + 1);
                // The wait below takes the place of `cluster status`.
                for line in lines_without(section, &["cluster status"]) {
                    run(&servers[node], &line.replace("mx3", &name));
                }
                wait_for_a_spare(&servers[node]);
                assert_runs(&servers[node], package);
            };
            follow("Finalize the last upgrade", 0, OLD);
            for node in 0..3 {
                follow("Upgrade each node", node, NEW);
            }
            follow("Roll back", 2, OLD);
            follow("Upgrade each node", 2, NEW);
            follow("Finalize the upgrade", 1, NEW);
        });
    });
}

#[test]
#[ignore = "needs systemd; needs root; needs the packages of two releases"]
fn the_role_upgrades_rolls_back_and_refuses_to_go_back_after_finalizing() {
    in_its_own_world(|| {
        let _network = Network::new(3);
        let (mut internet, servers) = Internet::with_three_machines();
        let home = tempfile::tempdir().expect("a folder");
        internet.publish(&ansible::connect(&servers, home.path()));
        servers.iter().for_each(prepare);
        let play = |package, finalize: bool| {
            let variables = json!({
                "holdfast_package": path_of(package),
                "holdfast_portal_url": "https://portal.holdfast.example",
                "holdfast_finalize": finalize,
            });
            ansible::play(&ansible::newest(), home.path(), &variables)
        };
        play(OLD, false).expect("a cluster");
        serve_customers_during(internet, &servers, || {
            for (package, finalize) in [(NEW, false), (OLD, false), (NEW, true)] {
                play(package, finalize).unwrap_or_else(|said| panic!("{package}: {said}"));
                for server in &servers {
                    assert_runs(server, package);
                }
            }
            let refused = play(OLD, false).expect_err("there is no way back");
            assert!(refused.contains("The upgrade is finalized"), "{refused}");
            wait_for_a_spare(&servers[0]);
        });
    });
}

#[test]
#[ignore = "needs systemd; needs root; needs the packages of two releases"]
fn one_node_is_upgraded_and_goes_back_also_after_a_forgotten_conversion() {
    in_its_own_world(|| {
        let _network = Network::new(3);
        let (internet, servers) = Internet::with_three_machines();
        let server = &servers[0];
        set_up_by_hand(&servers[..1]);
        serve_customers_during(internet, &servers[..1], || {
            let follow = |section, package| {
                for line in lines_without(section, &["drain", "cluster status"]) {
                    run(server, &line);
                }
                wait_until_it_says(server, "holdfast status && echo is healthy", "is healthy");
                assert_runs(server, package);
            };
            follow("Finalize the last upgrade", OLD);
            follow("Upgrade each node", NEW);
            follow("Roll back", OLD);
            follow("Upgrade each node", NEW);

            wait_until_it_says(server, "holdfast status && echo is healthy", "is healthy");
            for line in lines_without("Roll back", &["drain", "prepare-downgrade", "start"]) {
                run(server, &line);
            }
            assert!(!server.run("systemctl start holdfast").status.success());
            let log = package::log(server);
            assert!(log.contains("Column families not opened: bodies"), "{log}");
            for line in lines_without("Upgrade each node", &["holdfast node", "start", "status"]) {
                run(server, &line);
            }
            follow("Roll back", OLD);

            follow("Upgrade each node", NEW);
            follow("Finalize the upgrade", NEW);
        });
    });
}

/// The commands of a section of the page, except those that contain one of these words.
fn lines_without(section: &str, words: &[&str]) -> Vec<String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/manual/guides/upgrade.md");
    let page = fs::read_to_string(page).expect("the page");
    let (_, text) = page
        .split_once(&format!("\n## {section}\n"))
        .expect(section);
    text.lines()
        .take_while(|line| !line.starts_with("## "))
        .filter_map(|line| line.strip_prefix("    ").or(line.strip_prefix("mx3# ")))
        .filter(|line| !words.iter().any(|word| line.contains(word)))
        .map(str::to_owned)
        .collect()
}

/// Runs a line in the folder with both packages. It must succeed.
fn run(server: &Server, line: &str) {
    let said = enter(server, &format!("cd /root && {line} 2>&1"));
    println!("{}# {line}\n{said}", server.address());
}

fn path_of(package: &str) -> PathBuf {
    std::env::var_os(package).expect(package).into()
}

fn file_name(package: &str) -> String {
    let path = path_of(package);
    path.file_name().expect("a name").display().to_string()
}

/// Gives the machine both packages. Its apt asks no questions, and has no Internet for recommended packages.
fn prepare(server: &Server) {
    for package in [OLD, NEW] {
        let to = format!("/root/{}", file_name(package));
        server.put(&path_of(package), &to, 0o644);
    }
    // In a container, `policy-rc.d` keeps packages from restarting their services.
    server.must(
        "rm -f /usr/sbin/policy-rc.d
         echo 'APT::Get::Assume-Yes true; APT::Install-Recommends false;' >/etc/apt/apt.conf.d/99test",
    );
    package::log_to_a_file(server);
    server.open_port(443);
}

fn set_up_by_hand(servers: &[Server]) {
    let mut lines = vec!["holdfast setup mx1.holdfast.example".to_owned()];
    for (server, region) in servers.iter().zip(["eu", "us", "ap"]) {
        prepare(server);
        run(server, &format!("apt install ./{}", file_name(OLD)));
        server.must("systemctl enable holdfast-portal.socket");
        let said = enter(server, &format!("{} --region {region}", lines.remove(0)));
        lines.extend(lines_to_paste(&said));
    }
}

/// The node's process, and not only the installed file, is the program of this package.
fn assert_runs(server: &Server, package: &str) {
    server.must(&format!(
        "dpkg-deb --fsys-tarfile /root/{} | tar -xO ./usr/bin/holdfast | cmp - /proc/$(systemctl show -P MainPID holdfast)/exe",
        file_name(package)
    ));
}

/// Adds domains, an account and a feed, and sends mail during `upgrade`. Afterwards, all of them must still be there.
fn serve_customers_during(mut internet: Internet, servers: &[Server], upgrade: impl FnOnce()) {
    let first = &servers[0];
    have_address(SHOP);
    let mut shop = Mailbox::at((SHOP, 25).into());
    shop.come_up();
    internet.publish(&format!(
        "shop.example. MX 10 mail.shop.example.\nmail.shop.example. A {SHOP}\n"
    ));
    for domain in [
        "example.org --primary mail.example.org",
        "shop.example --primary mail.shop.example --while-up relay",
    ] {
        let said = enter(first, &format!("holdfast domain add {domain}"));
        let records = said.lines().filter(|line| line.contains(". MX "));
        internet.publish(&(Vec::from_iter(records).join("\n") + "\n"));
    }
    first.must("useradd --create-home --groups holdfast feed");
    feed(first, CUSTOMER);
    let account = format!("holdfast account add {CUSTOMER} --domain example.org | tail -n 1");
    let password = enter(first, &account);
    let token = format!("holdfast account token add {CUSTOMER} --scope read --label monitor");
    let token = enter(first, &token);
    let old_level = level(first);

    let nodes = Vec::from_iter(servers.iter().map(Server::address));
    let mut sent = Vec::from_iter((0..40).map(|number| send(&nodes, number)));
    thread::scope(|scope| {
        let (running, ended) = mpsc::channel::<()>();
        let (nodes, sent) = (&nodes, &mut sent);
        scope.spawn(move || {
            while ended.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                sent.push(send(nodes, sent.len()));
            }
        });
        upgrade();
        drop(running);
    });
    assert!(level(first) > old_level);

    let said = feed(first, &format!("{CUSTOMER} bea@example.org"));
    assert!(said.contains("bea"), "{said}");
    assert!(enter(first, "holdfast domain feeds").contains("mail.example.org"));
    for node in nodes {
        let portal = || Web::new((node, 443).into());
        let program = portal().with_token(token.trim());
        let domain = program.get("/api/v1/domains/example.org").json();
        assert!(domain["queued"].as_u64() >= Some(20), "{domain}");
        let browser = portal().sign_in(CUSTOMER, password.trim());
        assert_eq!(browser.get("/d/example.org").code, 200);
    }

    internet.primary.come_up();
    first.run("holdfast domain check example.org");
    assert_each_arrives_once(&sent, [&internet.primary, &shop]);
    // A single node accepts no mail while it is stopped.
    let deferred = Vec::from_iter(sent.iter().filter_map(|answer| answer.as_ref().err()));
    println!("{} messages, {} deferred", sent.len(), deferred.len());
    assert!(servers.len() == 1 || deferred.is_empty(), "{deferred:#?}");
}

fn level(server: &Server) -> u64 {
    let status = server.run("holdfast status --json").stdout;
    let status: Value = serde_json::from_slice(&status).expect("JSON");
    status["level"].as_u64().expect("a level")
}

fn feed(server: &Server, addresses: &str) -> String {
    let apply = "runuser -u feed -- holdfast domain apply --feed - --primary mail.example.org";
    let line = format!("printf '%s\\n' {addresses} example.org | {apply}");
    enter(server, &line)
}

fn text_of(number: usize) -> String {
    let body = format!("A line of message {number}.\r\n").repeat(1 + number % 7 * 500);
    format!("Subject: {number}\r\n\r\n{body}")
}

/// Tries one node after the other, as a sender does. The error has the answers of all.
fn send(nodes: &[IpAddr], number: usize) -> Result<(), String> {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, text_of(number)).expect("the message");
    let (to, file) = ([CUSTOMER, "bea@shop.example"][number % 2], file.path());
    let mut answers = format!("message {number}:");
    for node in nodes.iter().cycle().skip(number).take(nodes.len()) {
        let line = format!(
            "smtp://{node}/sender.example --mail-from bob@sender.example --mail-rcpt {to} --upload-file {}",
            file.display()
        );
        match curl(&Vec::from_iter(line.split(' '))) {
            Ok(_) => return Ok(()),
            Err(answer) => answers.extend([" ", &answer]),
        }
    }
    Err(answers)
}

fn assert_each_arrives_once(sent: &[Result<(), String>], primaries: [&Mailbox; 2]) {
    let mut wrong = Vec::new();
    wait_without_failing(|| {
        let received = primaries.map(Mailbox::received).concat();
        let copies = |number: usize| {
            let (subject, text) = (number.to_string(), text_of(number));
            let copies = received.iter().filter(|mail| mail.subject() == subject);
            Vec::from_iter(copies.map(|mail| mail.text.ends_with(&text)))
        };
        let acknowledged = (0..sent.len()).filter(|&number| sent[number].is_ok());
        wrong = Vec::from_iter(acknowledged.map(|number| (number, copies(number))));
        wrong.retain(|(_, copies)| *copies != [true]);
        wrong.is_empty().then_some(()).ok_or(wrong.len())
    });
    assert!(wrong.is_empty(), "is each copy intact? {wrong:?}");
}
