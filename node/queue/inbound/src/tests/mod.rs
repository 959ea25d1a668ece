//! Port 25 of a cluster of one, over real sockets.

mod connections;
mod etrn;
mod filters;
mod messages;
mod pass_through;
mod recipients;
mod repeats;
mod sender_check;
mod sender_list;

use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_fixtures::ledger::domain;
use holdfast_fixtures::node::{self, any_port, until};
use holdfast_ledger::{Command, PolicyChange, Primary, Reply as LedgerReply, level, query};
use holdfast_mail::{Envelope, NodeId};
use holdfast_net::dns::Memory;
use holdfast_net::{connect, tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::*;

/// Nothing listens there, so that no question leaves the machine.
const NO_NAME_SERVER: &str = "127.0.0.1:9";

struct TestNode {
    cluster: Cluster,
    options: Arc<ArcSwap<Options>>,
    address: SocketAddr,
    stop: CancellationToken,
    serving: JoinHandle<()>,
    _dir: tempfile::TempDir,
}

impl TestNode {
    async fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = node::found(dir.path(), level::NEWEST).await;
        let listener = any_port();
        let address = listener.address().unwrap();
        let options = Arc::new(ArcSwap::from_pointee(Options {
            name: "mx.holdfast.example".into(),
            postmaster: None,
            message_bytes_max: 4 << 20,
            connections_max: 10,
            connections_per_client_max: 3,
            filters: Arc::default(),
            tls: tls::smtp_server(tls::Identity::self_signed("mx.holdfast.example").unwrap())
                .unwrap(),
        }));
        let stop = CancellationToken::new();
        let serving = tokio::spawn(run(
            options.clone(),
            dependencies(&cluster, &[NO_NAME_SERVER.parse().unwrap()]),
            vec![(ListenerKind::Exchange, listener)],
            stop.clone(),
        ));
        let node = Self {
            cluster,
            options,
            address,
            stop,
            serving,
            _dir: dir,
        };
        node.configure("foo.example").await;
        node
    }

    fn set(&self, change: impl FnOnce(&mut Options)) {
        let mut options = Options::clone(&self.options.load());
        change(&mut options);
        self.options.store(Arc::new(options));
    }

    /// Adds a domain whose primary is down.
    async fn configure(&self, name: &str) {
        self.set_primary(name, 1).await;
    }

    /// Sets the port of the domain's primary on this machine.
    async fn set_primary(&self, name: &str, port: u16) {
        node::set_primary(&self.cluster, name, port).await;
    }

    async fn set_policy(&self, name: &str, change: PolicyChange) {
        let domain = domain(name);
        self.propose(Command::SetPolicy { domain, change }).await;
    }

    /// Records that the primary of foo.example is up, or why it is down.
    async fn observe(&self, down: Option<&str>) {
        let seen = vec![holdfast_ledger::Observation::current(
            domain("foo.example"),
            down.map(str::to_owned),
        )];
        let node = self.cluster.me().id;
        self.propose(Command::Observe { node, seen }).await;
    }

    async fn propose(&self, command: Command) {
        assert_eq!(
            node::propose(&self.cluster, command).await,
            LedgerReply::Done
        );
    }

    fn queued(&self, name: &str) -> Vec<query::QueueEntry> {
        query::queued(&self.cluster.view(), &domain(name), None, 100).unwrap()
    }

    /// The envelope of the message that the reply was given for.
    fn envelope(&self, reply: &str) -> Envelope {
        let id = reply.split(' ').nth(3).unwrap().parse().unwrap();
        query::envelope(&self.cluster.view(), id).unwrap().unwrap()
    }

    async fn body(&self, envelope: &Envelope) -> String {
        let bodies = self.cluster.bodies();
        let mut reader = bodies.read(&envelope.body).await.unwrap();
        let mut body = Vec::new();
        while let Some(piece) = reader.next().await.unwrap() {
            body.extend_from_slice(&piece);
        }
        String::from_utf8(body).unwrap()
    }

    /// A client that has said EHLO.
    async fn client(&self) -> Client {
        let mut client = Client::connect(self.address).await;
        assert_eq!(
            client.hear().await,
            "220 mx.holdfast.example ESMTP Holdfast"
        );
        client.expect("EHLO c.example", "250").await;
        client
    }

    /// Waits for clients that are in a transaction, so drop those first.
    async fn close(self) {
        self.stop.cancel();
        self.serving.await.unwrap();
        self.cluster.stop().await;
    }
}

