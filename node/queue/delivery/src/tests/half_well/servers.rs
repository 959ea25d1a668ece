//! The customers' servers, and what they have seen.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::simulation::Shared;
use holdfast_context::Cluster;
use holdfast_ledger::query;
use holdfast_mail::{Domain, MessageId};
use holdfast_net::simulated;
use holdfast_storage::View;
use holdfast_system::simulated::{here, mix};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{HOSTS, now, world};
use crate::tests::start_delivery;

/// The mailboxes of each domain. The first one takes all mail.
pub(super) const ANN: &str = "ann";
/// Takes a message from a host only some time after that host's first try.
pub(super) const GREYLISTS: &str = "greylists";
/// Takes a message, and closes the connection without an answer.
pub(super) const HANGS_UP: &str = "hangs-up";
pub(super) const FULL: &str = "full";

/// Refuses each message, in words that do not name a mailbox.
pub(super) const SPAM: &str = "spam";

/// Stands for the message in a transaction that only asks about a recipient.
const CALLOUT: MessageId = MessageId(0);

const TARPIT: Duration = Duration::from_secs(30);

const GREYLISTING_MS: u64 = 10_000;

/// Why a host gets no mail to any server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Barrier {
    /// Its address is on a blocklist.
    Refused,
    /// Its connections end before the greeting.
    PortClosed,
    /// The host is refused for good, with a code and words that the seed chooses.
    Words {
        at: Step,
        seed: u64,
    },
    /// All its mail is refused in the words that spam gets.
    LikeSpam,
    Throttled,
    /// The host is refused after a long silence.
    Tarpit,
    /// The host is served after the same silence.
    Slow,
    /// Its connections stay silent.
    NoGreeting,
    /// Its connections end when the content is to begin.
    NoContent,
    /// The host's mail is deferred, as by greylisting that never ends.
    Greylisted(Step),
    /// The host gets a rate limit once the servers have this many messages.
    ThrottledAfter(usize),
    /// Each message of the host takes a second longer.
    Delayed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Sender,
    Recipient,
    Content,
}

fn barrier() -> Option<Barrier> {
    world(|it| it.servers.barriers[host()])
}

/// What the servers say against this host.
async fn objection(step: Step) -> Option<String> {
    match (barrier()?, step) {
        (Barrier::Words { at, seed }, _) if at == step => {
            world(|it| it.servers.count_refusal());
            Some(random_refusal(seed))
        }
        (Barrier::Throttled, Step::Sender) => Some("451 4.7.650 not now".to_owned()),
        (Barrier::ThrottledAfter(messages), Step::Sender) => {
            let is_over = world(|it| it.servers.arrivals.len() >= messages);
            is_over.then(|| "451 4.7.650 not now".to_owned())
        }
        (Barrier::Greylisted(at), _) if at == step => Some("451 4.7.1 Greylisted".to_owned()),
        (Barrier::Delayed, Step::Content) => {
            sleep(Duration::from_secs(1)).await;
            None
        }
        (barrier @ (Barrier::Tarpit | Barrier::Slow), Step::Recipient) => {
            sleep(TARPIT).await;
            (barrier == Barrier::Tarpit).then(|| random_refusal(0))
        }
        _ => None,
    }
}

fn random_refusal(seed: u64) -> String {
    const CODES: [&str; 6] = [
        "554 5.7.1",
        "550",
        "550 5.4.1",
        "553 5.3.0",
        "521",
        "550 5.7.0",
    ];
    const WORDS: [&str; 8] = [
        "access", "denied", "policy", "zugriff", "rejected", "interdit", "spam", "sorry",
    ];
    let words = [1, 2, 3].map(|place| WORDS[mix(seed << 2 | place) as usize % WORDS.len()]);
    format!("{} {}", CODES[seed as usize % CODES.len()], words.join(" "))
}

