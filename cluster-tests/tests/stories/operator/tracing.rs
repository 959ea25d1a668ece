//! An operator is asked: "what happened to my mail?" Any node can answer, although one node accepted the mail,
//! another delivered it, and a third refused a message. The test also has commands for many messages at once.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use holdfast_cluster_tests::harness::{PATIENCE, Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, send};
use serde_json::Value;

use crate::{BOB, DOMAIN, JOE, SENDERS, apart, deliverer, queued, wait_until_queued};

/// The output lines of a command that must succeed.
fn lines(sandbox: &Sandbox, node: &str, command: &[&str]) -> Vec<Value> {
    let ran = sandbox.ask(node, command);
    let errors = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{command:?}: {errors}");
    String::from_utf8_lossy(&ran.stdout)
        .lines()
        .map(|line| serde_json::from_str(line).expect("a line of JSON"))
        .collect()
}

fn kinds(story: &[Value]) -> Vec<&str> {
    story
        .iter()
        .filter_map(|one| one["kind"].as_str())
        .collect()
}

/// The history of a message, once it ends with this kind of event, because it is written with a short delay.
fn story_until(sandbox: &Sandbox, node: &str, asked: &[&str], kind: &str) -> Vec<Value> {
    let command = [&["mail", "trace"], asked].concat();
    wait_for(&format!("a story with {kind}"), || {
        let ran = sandbox.ask(node, &command);
        let story: Vec<Value> = String::from_utf8_lossy(&ran.stdout)
            .lines()
            .map(|line| serde_json::from_str(line).expect("a line of JSON"))
            .collect();
        kinds(&story).contains(&kind).then_some(story)
    })
}

