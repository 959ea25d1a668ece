//! A follower accepts messages while the primary is down. Then the primary returns, and takes them one by one.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use holdfast_cluster::simulation::Shared;
use holdfast_cluster::simulation::stage::Stage;
use holdfast_cluster::{Replica, WanProfile};
use holdfast_config::Config;
use holdfast_delivery as delivery;
use holdfast_fixtures::ledger::{domain, local_primary};
use holdfast_fixtures::node::{TIME_MAX, any_port, around};
use holdfast_inbound as inbound;
use holdfast_ledger::{Command, query};
use holdfast_mail::{MessageId, Network};
use holdfast_net::dns::{Memory, Resolver};
use holdfast_net::simulated::ZoneRecord;
use holdfast_net::{connect, simulated};
use holdfast_storage::cost::{Access, record};
use holdfast_transport::primary::other_nodes;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::settings::{ClientSettings, LiveSettings};

const DOMAIN: &str = "customer.example";

/// The address that the sender names in its PROXY header. A sender with a private address would not be checked.
const CLIENT: &str = "203.0.113.7";

/// From this index on, the index in an entry takes two bytes.
const FIRST_INDEX: usize = 128;

/// Simulated milliseconds. A turn goes on for longer than a lost packet takes.
const AFTERMATH_MS: u64 = 400;
const WAIT_MS_MAX: u64 = 300_000;

/// Mail that has waited for a minute stays listed after its delivery, which takes more rows.
const OUTAGE_MS: u64 = 60_000;

pub(super) struct Outage {
    stage: Stage,
    follower: usize,
}

impl Outage {
    pub(super) fn begin(seed: u64) -> Self {
        // Odd seeds make many snapshots.
        let stage = Stage::begin(2 * seed, WanProfile::Lan, start_delivery);
        simulated::switch().unwrap().set_primary(Arc::new(drop));
        let follower = (stage.leader(0).unwrap() + 1) % Stage::HOSTS;
        let mut outage = Self { stage, follower };
        for _ in 0..FIRST_INDEX {
            outage.propose(local_primary(domain(DOMAIN), 1));
        }
        outage.pass(AFTERMATH_MS);
        outage
    }

    /// Each message has its own connection. Returns what the nodes did during each message's turn.
    pub(super) fn accept(&mut self, messages: usize) -> Vec<Vec<Access>> {
        let port = self.at_follower(start_inbound);
        let turn = |number| {
            record(|| {
                self.at_follower(move |_| send(port, number)).unwrap();
                self.end_turn(number + 1);
            })
        };
        (0..messages).map(turn).collect()
    }

    /// All mail is for one mailbox. So in each turn one message is recorded, and the next one is sent.
    pub(super) fn deliver(&mut self, messages: usize) -> Vec<Vec<Access>> {
        self.pass(OUTAGE_MS);
        let primary = Primary::start();
        let turn = |number: usize| {
            record(|| {
                if number == 0 {
                    self.propose(Command::Flush {
                        domain: domain(DOMAIN),
                        via: "operator".into(),
                    });
                }
                primary.answers.add_permits(1);
                self.until("the primary has the next message", |_| {
                    primary.received.load(Ordering::Relaxed) == messages.min(number + 2)
                });
                self.end_turn(messages - number - 1);
            })
        };
        (0..messages).map(turn).collect()
    }

    pub(super) fn queued(&self, host: usize) -> Vec<MessageId> {
        let view = self.stage.replica(host).unwrap().view();
        let rows = query::queued(&view, &domain(DOMAIN), None, 1000).unwrap();
        rows.iter().map(|row| row.message).collect()
    }

    pub(super) fn end(self) {
        assert_eq!(self.stage.end(), [""; 0]);
    }

    fn end_turn(&mut self, queued: usize) {
        self.until("all nodes have applied the entry", |outage| {
            (0..Stage::HOSTS).all(|host| outage.queued(host).len() == queued)
        });
        self.pass(AFTERMATH_MS);
    }

    fn propose(&mut self, command: Command) {
        self.at_follower(move |replica| async move {
            let deadline = Instant::now() + TIME_MAX;
            replica.propose(command, deadline).await.unwrap();
        });
    }