#[derive(Default)]
pub(super) struct Servers {
    pub(super) are_down: bool,
    pub(super) barriers: [Option<Barrier>; HOSTS],
    /// The barriers end after so many refusals in random words.
    pub(super) refusals_left: Option<usize>,
    /// How long the servers take to answer the end of a message.
    pub(super) answer_ms: u64,
    /// From each host to the servers.
    pub(super) round_trips_ms: [u64; HOSTS],
    /// The host of each session.
    pub(super) sessions: Vec<usize>,
    /// The sessions that are open now, and the most at any time.
    open: usize,
    pub(super) open_max: usize,
    /// Each RCPT.
    pub(super) tries: Vec<Transaction>,
    /// Each end of a message.
    pub(super) arrivals: Vec<Transaction>,
    pub(super) arrived: BTreeSet<MessageId>,
    /// The messages whose node has waited for the answer.
    pub(super) answered: BTreeSet<MessageId>,
    /// Ends the delivery on each host.
    pub(super) stops: [CancellationToken; HOSTS],
    /// Where the connections of each host go.
    listeners: [Option<mpsc::UnboundedSender<DuplexStream>>; HOSTS],
}

#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub(super) host: usize,
    pub(super) at: u64,
    pub(super) id: MessageId,
    pub(super) local: String,
    pub(super) domain: Domain,
    /// The port of the server.
    pub(super) port: u16,
}

impl Servers {
    /// The answer to RCPT.
    fn answer(&mut self, asked: &Transaction) -> &'static str {
        self.tries.push(asked.clone());
        let is_known = |earlier: &Transaction| {
            (earlier.host, earlier.id) == (asked.host, asked.id)
                && earlier.at + GREYLISTING_MS <= asked.at
        };
        match asked.local.as_str() {
            _ if self.barriers[asked.host] == Some(Barrier::Refused) => {
                "554 5.7.1 Your address is on our blocklist"
            }
            GREYLISTS if !self.tries.iter().any(is_known) => "451 4.7.1 Greylisted",
            local if local == SPAM || self.barriers[asked.host] == Some(Barrier::LikeSpam) => {
                "550 5.7.1 we do not like this"
            }
            FULL => "452 4.2.2 mailbox full",
            _ => "250 2.1.5 ok",
        }
    }

    fn session_begins(&mut self) {
        self.sessions.push(host());
        self.open += 1;
        self.open_max = self.open_max.max(self.open);
    }

    fn count_refusal(&mut self) {
        self.refusals_left = self.refusals_left.map(|left| left - 1);
        if self.refusals_left.take_if(|left| *left == 0).is_some() {
            self.barriers = [None; HOSTS];
        }
    }

    fn is_reached_by(&self, host: usize) -> bool {
        !self.are_down && self.barriers[host] != Some(Barrier::PortClosed)
    }
}

fn host() -> usize {
    here().expect("a machine").host
}

/// Starts the delivery on a host, and the servers as that host sees them.
pub(super) fn start_node(replica: holdfast_cluster::Replica, history: Shared) {
    let (listener, connections) = mpsc::unbounded_channel();
    world(|it| it.servers.listeners[host()] = Some(listener));
    let switch = simulated::switch().expect("a simulation");
    switch.set_primary(Arc::new(|stream| {
        let listener = world(|it| it.servers.listeners[host()].clone());
        listener.expect("a node").send(stream).expect("it runs");
    }));
    let stop = world(|it| it.servers.stops[host()].clone());
    tokio::spawn(accept(
        start_delivery(replica, None, stop),
        connections,
        history,
    ));
}

async fn accept(
    cluster: Cluster,
    mut connections: mpsc::UnboundedReceiver<DuplexStream>,
    history: Shared,
) {
    while let Some(stream) = connections.recv().await {
        if world(|it| it.servers.is_reached_by(host())) {
            world(|it| it.servers.session_begins());
            let session = serve(stream, cluster.view(), history.clone());
            tokio::spawn(async move {
                // The node may close the connection at any time.
                let _closed = session.await;
                world(|it| it.servers.open -= 1);
            });
        }
    }
}

