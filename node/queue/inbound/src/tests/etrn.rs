//! ETRN.

use holdfast_ledger::PickupAcl;
use holdfast_mail::Network;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etrn_tells_the_truth_and_starts_a_domain_once_in_a_while() {
    let node = TestNode::open().await;
    node.configure("sub.bar.example").await;
    let mut client = node.client().await;
    assert_eq!(
        client.ask("ETRN elsewhere.example").await,
        "459 4.7.1 node elsewhere.example not allowed: this server has no such domain for your address"
    );
    // This name is not a customer's, and would start the domains of all customers below it.
    assert_eq!(
        client.ask("ETRN @example").await,
        "459 4.7.1 node @example not allowed: this server has no such domain for your address"
    );
    node.configure("bar.example").await;
    // A stranger does not even learn whether there is mail.
    assert_eq!(
        client.ask("ETRN @bar.example").await,
        "250 2.0.0 OK, queuing for node @bar.example started"
    );
    for name in ["sub.bar.example", "foo.example"] {
        let own = vec![Network::parse("127.0.0.0/8").unwrap()];
        node.propose(Command::SetPickupAcl {
            domain: domain(name),
            pickup_acl: PickupAcl::Networks(own),
        })
        .await;
    }
    assert_eq!(
        client.ask("ETRN #sub.bar.example").await,
        "251 2.0.0 OK, no messages waiting for node sub.bar.example"
    );
    // An unknown domain and the domain of another customer get the same answer.
    node.propose(Command::SetPickupAcl {
        domain: domain("sub.bar.example"),
        pickup_acl: PickupAcl::Networks(vec![Network::parse("192.0.2.0/24").unwrap()]),
    })
    .await;
    assert_eq!(
        client.ask("ETRN sub.bar.example").await,
        "459 4.7.1 node sub.bar.example not allowed: this server has no such domain for your address"
    );
    client.send(&["a@foo.example"], "x\r\n").await;
    client
        .send(&["a@foo.example", "b@foo.example"], "x\r\n")
        .await;
    assert_eq!(
        client.ask("ETRN foo.example").await,
        "253 2.0.0 OK, 2 pending messages for node foo.example started"
    );
    // It was started a moment ago.
    assert_eq!(
        client.ask("ETRN @foo.example").await,
        "252 2.0.0 OK, pending messages for node @foo.example started"
    );
    for _ in 0..25 {
        client.ask("ETRN foo.example").await;
    }
    assert_eq!(
        client.ask("ETRN foo.example").await,
        "458 4.3.2 unable to queue messages for node foo.example: too many requests; try again in a minute"
    );
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etrn_counts_nothing_where_not_all_is_started() {
    let node = TestNode::open().await;
    node.configure("many.example").await;
    for number in 0..100 {
        node.configure(&format!("d{number}.many.example")).await;
    }
    let mut client = node.client().await;
    assert_eq!(
        client.ask("ETRN @many.example").await,
        "250 2.0.0 OK, queuing for node @many.example started"
    );
    node.close().await;
}
