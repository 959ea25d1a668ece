//! Many domains have one Postfix, which limits the connections of a client. All nodes have the same address here.

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world};
use holdfast_cluster_tests::story::{Postfix, need_programs, send};

use crate::{DOMAIN, JOE};

const EACH: usize = 20;

/// Queues mail for so many domains, and starts their server. Returns how many connections it has refused until all mail
/// has arrived.
fn refusals(nodes: u16, domains: usize, limit: usize) -> usize {
    let primary = Postfix::with_mailbox(
        JOE,
        &format!(
            "smtpd_client_connection_count_limit = {limit}\n\
             smtpd_client_event_limit_exceptions =\n\
             smtpd_client_restrictions = check_recipient_access regexp:{{ {{/^slow/ sleep 1}} }}\n\
             smtpd_relay_restrictions = permit_auth_destination, reject\n\
             virtual_alias_maps = regexp:{{ {{/@d[0-9]+[.]test/ {JOE}}} {{/^d[0-9]+[.]test/ yes}} }}"
        ),
    );
    let sandbox = Sandbox::start(nodes, DOMAIN, primary.address());
    for number in 0..domains {
        let domain = format!("d{number}.test");
        sandbox.set_up(
            "n1",
            &[
                "domain",
                "add",
                &domain,
                "--primary",
                &primary.address().to_string(),
            ],
        );
        for message in 0..EACH {
            // Each domain could use many connections, and some of its mail takes a while.
            let user = if message % 10 == 9 { "slow" } else { "user" };
            let to = format!("{user}{message}@{domain}");
            assert_eq!(
                send(sandbox.node("n1").smtp, "bob@sender.test", &to, "hello").code,
                250
            );
        }
    }
    primary.start();
    assert_eq!(primary.wait_for(domains * EACH).len(), domains * EACH);
    primary
        .log()
        .matches("Connection concurrency limit exceeded")
        .count()
}

#[test]
#[ignore = "needs root"]
fn twelve_domains_on_three_nodes_share_the_connections_of_their_server() {
    in_its_own_world(|| {
        // The nodes have ten. Probes, and sessions that Postfix has not closed yet, come on top.
        need_programs(&["postfix"]);
        assert_eq!(refusals(3, 12, 20), 0);
    });
}

#[test]
#[ignore = "needs root"]
fn a_lower_limit_of_the_server_is_learned() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let refused = refusals(1, 4, 2);
        assert!((1..EACH).contains(&refused), "{refused}");
    });
}
