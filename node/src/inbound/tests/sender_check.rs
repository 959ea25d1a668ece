//! Forged senders, and what their messages lead to.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdfast_ledger::SenderCheck;
use mail_auth::common::crypto::Ed25519Key;
use mail_auth::common::headers::HeaderWriter;
use mail_auth::dkim::DkimSigner;
use mail_auth::hickory_resolver::proto::op::{Message, MessageType, ResponseCode};
use mail_auth::hickory_resolver::proto::rr::rdata::TXT;
use mail_auth::hickory_resolver::proto::rr::{RData, Record, RecordType};
use tokio::net::UdpSocket;

use super::primary::FakePrimary;
use super::*;

/// A DNS server with these TXT records. For `silent.example`, and for MX records, it gives no answer.
pub(super) async fn name_server(zone: Vec<(&'static str, String)>) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut bytes = [0; 1500];
        loop {
            let (length, from) = socket.recv_from(&mut bytes).await.unwrap();
            let asked = Message::from_vec(&bytes[..length]).unwrap();
            let query = asked.queries[0].clone();
            let name = query.name.to_ascii().to_lowercase();
            let name = name.trim_end_matches('.');
            if name.ends_with("silent.example") || query.query_type == RecordType::MX {
                continue;
            }
            let mut answer = Message::new(asked.id, MessageType::Response, asked.op_code);
            answer.metadata.recursion_available = true;
            answer.add_query(query.clone());
            for (_, text) in zone.iter().filter(|(of, _)| *of == name) {
                let text = RData::TXT(TXT::new(vec![text.clone()]));
                answer.add_answer(Record::from_rdata(query.name.clone(), 60, text));
            }
            if answer.answers.is_empty() {
                answer.metadata.response_code = ResponseCode::NXDomain;
            }
            let answer = answer.to_vec().unwrap();
            socket.send_to(&answer, from).await.unwrap();
        }
    });
    address
}

/// Sends a message to a@foo.example, and returns the answer.
async fn send(sessions: &Sessions, client: &str, sender: &str, content: &str) -> String {
    let mut client = sessions.client(client).await;
    let reply = client.ask(&format!("MAIL FROM:<{sender}>")).await;
    assert!(reply.starts_with("250"), "{reply}");
    let reply = client.ask("RCPT TO:<a@foo.example>").await;
    assert!(reply.starts_with("250"), "{reply}");
    assert!(client.ask("DATA").await.starts_with("354"));
    client.ask(&format!("{content}.")).await
}

fn sender_check(how: SenderCheck) -> PolicyChange {
    PolicyChange {
        sender_check: Some(how.into()),
        probation_ms: Some(0),
        ..PolicyChange::default()
    }
}

