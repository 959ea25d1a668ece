//! Receiving and delivering together: which senders hear that their mail was refused.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use holdfast_context::Cluster;
use holdfast_context::observe::Metrics;
use holdfast_fixtures::dns::{Zone, changing_name_server};
use holdfast_fixtures::ledger::domain;
use holdfast_fixtures::node::{self, TIME_MAX};
use holdfast_fixtures::primary::{FakePrimary, Session, listen};
use holdfast_inbound::{Dependencies, ListenerKind, Options};
use holdfast_ledger::{
    Cause, Command, Fate, PolicyChange, Reply, SenderCheck, Silence, level, query,
};
use holdfast_mail::{MessageId, Network};
use holdfast_net::dns::{Memory, Resolver};
use holdfast_net::{connect, tls};
use holdfast_transport::primary::relay::Relay;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Serves port 25 behind a load balancer on this machine, so that a test can name any client.
fn receive(
    cluster: &Cluster,
    dns: SocketAddr,
    stop: &CancellationToken,
) -> (SocketAddr, JoinHandle<()>) {
    let listener = node::any_port().behind(&[Network::parse("127.0.0.1").unwrap()]);
    let address = listener.address().unwrap();
    let name = &cluster.me().smtp_name;
    let options = Options {
        name: name.clone(),
        postmaster: None,
        message_bytes_max: 1 << 20,
        connections_max: 100,
        connections_per_client_max: 100,
        filters: Arc::default(),
        tls: tls::smtp_server(tls::Identity::self_signed(name).unwrap()).unwrap(),
    };
    let dependencies = Dependencies {
        has_zones: false,
        cluster: cluster.clone(),
        pickup_requests: Arc::default(),
        resolver: Resolver::new(&[dns], Memory::Kept).unwrap(),
        logins: None,
        metrics: Metrics::default(),
    };
    let options = Arc::new(ArcSwap::from_pointee(options));
    let ports = vec![(ListenerKind::Exchange, listener)];
    let serving = holdfast_inbound::run(options, dependencies, ports, stop.clone());
    (address, tokio::spawn(serving))
}

async fn set_policy(cluster: &Cluster, change: PolicyChange) {
    let domain = domain("foo.example");
    let reply = node::propose(cluster, Command::SetPolicy { domain, change }).await;
    assert_eq!(reply, Reply::Done);
}

/// The only host of a.example is 192.0.2.7, and its owner asks to reject what does not come from it.
fn zone_of_a() -> Zone {
    vec![
        ("a.example", "v=spf1 ip4:192.0.2.7 -all".to_owned()),
        ("_dmarc.a.example", "v=DMARC1; p=reject".to_owned()),
    ]
}

/// A node that delivers to a primary, and sends its notifications to a relay.
struct Delivering {
    cluster: Cluster,
    port_25: SocketAddr,
    inbound: JoinHandle<()>,
    _dir: TempDir,
    zone: Arc<Mutex<Zone>>,
    dns: SocketAddr,
    primary: FakePrimary,
    relay: FakePrimary,
    options: holdfast_delivery::Options,
    stop: CancellationToken,
    delivery: Option<JoinHandle<()>>,
}

