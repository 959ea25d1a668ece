//! Limits for connections, the end of a session, and connections from primaries.

use super::*;

#[test]
fn clients_of_one_service_leave_connections_for_the_other() {
    let client: IpAddr = "192.0.2.1".parse().unwrap();
    let kinds = [
        ListenerKind::Exchange,
        ListenerKind::Submission { tls: true },
    ];
    for (has_both_services, expected) in [(true, [8, 2]), (false, [10, 10])] {
        let open_connections = OpenConnections {
            exchange: ConnectionCounter::default(),
            submission: ConnectionCounter::default(),
            has_both_services,
        };
        let slots = kinds.map(|kind| {
            let entered = (0..20).map(|_| open_connections.enter(kind, client, 10, 10));
            entered.filter_map(Result::ok).collect::<Vec<_>>()
        });
        // The connections of the first service stay open while the second one is filled.
        assert_eq!(slots.map(|slots| slots.len()), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_too_many_connections_gets_421_and_so_do_all_at_a_stop() {
    let node = TestNode::open().await;
    let mut clients = Vec::new();
    for _ in 0..3 {
        clients.push(node.client().await);
    }
    let mut fourth = Client::connect(node.address).await;
    assert!(
        fourth
            .hear()
            .await
            .starts_with("421 4.7.0 too many connections from your address")
    );
    drop(clients.pop());
    node.stop.cancel();
    for client in &mut clients {
        assert!(client.hear().await.starts_with("421 4.3.2 "));
    }
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_with_queued_mail_is_known_by_its_address() {
    let node = TestNode::open().await;
    for (name, host) in [
        ("queued.example", "127.0.0.9"),
        ("empty.example", "127.0.0.8"),
    ] {
        node.propose(Command::SetDomain {
            domain: domain(name),
            primary: Primary {
                host: host.into(),
                port: 1,
            },
            must_be_new: true,
            must_exist: false,
        })
        .await;
    }
    let mut client = node.client().await;
    client
        .send(&["a@queued.example", "a@foo.example"], "x\r\n")
        .await;
    let primaries = Primaries::default();
    let resolver = Resolver::new(&[NO_NAME_SERVER.parse().unwrap()], Memory::Kept).unwrap();
    let keeping = primaries.clone().keep(node.cluster.clone(), resolver);
    let keeping = tokio::spawn(keeping);
    let at = |text: &str| primaries.at(text.parse().unwrap());
    while at("127.0.0.9").is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(at("::ffff:127.0.0.9"), [domain("queued.example")]);
    assert_eq!(at("127.0.0.8"), []);
    // Every program on this machine connects from the address of this domain's primary.
    assert_eq!(at("127.0.0.1"), []);
    keeping.abort();
    node.close().await;
}

/// Each connection copies this future, and each command a part of it. Box the step that makes it larger.
#[test]
fn the_future_of_a_session_stays_small() {
    fn size_of_result<A, B, C, D, E, F, R>(_: impl Fn(A, B, C, D, E, F) -> R) -> usize {
        size_of::<R>()
    }
    let bytes = size_of_result(session);
    assert!(bytes <= 12 << 10, "{bytes} bytes");
}
