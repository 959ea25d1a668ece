//! Filters, with an rspamd and a name server of the tests' own.

use holdfast_fixtures::dns::name_server_with;
use holdfast_fixtures::http;
use holdfast_ledger::{Filter, SenderCheck};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::pass_through::passing;
use super::*;

/// A client that `zen.example` has, and one that it does not have.
const LISTED: &str = "198.51.100.9";
const OTHER: &str = "198.51.100.1";

/// `zen.example` has one client. `world.example` has every address, as some lists do after their end. The domain of
/// `parked.example` was sold. `silent.example` does not answer.
async fn blocklists() -> SocketAddr {
    name_server_with(|name| match name {
        "9.100.51.198.zen.example" => vec!["A 127.0.0.4".to_owned()],
        _ if name.ends_with(".world.example") => vec!["A 127.0.0.2".to_owned()],
        _ if name.ends_with(".parked.example") => vec!["A 192.0.2.80".to_owned()],
        _ => Vec::new(),
    })
    .await
}

/// An rspamd that finds the action in the message. Returns its address, and the last question.
pub(super) async fn rspamd() -> (String, Arc<Mutex<String>>) {
    let listener = any_port();
    let address = listener.address().unwrap().to_string();
    let last = Arc::new(Mutex::new(String::new()));
    let keeps = last.clone();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await;
            let asked = question(stream).await;
            *keeps.lock() = asked;
        }
    });
    (address, last)
}

/// Reads and answers one question.
async fn question(stream: TcpConnection) -> String {
    let mut stream = BufReader::new(stream);
    let mut asked = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.trim().parse().unwrap();
        }
        asked.push_str(&line);
        if line.trim().is_empty() {
            break;
        }
    }
    let mut content = vec![0; length];
    stream.read_exact(&mut content).await.unwrap();
    let content = String::from_utf8(content).unwrap();
    let actions = ["reject", "add header", "greylist"];
    let action = actions.into_iter().find(|word| content.contains(*word));
    let judged = match action {
        Some(action) => {
            format!(r#"{{"action":"{action}","score":7.5,"symbols":{{"BAD":{{"score":7.5}}}}}}"#)
        }
        None => r#"{"action":"no action","score":0.5}"#.to_owned(),
    };
    let reply = http::answer("200 OK\r\nConnection: close", &judged);
    stream.write_all(reply.as_bytes()).await.unwrap();
    asked + &content
}

