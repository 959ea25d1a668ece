//! The cluster of `install_page.rs` after changes of its firewalls that no node sees by itself.

use holdfast_cluster_tests::harness::{Server, run_outside, wait_for};
use holdfast_cluster_tests::story::{Mailbox, package};

use super::install_page::{ANY, DNS, enter, send_message, wait_until_it_says};

const CLOCK: &str = "/etc/holdfast/clock";

/// Stops all nodes, and starts them again with clocks that the test can move.
pub(super) fn restart_with_a_test_clock(servers: &[Server]) {
    for server in servers {
        server.must(&format!(
            "systemctl stop 'holdfast*.socket' holdfast.service && echo 0 >{CLOCK} && chmod a+r {CLOCK} &&
             printf 'sandbox_clock = \"{CLOCK}\"\\ndns.servers = [\"{DNS}:53\"]\\n' >>{}",
            package::FILE
        ));
    }
    on_all(servers, "systemctl start holdfast");
}

/// `mailbox` also gets the mail of example.net.
pub(super) fn close_each_port(servers: &[Server], mailbox: &Mailbox) {
    only_a_client_from_outside_ends_the_advice(servers);
    the_check_of_port_25_leaves_no_trace(&servers[ANY]);
    only_old_connections_work(servers);
    outgoing_port_25_is_blocked(servers);
    only_ipv4_is_open(servers);
    incoming_port_25_is_closed(servers, mailbox);
}

fn on_all(servers: &[Server], line: &str) {
    for server in servers {
        server.must(line);
    }
}

/// The doctor's lines about incoming port 25.
fn inbound_findings(server: &Server) -> Vec<String> {
    let said = package::said(&server.run("holdfast doctor --cluster"));
    let findings = said.lines().filter(|line| !line.starts_with("Not ready"));
    let lines = findings.filter(|line| line.contains(" inbound"));
    lines.map(str::to_owned).collect()
}

fn assert_all_begin(findings: &[String], count: usize, start: &str) {
    let is_right = findings.len() == count && findings.iter().all(|it| it.starts_with(start));
    assert!(is_right, "{findings:#?}");
}

fn only_a_client_from_outside_ends_the_advice(servers: &[Server]) {
    let findings = inbound_findings(&servers[ANY]);
    let is_advised =
        |line: &String| line.starts_with("advice") && line.contains("only nodes have tested");
    assert!(findings.iter().any(is_advised), "{findings:#?}");
    for number in 1..=servers.len() {
        let advised = format!("swaks --server mx{number}.holdfast.example --quit-after banner");
        assert!(run_outside(DNS, &advised).status.success());
    }
}

fn the_check_of_port_25_leaves_no_trace(server: &Server) {
    let traces = || {
        enter(
            server,
            "curl -s 127.0.0.1:9400/metrics | grep ^holdfast_mail_connections",
        )
    };
    let before = traces();
    assert_all_begin(&inbound_findings(server), 1, "good");
    assert_eq!(traces(), before);

    let impostor =
        "swaks --server mx3.holdfast.example --ehlo mx1.holdfast.example --quit-after mail";
    assert!(run_outside(DNS, impostor).status.success());
    assert_ne!(traces(), before);
}

fn only_old_connections_work(servers: &[Server]) {
    let rule = "INPUT -p tcp --dport 7400 -m conntrack --ctstate NEW -j DROP";
    servers[1].must(&format!("iptables -A {rule}"));
    let refused = servers[ANY].run("holdfast node drain mx1");
    let why = package::said(&refused);
    for words in [
        "mx3 cannot open new connections to mx2",
        "198.51.100.2:7400 (no answer)",
        "firewall",
    ] {
        assert!(!refused.status.success() && why.contains(words), "{why}");
    }
    wait_until_it_says(
        &servers[0],
        "holdfast status",
        "Degraded: mx3 cannot open new connections to mx2",
    );
    send_message(
        DNS,
        "swaks --server mx2.holdfast.example --to postmaster@example.org",
    );
    servers[1].must("iptables -F");
    wait_until_it_says(&servers[0], "holdfast status", "Healthy");
}

fn outgoing_port_25_is_blocked(servers: &[Server]) {
    on_all(
        servers,
        "for it in iptables ip6tables; do $it -A OUTPUT -p tcp --dport 25 -j REJECT; done",
    );
    assert_all_begin(&inbound_findings(&servers[ANY]), 3, "untested");
    on_all(servers, "iptables -F && ip6tables -F");
}

fn only_ipv4_is_open(servers: &[Server]) {
    on_all(servers, "ip6tables -A INPUT -p tcp --dport 25 -j REJECT");
    assert_all_begin(&inbound_findings(&servers[ANY]), 3, "advice");
    let status = enter(&servers[ANY], "holdfast status");
    assert!(
        status.starts_with("Healthy") && status.contains("at 2001:db8:1::1"),
        "{status}"
    );
    on_all(servers, "ip6tables -F");
}

fn incoming_port_25_is_closed(servers: &[Server], mailbox: &Mailbox) {
    let any = &servers[ANY];
    let mail_with = |words: &str| {
        wait_for(&format!("a message with {words:?}"), || {
            let mut all = mailbox.received().into_iter();
            all.find_map(|mail| Some(mail.text.split_once(words)?.1.to_owned()))
        })
    };
    enter(any, "holdfast notify add oncall@example.net --all");
    let code = mail_with("Your code: ");
    let code = code.split_whitespace().next().expect("a code");
    enter(
        any,
        &format!("holdfast notify confirm oncall@example.net {code}"),
    );

    // A drain does not wait for the failure to last.
    servers[1..].iter().for_each(|it| it.close_port(25));
    let said = package::said(&any.run("holdfast node drain mx1"));
    assert!(
        said.contains("no other node accepts mail from senders (mx2, mx3)"),
        "{said}"
    );

    servers[0].close_port(25);
    assert_all_begin(&inbound_findings(any), 3, "fault");
    assert!(
        enter(any, "holdfast status").starts_with("Healthy"),
        "before ten minutes"
    );

    // From here on, no command asks for a check.
    on_all(servers, &format!("echo {} >{CLOCK}", 11 * 60 * 1000));
    let degraded = "Degraded: mx1, mx2, mx3 unreachable on port 25, so senders cannot connect. The cluster can lose 1 \
        node";
    wait_until_it_says(any, "holdfast status", degraded);
    wait_until_it_says(any, "holdfast domain list", " unprotected");
    mail_with("is unreachable on port 25");
    enter(any, "curl -sf 127.0.0.1:9400/readyz");

    servers.iter().for_each(|it| it.open_port(25));
    assert_all_begin(&inbound_findings(any), 1, "good");
    wait_until_it_says(any, "holdfast domain list", " protected");
}
