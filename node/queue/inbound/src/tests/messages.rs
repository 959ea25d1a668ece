//! The content of messages, and when it is rejected.

use holdfast_mail::BodyType;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accepted_message_is_queued_byte_for_byte_after_the_received_line() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    let content = format!(
        "Subject: hi\r\n\r\n..dots\r\n{}",
        "a line\r\n".repeat(200_000)
    );
    for (number, recipients) in [&["a@foo.example"][..], &["a@foo.example", "b@FOO.example"]]
        .into_iter()
        .enumerate()
    {
        let reply = client.send(recipients, &content).await;
        let head = reply.split(' ').take(3).collect::<Vec<_>>().join(" ");
        let tail = reply.ends_with("queued on 1 of 1 nodes");
        assert!(head == "250 2.0.0 Ok:" && tail, "{reply}");
        let id = reply.split(' ').nth(3).unwrap().parse().unwrap();
        let queued = node.queued("foo.example");
        assert_eq!(queued.len(), number + 1);
        assert_eq!(queued[number].message, id);
        let envelope = query::envelope(&node.cluster.view(), id).unwrap().unwrap();
        assert_eq!(envelope.recipients.len(), recipients.len());
        assert_eq!(envelope.reverse_path.to_string(), "<joe@sender.example>");
        let body = node.body(&envelope).await;
        let (received, rest) = body.split_at(body.len() - content.len() + 1);
        assert_eq!(rest, content.replacen("..dots", ".dots", 1));
        assert!(
            received.starts_with(
                "Received: from c.example ([127.0.0.1])\r\n\tby mx.holdfast.example with ESMTP id "
            ),
            "{received}"
        );
        // RFC 5321 section 7.6: one recipient must not learn of another.
        assert_eq!(
            received.contains("for <a@foo.example>"),
            recipients.len() == 1,
            "{received}"
        );
    }
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn content_never_becomes_a_part_of_the_received_line() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    for (content, kept) in [
        (" folded\r\n", "\r\n folded\r\n"),
        (
            "From joe Thu Dec 17\r\nSubject: hi\r\n",
            "X-Mailbox-Line: From joe Thu Dec 17\r\nSubject: hi\r\n",
        ),
    ] {
        let reply = client.send(&["a@foo.example"], content).await;
        let body = node.body(&node.envelope(&reply)).await;
        assert!(body.ends_with(&format!("0000\r\n{kept}")), "{body}");
    }
    node.close().await;
}

