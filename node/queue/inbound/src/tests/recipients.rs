//! Who gets mail here.

use holdfast_fixtures::primary::{self, Heard, Session};
use holdfast_mail::MessageId;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_address_makes_this_server_relay_mail() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    client.ask("MAIL FROM:<joe@sender.example>").await;
    for recipient in [
        "<a@elsewhere.example>",
        "<@foo.example:a@elsewhere.example>",
        "<@mx.holdfast.example,@foo.example:a@elsewhere.example>",
        "<a@[127.0.0.1]>",
        "<a@[IPv6:::1]>",
        "<a@sub.foo.example>",
        "<a@foo.example.elsewhere.example>",
        "<a@mx.holdfast.example>",
    ] {
        let reply = client.ask(&format!("RCPT TO:{recipient}")).await;
        assert!(reply.starts_with("454 4.7.1 "), "{recipient}: {reply}");
    }
    // The primary may trust this server, and would relay such mail.
    for recipient in [
        "a%elsewhere.example",
        "a%elsewhere.example%mail",
        "elsewhere.example!a",
        "elsewhere.example!b!a",
        "a%[192.0.2.1]",
        "\"a@elsewhere.example\"",
    ] {
        client.expect_rcpt(recipient, "451 4.7.1 ").await;
    }
    assert_eq!(client.ask("DATA").await, "554 5.5.1 no valid recipients");
    assert_eq!(node.queued("foo.example").len(), 0);
    // These name no other host.
    for recipient in [
        "a%b",
        "b!a",
        "a!",
        "100%",
        "first.last%b",
        "\"a@b\"",
        "a=b.example",
    ] {
        let reply = client
            .ask(&format!("RCPT TO:<{recipient}@foo.example>"))
            .await;
        assert_eq!(reply, "250 2.1.5 Ok", "{recipient}");
    }
    drop(client);
    node.close().await;
}