/// The only host of a.example is 192.0.2.7, and its owner asks to reject what does not come from it.
fn zone_of_a() -> Vec<(&'static str, String)> {
    vec![
        ("a.example", "v=spf1 ip4:192.0.2.7 -all".to_owned()),
        ("_dmarc.a.example", "v=DMARC1; p=reject".to_owned()),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_sender_is_known_while_its_client_is_connected() {
    let node = TestNode::open().await;
    let key = Ed25519Key::from_pkcs8_der(&Ed25519Key::generate_pkcs8().unwrap()).unwrap();
    let mut zone = zone_of_a();
    let public = BASE64.encode(key.public_key());
    let record = format!("v=DKIM1; k=ed25519; p={public}");
    zone.push(("s._domainkey.a.example", record));
    let sessions = Sessions::of(&node, &[name_server(zone).await]);
    let signer = DkimSigner::from_key(key)
        .domain("a.example")
        .selector("s")
        .headers(["From", "Subject"]);

    // Long enough to come in pieces, with white space that does not count at its end.
    let plain = format!(
        "From: ann@a.example\r\nSubject: hi\r\n\r\n{} \r\n\r\n",
        "one  line\t\r\n".repeat(50_000)
    );
    let unsigned = "From: ann@a.example\r\n\r\nhi\r\n".to_owned();
    let signature = signer.sign(plain.trim_end().as_bytes()).unwrap();
    let signed = signature.to_header() + &plain;
    let changed = signed.replacen("one  line", "one lie", 1);
    let other = "From: joe@b.example\r\n\r\nhi\r\n".to_owned();
    let silent = "From: joe@silent.example\r\n\r\nhi\r\n".to_owned();
    let (own, foreign) = ("192.0.2.7", "198.51.100.1");
    let (mark, refuse) = (SenderCheck::Mark, SenderCheck::Refuse);
    for (how, client, sender, content, expected) in [
        (
            mark,
            own,
            "ann@a.example",
            &unsigned,
            "proven: spf=pass smtp.mailfrom=a.example; dkim=none; dmarc=pass header.from=a.example",
        ),
        (
            mark,
            foreign,
            "ann@a.example",
            &unsigned,
            "forged: spf=fail smtp.mailfrom=a.example; dkim=none; dmarc=fail header.from=a.example",
        ),
        (
            refuse,
            foreign,
            "ann@a.example",
            &unsigned,
            "550 5.7.1 the message does not come from a.example",
        ),
        // A forwarder: its address is not the sender's, and the signature is.
        (
            refuse,
            foreign,
            "ann@a.example",
            &signed,
            "proven: spf=fail smtp.mailfrom=a.example; dkim=pass header.d=a.example; dmarc=pass header.from=a.example",
        ),
        (refuse, foreign, "ann@a.example", &changed, "550 5.7.1 "),
        // The owner of b.example asks for nothing.
        (
            refuse,
            foreign,
            "joe@b.example",
            &other,
            "forged: spf=none smtp.mailfrom=b.example; dkim=none; dmarc=none header.from=b.example",
        ),
        (
            refuse,
            foreign,
            "joe@silent.example",
            &silent,
            "forged: spf=temperror smtp.mailfrom=silent.example; dkim=none; dmarc=temperror",
        ),
        // A proxy hides the client's address.
        (refuse, "10.0.0.1", "ann@a.example", &unsigned, "unchecked"),
        (
            SenderCheck::Off,
            foreign,
            "ann@a.example",
            &unsigned,
            "unchecked",
        ),
    ] {
        node.set_policy("foo.example", sender_check(how)).await;
        let begin = Instant::now();
        let reply = send(&sessions, client, sender, content).await;
        assert!(begin.elapsed() < Duration::from_secs(10), "{expected}");
        if expected.starts_with("550") {
            assert!(reply.starts_with(expected), "{reply}");
            continue;
        }
        let told = match node.envelope(&reply).authentication {
            None => "unchecked".to_owned(),
            Some(it) => {
                let results = it.results.strip_prefix("mx.holdfast.example; ").unwrap();
                let word = if it.proof == holdfast_mail::Proof::Proven {
                    "proven"
                } else {
                    "forged"
                };
                format!("{word}: {results}")
            }
        };
        assert_eq!(told, expected);
    }
    node.close().await;
}

#[tokio::test]
async fn results_that_a_client_forged_in_our_name_are_removed() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    let forged = "Authentication-Results: mx.holdfast.example;\r\n\tspf=pass\r\n";
    let content = format!("Subject: hi\r\n{forged}\r\n{forged}");
    let reply = client.send(&["a@foo.example"], &content).await;
    let body = node.body(&node.envelope(&reply)).await;
    assert!(
        body.ends_with(&format!("0000\r\nSubject: hi\r\n\r\n{forged}")),
        "{body}"
    );
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thirty_refused_spams_make_no_notification_and_a_genuine_message_makes_one() {
    let node = TestNode::open().await;
    let dns = name_server(zone_of_a()).await;
    let sessions = Sessions::of(&node, &[dns]);
    let primary = FakePrimary::start();
    node.set_primary("foo.example", primary.port).await;
    node.set_policy("foo.example", sender_check(SenderCheck::Mark))
        .await;
    let spam = "From: ann@a.example\r\n\r\nspam\r\n";
    for _ in 0..30 {
        let reply = send(&sessions, "198.51.100.1", "ann@a.example", spam).await;
        assert!(reply.starts_with("250"), "{reply}");
    }
    let reply = send(&sessions, "192.0.2.7", "ann@a.example", spam).await;
    let genuine = node.envelope(&reply).id;
    let good = "From: ann@a.example\r\n\r\nhi\r\n";
    send(&sessions, "192.0.2.7", "ann@a.example", good).await;

    let stop = CancellationToken::new();
    let resolver = Arc::new(Resolver::new(&[dns], Memory::Kept).unwrap());
    let delivery = tokio::spawn(crate::delivery::run(
        crate::delivery::Options::default(),
        node.cluster.clone(),
        resolver,
        stop.clone(),
    ));
    let deadline = Instant::now() + Duration::from_secs(60);
    // The notification stays queued, because the DNS has no server for it.
    while query::reports(&node.cluster.view(), None, 100)
        .unwrap()
        .is_empty()
        || !node.queued("foo.example").is_empty()
    {
        assert!(
            Instant::now() < deadline,
            "{:?}",
            node.queued("foo.example")
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let view = node.cluster.view();
    let reports = query::reports(&view, None, 100).unwrap();
    assert_eq!(reports.len(), 1, "{reports:?}");
    assert_eq!(query::pending_dsns(&view, None, 100).unwrap(), []);
    let refused = query::refused(&view, &domain("foo.example"), 100).unwrap();
    assert_eq!(refused.len(), 30);
    assert!(
        refused
            .iter()
            .all(|row| row.message != genuine && row.retry_at.is_none())
    );
    let taken = primary.accepted();
    assert_eq!(taken.len(), 1);
    let results = "Authentication-Results: mx.holdfast.example;\r\n\tspf=pass smtp.mailfrom=a.example;\r\n\
        \tdkim=none;\r\n\tdmarc=pass header.from=a.example\r\nReceived: from mail.a.example ([192.0.2.7])\r\n";
    assert!(taken[0].starts_with(results), "{}", taken[0]);
    stop.cancel();
    delivery.await.unwrap();
    node.close().await;
}