fn dependencies(cluster: &Cluster, name_servers: &[SocketAddr]) -> Dependencies {
    Dependencies {
        cluster: cluster.clone(),
        pickup_requests: Arc::default(),
        resolver: Resolver::new(name_servers, Memory::Kept).unwrap(),
        has_zones: name_servers != [NO_NAME_SERVER.parse().unwrap()],
        logins: None,
        metrics: Metrics::default(),
    }
}

struct Client(TcpConnection);

impl Client {
    async fn connect(address: SocketAddr) -> Self {
        let stream = connect::tcp(address, Duration::from_secs(5)).await;
        Self(stream.unwrap())
    }

    /// The last line of a reply; empty at the end of the connection.
    async fn hear(&mut self) -> String {
        let mut line = String::new();
        let mut byte = [0];
        while self.0.read(&mut byte).await.unwrap() > 0 {
            line.push(char::from(byte[0]));
            if line.ends_with("\r\n") {
                if line.as_bytes()[3] == b' ' {
                    return line.trim_end().to_owned();
                }
                line.clear();
            }
        }
        line
    }

    async fn ask(&mut self, line: &str) -> String {
        self.0
            .write_all(format!("{line}\r\n").as_bytes())
            .await
            .unwrap();
        self.hear().await
    }

    /// Names a recipient in foo.example.
    async fn expect_rcpt(&mut self, user: &str, start: &str) {
        let line = format!("RCPT TO:<{user}@foo.example>");
        self.expect(&line, start).await;
    }

    async fn expect(&mut self, line: &str, start: &str) {
        let reply = self.ask(line).await;
        assert!(reply.starts_with(start), "{line}: {reply}");
    }

    /// Sends a message to recipients that are all accepted. Returns the answer to its content.
    async fn send(&mut self, recipients: &[&str], content: &str) -> String {
        self.send_without_waiting(recipients, content).await;
        self.hear().await
    }

    async fn begin_data(&mut self, from: &str, recipients: &[&str]) {
        let reply = self.ask(&format!("MAIL FROM:<{from}>")).await;
        assert_eq!(reply, "250 2.1.0 Ok");
        for recipient in recipients {
            let reply = self.ask(&format!("RCPT TO:<{recipient}>")).await;
            assert_eq!(reply, "250 2.1.5 Ok", "{recipient}");
        }
        self.expect("DATA", "354").await;
    }

    async fn send_without_waiting(&mut self, recipients: &[&str], content: &str) {
        self.begin_data("joe@sender.example", recipients).await;
        let content = format!("{content}.\r\n");
        self.0.write_all(content.as_bytes()).await.unwrap();
    }
}

/// Sessions of a node with clients that may have any address. Its clock is some minutes ahead, so that a primary counts
/// as up as soon as the ledger knows it.
struct Sessions {
    shared: Arc<Shared>,
    options: Arc<ArcSwap<Options>>,
    stop: watch::Sender<bool>,
}

impl Sessions {
    fn on_node(node: &TestNode, name_servers: &[SocketAddr]) -> Self {
        Self::with_limits(node, name_servers, PassLimits::default())
    }

    fn with_limits(node: &TestNode, name_servers: &[SocketAddr], pass_limits: PassLimits) -> Self {
        let shared = Shared {
            clock: || now().plus(Duration::from_secs(120)),
            pass_limits,
            ..Shared::new(dependencies(&node.cluster, name_servers))
        };
        Self {
            shared: Arc::new(shared),
            options: node.options.clone(),
            stop: watch::Sender::new(false),
        }
    }

    /// A client with this address that has said EHLO.
    async fn client(&self, from: &str) -> Client {
        let listener = any_port();
        let connecting = Client::connect(listener.address().unwrap());
        let (mut client, (served, _)) = tokio::join!(connecting, listener.accept());
        let shared = self.shared.clone();
        let options = self.options.load_full();
        let from = from.parse().unwrap();
        let stopped = self.stop.subscribe();
        tokio::spawn(async move {
            let kind = ListenerKind::Exchange;
            session(&shared, &options, kind, served, from, stopped).await;
        });
        assert!(client.hear().await.starts_with("220"));
        client.expect("EHLO mail.a.example", "250").await;
        client
    }
}