/// Such a cluster may be created by mistake, because the disk of a member is not mounted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_domains_rejects_no_mail_for_good() {
    let node = TestNode::open().await;
    let domain = domain("foo.example");
    node.propose(Command::RemoveDomain { domain }).await;
    let mut client = node.client().await;
    client.ask("MAIL FROM:<joe@sender.example>").await;
    client
        .expect("RCPT TO:<a@customer.example>", "454 4.")
        .await;
    drop(client);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_recipient_is_not_rejected_while_the_list_is_imported() {
    let node = TestNode::open().await;
    let domain = || domain("foo.example");
    let names = |name: &str| vec![name.to_owned()];
    let change = PolicyChange {
        listed_only: Some(true),
        defer_unlisted: Some(false),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    let list = Command::SetRecipients {
        domain: domain(),
        add: names("old"),
        remove: vec![],
        clear: false,
    };
    node.propose(list).await;
    let mut client = node.client().await;
    client.ask("MAIL FROM:<joe@sender.example>").await;
    let mut codes = async || {
        let old = client.ask("RCPT TO:<old@foo.example>").await;
        let new = client.ask("RCPT TO:<new@foo.example>").await;
        [old, new].map(|reply| reply[..3].to_owned())
    };
    assert_eq!(codes().await, ["250", "550"]);
    let import = MessageId::new(now(), 1);
    let piece = Command::StageRecipients {
        domain: domain(),
        import,
        piece: 0,
        add: names("new"),
        remove: vec![],
    };
    node.propose(piece).await;
    assert_eq!(codes().await, ["250", "451"]);
    let all = Command::ImportRecipients {
        domain: domain(),
        import,
        clear: true,
        added: 1,
        removed: 0,
    };
    node.propose(all).await;
    assert_eq!(codes().await, ["550", "250"]);
    drop(client);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postmaster_without_a_domain_is_the_operators_mailbox_once_it_is_set() {
    let node = TestNode::open().await;
    let mut early = node.client().await;
    node.set(|options| options.postmaster = Address::parse("ops@foo.example", false).ok());
    let mut client = node.client().await;
    for recipient in ["postmaster", "PostMaster", "postmaster@mx.holdfast.example"] {
        let reply = client.send(&[recipient], "x\r\n").await;
        assert!(reply.starts_with("250 "), "{recipient}: {reply}");
    }
    let queued = node.queued("foo.example");
    assert_eq!(queued.len(), 3);
    for row in queued {
        let envelope = query::envelope(&node.cluster.view(), row.message).unwrap();
        let recipients = envelope.unwrap().recipients;
        assert_eq!(recipients[0].address.as_str(), "ops@foo.example");
    }
    // A session keeps the settings with which it began. Without a mailbox, such mail is deferred.
    early.ask("MAIL FROM:<>").await;
    early.expect("RCPT TO:<postmaster>", "450 4.2.1").await;
    node.configure("holdfast.example").await;
    let reply = early.ask("RCPT TO:<postmaster>").await;
    assert_eq!(reply, "250 2.1.5 Ok", "the domain that this host is in");
    drop((early, client));
    node.close().await;
}

/// Long local parts, as VERP and SRS make them, and dots that RFC 5321 does not allow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn common_addresses_that_break_the_standard_are_accepted() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    let long = format!("bounce+{}@sender.example", "a".repeat(64));
    let mut ask = async |command: String| client.ask(&command).await;
    assert_eq!(ask(format!("MAIL FROM:<{long}>")).await, "250 2.1.0 Ok");
    let rcpt = ask("RCPT TO:<a..b@foo.example>".to_owned()).await;
    assert_eq!(rcpt, "250 2.1.5 Ok");
    assert!(ask("DATA".to_owned()).await.starts_with("354"));
    let reply = ask("x\r\n.".to_owned()).await;
    assert!(reply.starts_with("250 "), "{reply}");
    let envelope = node.envelope(&reply);
    assert_eq!(envelope.reverse_path.as_str(), long);
    assert_eq!(envelope.recipients[0].address.as_str(), "a..b@foo.example");
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_domain_gets_the_mail_for_all_forms_of_its_name() {
    let node = TestNode::open().await;
    node.set_primary("grün.test", 1).await;
    let own = domain("grün.test");
    let mut client = node.client().await;
    for to in ["a@grün.test", "b@xn--grn-ioa.test", "c@GRÜN。test."] {
        let mail = client.ask("MAIL FROM:<joe@sender.example> SMTPUTF8").await;
        assert_eq!(mail, "250 2.1.0 Ok");
        let rcpt = client.ask(&format!("RCPT TO:<{to}>")).await;
        assert_eq!(rcpt, "250 2.1.5 Ok", "{to}");
        client.expect("DATA", "354").await;
        let reply = client.ask("x\r\n.").await;
        assert!(reply.starts_with("250 "), "{reply}");
        let envelope = node.envelope(&reply);
        assert!(!envelope.smtputf8, "only a local part needs it");
        assert_eq!(envelope.recipients[0].address.domain(), Some(&own));
    }
    assert_eq!(node.queued("grün.test").len(), 3);
    node.close().await;
}

/// A primary that answers RCPT as in the table, and 550 for other names. Returns its port and the number of questions.
async fn scripted_primary(
    answers: &'static [(&'static str, &'static str)],
) -> (u16, Arc<AtomicUsize>) {
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    let port = primary::listen(move |stream| {
        let count = count.clone();
        async move {
            let mut session = Session::greet(stream).await?;
            loop {
                let heard = session.hear().await?;
                let answer = match &heard {
                    _ if heard.is("EHLO") => "250-primary.example\r\n250 SMTPUTF8",
                    Heard::Command(line) if heard.is("RCPT") => {
                        count.fetch_add(1, Ordering::Relaxed);
                        let found = answers.iter().find(|(name, _)| line.contains(name));
                        found.map_or("550 5.1.1 no such user", |(_, answer)| answer)
                    }
                    _ => "250 ok",
                };
                session.say(answer).await?;
            }
        }
    });
    (port, asked)
}

#[tokio::test]
async fn a_primary_is_asked_once_about_a_recipient_and_known_ones_are_taken_when_it_is_down() {
    let node = TestNode::open().await;
    let (port, asked) =
        scripted_primary(&[("<joe@", "250 ok"), ("<grey@", "450 4.2.0 later")]).await;
    node.set_primary("foo.example", port).await;
    let verify = |yes_ms: u64| PolicyChange {
        verify: Some(true),
        yes_ms: Some(yes_ms),
        defer_unlisted: Some(false),
        probation_ms: Some(0),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", verify(24 * 3_600_000)).await;
    let mut client = node.client().await;
    client.expect("MAIL FROM:<a@b.example>", "250").await;
    for (name, answer) in [
        ("joe", "250"),
        ("JOE", "250"),
        ("ann", "550 5.1.1"),
        ("ann", "550 5.1.1"),
        ("grey", "451 4.4.1"),
        ("postmaster", "250"),
    ] {
        client.expect_rcpt(name, answer).await;
    }
    // Joe, an invented name, Ann, and the name that got a temporary answer.
    assert_eq!(asked.load(Ordering::Relaxed), 4);
    let known =
        query::cached_answers(&node.cluster.view(), &domain("foo.example"), None, 10).unwrap();
    let known: Vec<_> = known.iter().map(|(n, k)| (n.as_str(), k.takes)).collect();
    assert_eq!(known, [("ann", false), ("joe", true)]);

    // The primary is down, and its answers have become too old.
    node.set_primary("foo.example", 1).await;
    node.set_policy("foo.example", verify(1)).await;
    for (name, answer) in [("joe", "250"), ("ann", "451 4.4.1")] {
        client.expect_rcpt(name, answer).await;
    }
    drop(client);
    node.close().await;
}

/// Otherwise a client could have a recipient's mail refused everywhere, by an unusual spelling of the name.
#[tokio::test]
async fn what_a_primary_says_of_one_spelling_is_no_word_about_another() {
    let node = TestNode::open().await;
    let (port, _) = scripted_primary(&[("<karl@", "250 ok")]).await;
    node.set_primary("foo.example", port).await;
    let change = PolicyChange {
        probation_ms: Some(0),
        verify: Some(true),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    let mut client = node.client().await;
    client
        .expect("MAIL FROM:<a@b.example> SMTPUTF8", "250")
        .await;
    // With KELVIN SIGN, which is a `k` in lower case.
    for (name, answer) in [
        ("\u{212a}arl", "550 5.1.1"),
        ("KARL", "550 5.1.1"),
        ("karl", "250"),
    ] {
        client.expect_rcpt(name, answer).await;
    }
    let known =
        query::cached_answers(&node.cluster.view(), &domain("foo.example"), None, 10).unwrap();
    let known: Vec<_> = known.iter().map(|(n, k)| (n.as_str(), k.takes)).collect();
    assert_eq!(known, [("karl", true)]);
    drop(client);
    node.close().await;
}

#[tokio::test]
async fn a_message_that_is_larger_than_the_quota_is_rejected_for_good_only_by_choice() {
    let node = TestNode::open().await;
    let mut client = node.client().await;
    for (full_for_good, answer) in [(None, "452 4.2.2"), (Some(true), "552 5.2.2")] {
        let quota = PolicyChange {
            quota_bytes: Some(1_000),
            full_for_good,
            ..PolicyChange::default()
        };
        node.set_policy("foo.example", quota).await;
        client
            .expect("MAIL FROM:<a@b.example> SIZE=1001", "250")
            .await;
        client.expect_rcpt("joe", answer).await;
        client.ask("RSET").await;
        let unannounced = format!("{}\r\n", "x".repeat(500)).repeat(3);
        let reply = client.send(&["joe@foo.example"], &unannounced).await;
        assert!(reply.starts_with(answer), "{reply}");
    }
    drop(client);
    node.close().await;
}

/// The zone is not known here, so the node accepts mail while the primary answers.
#[tokio::test]
async fn by_default_only_the_primary_says_that_a_recipient_does_not_exist() {
    let node = TestNode::open().await;
    let (port, _) = scripted_primary(&[
        ("<joe@", "250 ok"),
        ("<new@", "250 ok"),
        ("<grey@", "450 4.2.0 later"),
        (
            "<vague@",
            "550 5.4.1 Recipient address rejected: Access denied",
        ),
        ("<blocked@", "554 5.7.1 Client host blocked"),
    ])
    .await;
    node.set_primary("foo.example", port).await;
    let mut client = node.client().await;
    client.expect("MAIL FROM:<a@b.example>", "250").await;
    let mut codes = async |names: &str| {
        let mut codes = Vec::new();
        for name in names.split(' ') {
            codes.push(client.ask(&format!("RCPT TO:<{name}@foo.example>")).await[..3].to_owned());
        }
        codes.join(" ")
    };
    // The primary has just changed. A vague refusal counts once it has confirmed another name.
    assert_eq!(
        codes("vague ghost joe vague grey blocked").await,
        "250 451 250 451 250 250"
    );
    let set = async |change| node.set_policy("foo.example", change).await;
    set(PolicyChange {
        probation_ms: Some(0),
        ..PolicyChange::default()
    })
    .await;
    assert_eq!(codes("ghost vague").await, "550 451");

    node.propose(Command::SetRecipients {
        domain: domain("foo.example"),
        add: vec!["listed".to_owned()],
        remove: Vec::new(),
        clear: false,
    })
    .await;
    let listed = |listed_only| PolicyChange {
        listed_only: Some(listed_only),
        ..PolicyChange::default()
    };
    set(listed(true)).await;
    assert_eq!(codes("listed new ghost grey").await, "250 250 550 451");
    node.observe(Some("refused")).await;
    assert_eq!(codes("listed ghost").await, "250 451");
    node.observe(None).await;
    set(listed(false)).await;
    assert_eq!(
        codes("ghost").await,
        "250",
        "`--recipients any` is a choice"
    );
    drop(client);
    node.close().await;
}

#[tokio::test]
async fn a_catch_all_admits_no_unlisted_name() {
    let node = TestNode::open().await;
    let (port, asked) = scripted_primary(&[("@", "250 ok")]).await;
    node.set_primary("foo.example", port).await;
    node.propose(Command::SetRecipients {
        domain: domain("foo.example"),
        add: vec!["joe".to_owned()],
        remove: Vec::new(),
        clear: false,
    })
    .await;
    let change = PolicyChange {
        listed_only: Some(true),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    let mut client = node.client().await;
    client.expect("MAIL FROM:<a@b.example>", "250").await;
    for (name, answer) in [("joe", "250"), ("ann", "451 4.1.1"), ("eve", "451 4.1.1")] {
        client.expect_rcpt(name, answer).await;
    }
    assert_eq!(asked.load(Ordering::Relaxed), 2);
    drop(client);
    node.close().await;
}

#[tokio::test]
async fn a_cached_no_rejects_nothing_after_the_primary_has_stopped() {
    let node = TestNode::open().await;
    node.propose(Command::CacheAnswer {
        domain: domain("foo.example"),
        name: "ghost".to_owned(),
        node: NodeId(1),
        takes: false,
        reply: "550 5.1.1 no such user".to_owned(),
    })
    .await;
    let mut client = node.client().await;
    client.expect("MAIL FROM:<a@b.example>", "250").await;
    for (verify, defer_unlisted, answer) in [
        (None, None, "250"),
        (Some(true), None, "451"),
        (None, Some(false), "550"),
    ] {
        let change = PolicyChange {
            verify,
            defer_unlisted,
            ..PolicyChange::default()
        };
        node.set_policy("foo.example", change).await;
        client.expect_rcpt("ghost", answer).await;
    }
    drop(client);
    node.close().await;
}

#[tokio::test]
async fn a_dictionary_attack_gets_no_name_in_and_is_no_flood_at_the_primary() {
    let node = TestNode::open().await;
    let (port, asked) = scripted_primary(&[]).await;
    node.set_primary("foo.example", port).await;
    let mut client = node.client().await;
    for number in 0..150 {
        if number % 10 == 0 {
            client = node.client().await;
            client.expect("MAIL FROM:<a@b.example>", "250").await;
        }
        client.expect_rcpt(&format!("x{number}"), "451").await;
    }
    assert_eq!(asked.load(Ordering::Relaxed), 121);
    drop(client);
    node.close().await;
}

#[tokio::test]
async fn a_primary_that_accepts_every_address_is_asked_once() {
    let node = TestNode::open().await;
    let (port, asked) = scripted_primary(&[("@", "250 ok")]).await;
    node.set_primary("foo.example", port).await;
    let change = PolicyChange {
        verify: Some(true),
        ..PolicyChange::default()
    };
    node.set_policy("foo.example", change).await;
    let mut client = node.client().await;
    client.expect("MAIL FROM:<a@b.example>", "250").await;
    for name in ["joe", "ann", "none"] {
        client.expect_rcpt(name, "250").await;
    }
    assert_eq!(asked.load(Ordering::Relaxed), 2);
    let view = node.cluster.view();
    let domain = domain("foo.example");
    assert!(
        query::cached_answer(&view, &domain, "")
            .unwrap()
            .unwrap()
            .takes
    );
    assert_eq!(query::cached_answers(&view, &domain, None, 10).unwrap(), []);
    drop(client);
    node.close().await;
}