/// A simulated connection has no address. `dialed` is the node's state when it connected, which names the server.
async fn serve(stream: DuplexStream, dialed: View, history: Shared) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut id = None;
    let mut accepted = None;
    if barrier() == Some(Barrier::NoGreeting) {
        return read_line(&mut stream).await.map(drop);
    }
    round_trip().await;
    stream.write_all(b"220 primary.example\r\n").await?;
    loop {
        let line = read_line(&mut stream).await?;
        // Pipelined commands share one round trip.
        if stream.buffer().is_empty() {
            round_trip().await;
        }
        let objection = match &line[..4] {
            "MAIL" => objection(Step::Sender).await,
            "RCPT" => objection(Step::Recipient).await,
            "DATA" if barrier() == Some(Barrier::NoContent) => {
                return Ok(());
            }
            _ => None,
        };
        let reply = match &line[..4] {
            _ if objection.is_some() => {
                id = None;
                accepted = None;
                objection.as_deref().unwrap_or_default()
            }
            "RCPT" if id.is_none() => "503 5.5.1 no sender",
            "EHLO" => "250-primary.example\r\n250-DSN\r\n250 PIPELINING",
            "MAIL" => {
                let envid = line
                    .split_whitespace()
                    .find_map(|it| it.strip_prefix("ENVID="));
                id = envid.map_or(Some(CALLOUT), |id| id.parse().ok());
                accepted = None;
                "250 2.1.0 ok"
            }
            "RCPT" => {
                let to = line.split(['<', '>']).nth(1).expect("an address");
                let (local, domain) = to.split_once('@').expect("a domain");
                let domain = Domain::parse(domain).unwrap();
                let record = query::domain(&dialed, &domain).unwrap();
                let asked = Transaction {
                    host: host(),
                    at: now(),
                    id: id.expect("an id"),
                    local: local.to_owned(),
                    domain,
                    port: record.expect("a customer").primary.port,
                };
                let reply = world(|it| it.servers.answer(&asked));
                accepted = reply.starts_with('2').then_some(asked);
                reply
            }
            "DATA" => match accepted.take() {
                Some(message) => {
                    receive(&mut stream, message, &history).await?;
                    continue;
                }
                None => "554 5.5.1 no valid recipients",
            },
            "QUIT" => return stream.write_all(b"221 2.0.0 bye\r\n").await,
            _ => "250 2.0.0 ok",
        };
        stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
    }
}

/// A message is taken at its end, whether or not the node waits for the answer.
async fn receive(
    stream: &mut BufReader<DuplexStream>,
    message: Transaction,
    history: &Shared,
) -> std::io::Result<()> {
    stream.write_all(b"354 go on\r\n").await?;
    let mut content = String::new();
    while !content.ends_with("\r\n.\r\n") {
        content += &read_line(stream).await?;
    }
    round_trip().await;
    if let Some(reply) = objection(Step::Content).await {
        return stream.write_all(format!("{reply}\r\n").as_bytes()).await;
    }
    let id = message.id;
    let hangs_up = message.local == HANGS_UP;
    content.truncate(content.len() - ".\r\n".len());
    history.lock().took(id, content.as_bytes());
    let answer_ms = world(|world| {
        world.servers.arrivals.push(Transaction {
            at: now(),
            ..message
        });
        world.servers.arrived.insert(id);
        world.servers.answer_ms
    });
    if hangs_up {
        return Err(std::io::ErrorKind::ConnectionAborted.into());
    }
    sleep(Duration::from_millis(answer_ms)).await;
    stream.write_all(b"250 2.0.0 taken\r\n").await?;
    world(|it| it.servers.answered.insert(id));
    Ok(())
}

async fn round_trip() {
    if let ms @ 1.. = world(|it| it.servers.round_trips_ms[host()]) {
        sleep(Duration::from_millis(ms)).await;
    }
}

async fn read_line(stream: &mut BufReader<DuplexStream>) -> std::io::Result<String> {
    let mut line = String::new();
    match stream.read_line(&mut line).await? {
        0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line),
    }
}
