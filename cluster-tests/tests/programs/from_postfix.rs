//! `domain from-postfix` against the answers of the Postfix that it reads (`from_postfix.txt`).

use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Output};

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world, node_binary, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Postfix, need_programs, offer, send};

use crate::deferred_queue::name_server;
use crate::{BOB, DOMAIN};

const USUAL: &str = "relay_domains = shop.test
relay_transport = smtp:[192.0.2.25]
relay_recipient_maps = inline:{ann@shop.test=OK}
smtpd_peername_lookup = no
smtpd_error_sleep_time = 0";

/// Both servers are asked about each of these names in each of these domains.
const NAMES: [&str; 7] = ["ann", "ann+news", "ann-news", "bob", "eve", "news", "sales"];
const HOSTS: [&str; 3] = ["shop.test", "lists.shop.test", "store.test"];

fn from_postfix(postfix: &Postfix) -> Output {
    let mut command = Command::new(node_binary());
    command.args(["domain", "from-postfix"]).arg(postfix.etc());
    command.output().expect("the holdfast binary runs")
}

fn accepts(server: SocketAddr, address: &str) -> bool {
    offer(server, BOB, address, 1_000).code == 250
}

#[test]
#[ignore = "needs root"]
fn what_postfix_accepts_the_nodes_accept_or_the_command_names_the_setting() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let primary = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        let node = sandbox.node("n1").smtp;
        let file = sandbox.folder().expect("a folder").join("domains.toml");
        let cases = include_str!("from_postfix.txt").split("\n==== ").skip(1);
        for (number, case) in cases.enumerate() {
            // Each case has domains of its own.
            let own = |text: &str| text.replace(".test", &format!("{number}.test"));
            let case = own(case);
            let mut parts = case.split("\n----\n");
            let head = parts.next().and_then(|head| head.split_once('\n'));
            let (name, expected) = head.expect("a name");
            let postfix = Postfix::new(&format!("{}\n{}", own(USUAL), parts.next().expect(name)));
            postfix.write_table("more", parts.next().unwrap_or_default());
            fs::remove_file(postfix.etc().join("more")).expect("the text of the table");
            postfix.start();

            let found = from_postfix(&postfix);
            let said = String::from_utf8_lossy(&found.stderr);
            let (code, words) = expected.split_once(' ').expect(name);
            assert_eq!(found.status.code(), code.parse().ok(), "{name}: {said}");
            for word in words.split(' ') {
                if word.contains('@') {
                    assert!(accepts(postfix.address(), word), "{name}: {word}")
                } else {
                    assert!(said.contains(word), "{name}: {said}")
                }
            }
            fs::write(&file, &found.stdout).expect("a file");
            sandbox.must("n1", &["domain", "apply", file.to_str().expect("a path")]);

            let is_listed = String::from_utf8_lossy(&found.stdout).contains("listed");
            for host in HOSTS.map(own) {
                // A problem may leave a whole domain out, but no address of a domain that is in the file.
                let is_excused = code == "3" && !accepts(node, &format!("postmaster@{host}"));
                for address in NAMES.map(|name| format!("{name}@{host}")) {
                    let answers = [postfix.address(), node].map(|it| accepts(it, &address));
                    assert!(
                        answers != [true, false] || is_excused,
                        "{name}: {address}\n{said}"
                    );
                    let is_unknown = is_listed && address.starts_with("eve@shop");
                    assert!(!is_unknown || answers == [false; 2], "{name}: {address}");
                }
            }
        }
    });
}

#[test]
#[ignore = "needs root"]
fn every_parameter_of_this_postfix_is_followed_or_harmless_with_its_default() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let postfix = Postfix::new("");
        let all = postfix.command("postconf", &[]);
        fs::write(postfix.etc().join("main.cf"), &all).expect("main.cf");
        let found = from_postfix(&postfix);
        assert!(all.lines().count() > 500);
        assert!(found.status.success(), "{found:?}");
    });
}

const ZONE: &str = "shop.test. MX 10 mail.shop.test.
shop.test. A 127.0.0.80
mail.shop.test. A 127.0.0.25
reset.test. MX 10 mail.shop.test.
";

const TRANSPORTS: &str = "brackets.test smtp:[shop.test]:2501
exchanger.test smtp:shop.test:2502
host.test smtp:mail.shop.test:submission
unchanged.test :
hop.test :[mail.shop.test]
reset.test smtp:
lmtp.test lmtp:shop.test
nodns.test nodns:shop.test
";

#[test]
#[ignore = "needs root"]
fn each_primary_is_the_server_that_postfix_connects_to() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let postfix = Postfix::new(
            "relay_domains = relayhost.test $transport_maps\n\
             transport_maps = hash:$config_directory/transport\n\
             parent_domain_matches_subdomains =\n\
             relayhost = shop.test:2503\n\
             smtp_tcp_port = 2504",
        );
        let _zone = name_server(ZONE, &postfix.etc());
        postfix.write_table("transport", TRANSPORTS);
        for service in [
            "lmtp/unix=lmtp unix - - n - - lmtp",
            "nodns/unix=nodns unix - - n - - smtp -o disable_dns_lookups=yes -o smtp_tcp_port=2505",
        ] {
            postfix.command("postconf", &["-M", service]);
        }
        postfix.start();

        let found = from_postfix(&postfix);
        assert!(found.status.success(), "{found:?}");
        let file = String::from_utf8_lossy(&found.stdout);
        let domains: Vec<&str> = file.split("[[domain]]").skip(1).collect();
        assert_eq!(domains.len(), TRANSPORTS.lines().count() + 1, "{file}");
        for domain in domains {
            let values: Vec<&str> = domain.split('"').collect();
            let to = format!("joe@{}", values[1]);
            let (host, port) = values[3].split_once(':').expect("a port");
            assert_eq!(send(postfix.address(), BOB, &to, "Hello").code, 250);
            // No server listens, so the log says where Postfix has tried.
            let tried = wait_for("an attempt", || {
                let log = postfix.log();
                let attempt = log
                    .lines()
                    .find(|line| line.contains(&format!("to=<{to}>")));
                attempt.map(str::to_owned)
            });
            let parts = [format!("connect to {host}["), format!("]:{port}:")];
            assert!(
                parts.iter().all(|part| tried.contains(part)),
                "{domain}{tried}"
            );
        }
    });
}