/// Otherwise messages without end would use the space that is kept for the log, on every node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_rejected_if_the_disk_becomes_nearly_full_while_it_arrives() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    client.begin_data("a@b.example", &["a@foo.example"]).await;
    node.cluster.set_disk_free_min(u64::MAX);
    until(30, "the disk is low", || node.cluster.disk_low()).await;
    client.expect("x\r\n.", "452 4.3.1 ").await;
    assert_eq!(node.queued("foo.example").len(), 0);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_the_cluster_rejects_does_not_stay_on_the_disk() {
    let node = TestNode::open().await;
    let change = PolicyChange {
        quota_bytes: Some(1_000),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    let mut client = node.client().await;
    let content = "a line\r\n".repeat(200);
    let reply = client.send(&["a@foo.example"], &content).await;
    assert!(reply.starts_with("452 4.2.2 "), "{reply}");
    let has_bodies = || {
        let bodies = node.cluster.bodies().store().ids(None, 1);
        !bodies.unwrap().is_empty()
    };
    assert!(has_bodies());
    // On a disk that is nearly full, bodies are deleted within seconds.
    node.cluster.set_disk_free_min(u64::MAX);
    until(30, "the body is deleted", || !has_bodies()).await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_that_is_too_small_for_a_message_does_not_cost_another_customers_copy() {
    let node = TestNode::open().await;
    node.configure("bar.example").await;
    let change = PolicyChange {
        quota_bytes: Some(1_000),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    let mut client = node.client().await;
    let recipients = ["a@foo.example", "b@bar.example"];
    let reply = client.send(&recipients, &"a line\r\n".repeat(200)).await;
    assert!(reply.starts_with("250 "), "{reply}");
    assert_eq!(node.queued("bar.example").len(), 1);
    // Now RCPT sees that the domain is full.
    client.ask("MAIL FROM:<a@b.example>").await;
    client.expect_rcpt("a", "452 4.2.2 ").await;
    drop(client);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mail_is_rejected_at_mail_while_the_disk_is_nearly_full() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    node.cluster.set_disk_free_min(u64::MAX);
    let deadline = Instant::now() + Duration::from_secs(30);
    let full =
        "452 4.3.1 not enough disk space; please try again later or another of our mail exchangers";
    while client.ask("MAIL FROM:<a@b.example>").await != full {
        assert!(Instant::now() < deadline, "the disk is never looked at");
        client.expect("RSET", "250").await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    node.cluster.set_disk_free_min(0);
    while client.ask("MAIL FROM:<a@b.example>").await == full {
        assert!(Instant::now() < deadline, "room is never noticed");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    client.expect("RSET", "250").await;
    let reply = client.send(&["a@foo.example"], "x\r\n").await;
    assert!(reply.starts_with("250 "), "{reply}");
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_in_a_loop_is_rejected() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    let hop = "Received: from a by b.example; now\r\n";
    let ours = "Received: from a\r\n\tby mx.holdfast.example; now\r\n";
    for (header, refused) in [
        (hop.repeat(100), false),
        (hop.repeat(101), true),
        (ours.repeat(4), false),
        (ours.repeat(5), true),
        (format!("Subject: x\r\n\r\n{}", ours.repeat(5)), false),
    ] {
        let reply = client.send(&["a@foo.example"], &header).await;
        assert_eq!(reply.starts_with("554 5.4.6 "), refused, "{reply}");
        assert_eq!(reply.starts_with("250 "), !refused, "{reply}");
    }
    assert_eq!(node.queued("foo.example").len(), 3);
    node.close().await;
}

/// Otherwise a primary without 8BITMIME or SMTPUTF8 would not get messages that do not need them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extensions_that_a_message_does_not_need_are_not_recorded() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    let both = "BODY=8BITMIME SMTPUTF8";
    let plain = "Subject: x\r\n\r\nx";
    let in_header = "Subject: \u{fc}\r\n\r\nx";
    let in_content = "Subject: x\r\n\r\n\u{fc}";
    for (parameters, to, content, expected) in [
        (both, "a", plain, (BodyType::SevenBit, false)),
        (both, "a", in_header, (BodyType::EightBitMime, true)),
        // Only a header section needs SMTPUTF8, and an address.
        (both, "a", in_content, (BodyType::EightBitMime, false)),
        (both, "\u{fc}", plain, (BodyType::SevenBit, true)),
        ("BODY=8BITMIME", "a", plain, (BodyType::SevenBit, false)),
        (
            "BODY=8BITMIME",
            "a",
            in_content,
            (BodyType::EightBitMime, false),
        ),
        // What was not announced, is not added.
        ("", "a", in_content, (BodyType::SevenBit, false)),
    ] {
        let what = format!("{parameters} {to} {content}");
        let mail = format!("MAIL FROM:<joe@sender.example> {parameters}");
        assert_eq!(client.ask(mail.trim_end()).await, "250 2.1.0 Ok", "{what}");
        let orcpt = if parameters == both {
            " ORCPT=utf-8;\u{fc}@foo.example"
        } else {
            ""
        };
        let rcpt = format!("RCPT TO:<{to}@foo.example>{orcpt}");
        assert_eq!(client.ask(&rcpt).await, "250 2.1.5 Ok", "{what}");
        assert!(client.ask("DATA").await.starts_with("354"), "{what}");
        let reply = client.ask(&format!("{content}\r\n.")).await;
        assert!(reply.starts_with("250 "), "{what}: {reply}");
        let envelope = node.envelope(&reply);
        assert_eq!((envelope.body_type, envelope.smtputf8), expected, "{what}");
        assert_eq!(envelope.recipients[0].orcpt.is_some(), parameters == both);
    }
    node.close().await;
}