    fn at_follower<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        work: impl FnOnce(Replica) -> F + Send + 'static,
    ) -> T {
        let (done, results) = mpsc::channel();
        self.stage.spawn(self.follower, move |replica| async move {
            let result = work(replica).await;
            done.send(result).unwrap();
        });
        let mut result = Err(mpsc::TryRecvError::Empty);
        self.until("the work at the follower ends", |_| {
            result = results.try_recv();
            !matches!(result, Err(mpsc::TryRecvError::Empty))
        });
        result.unwrap()
    }

    fn until(&mut self, what: &str, mut is_so: impl FnMut(&Self) -> bool) {
        let deadline = self.stage.now() + WAIT_MS_MAX;
        while !is_so(self) {
            assert!(self.stage.now() < deadline, "not in time: {what}");
            self.pass(10);
        }
    }

    fn pass(&mut self, ms: u64) {
        (0..ms).for_each(|_| self.stage.step());
    }
}

fn start_delivery(replica: Replica, _: Shared) {
    let cluster = around(replica);
    let resolver = Arc::new(cluster.resolver().clone());
    other_nodes::answer_others(&cluster, &resolver, None);
    let (options, stop) = (delivery::Options::default(), CancellationToken::new());
    tokio::spawn(delivery::run(options, cluster, resolver, stop));
}

async fn start_inbound(replica: Replica) -> SocketAddr {
    let zone = simulated::switch().unwrap().zone();
    let text = |text: &str| [ZoneRecord::Txt(text.to_owned())];
    zone.set("sender.example", text(&format!("v=spf1 ip4:{CLIENT} -all")));
    zone.set("_dmarc.sender.example", text("v=DMARC1; p=reject"));
    let cluster = around(replica);
    let config = Config::parse(crate::tests::FILE, Path::new("/n1.toml")).unwrap();
    let clients = ClientSettings::read(&config, None).unwrap();
    let options = LiveSettings::new(&config, &cluster, clients).inbound;
    let dependencies = inbound::Dependencies {
        has_zones: true,
        cluster,
        pickup_requests: Arc::default(),
        resolver: Resolver::new(&[], Memory::None).unwrap(),
        logins: None,
        metrics: Default::default(),
    };
    let listener = any_port().behind(&[Network::parse("127.0.0.0/8").unwrap()]);
    let address = listener.address().unwrap();
    let ports = vec![(inbound::ListenerKind::Exchange, listener)];
    let stop = CancellationToken::new();
    tokio::spawn(inbound::run(options, dependencies, ports, stop));
    address
}

async fn send(port: SocketAddr, number: usize) -> io::Result<()> {
    let content = format!(
        "From: ann@sender.example\r\nTo: bob@{DOMAIN}\r\nSubject: The budget\r\n\
         Message-ID: <{number:04}@sender.example>\r\n\r\n{}",
        format!("{:x<78}\r\n", "").repeat(128)
    );
    let mut stream = BufReader::new(connect::tcp(port, TIME_MAX).await?);
    for (line, code) in [
        (format!("PROXY TCP4 {CLIENT} 127.0.0.1 40000 25"), "220"),
        ("EHLO mx.sender.example".into(), "250"),
        (
            format!("MAIL FROM:<ann@sender.example> SIZE={}", content.len()),
            "250",
        ),
        (format!("RCPT TO:<bob@{DOMAIN}>"), "250"),
        ("DATA".into(), "354"),
        (content + ".", "250"),
        ("QUIT".into(), "221"),
    ] {
        stream.write_all((line + "\r\n").as_bytes()).await?;
        let mut reply = String::new();
        while reply.get(3..4) != Some(" ") {
            reply.clear();
            stream.read_line(&mut reply).await?;
            assert!(reply.starts_with(code), "not {code}: {reply}");
        }
    }
    Ok(())
}

struct Primary {
    received: AtomicUsize,
    /// The `250` for a message waits for a permit.
    answers: Semaphore,
}

impl Primary {
    fn start() -> Arc<Self> {
        let primary = Arc::new(Self {
            received: AtomicUsize::new(0),
            answers: Semaphore::new(0),
        });
        let serving = primary.clone();
        let serve = move |stream| drop(tokio::spawn(serving.clone().serve(stream)));
        simulated::switch().unwrap().set_primary(Arc::new(serve));
        primary
    }

    async fn serve(self: Arc<Self>, mut stream: DuplexStream) -> io::Result<()> {
        stream.write_all(b"220 primary.example\r\n").await?;
        let mut lines = BufReader::new(stream).lines();
        while let Some(line) = lines.next_line().await? {
            if line == "DATA" {
                lines.get_mut().write_all(b"354 go on\r\n").await?;
                while lines.next_line().await?.is_some_and(|line| line != ".") {}
                self.received.fetch_add(1, Ordering::Relaxed);
                self.answers.acquire().await.unwrap().forget();
            }
            let reply = if line == "QUIT" {
                "221 bye\r\n"
            } else {
                "250 ok\r\n"
            };
            lines.get_mut().write_all(reply.as_bytes()).await?;
        }
        Ok(())
    }
}