async fn set(node: &TestNode, filter: Filter) {
    let change = PolicyChange {
        filter: Some(filter.into()),
        sender_check: Some(SenderCheck::Off.into()),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
}

/// The answer to a message, or the first refusal on the way.
async fn send(sessions: &Sessions, client: &str, content: &str) -> String {
    let mut client = sessions.client(client).await;
    let lines = [
        "MAIL FROM:<joe@sender.example>",
        "RCPT TO:<a@foo.example>",
        "DATA",
    ];
    for line in lines {
        let reply = client.ask(line).await;
        if reply.starts_with(['4', '5']) {
            return reply;
        }
    }
    client.ask(&format!("{content}.")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doubtful_mail_is_marked_or_refused_while_the_primary_is_down() {
    let node = TestNode::open().await;
    let (address, last) = rspamd().await;
    let zones = ["zen.example", "world.example", "parked.example"];
    node.set(|options| {
        options.filters = Arc::new(Filters::new(&holdfast_config::Filters {
            rspamd: Some(address),
            blocklists: zones.map(str::to_owned).to_vec(),
            ..holdfast_config::Filters::default()
        }));
    });
    let sessions = Sessions::on_node(&node, &[blocklists().await]);
    node.observe(Some("refused")).await;
    let off = Filter::Off;
    let mark = Filter::Mark;
    let refuse = Filter::Refuse;
    let listed =
        "554 5.7.1 the blocklist zen.example has 198.51.100.9, and foo.example refuses such mail";
    let spam = "554 5.7.1 the message looks like spam, and foo.example refuses such mail";
    for (filter, client, word, expected) in [
        (off, LISTED, "reject", "unfiltered"),
        (mark, OTHER, "hello", "No, score=0.50"),
        (mark, OTHER, "reject", "Yes, score=7.50 tests=BAD"),
        (mark, LISTED, "hello", "Yes, score=0.50 tests=zen.example"),
        (
            mark,
            LISTED,
            "add header",
            "Yes, score=7.50 tests=zen.example,BAD",
        ),
        (refuse, OTHER, "hello", "No, score=0.50"),
        (refuse, OTHER, "reject", spam),
        (refuse, OTHER, "add header", "Yes, score=7.50 tests=BAD"),
        // Its sender may be honest, and would not try again for long.
        (refuse, OTHER, "greylist", "No, score=7.50 tests=BAD"),
        (refuse, LISTED, "hello", listed),
    ] {
        set(&node, filter).await;
        let forged = "X-Spam-Status: No\r\n";
        let content = format!("Subject: hi\r\n{forged}\r\n{filter:?} {client} {word}\r\n");
        let reply = send(&sessions, client, &content).await;
        if expected.starts_with("554") {
            assert_eq!(reply, expected);
            continue;
        }
        assert!(reply.starts_with("250"), "{word}: {reply}");
        let envelope = node.envelope(&reply);
        let status = envelope.authentication.as_ref();
        let status = status.and_then(|it| it.spam_status.clone());
        assert_eq!(status.as_deref().unwrap_or("unfiltered"), expected);
        assert!(
            envelope.proof() == holdfast_mail::Proof::Authenticated,
            "a filter does not judge senders"
        );
        let body = node.body(&envelope).await;
        assert_eq!(body.contains(forged), filter == off, "{body}");
    }
    let asked = last.lock().clone();
    for part in [
        "POST /checkv2 HTTP/1.1\r\n",
        "from: <joe@sender.example>\r\n",
        "rcpt: <a@foo.example>\r\n",
        "ip: 198.51.100.1\r\n",
        "helo: mail.a.example\r\n",
        "\r\n\r\nSubject: hi\r\nX-Spam-Status: No\r\n\r\nRefuse 198.51.100.1 greylist\r\n",
    ] {
        assert!(asked.contains(part), "{part}: {asked}");
    }
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn padding_does_not_get_spam_past_rspamd_unmarked() {
    let node = TestNode::open().await;
    let (address, _) = rspamd().await;
    node.set(|options| {
        options.filters = Arc::new(Filters::new(&holdfast_config::Filters {
            rspamd: Some(address),
            ..holdfast_config::Filters::default()
        }));
    });
    let sessions = Sessions::on_node(&node, &[blocklists().await]);
    node.observe(Some("refused")).await;
    set(&node, Filter::Refuse).await;
    let content = format!("Subject: reject\r\n\r\n{}", "padding\r\n".repeat(100_000));
    let reply = send(&sessions, OTHER, &content).await;
    let status = node.envelope(&reply).authentication.unwrap().spam_status;
    assert_eq!(status.unwrap(), "Yes, score=7.50 tests=BAD");
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filters_that_do_not_answer_neither_refuse_nor_delay_mail() {
    send_past_silent_filters().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "only ops/soak runs it: it has a stopwatch"]
async fn filters_that_do_not_answer_cost_a_sender_seconds() {
    assert!(send_past_silent_filters().await < Duration::from_secs(10));
}

/// Returns how long the sender has waited.
async fn send_past_silent_filters() -> Duration {
    let node = TestNode::open().await;
    node.set(|options| {
        options.filters = Arc::new(Filters::new(&holdfast_config::Filters {
            // Nothing listens there.
            rspamd: Some("127.0.0.1:1".to_owned()),
            blocklists: vec!["silent.example".to_owned()],
            ..holdfast_config::Filters::default()
        }));
    });
    let sessions = Sessions::on_node(&node, &[blocklists().await]);
    node.observe(Some("refused")).await;
    set(&node, Filter::Refuse).await;
    let begin = Instant::now();
    let reply = send(&sessions, LISTED, "Subject: hi\r\n\r\nhi\r\n").await;
    let waited = begin.elapsed();
    assert!(reply.starts_with("250"), "{reply}");
    assert_eq!(node.envelope(&reply).authentication, None);
    node.close().await;
    waited
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_filter_is_asked_about_mail_that_is_passed_through() {
    let (node, primary) = passing().await;
    let (address, last) = rspamd().await;
    node.set(|options| {
        options.filters = Arc::new(Filters::new(&holdfast_config::Filters {
            rspamd: Some(address),
            blocklists: vec!["zen.example".to_owned()],
            ..holdfast_config::Filters::default()
        }));
    });
    let sessions = Sessions::on_node(&node, &[blocklists().await]);
    set(&node, Filter::Refuse).await;
    let reply = send(&sessions, LISTED, "Subject: hi\r\n\r\nreject\r\n").await;
    assert_eq!(reply, "250 2.0.0 Ok: queued as 4F");
    assert_eq!(primary.accepted().len(), 1);
    assert_eq!(*last.lock(), "");
    node.close().await;
}
