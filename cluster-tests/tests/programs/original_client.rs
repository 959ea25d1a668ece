//! A primary learns which client a message came from, and which cluster it has in front of it.

use std::net::{IpAddr, Ipv4Addr};

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Certificate, Delivered, Postfix, Zone, need_programs};

use crate::{BOB, DOMAIN, JOE, SENDERS_SERVER, SENDERS_ZONE, TTL, configure, message, send_from};

/// A client without a name in the DNS.
const NAMELESS: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 8));

/// Sends a message from each of two clients to a domain with this route. Returns what Postfix says about them in its
/// `Received` fields and in its log.
fn clients_of(primary: &Postfix, route: &[&str]) -> (Vec<String>, String) {
    for client in [SENDERS_SERVER, NAMELESS] {
        have_address(client);
    }
    let zone = Zone::new(TTL);
    zone.says(SENDERS_ZONE);
    let dns = zone.address().to_string();
    let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &["--dns", &dns]);
    sandbox.must("n1", &[&["domain", "route", DOMAIN], route].concat());
    primary.start();
    for (client, subject) in [(SENDERS_SERVER, "one"), (NAMELESS, "two")] {
        let mail = message(BOB, subject, "Hello.");
        let reply = send_from(client, sandbox.node("n1").smtp, BOB, JOE, &mail);
        assert!(reply.starts_with("250"), "{reply}");
    }
    let mut arrived = primary.wait_for(2);
    arrived.sort_unstable_by_key(Delivered::subject);
    let log = wait_for("both messages in the log", || {
        let log = primary.log();
        (log.matches("status=sent").count() == 2).then_some(log)
    });
    let received = arrived.iter().map(|mail| mail.field("Received"));
    (received.collect(), log)
}

#[test]
#[ignore = "needs root"]
fn postfix_learns_the_original_client_by_xclient() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let allowed = "smtpd_authorized_xclient_hosts = 127.0.0.1";
        let primary = Postfix::with_mailbox(JOE, allowed);
        let (received, log) = clients_of(&primary, &["--tell-client", "xclient"]);
        for (received, client) in received
            .iter()
            .zip(["mail.sender.test[203.0.113.7]", "unknown[203.0.113.8]"])
        {
            let in_field = client.replace('[', " [");
            let begin = format!("from mail.sender.test ({in_field})");
            assert!(received.starts_with(&begin), "{received}");
            assert!(log.contains(&format!("client={client}")), "{log}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn postfix_learns_the_original_client_by_the_proxy_protocol() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let expected = "smtpd_upstream_proxy_protocol = haproxy";
        let primary = Postfix::with_mailbox(JOE, expected);
        let (received, log) = clients_of(&primary, &["--tell-client", "proxy"]);
        for (received, client) in received.iter().zip(["203.0.113.7", "203.0.113.8"]) {
            // Postfix looks up the names itself, and there is no DNS for it here.
            let named = format!("from mail.sender.test (unknown [{client}])");
            assert!(received.starts_with(&named), "{received}");
            assert!(log.contains(&format!("client=unknown[{client}]")), "{log}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn a_client_that_postfix_refuses_does_not_get_through_in_the_name_of_a_node() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        for client in [SENDERS_SERVER, NAMELESS] {
            have_address(client);
        }
        // The name of the sender's server does not lead back to it. That is enough for this Postfix.
        let zone = Zone::new(TTL);
        zone.says(&SENDERS_ZONE.replace("A 203.0.113.7", "A 203.0.113.70"));
        let dns = zone.address().to_string();
        let by_xclient = "smtpd_authorized_xclient_hosts = 127.0.0.1\n\
                          smtpd_sender_restrictions = reject_unknown_reverse_client_hostname";
        for (way, settings) in [
            ("xclient", by_xclient),
            ("proxy", "smtpd_upstream_proxy_protocol = haproxy"),
        ] {
            let primary = Postfix::with_mailbox(
                JOE,
                &format!(
                    "{settings}\n\
                     smtpd_delay_reject = no\n\
                     smtpd_client_restrictions = check_client_access inline:{{ {NAMELESS}=REJECT }}"
                ),
            );
            primary.start();
            let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &["--dns", &dns]);
            sandbox.must("n1", &["domain", "route", DOMAIN, "--tell-client", way]);
            for (client, subject) in [(NAMELESS, "refused"), (SENDERS_SERVER, "welcome")] {
                let mail = message(BOB, subject, "Hello.");
                let reply = send_from(client, sandbox.node("n1").smtp, BOB, JOE, &mail);
                assert!(reply.starts_with("250"), "{reply}");
            }
            // One sender's mail goes in order, so the first message has had its answer.
            let arrived = primary.wait_for(1);
            assert_eq!(
                arrived.iter().map(Delivered::subject).collect::<Vec<_>>(),
                ["welcome"]
            );
            wait_for("the refusal", || {
                let refused = sandbox.must("n1", &["mail", "list", "--refused"]);
                refused
                    .to_string()
                    .contains("Client host rejected")
                    .then_some(())
            });
        }
    });
}

