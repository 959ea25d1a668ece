//! Sessions that are passed through to the primary.

use holdfast_fixtures::dns::name_server;
use holdfast_fixtures::primary::{FakePrimary, SLOW_ANSWER};
use holdfast_ledger::{ClientInfo, Route};

use super::*;

const ANN: &[&str] = &["ann@foo.example"];
const BOB: &[&str] = &["bob@foo.example"];
const EVE: &[&str] = &["eve@foo.example"];

/// A node that passes the mail of foo.example through to a primary that is up.
pub(super) async fn passing() -> (TestNode, FakePrimary) {
    let node = TestNode::open().await;
    let primary = FakePrimary::start();
    node.set_primary("foo.example", primary.port).await;
    let change = PolicyChange {
        pass: Some(true),
        probation_ms: Some(0),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    node.observe(None).await;
    (node, primary)
}

fn content(word: &str) -> String {
    format!("Subject: hi\r\n\r\n{word}\r\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sender_gets_the_primarys_own_answer_and_nothing_is_queued() {
    let (node, primary) = passing().await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    for (word, expected) in [
        ("hello", "250 2.0.0 Ok: queued as 4F"),
        ("spam", "554 5.7.1 Spam message rejected"),
        ("later", "451 4.7.1 Greylisted, please try again"),
        ("hello again", "250 2.0.0 Ok: queued as 4F"),
    ] {
        let recipients = ["ann@foo.example", "joe@foo.example"];
        let reply = client.send(&recipients, &content(word)).await;
        assert_eq!(reply, expected);
    }
    assert_eq!(node.queued("foo.example"), []);
    let accepted = primary.accepted();
    assert_eq!(accepted.len(), 2);
    assert!(accepted[0].starts_with("Received: from mail.a.example"));
    assert!(accepted[0].ends_with(&content("hello")));
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_recipient_that_the_primary_refuses_does_not_spoil_the_others() {
    let (node, primary) = passing().await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    client.ask("MAIL FROM:<joe@sender.example>").await;
    let refused = client.ask("RCPT TO:<unknown@foo.example>").await;
    assert_eq!(refused, "550 5.1.1 <unknown>: User unknown");
    let accepted = client.ask("RCPT TO:<ann@foo.example>").await;
    assert_eq!(accepted, "250 2.1.5 Ok");
    client.expect("DATA", "354").await;
    let reply = client.ask("hello\r\n.").await;
    assert_eq!(reply, "250 2.0.0 Ok: queued as 4F");
    assert_eq!(primary.accepted().len(), 1);
    assert_eq!(node.queued("foo.example"), []);
    node.close().await;
}

/// Otherwise a sender that keeps its connection for the next message would keep one of the primary's connections too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_session_with_the_primary_ends_with_the_transaction() {
    let (node, _primary) = passing().await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    client.ask("MAIL FROM:<joe@sender.example>").await;
    let reply = client.ask("RCPT TO:<ann@foo.example>").await;
    assert_eq!(reply, "250 2.1.5 Ok");
    let is_open = || {
        let limits = &sessions.shared.pass_limits;
        limits.enter(&domain("foo.example"), 1).is_none()
    };
    assert!(is_open());
    assert_eq!(client.ask("RSET").await, "250 2.0.0 Ok");
    until(10, "the session ends", || !is_open()).await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_is_told_the_client_refuses_it_itself() {
    let (node, _primary) = passing().await;
    let route = Route {
        client_info: ClientInfo::Xclient,
        ..Route::default()
    };
    let domain = domain("foo.example");
    node.propose(Command::SetRoute { domain, route }).await;
    node.observe(None).await;
    let sessions = Sessions::on_node(&node, &[name_server(Vec::new()).await]);
    let blocked = "554 5.7.1 Client host [198.51.100.7] blocked using zen.example";
    for (client, expected) in [("192.0.2.7", "250 2.1.5 Ok"), ("198.51.100.7", blocked)] {
        let mut client = sessions.client(client).await;
        client.ask("MAIL FROM:<joe@sender.example>").await;
        let reply = client.ask("RCPT TO:<ann@foo.example>").await;
        assert_eq!(reply, expected);
    }
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_queued_once_if_the_primary_gives_no_answer_for_its_sender() {
    let (node, primary) = passing().await;
    for (number, (recipient, word, primary_may_have_it)) in [
        ("bob@foo.example", "blocklist", false),
        // The connection breaks at DATA.
        ("leave@foo.example", "hello", false),
        // It breaks after the end of the content.
        ("ann@foo.example", "leave", true),
        ("ann@foo.example", "hang", true),
    ]
    .into_iter()
    .enumerate()
    {
        // New limits for each message, because mail is queued at once after a failure.
        let mut limits = PassLimits::default();
        limits.delivery_time_max = Duration::from_secs(2);
        let sessions = Sessions::with_limits(&node, &[], limits);
        let mut client = sessions.client("127.0.0.1").await;
        let reply = client.send(&[recipient], &content(word)).await;
        assert!(reply.starts_with("250 2.0.0 Ok: "), "{word}: {reply}");
        let queued = node.queued("foo.example");
        assert_eq!(queued.len(), number + 1, "{word}");
        let last = queued.last().unwrap();
        let waits = last.doubts == 1 && last.retry_at.is_some();
        assert_eq!(waits, primary_may_have_it, "{word}: {last:?}");
        let body = node.body(&node.envelope(&reply)).await;
        assert!(body.ends_with(&content(word)), "{body}");
    }
    assert_eq!(primary.accepted(), [""; 0]);
    node.close().await;
}

/// Otherwise one sender could have the mail of all others queued.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_sender_or_one_that_guesses_names_changes_nothing_for_the_others() {
    let (node, primary) = passing().await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    // The primary has ended the session before the content was complete.
    client.send(&["idle@foo.example"], &content("slow")).await;
    assert_eq!(node.queued("foo.example").len(), 1);
    assert_eq!(primary.accepted(), [""; 0]);
    client.ask("MAIL FROM:<joe@sender.example>").await;
    for number in 0..30 {
        let command = format!("RCPT TO:<unknown{number}@foo.example>");
        let reply = client.ask(&command).await;
        assert_eq!(reply, "550 5.1.1 <unknown>: User unknown", "{number}");
    }
    client.ask("RSET").await;
    let reply = client.send(ANN, &content("next")).await;
    assert_eq!(reply, "250 2.0.0 Ok: queued as 4F");
    assert_eq!(node.queued("foo.example").len(), 1);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_or_a_new_primary_applies_to_a_message_that_is_arriving() {
    for is_paused in [true, false] {
        let (node, primary) = passing().await;
        let sessions = Sessions::on_node(&node, &[]);
        let mut client = sessions.client("127.0.0.1").await;
        client.begin_data("joe@sender.example", ANN).await;
        if is_paused {
            let until = node.cluster.time().plus(Duration::from_secs(3600));
            let domain = domain("foo.example");
            node.propose(Command::PauseDelivery { domain, until }).await;
        } else {
            node.set_primary("foo.example", 9).await;
        }
        client.expect("hello\r\n.", "250 2.0.0 Ok: ").await;
        assert_eq!(node.queued("foo.example").len(), 1);
        assert_eq!(primary.accepted(), [""; 0]);
        node.close().await;
    }
}

/// The primary may need longer than a node that stops. Then the sender would repeat a message that has arrived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_queues_the_message() {
    let (node, primary) = passing().await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    client.begin_data("joe@sender.example", ANN).await;
    sessions.stop.send_replace(true);
    client.expect("hello\r\n.", "250 2.0.0 Ok: ").await;
    assert_eq!(node.queued("foo.example").len(), 1);
    assert_eq!(primary.accepted(), [""; 0]);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_queue_does_not_keep_mail_from_a_primary_that_is_up() {
    let (node, primary) = passing().await;
    fill_the_quota(&node).await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    client.ask("MAIL FROM:<>").await;
    client.expect_rcpt("ann", "452 4.2.2 ").await;
    client.ask("RSET").await;
    let reply = client.send(ANN, &content("next")).await;
    assert_eq!(reply, "250 2.0.0 Ok: queued as 4F");
    assert_eq!(primary.accepted().len(), 1);
    node.close().await;
}

/// The sender would wait for the replies to all recipients together, and leave before they come.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_queued_if_the_primary_is_slow_to_answer_about_its_recipients() {
    let (node, primary) = passing().await;
    let mut limits = PassLimits::default();
    limits.ask_time_max = SLOW_ANSWER * 5;
    let sessions = Sessions::with_limits(&node, &[], limits);
    let mut client = sessions.client("127.0.0.1").await;
    let recipients: Vec<String> = (0..10).map(|n| format!("slow{n}@foo.example")).collect();
    let recipients: Vec<&str> = recipients.iter().map(String::as_str).collect();
    client.send(&recipients, &content("hello")).await;
    assert_eq!(node.queued("foo.example").len(), 1);
    assert_eq!(primary.accepted(), [""; 0]);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_has_reached_a_mailbox_is_queued_beyond_the_quota() {
    let (node, primary) = passing().await;
    fill_the_quota(&node).await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    let recipients = ["ann@foo.example", "alone@foo.example"];
    let reply = client.send(&recipients, &content("hello")).await;
    assert!(reply.starts_with("250 "), "{reply}");
    assert_eq!(primary.accepted().len(), 1);
    let rest = node.envelope(&reply).recipients;
    let rest: Vec<&str> = rest.iter().map(|to| to.address.as_str()).collect();
    assert_eq!(rest, ["alone@foo.example"]);

    // The primary has nothing of this one. Its next attempt may be passed through, so the refusal is temporary.
    let reply = client.send(BOB, &content("blocklist")).await;
    assert!(reply.starts_with("452 4.2.2 "), "{reply}");

    // The primary may have this one.
    let reply = client.send(BOB, &content("leave")).await;
    assert!(reply.starts_with("250 "), "{reply}");
    assert_eq!(node.queued("foo.example").len(), 3);
    node.close().await;
}

/// Queues a notification, which is never passed through, under a quota of one message.
async fn fill_the_quota(node: &TestNode) {
    let change = PolicyChange {
        quota_messages: Some(1),
        full_for_good: Some(true),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    let mut client = node.client().await;
    client.begin_data("", ANN).await;
    client.expect("hello\r\n.", "250 ").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_does_not_overtake_queued_mail_of_its_sender_for_the_same_mailbox() {
    let (node, primary) = passing().await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    let passed = "250 2.0.0 Ok: queued as 4F";
    client.send(ANN, &content("blocklist")).await;
    let second = client
        .send(&["bob@foo.example", "Ann@foo.example"], &content("second"))
        .await;
    assert_eq!(node.envelope(&second).recipients.len(), 2);
    assert_eq!(primary.accepted(), [""; 0]);

    assert_eq!(client.send(EVE, &content("other mailbox")).await, passed);
    client.begin_data("max@sender.example", ANN).await;
    assert_eq!(client.ask("other sender\r\n.").await, passed);

    // A message that the primary did not answer waits for half an hour, and delays no other.
    client.send(EVE, &content("leave")).await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    assert_eq!(client.send(EVE, &content("next")).await, passed);
    assert_eq!(node.queued("foo.example").len(), 3);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_several_domains_and_notifications_are_queued() {
    let (node, primary) = passing().await;
    node.configure("bar.example").await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    for recipients in [
        ["ann@foo.example", "ann@bar.example"],
        ["ann@bar.example", "ann@foo.example"],
    ] {
        let reply = client.send(&recipients, &content(recipients[0])).await;
        assert!(reply.starts_with("250 2.0.0 Ok: "), "{reply}");
    }
    client.begin_data("", ANN).await;
    client.expect("spam\r\n.", "250 2.0.0 Ok: ").await;
    assert_eq!(node.queued("foo.example").len(), 3);
    assert_eq!(node.queued("bar.example").len(), 2);
    assert_eq!(primary.accepted(), [""; 0]);
    node.close().await;
}
