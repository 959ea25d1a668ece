//! For random settings, what the pages say about a recipient is what port 25 answers. The test reads the sentences as a
//! customer would, and then names the recipient in a real SMTP session.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use fastrand::Rng;
use futures::StreamExt;
use holdfast_fixtures::primary::{self, Heard, Session};
use holdfast_fixtures::{dns, node};
use holdfast_inbound::admission::callout::CalloutResult;
use holdfast_inbound::admission::{
    self, NamedRecipient, RecipientRejection, RecipientSurroundings,
};
use holdfast_inbound::{Dependencies, ListenerKind, Options};
use holdfast_ledger::{Command, KvRead, Observation, PolicyChange, Reply, Zone, ZoneCheck, level};
use holdfast_net::dns::{Memory, Resolver};
use holdfast_net::{TcpConnection, connect, tls};
use holdfast_operations::domains::state::Audience;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::domain_status::settings_table;

const CASES: u64 = 400;

/// Cases that run together share the flushes of the log.
const CASES_AT_ONCE: usize = 16;

const NAMES: [&str; 4] = ["ann", "bob", "eve", "joe"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Primary {
    Up,
    Down,
    JustBack,
}

/// A domain's settings and history.
#[derive(Debug)]
struct Case {
    domain: Domain,
    policy: PolicyChange,
    /// Each replaces the one before, which can make lost names.
    lists: Vec<Vec<&'static str>>,
    is_importing: bool,
    mailboxes: Vec<&'static str>,
    is_catch_all: bool,
    /// The recipients that senders have named before the outage or the pause.
    named_earlier: Vec<&'static str>,
    primary: Primary,
    is_paused: bool,
}

impl Case {
    fn random(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let names = |rng: &mut Rng| Vec::from_iter(NAMES.into_iter().filter(|_| rng.bool()));
        let list = |rng: &mut Rng| match rng.u8(..6) {
            0 => Vec::new(),
            1 => [names(rng), vec!["*"]].concat(),
            _ => names(rng),
        };
        let flag = |rng: &mut Rng| (rng.u8(..3) == 0).then(|| rng.bool());
        Self {
            domain: Domain::parse(&format!("seed{seed}.example")).unwrap(),
            policy: PolicyChange {
                listed_only: (rng.u8(..4) > 0).then(|| rng.u8(..5) > 0),
                verify: Some(rng.u8(..3) == 0),
                defer_unlisted: rng.bool().then_some(false),
                probation_ms: (rng.u8(..3) == 0).then_some(0),
                ask_primary: flag(rng),
                first_mx: flag(rng),
                defer: flag(rng),
                pass: flag(rng),
                atrn: flag(rng),
                ..PolicyChange::default()
            },
            lists: Vec::from_iter((0..rng.u8(1..=3)).map(|_| list(rng))),
            is_importing: rng.u8(..6) == 0,
            mailboxes: names(rng),
            is_catch_all: rng.u8(..5) == 0,
            named_earlier: names(rng),
            primary: [Primary::Up, Primary::Down, Primary::JustBack][rng.usize(..3)],
            is_paused: rng.u8(..5) == 0,
        }
    }

    fn has_mailbox(&self, name: &str) -> bool {
        self.is_catch_all || self.mailboxes.contains(&name)
    }

    /// The reply that `text` promises for `name`. `is_listed`: the page shows the name as listed or lost.
    fn promised(&self, text: &str, name: &str, is_listed: bool) -> u16 {
        let says = |words| text.contains(words);
        let is_up = self.primary != Primary::Down;
        let has_mailbox = self.has_mailbox(name);
        let was_named = self.named_earlier.contains(&name);
        // Every primary of this test is new.
        let waits = says("For one day after")
            || says("During the probation") && self.primary == Primary::JustBack;
        let refused = if waits { 451 } else { 550 };
        let is_asked = is_up && says("it is asked first");
        if !is_listed && says("not listed is rejected with 550") {
            550
        } else if says("Each recipient is verified") {
            match (has_mailbox, is_up) {
                (false, _) if was_named && says("A 550 is repeated") => 550,
                (false, true) => refused,
                (true, _) if is_up || was_named => 250,
                _ => 451,
            }
        } else if is_listed && says("who is not listed") {
            250
        } else if is_asked && !has_mailbox {
            refused
        } else if says("not listed is deferred with 451") {
            let is_confirmed = is_asked && !self.is_catch_all;
            if is_confirmed { 250 } else { 451 }
        } else {
            assert!(says("Mail for any recipient is accepted"), "{text}");
            250
        }
    }
}

struct TestNode {
    cluster: Cluster,
    options: Arc<ArcSwap<Options>>,
    resolver: Resolver,
}

impl TestNode {
    async fn propose(&self, command: Command) {
        let reply = node::propose(&self.cluster, command).await;
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }

    async fn observe(&self, domain: &Domain, is_up: bool) {
        let down = (!is_up).then(|| "connection refused".to_owned());
        let seen = vec![Observation::current(domain.clone(), down)];
        let node = self.cluster.me().id;
        self.propose(Command::Observe { node, seen }).await;
    }

    /// Each case gets a port of its own, because a port limits the callouts that one client can cause.
    fn open_port(&self, stop: &CancellationToken) -> SocketAddr {
        let listener = node::any_port();
        let address = listener.address().unwrap();
        let dependencies = Dependencies {
            cluster: self.cluster.clone(),
            pickup_requests: Arc::default(),
            resolver: self.resolver.clone(),
            has_zones: false,
            logins: None,
            metrics: holdfast_context::observe::Metrics::default(),
        };
        let listeners = vec![(ListenerKind::Exchange, listener)];
        tokio::spawn(holdfast_inbound::run(
            self.options.clone(),
            dependencies,
            listeners,
            stop.clone(),
        ));
        address
    }

    /// Adds the domain with a primary that answers while `is_up`.
    async fn add_domain(&self, case: &Case, is_up: Arc<AtomicBool>) {
        let domain = || case.domain.clone();
        let known = Vec::from_iter(case.mailboxes.iter().map(|name| format!("<{name}@")));
        let is_catch_all = case.is_catch_all;
        let port = primary::listen(move |stream| {
            let (known, is_up) = (known.clone(), is_up.load(Ordering::Relaxed));
            async move {
                if !is_up {
                    return Ok(());
                }
                let mut session = Session::greet(stream).await?;
                loop {
                    let heard = session.hear().await?;
                    let is_known = is_catch_all
                        || matches!(&heard, Heard::Command(line) if known.iter().any(|it| line.contains(it)));
                    let is_refused = heard.is("RCPT") && !is_known;
                    session
                        .say(if is_refused {
                            "550 5.1.1 no such user"
                        } else {
                            heard.usual()
                        })
                        .await?;
                }
            }
        });
        node::set_primary(&self.cluster, case.domain.as_str(), port).await;
        self.propose(Command::SetPolicy {
            domain: domain(),
            change: case.policy,
        })
        .await;
        for list in &case.lists {
            let add = Vec::from_iter(list.iter().map(|&name| name.to_owned()));
            self.propose(Command::SetRecipients {
                domain: domain(),
                add,
                remove: Vec::new(),
                clear: true,
            })
            .await;
        }
        if case.is_importing {
            self.propose(Command::StageRecipients {
                domain: domain(),
                import: self.cluster.new_id(),
                piece: 0,
                add: vec!["zoe".to_owned()],
                remove: Vec::new(),
            })
            .await;
        }
        let zone = Zone {
            nodes: vec!["mx.holdfast.example".to_owned()],
            first_mx: vec!["mail.example".to_owned()],
            ..Zone::default()
        };
        let checks = vec![ZoneCheck {
            domain: domain(),
            zone: Ok(zone),
            members: 0,
        }];
        self.propose(Command::RecordZones { checks }).await;
        self.observe(&case.domain, true).await;
    }

    /// The rules on the overview, which `domain show` prints too.
    fn rules(&self, domain: &Domain) -> String {
        let view = self.cluster.view();
        let record = query::domain(&view, domain).unwrap().unwrap();
        let rules = explain::sentences(&view, &record, Audience::Customer, Units::InWords).unwrap();
        Vec::from_iter(rules.iter().map(Sentence::to_string)).join(" ")
    }

    fn is_shown_as_listed(&self, domain: &Domain, name: &str) -> bool {
        let view = self.cluster.view();
        let listed = query::recipients(&view, domain, None, SHOWN_MAX).unwrap();
        let lost = query::lost_names(&view, domain, None, SHOWN_MAX).unwrap();
        listed.iter().chain(&lost).any(|it| it == name)
    }

    /// Returns the sentences of the page Recipients.
    async fn run(&self, case: Case) -> String {
        let domain = &case.domain;
        let is_up = Arc::new(AtomicBool::new(true));
        self.add_domain(&case, is_up.clone()).await;
        let stop = CancellationToken::new();
        let mut sender = Sender::begin(self.open_port(&stop)).await;
        for name in &case.named_earlier {
            sender.name(name, domain).await;
        }
        if case.primary != Primary::Up {
            self.observe(domain, false).await;
        }
        if case.primary == Primary::JustBack {
            self.observe(domain, true).await;
        }
        is_up.store(case.primary != Primary::Down, Ordering::Relaxed);
        if case.is_paused {
            let until = holdfast_cluster::now().plus(Duration::from_hours(1));
            self.propose(Command::PauseDelivery {
                domain: domain.clone(),
                until,
            })
            .await;
        }
        self.check_first_mx(&case).await;
        let page = Validation::read(&self.cluster, domain).unwrap().sentences();
        let rules = self.rules(domain);
        let row = settings_table::read(&self.cluster.view(), domain)
            .unwrap()
            .remove(0)
            .text;
        for name in NAMES {
            let is_listed = self.is_shown_as_listed(domain, name);
            let reply = sender.name(name, domain).await;
            for text in [&page, &rules] {
                let promised = case.promised(text, name, is_listed);
                assert_eq!(reply, promised, "{name}: {text} {case:?}");
            }
        }
        if case.primary == Primary::Down {
            let is_accepted = sender.name("invented", domain).await == 250;
            assert_eq!(row.starts_with("Off"), is_accepted, "{row} {case:?}");
        }
        stop.cancel();
        page
    }

    /// A first MX must have a public address to count, so no session can show that senders are sent there.
    async fn check_first_mx(&self, case: &Case) {
        if case.primary == Primary::Down {
            return;
        }
        let domain = &case.domain;
        let rules = self.rules(domain);
        let arrival = rules.split(';').next().unwrap();
        let is_meant = |name: &&str| {
            let is_confirmed = case.has_mailbox(name) && case.named_earlier.contains(name);
            (self.is_shown_as_listed(domain, name) || !arrival.contains("for a listed recipient"))
                && (is_confirmed || !arrival.contains("has confirmed"))
        };
        for local in NAMES.into_iter().filter(is_meant) {
            let now = self.cluster.ledger_now();
            let to = NamedRecipient {
                domain,
                local,
                is_direct: false,
                now,
            };
            let admission = admission::decide(to, &mut FirstMxAnswers(&self.cluster))
                .await
                .unwrap();
            assert_eq!(
                admission == Err(RecipientRejection::BetterHostAnswers),
                arrival.contains("gets 451 now if the first MX answers"),
                "{local}: {arrival} {case:?}"
            );
        }
    }
}

struct FirstMxAnswers<'a>(&'a Cluster);

