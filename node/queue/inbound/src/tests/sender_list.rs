//! Blocked and allowed senders and clients.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdfast_fixtures::dns::name_server;
use holdfast_ledger::{Filter, SenderCheck};
use holdfast_mail::Network;
use mail_auth::crypto::Ed25519Key;
use mail_auth::dkim::DkimSigner;
use mail_auth::headers::HeaderWriter;

use super::filters::rspamd;
use super::pass_through::passing;
use super::*;

/// `zen.example` has both clients. The SPF record of `good.example` has only the first.
const OWN_SERVER: &str = "198.51.100.9";
const FORGER: &str = "198.51.100.66";

async fn list(node: &TestNode, scope: Option<&str>, sender: &str, is_allowed: bool) {
    node.propose(Command::ListSenders {
        domain: scope.map(domain),
        senders: vec![sender.to_owned()],
        is_allowed,
        until_ms: 0,
    })
    .await;
}

/// The answer to a message for a@foo.example, or the command that is rejected before it, with its reply.
async fn send(sessions: &Sessions, client: &str, from: &str, word: &str) -> String {
    let mut client = sessions.client(client).await;
    let mail = format!("MAIL FROM:<{from}>");
    for line in [&mail, "RCPT TO:<a@foo.example>", "DATA"] {
        let reply = client.ask(line).await;
        if reply.starts_with(['4', '5']) {
            return format!("{}: {reply}", &line[..4]);
        }
    }
    client.ask(&format!("Subject: hi\r\n\r\n{word}\r\n.")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_rejects_the_recipients_of_its_domain_but_not_the_nodes_postmaster() {
    let node = TestNode::open().await;
    node.configure("bar.example").await;
    let postmaster = Address::parse("root@foo.example", false).unwrap();
    node.set(|options| options.postmaster = Some(postmaster));
    list(&node, Some("foo.example"), "sender.example", false).await;
    let mut client = node.client().await;
    client
        .expect("MAIL FROM:<joe@x.sender.example>", "250")
        .await;
    assert_eq!(
        client.ask("RCPT TO:<a@foo.example>").await,
        "550 5.7.1 mail from sender.example is blocked for foo.example by this server's sender list"
    );
    client.expect("RCPT TO:<a@bar.example>", "250").await;
    client.expect("RCPT TO:<postmaster>", "250").await;
    client.expect("DATA", "354").await;
    let reply = client.ask("Subject: hi\r\n\r\nhi\r\n.").await;
    let recipients = node.envelope(&reply).recipients;
    let recipients = Vec::from_iter(recipients.iter().map(|to| to.address.as_str()));
    assert_eq!(recipients, ["a@bar.example", "root@foo.example"]);
    drop(client);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_client_is_not_passed_through_to_the_primary() {
    let (node, primary) = passing().await;
    list(&node, None, "198.51.100.0/24", false).await;
    let sessions = Sessions::on_node(&node, &[]);
    let reply = send(&sessions, FORGER, "ann@a.example", "hello").await;
    assert!(
        reply.starts_with("RCPT: 550 5.7.1 mail from 198.51.100.0/24 is blocked for all domains"),
        "{reply}"
    );
    let reply = send(&sessions, "127.0.0.1", "ann@a.example", "hello").await;
    assert!(reply.starts_with("250"), "{reply}");
    assert_eq!(primary.accepted().len(), 1);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_allowed_client_or_authenticated_sender_skips_the_filters_and_nothing_else() {
    let node = TestNode::open().await;
    let (address, _) = rspamd().await;
    node.set(|options| {
        options.filters = Arc::new(Filters::new(&holdfast_config::Filters {
            rspamd: Some(address),
            blocklists: vec!["zen.example".to_owned()],
            ..holdfast_config::Filters::default()
        }));
    });
    let zone = [
        ("9.100.51.198.zen.example", "A 127.0.0.4"),
        ("66.100.51.198.zen.example", "A 127.0.0.4"),
        ("77.100.51.198.zen.example", "A 127.0.0.4"),
        ("good.example", "v=spf1 ip4:198.51.100.9 -all"),
        ("no-spf.example", "A 198.51.100.9"),
        ("broken.example", "SERVFAIL"),
    ];
    let zone = zone.map(|(name, data)| (name, data.to_owned()));
    let sessions = Sessions::on_node(&node, &[name_server(zone.to_vec()).await]);
    node.observe(Some("refused")).await;
    for sender in [
        "good.example",
        "no-spf.example",
        "broken.example",
        "198.51.100.77",
    ] {
        list(&node, None, sender, true).await;
    }
    for check in [SenderCheck::Off, SenderCheck::Mark] {
        let change = PolicyChange {
            filter: Some(Filter::Refuse.into()),
            sender_check: Some(check.into()),
            ..PolicyChange::default()
        };
        node.set_policy("foo.example", change).await;
        for (client, from, expected) in [
            (OWN_SERVER, "ann@good.example", "250"),
            ("198.51.100.77", "eve@other.example", "250"),
            (
                OWN_SERVER,
                "ann@other.example",
                "RCPT: 554 5.7.1 the blocklist",
            ),
            (FORGER, "ann@good.example", "554 5.7.1 the blocklist"),
            (
                "198.51.100.1",
                "ann@good.example",
                "554 5.7.1 the message looks like spam",
            ),
            (OWN_SERVER, "ann@no-spf.example", "554 5.7.1 the blocklist"),
            (OWN_SERVER, "ann@broken.example", "451 4.7.1 the blocklist"),
        ] {
            let reply = send(&sessions, client, from, "reject").await;
            assert!(
                reply.starts_with(expected),
                "{check:?} {client} {from}: {reply}"
            );
            if expected == "250" {
                let checked = node.envelope(&reply).authentication;
                assert_eq!(checked.is_some(), check != SenderCheck::Off);
                assert_eq!(checked.and_then(|it| it.spam_status), None);
            }
        }
    }
    let full = PolicyChange {
        quota_messages: Some(1),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", full).await;
    let reply = send(&sessions, OWN_SERVER, "ann@good.example", "hello").await;
    assert!(reply.starts_with("RCPT: 452"), "{reply}");
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_a_proxy_a_block_applies_to_the_client_in_the_header() {
    let node = TestNode::open().await;
    // The second entry is the proxy's own address.
    for client in [FORGER, "127.0.0.1"] {
        list(&node, None, client, false).await;
    }
    let listener = any_port().behind(&[Network::parse("127.0.0.1").unwrap()]);
    let address = listener.address().unwrap();
    let serving = tokio::spawn(run(
        node.options.clone(),
        dependencies(&node.cluster, &[name_server(Vec::new()).await]),
        vec![(ListenerKind::Exchange, listener)],
        node.stop.clone(),
    ));
    for (source, expected) in [
        (FORGER, "550 5.7.1 mail from 198.51.100.66 is blocked"),
        (OWN_SERVER, "250"),
    ] {
        let mut client = Client::connect(address).await;
        let header = format!("PROXY TCP4 {source} 192.0.2.1 40000 25");
        client.expect(&header, "220").await;
        client.expect("EHLO c.example", "250").await;
        client.expect("MAIL FROM:<ann@a.example>", "250").await;
        client.expect_rcpt("a", expected).await;
    }
    node.stop.cancel();
    serving.await.unwrap();
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dkim_signature_of_its_own_domain_authenticates_an_allowed_sender() {
    let node = TestNode::open().await;
    node.set(|options| {
        options.filters = Arc::new(Filters::new(&holdfast_config::Filters {
            blocklists: vec!["zen.example".to_owned()],
            ..holdfast_config::Filters::default()
        }));
    });
    let secret = Ed25519Key::generate_pkcs8().unwrap();
    let key = || Ed25519Key::from_pkcs8_der(&secret).unwrap();
    let public = BASE64.encode(key().public_key());
    let record = format!("v=DKIM1; k=ed25519; p={public}");
    let zone = vec![
        ("66.100.51.198.zen.example", "A 127.0.0.4".to_owned()),
        ("good.example", "v=spf1 ip4:198.51.100.9 -all".to_owned()),
        ("s._domainkey.good.example", record.clone()),
        ("s._domainkey.other.example", record),
    ];
    let sessions = Sessions::on_node(&node, &[name_server(zone).await]);
    node.observe(Some("refused")).await;
    list(&node, None, "good.example", true).await;
    let change = PolicyChange {
        filter: Some(Filter::Refuse.into()),
        sender_check: Some(SenderCheck::Off.into()),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    let content = "From: ann@good.example\r\n\r\nhi\r\n";
    for (signed_by, added, expected) in [
        ("good.example", "", "250"),
        ("good.example", "more\r\n", "554 5.7.1 the blocklist"),
        ("other.example", "", "554 5.7.1 the blocklist"),
    ] {
        let signer = DkimSigner::from_key(key()).domain(signed_by).selector("s");
        let signature = signer.headers(["From"]).sign(content.as_bytes()).unwrap();
        let mut client = sessions.client(FORGER).await;
        client
            .begin_data("ann@good.example", &["a@foo.example"])
            .await;
        let message = format!("{}{content}{added}.", signature.to_header());
        client.expect(&message, expected).await;
    }
    node.close().await;
}
