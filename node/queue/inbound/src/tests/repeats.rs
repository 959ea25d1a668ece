//! Senders that bring an equal message again.

use super::pass_through::passing;
use super::*;

const TO: &[&str] = &["joe@foo.example"];

fn message(word: &str) -> String {
    format!("Message-ID: <1@sender.example>\r\n\r\n{word}\r\n")
}

/// Sends a message, and hangs up after its final dot. Returns when the session has ended.
async fn hang_up(node: &TestNode, content: &str) {
    let mut client = node.client().await;
    client.send_without_waiting(TO, content).await;
    drop(client);
    until(30, "the end of the session", || {
        node.cluster.status().served == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_queued_once_however_often_its_sender_misses_the_answer() {
    let node = TestNode::open().await;
    for _ in 0..3 {
        hang_up(&node, &message("once")).await;
    }
    let mut client = node.client().await;
    let reply = client.send(TO, &message("once")).await;
    let queued = node.queued("foo.example");
    assert_eq!(queued.len(), 1);
    assert_eq!(node.envelope(&reply).id, queued[0].message);
    // Its sender got the last answer, so this is another message.
    client.send(TO, &message("once")).await;
    assert_eq!(node.queued("foo.example").len(), 2);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_messages_without_a_message_id_are_different_messages() {
    let node = TestNode::open().await;
    let alarm = "Subject: water in the cellar\r\n\r\nMessage-ID: <in@the.body>\r\n";
    for _ in 0..4 {
        hang_up(&node, alarm).await;
    }
    node.client().await.send(TO, alarm).await;
    assert_eq!(node.queued("foo.example").len(), 5);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_messages_of_senders_that_all_wait_for_their_answers_are_all_queued() {
    let node = TestNode::open().await;
    let sessions = Sessions::on_node(&node, &[]);
    let senders = (0..20).map(|_| async {
        let mut client = sessions.client("127.0.0.1").await;
        for _ in 0..3 {
            client.send(TO, &message("many")).await;
        }
    });
    join_all(senders).await;
    assert_eq!(node.queued("foo.example").len(), 60);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queued_message_that_its_sender_repeats_does_not_go_to_the_primary_too() {
    let (node, primary) = passing().await;
    // Nothing is known of the new primary, so the message is queued.
    node.set_primary("foo.example", 1).await;
    hang_up(&node, &message("hello")).await;

    node.set_primary("foo.example", primary.port).await;
    node.observe(None).await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut client = sessions.client("127.0.0.1").await;
    let again = client.send(TO, &message("hello")).await;
    let queued = node.queued("foo.example");
    assert_eq!(queued.len(), 1);
    assert_eq!(node.envelope(&again).id, queued[0].message);
    assert_eq!(primary.accepted(), [""; 0]);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_that_leaves_while_the_primary_thinks_and_tries_again_is_delivered_once() {
    let (node, primary) = passing().await;
    let sessions = Sessions::on_node(&node, &[]);
    let mut impatient = sessions.client("127.0.0.1").await;
    impatient.send_without_waiting(TO, &message("think")).await;
    until(30, "the message", || primary.accepted().len() == 1).await;
    drop(impatient);

    let mut client = sessions.client("127.0.0.1").await;
    let reply = client.send(TO, &message("think")).await;
    assert!(
        reply.starts_with("250 ") && reply.ends_with("was delivered already"),
        "{reply}"
    );
    assert_eq!(primary.accepted().len(), 1);
    // The sender got that answer, so this is another message.
    let reply = client.send(TO, &message("think")).await;
    assert_eq!(reply, "250 2.0.0 Ok: queued as 4F");
    assert_eq!(primary.accepted().len(), 2);
    assert_eq!(node.queued("foo.example"), []);
    node.close().await;
}
