//! A node behind HAProxy knows who its clients are.

use std::net::{Ipv4Addr, SocketAddr};

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world};
use holdfast_cluster_tests::story::{Haproxy, Mailbox, Secure, Zone, need_programs};

use crate::{
    BOB, DOMAIN, JOE, SENDERS_SERVER, SENDERS_ZONE, TTL, message, restart_with, send_from,
};

/// Where HAProxy connects from.
const BALANCER: &str = "127.0.9.1";

#[test]
#[ignore = "needs root"]
fn both_versions_of_the_proxy_protocol_name_the_client_and_only_a_balancer_may() {
    in_its_own_world(|| {
        need_programs(&["haproxy"]);
        have_address(SENDERS_SERVER);
        let zone = Zone::new(TTL);
        zone.says(SENDERS_ZONE);
        let mut primary = Mailbox::new();
        primary.come_up();
        let dns = zone.address().to_string();
        let mut sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &["--dns", &dns]);
        let behind =
            |text: &str| text.replace("[smtp]\n", "[smtp]\nproxies = [\"127.0.9.0/24\"]\n");
        restart_with(&mut sandbox, behind, &[]);
        let node = sandbox.node("n1");
        let submission = node.submission.expect("a submission port");
        let fronts @ [v1, v2, for_customers] =
            [25, 26, 587].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let section = |front: SocketAddr, to: SocketAddr, how: &str| {
            format!(
                "listen p{}\n  bind {front}\n  server n1 {to} source {BALANCER} {how}\n",
                front.port()
            )
        };
        let sections = [
            section(v1, node.smtp, "send-proxy"),
            section(v2, node.smtp, "send-proxy-v2"),
            section(for_customers, submission, "send-proxy-v2"),
        ];
        let _balancer = Haproxy::start(&sections.concat(), &fronts);

        for (to, subject) in [(v1, "v1"), (v2, "v2"), (node.smtp, "direct")] {
            let reply = send_from(
                SENDERS_SERVER,
                to,
                BOB,
                JOE,
                &message(BOB, subject, "Hello."),
            );
            assert!(reply.starts_with("250"), "{subject}: {reply}");
        }
        for mail in primary.wait_for(3) {
            assert!(
                mail.text.contains("[203.0.113.7]") && mail.text.contains("spf=pass"),
                "{mail:?}"
            );
        }
        let mut customer = Secure::connect(for_customers);
        assert!(customer.ask("EHLO office.example.test").starts_with("250"));
        let mut forger = Secure::connect(node.smtp);
        let reply = forger.ask("PROXY TCP4 203.0.113.7 127.0.0.1 9 25");
        assert!(reply.starts_with('5'), "{reply}");
    });
}