impl Delivering {
    async fn open(zone: Zone) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = node::found(dir.path(), level::NEWEST).await;
        let zone = Arc::new(Mutex::new(zone));
        let dns = changing_name_server(zone.clone()).await;
        let primary = FakePrimary::start();
        let relay = FakePrimary::start();
        node::set_primary(&cluster, "foo.example", primary.port).await;
        let sender_check = Some(SenderCheck::Mark.into());
        let change = PolicyChange {
            sender_check,
            probation_ms: Some(0),
            ..PolicyChange::default()
        };
        set_policy(&cluster, change).await;
        let stop = CancellationToken::new();
        let (port_25, inbound) = receive(&cluster, dns, &stop);
        let mut options = holdfast_delivery::Options::default();
        options.relay_via = Some(Arc::new(Relay::at("127.0.0.1", relay.port)));
        Self {
            cluster,
            port_25,
            inbound,
            _dir: dir,
            zone,
            dns,
            primary,
            relay,
            options,
            stop,
            delivery: None,
        }
    }

    /// The primary refuses the user `unknown`, and the text `spam`.
    async fn send(&self, client: &str, sender: &str, user: &str, text: &str) -> MessageId {
        let stream = connect::tcp(self.port_25, TIME_MAX).await.unwrap();
        let mut stream = BufReader::new(stream);
        let mut reply = String::new();
        for (words, code) in [
            (format!("PROXY TCP4 {client} 192.0.2.25 40000 25"), "220 "),
            ("EHLO mail.a.example".to_owned(), "250 "),
            // The sender asks for the whole message in a bounce.
            (format!("MAIL FROM:<{sender}> RET=FULL"), "250 "),
            (format!("RCPT TO:<{user}@foo.example>"), "250 "),
            ("DATA".to_owned(), "354 "),
            (format!("From: {sender}\r\n\r\n{text}\r\n."), "250 "),
        ] {
            let line = format!("{words}\r\n");
            stream.write_all(line.as_bytes()).await.unwrap();
            reply.clear();
            while reply.get(3..4) != Some(" ") {
                reply.clear();
                assert!(stream.read_line(&mut reply).await.unwrap() > 0, "{words}");
            }
            assert!(reply.starts_with(code), "{words}: {reply}");
        }
        reply.split_whitespace().nth(3).unwrap().parse().unwrap()
    }

    fn start(&mut self) {
        let resolver = Arc::new(Resolver::new(&[self.dns], Memory::Kept).unwrap());
        let options = self.options.clone();
        let cluster = self.cluster.clone();
        let delivery = holdfast_delivery::run(options, cluster, resolver, self.stop.clone());
        self.delivery = Some(tokio::spawn(delivery));
    }

    async fn until(&self, what: &str, is_so: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_so() {
            assert!(
                Instant::now() < deadline,
                "{what}; notified: {:?}",
                self.notified()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn until_all_is_done(&self) {
        let is_done = || query::total(&self.cluster.view()).unwrap().messages == 0;
        self.until("mail is left", is_done).await;
    }

    /// The addresses that got a notification, sorted. `+` marks one that returns the text `hello`.
    fn notified(&self) -> Vec<String> {
        let of = |notice: &String| {
            let to = notice
                .lines()
                .find_map(|line| line.strip_prefix("To: "))
                .unwrap();
            let whole = if notice.contains("hello") { "+" } else { "" };
            format!("{}{whole}", to.trim_matches(['<', '>']))
        };
        let mut all: Vec<String> = self.relay.accepted().iter().map(of).collect();
        all.sort();
        all
    }

    fn fate(&self, message: MessageId) -> Fate {
        let listed = query::finished_message(&self.cluster.view(), message).unwrap();
        listed[0].1.recipients[0].fate.clone()
    }

    /// Messages bounced after a refusal, and those dropped because their senders may be forged.
    fn counted(&self) -> (u64, u64) {
        let mut registry = prometheus_client::registry::Registry::default();
        self.options.counters.register(&mut registry);
        let mut page = String::new();
        prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
        let dropped = page
            .lines()
            .find_map(|it| it.strip_prefix("courier_forged_dropped_total "));
        let [_, (_, refused), _] = self.cluster.activity().bounced();
        (refused, dropped.unwrap().parse().unwrap())
    }

    async fn close(self) {
        self.stop.cancel();
        self.delivery.unwrap().await.unwrap();
        self.inbound.await.unwrap();
        self.cluster.stop().await;
    }
}

const OWN: &str = "192.0.2.7";
const FOREIGN: &str = "198.51.100.1";

fn dropped(why: Silence) -> Fate {
    let cause = Cause::Refused;
    Fate::Dropped { cause, why }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_senders_hear_nothing_and_unknown_ones_get_the_header_unless_they_sent_spam() {
    let mut it = Delivering::open(zone_of_a()).await;
    let mut forged = Vec::new();
    for (user, text) in [("a", "spam"), ("unknown", "hello")].repeat(15) {
        forged.push(it.send(FOREIGN, "victim@a.example", user, text).await);
    }
    it.send(OWN, "spam@a.example", "a", "spam").await;
    it.send(OWN, "typo@a.example", "unknown", "hello").await;
    let spam = it.send(FOREIGN, "spam@b.example", "a", "spam").await;
    it.send(FOREIGN, "typo@b.example", "unknown", "hello").await;
    it.send(OWN, "ann@a.example", "a", "hi").await;
    it.start();
    it.until_all_is_done().await;

    assert_eq!(
        it.notified(),
        ["spam@a.example", "typo@a.example+", "typo@b.example"]
    );
    assert_eq!(it.fate(spam), dropped(Silence::Spam));
    assert!(
        forged
            .iter()
            .all(|id| it.fate(*id) == dropped(Silence::Forged))
    );
    it.until("each end is counted once", || it.counted() == (3, 31))
        .await;
    let taken = it.primary.accepted();
    assert_eq!(taken.len(), 1);
    let results = "Authentication-Results: mx.holdfast.example;\r\n\tspf=pass smtp.mailfrom=a.example;\r\n\
        \tdkim=none;\r\n\tdmarc=pass header.from=a.example\r\nReceived: from mail.a.example ([192.0.2.7])\r\n";
    assert!(taken[0].starts_with(results), "{}", taken[0]);
    it.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_whose_dns_failed_is_checked_again_and_delays_no_other() {
    let failing = |name| (name, "SERVFAIL".to_owned());
    let zone = vec![failing("a.example"), failing("b.example")];
    let mut it = Delivering::open(zone).await;
    let silent = it
        .send(FOREIGN, "joe@silent.example", "unknown", "hello")
        .await;
    it.send(OWN, "genuine@a.example", "unknown", "hello").await;
    let forged = it
        .send(FOREIGN, "victim@a.example", "unknown", "hello")
        .await;
    it.send(FOREIGN, "typo@b.example", "unknown", "hello").await;
    let spam = it.send(FOREIGN, "spam@b.example", "a", "spam").await;
    it.send(FOREIGN, "other@c.example", "unknown", "hello")
        .await;
    it.start();
    it.until("the first notification", || !it.notified().is_empty())
        .await;
    assert_eq!(it.notified(), ["other@c.example"]);

    *it.zone.lock() = zone_of_a();
    let pending = || query::pending_dsns(&it.cluster.view(), None, 10).unwrap();
    it.until("the checks", || {
        pending().len() == 1 && it.notified().len() == 3
    })
    .await;
    assert_eq!(
        it.notified(),
        ["genuine@a.example+", "other@c.example", "typo@b.example"]
    );
    assert_eq!(it.fate(forged), dropped(Silence::Forged));
    assert_eq!(it.fate(spam), dropped(Silence::Spam));
    assert_eq!(pending()[0].about, silent);
    it.close().await;
}

/// A server that refuses mail by the name of its mailbox.
fn strict_receiver() -> u16 {
    listen(|stream| async {
        let mut session = Session::greet(stream).await?;
        loop {
            let heard = session.hear().await?;
            let reply = if heard.is("RCPT TO:<full@") {
                "552 5.2.2 Mailbox is full"
            } else if heard.is("RCPT TO:<strict@") {
                "550 5.7.26 The sender is unauthenticated"
            } else {
                heard.usual()
            };
            session.say(reply).await?;
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_bounces_are_a_problem_with_three_receivers_until_one_accepts_again() {
    let proven = [
        "a.example",
        "x.a.example",
        "b.example",
        "c.example",
        "d.example",
        "e.example",
    ];
    let zone = proven.map(|name| (name, "v=spf1 ip4:192.0.2.0/24 -all".to_owned()));
    let mut it = Delivering::open(zone.to_vec()).await;
    it.options.relay_via = Some(Arc::new(Relay::at("127.0.0.1", strict_receiver())));
    it.start();
    // The client, its sender, the receivers that count as refusing then, and how many of them are a problem.
    for (client, sender, refusing, problem) in [
        ("192.0.2.1", "strict@unproven.example", "", 0),
        ("192.0.2.2", "full@e.example", "", 0),
        ("192.0.2.3", "strict@b.example", "b", 0),
        ("192.0.2.3", "strict@c.example", "c", 0),
        ("192.0.2.4", "strict@x.a.example", "ac", 0),
        ("192.0.2.5", "strict@d.example", "dac", 3),
        ("192.0.2.6", "ann@a.example", "dc", 0),
    ] {
        it.send(client, sender, "unknown", "hello").await;
        let cluster = &it.cluster;
        let is_counted = || {
            let answers = query::bounce_answers(&cluster.view(), cluster.time()).unwrap();
            let refusals = answers.iter().filter(|answer| answer.is_refused);
            String::from_iter(refusals.map(|answer| &answer.domain[..1])) == refusing
        };
        it.until(sender, is_counted).await;
        let refused = query::refused_bounces(&cluster.view(), cluster.time()).unwrap();
        assert_eq!(refused.len(), problem, "{sender}");
    }
    it.close().await;
}