#[test]
#[ignore = "needs root"]
fn policyd_spf_judges_the_original_client_and_its_own_greeting() {
    in_its_own_world(|| {
        need_programs(&["postfix", "policyd-spf"]);
        // The node's name allows no other address, so the client must not seem to greet with it.
        let zone = Zone::at((Ipv4Addr::LOCALHOST, 53).into(), TTL);
        zone.says(&format!(
            "{SENDERS_ZONE}n1.holdfast.test. TXT v=spf1 -all\n"
        ));
        let primary = Postfix::with_mailbox(JOE, "smtpd_upstream_proxy_protocol = haproxy");
        primary.check_spf();
        primary.start();
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &["--dns", &dns]);
        sandbox.must("n1", &["domain", "route", DOMAIN, "--tell-client", "proxy"]);
        for (client, subject) in [(NAMELESS, "forged"), (SENDERS_SERVER, "genuine")] {
            have_address(client);
            let mail = message(BOB, subject, "Hello.");
            let reply = send_from(client, sandbox.node("n1").smtp, BOB, JOE, &mail);
            assert!(reply.starts_with("250"), "{reply}");
        }
        let arrived = &primary.wait_for(1)[0];
        assert_eq!(arrived.subject(), "genuine");
        let result = arrived.field("Received-SPF");
        assert!(result.starts_with("Pass"), "{result}");
        assert!(result.contains("helo=mail.sender.test"), "{result}");
        wait_for("the refusal", || {
            let refused = sandbox.must("n1", &["mail", "list", "--refused"]);
            refused.to_string().contains("SPF fail").then_some(())
        });
    });
}

#[test]
#[ignore = "needs root"]
fn postfix_names_the_certificate_of_the_cluster() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let folder = tempfile::tempdir().expect("a folder");
        let Certificate {
            file: cert, key, ..
        } = Certificate::make(folder.path(), "mail.example.test", None);
        let primary = Postfix::with_mailbox(
            JOE,
            &format!(
                "smtpd_tls_security_level = may\n\
                 smtpd_tls_chain_files = {key}, {cert}\n\
                 smtpd_tls_ask_ccert = yes\n\
                 smtpd_tls_received_header = yes"
            ),
        );
        primary.start();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        let Certificate {
            file: cert, key, ..
        } = Certificate::make(folder.path(), "mx.holdfast.test", None);
        configure(&sandbox, |text| {
            let ours = format!("[smtp]\ntls_cert = \"{cert}\"\ntls_key = \"{key}\"\n");
            text.replace("[smtp]\n", &ours)
        });
        have_address(SENDERS_SERVER);
        let send = |subject: &str| {
            let mail = message(BOB, subject, "Hello.");
            let reply = send_from(SENDERS_SERVER, sandbox.node("n1").smtp, BOB, JOE, &mail);
            assert!(reply.starts_with("250"), "{reply}");
        };
        let named = "Client CN \"mx.holdfast.test\"";

        // The certificate is shown only where the route says so.
        send("without");
        let without = primary.wait_for(1)[0].field("Received");
        assert!(without.contains("using TLS"), "{without}");
        assert!(!without.contains(named), "{without}");
        let route = ["domain", "route", DOMAIN, "--client-certificate", "yes"];
        sandbox.must("n1", &route);
        send("with");
        let arrived = primary.wait_for(2);
        let with = arrived.iter().find(|mail| mail.subject() == "with");
        let received = with.expect("the second message").field("Received");
        assert!(received.contains(named), "{received}");
    });
}
