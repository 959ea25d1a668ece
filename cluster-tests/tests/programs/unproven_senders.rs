//! What senders without a proof hear as the hours pass, and what the operator sees of mail that ends.

use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::time::{SystemTime, UNIX_EPOCH};

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Zone, pass};
use serde_json::Value;

use crate::{
    BOB, DOMAIN, JOE, SENDERS_SERVER, SENDERS_ZONE, TTL, message, send_from, wait_until_queued,
};

/// A client that no domain knows.
const STRANGER: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 66));

/// A recipient that the primary does not have.
const TYPO: &str = "jeo@example.test";

struct World {
    sandbox: Sandbox,
    /// It is down at first.
    primary: Mailbox,
    /// The relay that gets all notifications.
    notices: Mailbox,
    _zone: Zone,
}

impl World {
    fn start(nodes: u16) -> Self {
        have_address(SENDERS_SERVER);
        have_address(STRANGER);
        let zone = Zone::new(TTL);
        zone.says(&format!("{SENDERS_ZONE}failing.test. TXT SERVFAIL"));
        let (primary, mut notices) = (Mailbox::new(), Mailbox::new());
        primary.has_only(&[JOE]);
        notices.come_up();
        let (dns, relay) = (zone.address().to_string(), notices.address().to_string());
        let options = ["--dns", &dns, "--relay", &relay];
        let sandbox = Sandbox::start_with(nodes, DOMAIN, primary.address(), &options);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--probation", "none"]);
        Self {
            sandbox,
            primary,
            notices,
            _zone: zone,
        }
    }

    /// Returns the message's id.
    fn send(&self, client: IpAddr, from: &str, to: &str, subject: &str) -> String {
        let node = self.sandbox.node("n1").smtp;
        let mail = message(from, subject, "Hello.");
        let reply = send_from(client, node, from, to, &mail);
        assert!(reply.starts_with("250"), "{reply}");
        reply.split_whitespace().nth(3).expect("an id").to_owned()
    }

    /// The history of a message, once it has an event with this value.
    fn trace_with(&self, node: &str, id: &str, (field, value): (&str, &str)) -> Vec<Value> {
        wait_for(&format!("a trace with {field} {value}"), || {
            let ran = self.sandbox.ask(node, &["mail", "trace", id]);
            let story: Vec<Value> = String::from_utf8_lossy(&ran.stdout)
                .lines()
                .map(|line| serde_json::from_str(line).expect("a line of JSON"))
                .collect();
            story.iter().any(|it| it[field] == value).then_some(story)
        })
    }

    /// The only end in the history of a message: its fate, cause and silence.
    fn end(&self, node: &str, id: &str, fate: &str) -> Value {
        let mut ends = self.trace_with(node, id, ("fate", fate));
        ends.retain(|it| it["fate"].is_string());
        assert_eq!(ends.len(), 1, "{ends:?}");
        ends.remove(0)
    }

    /// The sum of a series over all nodes.
    fn sum(&self, series: &str) -> u64 {
        let of = |name: &String| -> u64 {
            let text = fs::read_to_string(&self.sandbox.node(name).config).expect("a file");
            let (_, section) = text.split_once("[metrics]").expect("a section");
            let address = section.split('"').nth(1).expect("an address");
            let mut stream = TcpStream::connect(address).expect("it listens");
            let request = b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n";
            stream.write_all(request).expect("a socket");
            let mut page = String::new();
            stream.read_to_string(&mut page).expect("a page");
            let value = page.lines().find_map(|line| line.strip_prefix(series));
            value.expect(series).trim().parse().expect("a number")
        };
        self.sandbox.names().iter().map(of).sum()
    }
}

