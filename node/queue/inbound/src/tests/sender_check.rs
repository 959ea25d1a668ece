//! Authenticated, unknown and forged senders.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdfast_fixtures::dns::{Zone, name_server};
use holdfast_ledger::SenderCheck;
use mail_auth::crypto::Ed25519Key;
use mail_auth::dkim::DkimSigner;
use mail_auth::headers::HeaderWriter;

use super::*;

/// Sends a message to a@foo.example, and returns the answer. The sender asks for the whole message in a bounce.
async fn send(sessions: &Sessions, client: &str, sender: &str, content: &str) -> String {
    let mut client = sessions.client(client).await;
    client
        .expect(&format!("MAIL FROM:<{sender}> RET=FULL"), "250")
        .await;
    client.expect_rcpt("a", "250").await;
    client.expect("DATA", "354").await;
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
fn zone_of_a() -> Zone {
    vec![
        ("a.example", "v=spf1 ip4:192.0.2.7 -all".to_owned()),
        ("_dmarc.a.example", "v=DMARC1; p=reject".to_owned()),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_rsa_signature_counts_if_its_key_is_long_enough_and_the_header_is_unchanged() {
    let node = TestNode::open().await;
    node.set_policy("foo.example", sender_check(SenderCheck::Mark))
        .await;
    for case in include_str!("rsa_signatures.txt").split("\n\n").skip(1) {
        let [title, record, field] = case.lines().collect::<Vec<_>>()[..] else {
            panic!("not three lines: {case}");
        };
        let (_, unchanged) = title.split_once(' ').unwrap();
        let zone = vec![("s._domainkey.a.example", record.to_owned())];
        // Keys come from the next name server too, if the first one fails.
        let broken = name_server(vec![("s._domainkey.a.example", "SERVFAIL".to_owned())]).await;
        let sessions = Sessions::on_node(&node, &[broken, name_server(zone).await]);
        for (from, expected) in [
            ("ann", unchanged),
            ("eve", &unchanged.replace("pass", "fail")),
        ] {
            let content = format!("{field}\r\nFrom: {from}@a.example\r\n\r\nhi\r\n");
            let reply = send(&sessions, "198.51.100.1", "ann@a.example", &content).await;
            let results = node.envelope(&reply).authentication.unwrap().results;
            assert!(results.contains(expected), "{title}, {from}: {results}");
        }
    }
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_sender_is_known_while_its_client_is_connected() {
    check_senders(Duration::MAX).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "only ops/soak runs it: it has a stopwatch"]
async fn no_check_of_a_sender_takes_long() {
    check_senders(Duration::from_secs(10)).await;
}

async fn check_senders(wait_max: Duration) {
    let node = TestNode::open().await;
    let secret = Ed25519Key::generate_pkcs8().unwrap();
    let key = Ed25519Key::from_pkcs8_der(&secret).unwrap();
    let mut zone = zone_of_a();
    let public = BASE64.encode(key.public_key());
    let record = format!("v=DKIM1; k=ed25519; p={public}");
    zone.push(("s._domainkey.a.example", record));
    let records = [
        ("small.example", "MX mx.small.example."),
        ("small.example", "A 192.0.2.80"),
        ("mx.small.example", "A 192.0.2.25"),
        ("lame.example", "MX mx.failing.example."),
        ("mx.failing.example", "SERVFAIL"),
        ("failing._domainkey.a.example", "SERVFAIL"),
    ];
    zone.extend(records.map(|(name, data)| (name, data.to_owned())));
    let sessions = Sessions::on_node(&node, &[name_server(zone).await]);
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
    let key_fails = signed.replacen("s=s;", "s=failing;", 1);
    let with_length = {
        let key = Ed25519Key::from_pkcs8_der(&secret).unwrap();
        let signer = DkimSigner::from_key(key).domain("a.example").selector("s");
        let signer = signer.headers(["From"]).body_length(true);
        let content = unsigned.replace("hi", "h i");
        signer.sign(content.as_bytes()).unwrap().to_header() + &content
    };
    // `l=` counts the canonical body, which is shorter here than the one that is sent.
    let with_length_and_blanks = with_length.replace("\nh i", "\nh     i");
    // These tags ask for further look-ups, which the node does not make.
    let with_third_party = {
        let key = Ed25519Key::from_pkcs8_der(&secret).unwrap();
        let signer = DkimSigner::from_key(key).domain("a.example").selector("s");
        let signer = signer.headers(["From"]).atps("a.example").reporting(true);
        signer.sign(unsigned.as_bytes()).unwrap().to_header() + &unsigned
    };
    let changed_with_reporting = format!("{with_third_party}a footer\r\n");
    let of_a_part = format!("{with_length}a footer\r\n");
    let beside_silent = signature
        .to_header()
        .replace("d=a.example", "d=silent.example")
        + &signed;
    let repaired = signed.replacen("one  line", "one\0line!", 1);
    let [two_fields, two_authors, final_dot, no_address] = [
        "From: joe@b.example\r\nFrom: ann@a.example",
        "From: ann@a.example, joe@b.example",
        "From: ann@a.example.",
        "From: \"ann@a.example\"",
    ]
    .map(|from| format!("{from}\r\n\r\nhi\r\n"));
    let foreign_signature = signature.to_header().replace("d=a.example", "d=b.example");
    let [ninth, twentieth] = [8, 19].map(|before| foreign_signature.repeat(before) + &signed);
    // These signatures are valid, and the first of each pair is just within a limit.
    let with_fields =
        |count: usize| "X-Pad: with some text to make it long\r\n".repeat(count - 3) + &signed;
    let many_fields = with_fields(1000);
    let too_many_fields = with_fields(1001);
    let with_names = |count: usize| {
        let names = (0..count).map(|number| format!("x-{number:05}"));
        let names: Vec<String> = names.chain(["From".to_owned()]).collect();
        let key = Ed25519Key::from_pkcs8_der(&secret).unwrap();
        let signer = DkimSigner::from_key(key).domain("a.example").selector("s");
        let signature = signer.headers(names).sign(plain.trim_end().as_bytes());
        signature.unwrap().to_header() + &plain
    };
    let many_names = with_names(255);
    let too_many_names = with_names(256);
    let unverified = "unknown: spf=fail smtp.mailfrom=a.example; dkim=policy; dmarc=permerror header.from=a.example";
    let long_from = format!("F rom: {}\r\n{unsigned}", "=?ab?q?x ".repeat(500));
    let other = "From: joe@b.example\r\n\r\nhi\r\n".to_owned();
    let silent = "From: joe@silent.example\r\n\r\nhi\r\n".to_owned();
    let own = "192.0.2.7";
    let foreign = "198.51.100.1";
    let ann = "ann@a.example";
    let mark = SenderCheck::Mark;
    let refuse = SenderCheck::Refuse;
    for (how, client, sender, content, expected) in [
        (
            mark,
            own,
            ann,
            &unsigned,
            "authenticated: spf=pass smtp.mailfrom=a.example; dkim=none; dmarc=pass header.from=a.example",
        ),
        (
            mark,
            foreign,
            ann,
            &unsigned,
            "forged: spf=fail smtp.mailfrom=a.example; dkim=none; dmarc=fail header.from=a.example",
        ),
        (
            refuse,
            foreign,
            ann,
            &unsigned,
            "550 5.7.1 the message does not come from a.example",
        ),
        // A forwarder: its address is not the sender's, and the signature is.
        (
            refuse,
            foreign,
            ann,
            &signed,
            "authenticated: spf=fail smtp.mailfrom=a.example; dkim=pass header.d=a.example; dmarc=pass header.from=a.example",
        ),
        (refuse, foreign, ann, &changed, "550 5.7.1 "),
        // The owner of b.example asks for nothing.
        (
            refuse,
            foreign,
            "joe@b.example",
            &other,
            "unknown: spf=none smtp.mailfrom=b.example; dkim=none; dmarc=none header.from=b.example",
        ),
        (
            refuse,
            foreign,
            "joe@silent.example",
            &silent,
            "dnsfailed: spf=temperror smtp.mailfrom=silent.example; dkim=none; dmarc=temperror header.from=silent.example",
        ),
        // A signature that was not verified proves nothing either way.
        (mark, foreign, ann, &key_fails, "dnsfailed"),
        (refuse, foreign, ann, &with_length, "authenticated"),
        (
            refuse,
            foreign,
            ann,
            &with_length_and_blanks,
            "authenticated",
        ),
        (refuse, foreign, ann, &with_third_party, "authenticated"),
        (mark, foreign, ann, &changed_with_reporting, "forged"),
        (refuse, foreign, ann, &of_a_part, "unknown"),
        (refuse, foreign, ann, &repaired, "451 4.7.5"),
        // A name whose DNS is silent spoils no other check.
        (refuse, foreign, ann, &beside_silent, "authenticated"),
        (
            refuse,
            foreign,
            "joe@silent.example",
            &unsigned,
            "550 5.7.1",
        ),
        // A reader would see a.example in each of these.
        (refuse, foreign, "joe@b.example", &two_fields, "550 5.7.1"),
        (refuse, foreign, "joe@b.example", &two_authors, "550 5.7.1"),
        (refuse, foreign, "joe@b.example", &final_dot, "550 5.7.1"),
        (refuse, foreign, "joe@b.example", &no_address, "550 5.7.1"),
        (mark, foreign, ann, &ninth, "unknown"),
        (mark, foreign, ann, &twentieth, "unknown"),
        (refuse, foreign, ann, &many_fields, "authenticated"),
        (refuse, foreign, ann, &many_names, "authenticated"),
        (mark, foreign, ann, &too_many_fields, unverified),
        (mark, foreign, ann, &too_many_names, unverified),
        (mark, foreign, ann, &changed, "forged"),
        // Such a signature neither bounces honest mail nor lets a forger in.
        (refuse, foreign, ann, &too_many_names, "451 4.7.5"),
        (refuse, foreign, ann, &ninth, "451 4.7.5"),
        (refuse, own, ann, &too_many_names, "authenticated"),
        (mark, own, ann, &long_from, "552 5.3.4 the From field"),
        // Domains without SPF: the client is the mail exchanger, the domain's address, or neither.
        (
            mark,
            "192.0.2.25",
            "joe@small.example",
            &other,
            "authenticated",
        ),
        (
            mark,
            "192.0.2.80",
            "joe@small.example",
            &other,
            "authenticated",
        ),
        (mark, foreign, "joe@small.example", &other, "unknown"),
        (mark, foreign, "joe@lame.example", &other, "dnsfailed"),
        // A proxy hides the client's address.
        (refuse, "10.0.0.1", ann, &unsigned, "unchecked"),
        (SenderCheck::Off, foreign, ann, &unsigned, "unchecked"),
    ] {
        node.set_policy("foo.example", sender_check(how)).await;
        let begin = Instant::now();
        let reply = send(&sessions, client, sender, content).await;
        assert!(begin.elapsed() < wait_max, "{expected}");
        if expected.starts_with(['4', '5']) {
            assert!(reply.starts_with(expected), "{reply}");
            continue;
        }
        let reported = match node.envelope(&reply).authentication {
            None => "unchecked".to_owned(),
            Some(it) => {
                let results = it.results.strip_prefix("mx.holdfast.example; ").unwrap();
                let word = format!("{:?}", it.proof).to_lowercase();
                format!("{word}: {results}")
            }
        };
        let (word, _) = reported.split_once(':').unwrap_or_default();
        assert!(
            reported == expected || word == expected,
            "{sender}: {reported} is not {expected}"
        );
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

#[tokio::test]
async fn no_forged_field_hides_behind_a_long_header() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    let forged = "Authentication-Results: mx.holdfast.example; spf=pass\r\n";
    let padding = |kib: usize| format!("X-Pad: {:1015}\r\n", "a").repeat(kib);
    let content = |kib| format!("{}{forged}\r\nhi\r\n", padding(kib));
    let reply = client.send(&["a@foo.example"], &content(255)).await;
    assert!(!node.body(&node.envelope(&reply)).await.contains(forged));
    for kib in [256, 400] {
        assert_eq!(
            client.send(&["a@foo.example"], &content(kib)).await,
            "552 5.3.4 the header of the message is longer than 256 KiB"
        );
    }
    assert_eq!(node.queued("foo.example").len(), 1);
    // Behind an empty header, it is all text.
    let text = format!("\r\n{}", padding(400));
    let reply = client.send(&["a@foo.example"], &text).await;
    assert!(node.body(&node.envelope(&reply)).await.ends_with(&text));
    node.close().await;
}
