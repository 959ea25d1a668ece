//! One of the nodes cannot reach a customer's server, but the others can. Mail is not delayed, and the server is
//! not reported as down.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_cluster_tests::harness::{
    Network, Sandbox, Size, free_port, in_its_own_world, node_binary,
};
use holdfast_cluster_tests::story::{Mailbox, cut, send};

use crate::{BOB, DOMAIN, JOE, deliverer, subjects, wait_until_queued};

/// The address of the test in the network of machines.
const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 1));

#[test]
#[ignore = "needs root"]
fn another_node_delivers_where_one_has_lost_its_way_to_the_primary() {
    in_its_own_world(|| {
        let network = Network::new(3);
        let mut mailbox = Mailbox::at(SocketAddr::new(HERE, free_port()));
        let nowhere = SocketAddr::new(HERE, free_port());
        let sandbox = Sandbox::on_machines(&node_binary(), 3, &network, Size::ORDINARY, nowhere);
        let primary = mailbox.address().to_string();
        sandbox.set_up("n1", &["domain", "add", DOMAIN, "--primary", &primary]);
        let give = |node: &str, subject: &str| {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, subject).code, 250);
        };
        give("n1", "one");
        let delivering = deliverer(&sandbox);
        cut(sandbox.node(&delivering).smtp.ip(), mailbox.address());
        mailbox.come_up();
        mailbox.wait_for(1);
        // Mail that arrives at any node is delivered.
        give(&delivering, "two");
        let received = mailbox.wait_for(2);
        assert_eq!(subjects(&received), ["one", "two"]);
        wait_until_queued(&sandbox, &delivering, 0);
        for node in sandbox.names() {
            sandbox.turn_clock(&node, 15_000);
        }
        sandbox.settle();
        let shown = sandbox.must(&delivering, &["domain", "show", DOMAIN]);
        let says = shown["says"].to_string();
        assert!(says.contains("has been up for"), "{says}");
    });
}