#[test]
#[ignore = "needs root"]
fn an_unproven_address_gets_ten_notices_at_once_and_the_others_as_one() {
    in_its_own_world(|| {
        let mut world = World::start(1);
        // The limit is for each hour of the clock, so the story begins with one.
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("a time");
        pass(&world.sandbox, &format!("{}s", 3660 - now.as_secs() % 3600));
        let send = |n| world.send(STRANGER, "ann@small.test", TYPO, &format!("letter-{n:02}"));
        let ids: Vec<String> = (0..14).map(send).collect();
        world.primary.come_up();
        wait_until_queued(&world.sandbox, 0);
        world.notices.wait_for(10);
        world.sandbox.settle();
        assert_eq!(world.notices.received().len(), 10);

        pass(&world.sandbox, "1h");
        let notices = world.notices.wait_for(11);
        let merged = &notices[10];
        assert_eq!(merged.subject(), "4 of your messages were not delivered");
        assert_eq!(
            (merged.from.as_str(), &merged.to[0][..]),
            ("", "ann@small.test")
        );
        assert_eq!(merged.text.matches(&format!("To: {TYPO}")).count(), 4);
        for (n, id) in ids.iter().enumerate() {
            let name = format!("Message-ID: <letter-{n:02}@sender.test>");
            let naming = notices.iter().filter(|it| it.text.contains(&name));
            assert_eq!(naming.count(), 1, "{name}");
            let mut story = world.trace_with("n1", id, ("kind", "notified"));
            story.retain(|it| it["kind"] == "notified");
            assert!(story.len() == 1 && story[0]["other"] == **id, "{story:?}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn a_notice_waits_an_hour_for_a_dns_that_fails_and_is_then_sent() {
    in_its_own_world(|| {
        let mut world = World::start(1);
        let id = world.send(STRANGER, "ann@failing.test", TYPO, "waits");
        world.send(SENDERS_SERVER, BOB, TYPO, "goes");
        world.primary.come_up();
        assert_eq!(world.notices.wait_for(1)[0].to, [BOB]);
        pass(&world.sandbox, "50m");
        world.sandbox.settle();
        assert_eq!(world.notices.received().len(), 1);

        pass(&world.sandbox, "11m");
        assert_eq!(world.notices.wait_for(2)[1].to, ["ann@failing.test"]);
        let text = "again before a notification: the DNS has failed for an hour, so the sender is not proven";
        world.trace_with("n1", &id, ("text", text));
    });
}

/// Mail is discarded, bounced by hand, and expires, partly while a node is down. Returns the id of a dropped message.
fn each_end_is_traced_and_counted_once(world: &mut World) -> String {
    let genuine = world.send(SENDERS_SERVER, BOB, JOE, "genuine");
    let forged = world.send(STRANGER, BOB, JOE, "forged");
    let discarded = world.send(SENDERS_SERVER, BOB, JOE, "discarded");
    let returned = world.send(SENDERS_SERVER, BOB, JOE, "returned");
    let leader = world.sandbox.leader().expect("a leader");
    let away = if leader == "n3" { "n2" } else { "n3" };
    world.sandbox.kill(away);
    world
        .sandbox
        .must("n1", &["mail", "discard", "--queued", "--yes", &discarded]);
    world
        .sandbox
        .must("n1", &["mail", "bounce", "--queued", "--yes", &returned]);
    world.sandbox.restart(away);
    pass(&world.sandbox, "121h");
    wait_until_queued(&world.sandbox, 0);

    for node in world.sandbox.names() {
        assert_eq!(world.end(&node, &genuine, "bounced")["cause"], "expired");
        assert_eq!(world.end(&node, &returned, "bounced")["cause"], "by_hand");
        assert_eq!(world.end(&node, &forged, "dropped")["silence"], "forged");
        assert!(world.end(&node, &discarded, "discarded")["by"].is_string());
    }
    let counted = [
        r#"holdfast_mail_given_back_total{why="expired"}"#,
        r#"holdfast_mail_given_back_total{why="by_hand"}"#,
        r#"holdfast_mail_given_back_total{why="refused"}"#,
        "holdfast_courier_forged_dropped_total",
    ];
    assert_eq!(counted.map(|series| world.sum(series)), [1, 1, 0, 1]);
    let log = world.sandbox.log("n1");
    let warnings: Vec<&str> = log
        .lines()
        .filter(|it| it.contains("its sender does not know"))
        .collect();
    assert!(
        matches!(warnings[..], [one] if one.contains(&forged)),
        "{warnings:?}"
    );
    forged
}

#[test]
#[ignore = "needs root"]
fn a_trace_has_each_end_once_also_if_no_node_has_its_note_and_shows_a_redelivery() {
    in_its_own_world(|| {
        let mut world = World::start(3);
        let dropped = each_end_is_traced_and_counted_once(&mut world);
        for node in world.sandbox.nodes() {
            fs::rename(node.data_dir.join("history"), node.data_dir.join("lost"))
                .expect("a folder");
        }
        assert_eq!(world.end("n2", &dropped, "dropped")["cause"], "expired");
        for node in world.sandbox.nodes() {
            fs::rename(node.data_dir.join("lost"), node.data_dir.join("history"))
                .expect("a folder");
        }

        world.primary.come_up();
        world.sandbox.must("n2", &["mail", "redeliver", &dropped]);
        let story = world.trace_with("n3", &dropped, ("kind", "completed"));
        let of_it = story.iter().filter(|it| it["id"] == dropped.as_str());
        let kinds: Vec<&str> = of_it.filter_map(|it| it["kind"].as_str()).collect();
        let expected = [
            "checked",
            "accepted",
            "dropped",
            "redeliver",
            "delivered",
            "completed",
        ];
        assert_eq!(kinds, expected);
    });
}