impl RecipientSurroundings for FirstMxAnswers<'_> {
    fn read<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, KvError>) -> Result<T, KvError> {
        read(&self.0.view())
    }

    async fn better_host_answers(&mut self) -> bool {
        true
    }

    fn has_kept_trying(&mut self) -> bool {
        false
    }

    async fn ask_primary(&mut self) -> CalloutResult {
        CalloutResult::NoAnswer
    }
}

struct Sender(BufReader<TcpConnection>);

impl Sender {
    async fn begin(port: SocketAddr) -> Self {
        let stream = connect::tcp(port, node::TIME_MAX).await.unwrap();
        let mut sender = Self(BufReader::new(stream));
        assert_eq!(sender.hear().await, 220);
        assert_eq!(sender.say("HELO sender.example").await, 250);
        assert_eq!(sender.say("MAIL FROM:<kim@sender.example>").await, 250);
        sender
    }

    async fn name(&mut self, name: &str, domain: &Domain) -> u16 {
        self.say(&format!("RCPT TO:<{name}@{domain}>")).await
    }

    async fn say(&mut self, command: &str) -> u16 {
        let line = format!("{command}\r\n");
        self.0.write_all(line.as_bytes()).await.unwrap();
        self.hear().await
    }

    /// The code of the next reply.
    async fn hear(&mut self) -> u16 {
        loop {
            let mut line = String::new();
            self.0.read_line(&mut line).await.unwrap();
            if line.as_bytes()[3] == b' ' {
                return line[..3].parse().unwrap();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_pages_say_about_a_recipient_is_what_port_25_answers() {
    let dir = tempfile::tempdir().unwrap();
    let identity = tls::Identity::self_signed("mx.holdfast.example").unwrap();
    let node = TestNode {
        cluster: node::found(dir.path(), level::NEWEST).await,
        options: Arc::new(ArcSwap::from_pointee(Options {
            name: "mx.holdfast.example".into(),
            postmaster: None,
            message_bytes_max: 1 << 20,
            connections_max: 10,
            connections_per_client_max: 10,
            filters: Arc::default(),
            tls: tls::smtp_server(identity).unwrap(),
        })),
        resolver: Resolver::new(&[dns::name_server(Vec::new()).await], Memory::None).unwrap(),
    };
    let said: BTreeSet<String> = futures::stream::iter(0..CASES)
        .map(|seed| node.run(Case::random(seed)))
        .buffer_unordered(CASES_AT_ONCE)
        .collect()
        .await;
    for words in [
        "is empty",
        "has the entry *",
        "among the lost names",
        "may be incomplete",
        "accepts invented names too",
        "until delivery resumes",
        "A 550 is repeated",
    ] {
        assert!(
            said.iter().any(|text| text.contains(words)),
            "no case says {words:?}"
        );
    }
    node.cluster.stop().await;
}