#[test]
#[ignore = "needs ops/test"]
fn any_node_tells_what_became_of_mail_that_others_took_and_delivered() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "first").code, 250);
        // The delivering node is not the one that accepted the mail.
        let deliverer = deliverer(&sandbox);
        let [receiver, asked]: [String; 2] = sandbox
            .names()
            .into_iter()
            .filter(|name| *name != deliverer)
            .collect::<Vec<_>>()
            .try_into()
            .expect("two others");
        let taken = send(sandbox.node(&receiver).smtp, BOB, JOE, "mine");
        assert_eq!(taken.code, 250);
        let refused = send(sandbox.node(&asked).smtp, BOB, "joe@nowhere.test", "no");
        assert_eq!(refused.code, 454);

        let listed = lines(&sandbox, &asked, &["mail", "list", "--from", "BOB@"]);
        assert_eq!(listed.len(), 2, "{listed:?}");
        let id = listed[1]["id"].as_str().expect("an id").to_owned();
        let shown = sandbox.must(&asked, &["mail", "show", &id]);
        assert_eq!(shown["recipients"][0]["status"], "queued");
        assert_eq!(shown["recipients"][0]["lease_node"], deliverer.as_str());
        let headers = shown["headers"].as_array().expect("headers");
        assert!(headers.iter().any(|header| header["value"] == "mine"));
        let bodies = shown["bodies"].as_array().expect("nodes");
        assert!(bodies.iter().filter(|body| body["has"] == true).count() >= 2);

        // The primary comes back half installed: it refuses every real user, and the cluster does not believe it.
        mailbox.has_only(&["missing@example.test"]);
        mailbox.come_up();
        story_until(&sandbox, &asked, &[&id], "kept");
        mailbox.has_only(&[JOE]);
        let requeued = sandbox.must(&asked, &["mail", "requeue", &id]);
        assert_eq!(requeued["messages"], 1);
        let story = story_until(&sandbox, &asked, &[&id], "completed");
        // The history also says why the mail waited: the primary was down, and came back.
        assert!(kinds(&story).contains(&"back"), "{story:?}");
        let of_it: Vec<Value> = story
            .iter()
            .filter(|one| one["id"] == id.as_str())
            .cloned()
            .collect();
        assert_eq!(
            kinds(&of_it),
            [
                "accepted",
                "rejected",
                "kept",
                "requeue",
                "delivered",
                "completed"
            ]
        );
        let by = |kind: &str| {
            let one = story.iter().find(|one| one["kind"] == kind);
            one.and_then(|one| one["node"].as_str()).unwrap_or_default()
        };
        assert_eq!(
            (by("accepted"), by("delivered")),
            (receiver.as_str(), deliverer.as_str())
        );
        let story = of_it;
        assert_eq!(story[0]["client"], "127.0.0.1");
        assert!(
            story[1]["text"]
                .as_str()
                .is_some_and(|text| text.starts_with("550"))
        );

        // A search for the sender also finds refused messages.
        let story = story_until(&sandbox, &receiver, &["--from", SENDERS], "refused");
        let no = story
            .iter()
            .find(|one| one["kind"] == "refused")
            .expect("a refusal");
        assert_eq!(no["to"][0], "joe@nowhere.test");
        assert_eq!(no["node"], asked.as_str());
        assert!(no["id"].is_null());
        assert!(story.iter().any(|one| one["id"] == id.as_str()));

        // The output names a node that does not answer.
        sandbox.kill(&receiver);
        let story = story_until(&sandbox, &asked, &[&id], "completed");
        assert_eq!(kinds(&story)[0], "rejected", "its part is missing");
        let end = story.last().expect("an end");
        assert_eq!(end["silent"][0]["node"], receiver.as_str());
        let ran = sandbox.ask(&asked, &["events"]);
        assert_eq!(ran.status.code(), Some(3), "all is not well");
        let reported = String::from_utf8_lossy(&ran.stdout);
        let down: Vec<Value> = reported
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .filter(|event| event["kind"] == "node_unreachable")
            .collect();
        assert_eq!(down.len(), 1, "{reported}");
        assert_eq!(down[0]["node"], receiver.as_str());
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_heap_of_mail_is_disposed_of_at_once_and_no_other_mail_with_it() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let spam = 300;
        for number in 0..spam {
            let node = ["n1", "n2", "n3"][number % 3];
            let from = format!("spammer{number}@bad.test");
            assert_eq!(send(sandbox.node(node).smtp, &from, JOE, "spam").code, 250);
        }
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "mine").code, 250);
        wait_until_queued(&sandbox, "n2", spam as u64 + 1);
        let delete = ["mail", "delete", "--from", "@BAD.test"];
        let would = sandbox.must("n2", &[&delete[..], &["--dry-run"]].concat());
        assert_eq!(would["messages"], spam);
        assert!(
            would["bytes"]
                .as_u64()
                .is_some_and(|bytes| bytes > 100 * spam as u64)
        );
        assert_eq!(
            sandbox.ask("n2", &delete).status.code(),
            Some(5),
            "nobody can be asked"
        );
        let listed =
            |which: &[&str]| lines(&sandbox, "n3", &[&["mail", "list"], which].concat()).len();
        assert_eq!(listed(&["--queued"]), spam + 1, "nothing was changed");

        let deleted = sandbox.must("n2", &[&delete[..], &["--yes"]].concat());
        assert_eq!(deleted["messages"], spam);
        wait_for("the same at another node", || {
            (listed(&["--deleted"]) == spam && listed(&["--queued"]) == 1).then_some(())
        });
        let back = ["mail", "undelete", "--from", "spammer7@", "--yes"];
        assert_eq!(sandbox.must("n1", &back)["messages"], 1);
        mailbox.come_up();
        let received = mailbox.wait_for(2);
        let mut subjects = crate::subjects(&received);
        subjects.sort_unstable();
        assert_eq!(subjects, ["mine", "spam"]);
        // A delivery is recorded a moment later. A deleted message stays until it is removed for good.
        wait_until_queued(&sandbox, "n1", spam as u64 - 1);
        let discard = [
            "mail",
            "discard",
            "--from",
            "@bad.test",
            "--queued",
            "--yes",
        ];
        assert_eq!(sandbox.must("n1", &discard)["messages"], spam - 1);
        assert_eq!(queued(&sandbox, "n1"), 0);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn mail_that_is_rejected_for_its_announced_size_is_found_by_sender_and_by_recipient() {
    apart(|| {
        let sandbox = Sandbox::start(1, DOMAIN, Mailbox::new().address());
        let mut stream = TcpStream::connect(sandbox.node("n1").smtp).expect("a node listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        stream.read_exact(&mut [0; 3]).expect("a greeting");
        let group = format!(
            "EHLO sender.test\r\nMAIL FROM:<{BOB}> SIZE=9000000000\r\nRCPT TO:<{JOE}>\r\nQUIT\r\n"
        );
        stream.write_all(group.as_bytes()).expect("the node reads");
        stream.read_to_end(&mut Vec::new()).expect("the answers");
        for search in [["--from", BOB], ["--to", JOE]] {
            let story = story_until(&sandbox, "n1", &search, "refused");
            assert_eq!(story[0]["from"], BOB);
            assert!(story[0].to_string().contains("552 5.3.4"), "{story:?}");
        }
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_trace_finds_the_queued_mail_of_a_node_that_has_left_and_follows_its_bounce() {
    apart(|| {
        let mut relay = Mailbox::new();
        relay.come_up();
        let options = ["--relay", &relay.address().to_string()];
        let sandbox = Sandbox::start_with(3, DOMAIN, Mailbox::new().address(), &options);
        sandbox.must("n1", &["domain", "pause", DOMAIN, "--for", "1h"]);
        let with_id = "mine\r\nMessage-ID:\r\n <offer-7@sender.test>";
        assert_eq!(send(sandbox.node("n3").smtp, BOB, JOE, with_id).code, 250);
        let id = story_until(&sandbox, "n1", &["--to", JOE], "accepted")[0]["id"].clone();
        let id = id.as_str().expect("an id");
        sandbox.wait_until_healthy();
        let left = sandbox.ask("n1", &["cluster", "leave", "n3", "--yes"]);
        assert!(left.status.success(), "{left:?}");

        for search in [
            &[id][..],
            &["--to", "Joe <joe@example.test>"],
            &["--from", SENDERS],
            &["--client", "127.0.0.1"],
            &["Message-ID: <offer-7@sender.test>"],
        ] {
            let story = story_until(&sandbox, "n1", search, "queued");
            assert!(story.iter().any(|one| one["id"] == id), "{story:?}");
            let end = story.last().expect("an end");
            assert_eq!(end["left"][0]["node"], "n3", "{search:?}");
        }
        for search in [
            ["--to", "@example.te.st"],
            ["--message-id", "offer-8@sender.test"],
        ] {
            let ran = sandbox.ask("n1", &[&["mail", "trace"], &search[..]].concat());
            assert_eq!(ran.status.code(), Some(6), "{ran:?}");
        }

        sandbox.must("n1", &["mail", "bounce", id, "--queued", "--yes"]);
        let story = story_until(&sandbox, "n2", &["--to", JOE], "delivered");
        let delivered = story.iter().find(|one| one["kind"] == "delivered");
        assert_eq!(delivered.expect("the bounce")["to"][0], BOB);
        assert!(!kinds(&story).contains(&"queued"), "{story:?}");
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_failed_tls_handshake_is_in_the_trace_with_its_reason() {
    apart(|| {
        let sandbox = Sandbox::start(1, DOMAIN, Mailbox::new().address());
        let mut stream = TcpStream::connect(sandbox.node("n1").smtp).expect("a node listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let mut replies = BufReader::new(stream.try_clone().expect("a socket")).lines();
        for (reply, command) in [
            ("220 ", "EHLO sender.test\r\n"),
            ("250 ", "STARTTLS\r\n"),
            ("220 ", "this is not TLS\r\n"),
        ] {
            let mut lines = replies.by_ref().map_while(Result::ok);
            assert!(lines.any(|line| line.starts_with(reply)), "{command}");
            stream
                .write_all(command.as_bytes())
                .expect("the node reads");
        }
        let story = story_until(&sandbox, "n1", &["--client", "127.0.0.1"], "tls_failed");
        let failed = story.iter().find(|one| one["kind"] == "tls_failed");
        let reason = failed.expect("a failure")["text"].to_string();
        assert!(reason.contains("corrupt message"), "{reason}");
    });
}
